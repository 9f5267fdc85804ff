// Tells the user of the messages that this device has missed, and that the history may lack.

import { $, fill, h, toast } from "./dom.js";

export function showLosses(chat) {
  const notice = (lost) => {
    const { conversation, count } = lost;
    const title = conversation ? chat.conversation(conversation).state.get().title : "Other chats";
    const text = `: ${count === 1 ? "a message" : `up to ${count} messages`} did not reach this device. `;
    const onclick = () => chat.dismissLostMessages(lost).catch(toast);
    return h("p", {}, h("bdi", {}, title), text, h("button.link", { onclick }, "Dismiss"));
  };
  chat.lostMessages.subscribe((losses) => fill($("#losses"), losses, () => losses.map(notice)));
}
