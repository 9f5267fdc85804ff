// The timeline of the open conversation: days, the unread divider, paging and the scroll position.

import { bubble } from "./bubble.js";
import { $, h, keyedList, observe, toast } from "./dom.js";
import { dayName, membershipText } from "./text.js";

const NEAR_END_PX = 60;
const UNREAD_LOADED_MAX = 300;

export class Timeline {
  #chat;
  #conversation;
  #signal;
  #renderRows;
  #scroller = $("#scroller");
  #followsEnd = true;
  #isWatching = false; // whether the user sees new messages arrive, which then need no divider
  #firstUnreadKey;
  #isPaging = false;

  // `actions` are those of `bubble`.
  constructor(chat, conversation, signal, actions) {
    this.#chat = chat;
    this.#conversation = conversation;
    this.#signal = signal;
    this.#renderRows = keyedList($("#messages"), signal, ({ node, message }) => {
      if (node) return { node: node() };
      if (message.membership) return { node: h("li.event", {}, membershipText(message, chat.userId)) };
      return bubble(chat, message, Boolean(conversation.id.groupId), actions);
    });
    $("#earlier").onclick = () => this.#loadOlder();
    let top = 0;
    const onScroll = () => {
      const followed = this.#followsEnd;
      if (this.#isNearEnd()) this.#followsEnd = true;
      else if (this.#scroller.scrollTop < top) this.#followsEnd = false;
      top = this.#scroller.scrollTop;
      if (followed !== this.#followsEnd) this.#render();
    };
    this.#scroller.addEventListener("scroll", onScroll, { signal });
    document.addEventListener("visibilitychange", () => this.#render(), { signal });
    // Images and players change the height after they are inserted.
    const observer = new ResizeObserver(() => (this.#followsEnd ? this.#scrollToEnd() : onScroll()));
    observer.observe($("#messages"));
    observer.observe(this.#scroller);
    signal.addEventListener("abort", () => observer.disconnect());
    observe([conversation.timeline, chat.status], signal, () => this.#render());
  }

  // A user who writes has read everything.
  showNewest() {
    this.#followsEnd = this.#isWatching = true;
    this.#firstUnreadKey = undefined;
    this.#render();
  }

  #render() {
    if (this.#signal.aborted) return;
    const { messages, hasOlder, loading } = this.#conversation.timeline.get();
    const { state } = this.#chat.status.get();
    const oldest = messages.find(({ membership }) => !membership);
    const hasOlderUnread = state === "online" && hasOlder && oldest?.unread && messages.length < UNREAD_LOADED_MAX;
    if (hasOlderUnread && !loading) this.#loadOlder();
    const isComplete = !loading && !hasOlderUnread && state !== "synchronizing";

    const firstUnreadKey = isComplete && !this.#isWatching && messages.find(({ unread }) => unread)?.key;
    const hasNewDivider = firstUnreadKey && firstUnreadKey !== this.#firstUnreadKey;
    if (hasNewDivider) this.#firstUnreadKey = firstUnreadKey;

    // An earlier page must not move what the user is reading.
    const anchor = $("#messages > :is(.message, .event)");
    const before = anchor?.offsetTop;
    this.#renderRows(this.#rows(messages));
    $("#earlier").hidden = !hasOlder;
    if (this.#followsEnd && hasNewDivider) this.#scrollToDivider();
    else if (this.#followsEnd) this.#scrollToEnd();
    else if (anchor?.isConnected) this.#scroller.scrollTop += anchor.offsetTop - before;

    const seesNewest = isComplete && this.#followsEnd && !document.hidden;
    this.#isWatching = seesNewest && state === "online";
    if (seesNewest) this.#conversation.markRead();
  }

  #rows(messages) {
    const rows = [];
    const days = new Set();
    for (const message of messages) {
      const day = dayName(message.time);
      if (!days.has(day)) rows.push({ key: `day ${day}`, node: () => h("li.day", {}, day) });
      days.add(day);
      if (message.key === this.#firstUnreadKey) {
        rows.push({ key: "divider", node: () => h("li.divider", {}, "Unread messages") });
      }
      const previous = rows.at(-1).message;
      const isContinued = previous?.senderId === message.senderId && !previous.membership;
      rows.push({ key: `message ${message.key}`, message, isContinued });
    }
    return rows;
  }

  #loadOlder() {
    if (this.#isPaging) return;
    this.#isPaging = true;
    this.#conversation
      .loadOlder()
      .finally(() => (this.#isPaging = false))
      .then(() => this.#render(), toast);
  }

  #isNearEnd() {
    const { scrollHeight, scrollTop, clientHeight } = this.#scroller;
    return scrollHeight - scrollTop - clientHeight < NEAR_END_PX;
  }

  #scrollToEnd() {
    this.#scroller.scrollTop = this.#scroller.scrollHeight;
  }

  #scrollToDivider() {
    this.#scroller.scrollTop = $("#messages .divider").offsetTop - NEAR_END_PX;
    this.#followsEnd = this.#isNearEnd();
  }
}
