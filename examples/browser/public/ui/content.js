// The content of a message bubble: text, a photo, a voice note, a video, a document or a location.

import { $, ask, h, icon, setText, toast } from "./dom.js";
import { externalLink, withLinks } from "./links.js";
import { fileName, savedName, sizeText, undecryptedText } from "./text.js";

const MEDIA_RETRIES = 4;
const PICTURE_TYPES = /^image\/(png|jpeg|gif|webp|avif)\b/i;
const BLOB_LIFETIME_MS = 60_000;
const note = (...children) => h("p.note", {}, ...children);

// `currentFile()` returns the message's file, which changes when its upload completes.
export function content(chat, { type, text, location, file, senderId, encryption, waitingFor, changePending }, currentFile) {
  if (encryption === "undecryptable") return [note(undecryptedText({ waitingFor }))];
  if (type === "deleted") return [note(changePending ? "Deleting this message…" : "This message was deleted")];
  if (type === "location") return [location ? locationCard(location) : note("Unreadable location")];
  const paragraph = text && h("p.text", { dir: "auto" }, ...withLinks(text));
  if (type === "text") return [paragraph];
  if (!file) return [note("Unsupported attachment"), paragraph];
  const player = { controls: true, preload: "metadata" };
  const element = {
    image: () => PICTURE_TYPES.test(file.mimeType) && photo(chat, `Photo from ${senderId}`, currentFile),
    voice: () => h("audio", { ...player, ariaLabel: `Voice note from ${senderId}` }),
    video: () => h("video", { ...player, ariaLabel: `Video from ${senderId}`, playsInline: true }),
  }[type]?.();
  return [element ? loading(chat, element, currentFile) : documentCard(chat, currentFile), paragraph];
}

export async function save(chat, file) {
  // With the sender's type, the blob could be opened as a page of this origin.
  const href = URL.createObjectURL(new Blob([await chat.download(file)], { type: "application/octet-stream" }));
  h("a", { href, download: savedName(file) }).click();
  setTimeout(() => URL.revokeObjectURL(href), BLOB_LIFETIME_MS);
}

// A click or Enter shows it at full size.
function photo(chat, alt, currentFile) {
  const open = async () => {
    $("#photo img").replaceWith(h("img", { alt: "Photo at full size", crossOrigin: image.crossOrigin, src: image.src }));
    const choice = await ask($("#photo"));
    $("#photo img").removeAttribute("src");
    if (choice === "save") await save(chat, currentFile());
  };
  const onclick = () => open().catch(toast);
  const onkeydown = (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    onclick();
  };
  const image = h("img", { alt, tabIndex: 0, onclick, onkeydown });
  return image;
}

function documentCard(chat, currentFile) {
  const [name, size] = [fileName(currentFile()), sizeText(currentFile().size)];
  const details = h("span");
  const show = (isBusy) => {
    card.ariaBusy = String(isBusy);
    setText(details, isBusy ? `${size} · Downloading…` : size);
  };
  const onclick = () => {
    if (card.ariaBusy === "true") return;
    show(true);
    save(chat, currentFile()).catch(toast).finally(() => show(false));
  };
  const label = h("span", {}, h("strong", { dir: "auto" }, name), details);
  const card = h("button.document", { title: "Download", onclick }, h("span.tile", {}, icon("document")), label);
  show(false);
  return card;
}

function loading(chat, element, currentFile) {
  let failures = 0;
  const load = () =>
    chat.fileUrl(currentFile()).then((url) => {
      element.crossOrigin = url.includes("ticket=") ? "use-credentials" : null;
      element.src = url;
    }, element.onerror);
  // An element does not learn the HTTP status, so it cannot tell a failover from a format that the browser lacks.
  // The file is offered as a document until an attempt succeeds.
  const card = documentCard(chat, currentFile);
  const holder = h("div", {}, element);
  element.onerror = () => {
    if (!card.parentNode) holder.replaceChildren(card);
    if (chat.status.get().state === "online") failures++;
    if (failures <= MEDIA_RETRIES) setTimeout(() => holder.isConnected && load(), 500 * 2 ** failures);
  };
  element.classList.add("loading");
  element.onload = element.onloadedmetadata = () => {
    element.classList.remove("loading");
    if (card.parentNode) holder.replaceChildren(element);
  };
  load();
  return holder;
}

function locationCard({ latitude, longitude }) {
  const [lat, lon] = [latitude.toFixed(5), longitude.toFixed(5)];
  const href = `https://www.openstreetmap.org/?mlat=${lat}&mlon=${lon}#map=16/${lat}/${lon}`;
  const label = h("span", {}, h("strong", {}, "Location"), `${lat}, ${lon}`);
  return externalLink("a.location", href, h("span.tile", {}, icon("pin")), label);
}
