// The conversation list, with unread counts and presence.

import { $, arrange, avatar, fill, h, setText } from "./dom.js";
import { clockTime, dayName, previewText, typingText } from "./text.js";

export class Sidebar {
  #app;
  #rows = new WeakMap();

  constructor(app, navigate) {
    this.#app = app;
    this.navigate = navigate;
    $("#me-avatar").replaceChildren(avatar(app.userId));
    setText($("#me-name"), app.userId);
    setText($("#me-device"), app.deviceId);
    $("#conversations").onkeydown = (event) => {
      const row = event.target.closest("li");
      const next = { ArrowDown: row?.nextElementSibling, ArrowUp: row?.previousElementSibling }[event.key];
      if (!next) return;
      event.preventDefault();
      next.firstElementChild.focus();
    };
  }

  render() {
    const { conversations, status, isStopped, userId } = this.#app;
    setText($("#status"), status);
    $("#status").dataset.state = isStopped ? "stopped" : status === "Connected" ? "connected" : "connecting";
    arrange($("#conversations"), conversations.map((each) => this.#row(each)));
    $("#no-conversations").hidden = conversations.length > 0;
    const unread = conversations.reduce((sum, each) => sum + each.unreadCount, 0);
    document.title = `${unread ? `(${unread}) ` : ""}${userId} · kvraft messenger`;
  }

  #row(conversation) {
    if (!this.#rows.has(conversation)) {
      const button = h("button.conversation", { onclick: () => this.navigate(conversation) });
      this.#rows.set(conversation, h("li", {}, button));
    }
    const row = this.#rows.get(conversation);
    const { title, peerId, unreadCount, timeline } = conversation;
    const last = timeline.entries.at(-1);
    const isGroup = Boolean(conversation.group);
    const isOnline = Boolean(this.#app.people.presence.get(peerId)?.online);
    const typing = typingText(conversation);
    const preview = typing || (last ? previewText(last, this.#app.userId, isGroup) : "No messages yet");
    const day = last && dayName(last.acceptTime);
    const time = day === "Today" ? clockTime(last.acceptTime) : day;
    row.firstElementChild.ariaCurrent = String(conversation === this.#app.current);
    fill(row.firstElementChild, [title, preview, time, unreadCount, isOnline], () => [
      avatar(title, { isGroup, isOnline }),
      h("bdi.name", {}, title),
      isOnline && h("span.visually-hidden", {}, "online"),
      h("span.time", {}, time),
      h(typing ? "span.preview.typing" : "span.preview", { dir: "auto" }, preview),
      unreadCount && h("span.unread", {}, String(unreadCount), h("span.visually-hidden", {}, " unread")),
    ]);
    return row;
  }
}
