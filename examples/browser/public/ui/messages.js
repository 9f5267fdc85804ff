// The timeline of the open conversation: bubbles, receipts, membership events and paging.

import { content } from "./content.js";
import { $, arrange, fill, h, icon, iconButton } from "./dom.js";
import { clockTime, dayName, errorText, listOf, membershipText, typeOf } from "./text.js";

const NEAR_END_PX = 60;

export class Messages {
  #app;
  #actions;
  #conversation;
  #nodes = new Map(); // entry or day -> <li>
  #scroller = $("#scroller");
  #followsEnd = true;

  // `actions` has edit(entry) and delete(entry).
  constructor(app, actions) {
    this.#app = app;
    this.#actions = actions;
    $("#earlier").onclick = () => app.run(app.current.loadEarlier());
    let top = 0;
    this.#scroller.onscroll = () => {
      const { scrollHeight, scrollTop, clientHeight } = this.#scroller;
      if (scrollHeight - scrollTop - clientHeight < NEAR_END_PX) this.#followsEnd = true;
      else if (scrollTop < top) this.#followsEnd = false;
      top = scrollTop;
    };
    // Images and players change the height after they are inserted.
    const observer = new ResizeObserver(() => this.#followsEnd && this.scrollToEnd());
    observer.observe($("#messages"));
    observer.observe(this.#scroller);
  }

  scrollToEnd() {
    this.#followsEnd = true;
    this.#scroller.scrollTop = this.#scroller.scrollHeight;
  }

  render(conversation) {
    if (conversation !== this.#conversation) {
      this.#conversation = conversation;
      this.#nodes.clear();
      this.#followsEnd = true;
    }
    const nodes = new Map();
    let previous;
    for (const entry of conversation.timeline.entries) {
      const day = dayName(entry.acceptTime);
      if (!nodes.has(day)) nodes.set(day, this.#nodes.get(day) ?? h("li.day", {}, day));
      nodes.set(entry, entry.message.event ? this.#event(entry) : this.#message(entry, previous));
      previous = entry;
    }
    // An earlier page must not move what the user is reading.
    const anchor = $("#messages > :not(.day)");
    const before = anchor?.offsetTop;
    this.#nodes = nodes;
    arrange($("#messages"), [...nodes.values()]);
    $("#earlier").hidden = !conversation.hasEarlier;
    if (this.#followsEnd) this.scrollToEnd();
    else if (anchor?.isConnected) this.#scroller.scrollTop += anchor.offsetTop - before;
  }

  #event(entry) {
    return this.#nodes.get(entry) ?? h("li.event", {}, membershipText(entry.message, this.#app.userId));
  }

  #message(entry, previous) {
    const { message, deleted } = entry;
    const isOwn = message.senderId === this.#app.userId;
    const node = this.#nodes.get(entry) ?? this.#newMessage(message, isOwn);
    const part = (name) => node.querySelector(name);
    node.classList.toggle("continued", previous?.message.senderId === message.senderId && !previous.message.event);
    fill(part(".content"), [message.payload, deleted], () => content(this.#app.gateway, entry));

    const receipt = isOwn && !deleted ? this.#receipt(entry) : undefined;
    const details = [message.editTime && !deleted ? "edited" : "", clockTime(entry.acceptTime)].join(" ").trim();
    fill(part(".meta"), [details, receipt], () => [
      details,
      receipt &&
        h(`span.receipt.${receipt.state}`, { role: "img", ariaLabel: receipt.label, title: receipt.label }, icon(receipt.state)),
    ]);
    if (isOwn) this.#renderActions(entry, part);
    return node;
  }

  #newMessage({ senderId }, isOwn) {
    const isNamed = this.#conversation.group && !isOwn;
    const sender = h(isNamed ? "bdi.sender" : "bdi.visually-hidden", {}, isOwn ? "You" : senderId);
    const bubble = h("div.bubble", {}, sender, h("div.content"), h("span.meta"));
    return h(isOwn ? "li.message.own" : "li.message", {}, bubble, h("div.actions"), h("p.failure"));
  }

  #renderActions(entry, part) {
    const isSent = Boolean(entry.revision);
    const failure = !isSent && entry.error ? errorText(entry.error) : "";
    const retry = () => this.#app.outbox.retry(this.#conversation, entry);
    fill(part(".failure"), failure, () => [failure, failure && h("button.link", { onclick: retry }, "Retry")]);
    const canDelete = !entry.deleted && (isSent || Boolean(failure));
    const canEdit = !entry.deleted && isSent && typeOf(entry.message) === "TEXT";
    fill(part(".actions"), [canEdit, canDelete], () => [
      canEdit && iconButton("edit", "Edit", () => this.#actions.edit(entry)),
      canDelete && iconButton("trash", "Delete", () => this.#actions.delete(entry)),
    ]);
  }

  #receipt(entry) {
    if (!entry.revision) return entry.error ? { state: "failed", label: "Not sent" } : { state: "sending", label: "Sending" };
    const readers = this.#conversation.readersOf(entry).sort();
    if (readers.length) return { state: "read", label: this.#conversation.group ? `Read by ${listOf(readers)}` : "Read" };
    if (this.#app.delivered.has(entry.message.messageId)) return { state: "delivered", label: "Delivered" };
    return { state: "sent", label: "Sent" };
  }
}
