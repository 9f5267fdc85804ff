// Tells the user what has not happened: messages that this device has missed, and changes that wait or have failed.

import { $, fill, h, observe, toast } from "./dom.js";
import { changeText, lossText, titleText } from "./text.js";

export function showNotices(chat) {
  const notice = ({ conversation }, text, dismiss) => {
    const title = conversation ? titleText(chat.conversation(conversation).state.get()) : "Other chats";
    const button = dismiss && h("button.link", { onclick: () => dismiss().catch(toast) }, "Dismiss");
    return h("p", {}, h("bdi", {}, title), `: ${text} `, button);
  };
  observe([chat.lostMessages, chat.unsentChanges, chat.status], undefined, (losses, unsent, status) => {
    // While all is well, a change waits only for a moment.
    const isDelayed = status.state !== "online" || status.error;
    const changes = unsent.filter(({ error }) => error || isDelayed);
    fill($("#notices"), [losses, changes], () => [
      ...losses.map((lost) => notice(lost, lossText(lost), () => chat.dismissLostMessages(lost))),
      ...changes.map((change) => notice(change, changeText(change), change.error && (() => chat.dismissChange(change)))),
    ]);
  });
}
