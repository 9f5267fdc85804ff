// One message in the timeline: its quote, content, status and reactions, and what the user can do with it.

import { content } from "./content.js";
import { fill, h, iconButton, marker } from "./dom.js";
import { bindQuote } from "./quote.js";
import { bindReactions } from "./reactions.js";
import { authorName, clockTime, dayName, errorText, listOf, unreadableTexts } from "./text.js";

const STATUSES = { pending: "Sending", sent: "Sent", delivered: "Delivered", read: "Read", failed: "Not sent" };

// Returns a row of `keyedList`. `actions` has menu, retry, discard, react and showOriginal, which each take the message.
export function bubble(chat, conversation, message, signal, actions) {
  const { system } = message;
  const [own, isGroup] = [message.own && !system, Boolean(conversation.id.groupId)];
  const sender = h(isGroup && !own && !system ? "bdi.sender" : "bdi.visually-hidden", {}, authorName(message));
  const [body, meta, failure] = [h("div.content"), h("span.meta"), h("div.failure")];
  const more = iconButton("more", "Message actions", () => actions.menu(message));
  more.classList.add("actions");
  const progress = h("progress", { ariaLabel: "Upload" });
  const link = (label, action) => h("button.link", { onclick: () => action(message) }, label);
  const upload = h("div.upload", { hidden: true }, progress, link("Cancel upload", actions.discard));
  const quote = message.replyTo && h("button.quote", { title: "Show the original", onclick: () => actions.showOriginal(message) });
  const showQuote = quote && bindQuote(quote, conversation, signal);
  const reactions = h("div.reactions", { role: "group", ariaLabel: "Reactions" });
  const showReactions = bindReactions(reactions, (value) => actions.react(message, value), () => more.focus());
  const box = h("div.bubble", {}, sender, quote, body, meta);
  const unreadable = h("div.unreadable");
  const node = h("li.message", {}, box, more, reactions, own && upload, own && unreadable, failure);
  // A finger opens the menu with a tap or a long press. A mouse keeps selection and the browser's menu.
  let isTouched = false;
  box.onpointerdown = ({ pointerType }) => void (isTouched = pointerType !== "mouse");
  box.onclick = box.oncontextmenu = (event) => {
    const control = event.target.closest(event.type === "click" ? "a, button, img, audio, video" : "a, img, video");
    if (more.hidden || !isTouched || control) return;
    event.preventDefault();
    actions.menu(message);
  };
  node.classList.toggle("own", own);
  node.classList.toggle("system", system);

  function render() {
    const { type, text, file, readBy, error, encryption, waitingFor, changePending } = message;
    const status = changePending && message.status !== "failed" ? "pending" : message.status;
    const isDeleted = type === "deleted";
    fill(body, [type, text, isDeleted && changePending, encryption === "undecryptable" && [waitingFor]], () => content(chat, message, () => message.file));
    showQuote?.(message.replyTo);
    showReactions(message.reactions);
    more.hidden = isDeleted || status === "failed";

    // Anyone who may write can also send without encryption.
    const isPlain = !encryption && !isDeleted && document.body.classList.contains("encrypted");
    const warning = isPlain ? "not encrypted " : encryption === "outdated" ? "outdated " : "";
    const time = `${warning}${message.editTime && !isDeleted ? "edited " : ""}${clockTime(message.time)}`;
    const end = message.disappearTime;
    const receipt = isGroup && status === "read" ? `Read by ${listOf(readBy.toSorted())}` : STATUSES[status];
    fill(meta, [time, end, receipt, isDeleted], () => [
      end && marker("timer", `Disappears: ${dayName(end)}, ${clockTime(end)}`),
      time,
      (changePending || (own && !isDeleted)) && marker(status, receipt, `span.marker.receipt.${status}`),
    ]);
    if (!own) return;

    const lines = unreadableTexts(message);
    fill(unreadable, lines, () => lines.map((line) => h("p", {}, line)));
    upload.hidden = !(file && message.status === "pending");
    progress.value = message.progress ?? 0;
    const reason = status === "failed" && errorText(error);
    fill(failure, reason, () => (reason ? [h("p", {}, reason), link("Retry", actions.retry), link("Discard", actions.discard)] : []));
  }

  render();
  return {
    node,
    update(row) {
      node.classList.toggle("continued", row.isContinued);
      if (row.message === message) return;
      message = row.message;
      render();
    },
  };
}
