// The content of a message bubble: text, a photo, a voice note, a video or a location.

import { decodeText } from "../client/encoding.js";
import { locate } from "../client/media.js";
import { h, icon } from "./dom.js";
import { typeOf } from "./text.js";

const MEDIA_RETRIES = 5;
const note = (text) => h("p.note", {}, text);

export function content(gateway, { message, deleted, blob }) {
  if (deleted) return [note("This message was deleted")];
  const [type, text] = [typeOf(message), decodeText(message.payload)];
  if (type === "LOCATION") return [locationCard(text)];
  const paragraph = text && h("p.text", { dir: "auto" }, text);
  if (!["IMAGE", "VOICE", "VIDEO"].includes(type)) return [paragraph];
  const source = blob ? { url: URL.createObjectURL(blob) } : locate(gateway, message.media);
  return [source ? mediaElement(type, message.senderId, source) : note("Unsupported attachment"), paragraph];
}

function mediaElement(type, senderId, { url, withCredentials }) {
  const player = { controls: true, preload: "metadata" };
  const element = {
    IMAGE: () => h("img", { alt: `Photo from ${senderId}` }),
    VOICE: () => h("audio", { ...player, ariaLabel: `Voice note from ${senderId}` }),
    VIDEO: () => h("video", { ...player, ariaLabel: `Video from ${senderId}`, playsInline: true }),
  }[type]();
  if (withCredentials) element.crossOrigin = "use-credentials";
  let failures = 0;
  const load = () => (element.src = url);
  // An element does not learn the HTTP status, so it cannot tell a failover from a deleted file.
  element.onerror = () => {
    if (++failures <= MEDIA_RETRIES) setTimeout(load, 250 * 2 ** failures);
    else element.replaceWith(note("This attachment is not available"));
  };
  load();
  return element;
}

// The payload is { latitude, longitude } as JSON.
function locationCard(text) {
  try {
    const { latitude, longitude } = JSON.parse(text);
    const [lat, lon] = [latitude.toFixed(5), longitude.toFixed(5)];
    const href = `https://www.openstreetmap.org/?mlat=${lat}&mlon=${lon}#map=16/${lat}/${lon}`;
    const label = h("span", {}, h("strong", {}, "Location"), `${lat}, ${lon}`);
    return h("a.location", { href, target: "_blank", rel: "noreferrer" }, h("span.map", {}, icon("pin")), label);
  } catch {
    return note("Unreadable location");
  }
}
