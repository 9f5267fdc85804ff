// The conversation list, with unread counts and presence. Only the rows near the viewport are rendered.

import { $, avatar, fill, h, keyedList, marker, observe, oncePerFrame, setText } from "./dom.js";
import { clockTime, dayName, previewText, titleText, typingText } from "./text.js";

const SPARE_ROWS = 10;

// Returns `select(conversation, signal)`, which highlights the open conversation, or none.
export function showSidebar(chat, deviceId, navigate) {
  $("#me-avatar").replaceChildren(avatar(chat.userId));
  setText($("#me-name"), chat.userId);
  setText($("#me-device"), deviceId);
  const list = $("#conversations");
  list.onkeydown = (event) => {
    const row = event.target.closest("li");
    const next = { ArrowDown: row?.nextElementSibling, ArrowUp: row?.previousElementSibling }[event.key];
    if (!next) return;
    event.preventDefault();
    next.firstElementChild.focus();
  };
  const renderRows = keyedList(list, undefined, (item, signal) => row(chat, item, signal, navigate));
  let [first, count] = [0, 3 * SPARE_ROWS];

  function render(open) {
    const states = chat.conversations.get();
    const shown = open && !open.lastMessage && !open.role ? [open].concat(states) : states;
    const rowHeight = list.firstElementChild?.offsetHeight; // 0 while a phone shows the other pane
    if (rowHeight) {
      first = SPARE_ROWS * Math.max(0, Math.floor(list.scrollTop / rowHeight / SPARE_ROWS) - 1);
      count = Math.ceil(innerHeight / rowHeight) + 3 * SPARE_ROWS;
    }
    first = Math.min(first, Math.max(0, shown.length - count));
    const today = new Date().toDateString();
    renderRows(shown.slice(first, first + count).map((state) => ({ key: state.key, state, today, isOpen: state.key === open?.key })));
    list.style.setProperty("--rows-above", first);
    list.style.setProperty("--rows-below", Math.max(0, shown.length - first - count));
    $("#no-conversations").hidden = shown.length > 0;
    const unread = states.reduce((sum, each) => sum + (each.mutedUntil ? 0 : each.unreadCount), 0);
    document.title = `${unread ? `(${unread}) ` : ""}${chat.userId} · kvraft messenger`;
  }

  return (conversation, signal) => {
    // The focus would be lost with the pane that closes.
    if (!conversation) $(".conversation[aria-current=true]")?.focus();
    const update = oncePerFrame(signal, () => render(conversation?.state.get()));
    observe([chat.conversations, ...(conversation ? [conversation.state] : [])], signal, update);
    list.addEventListener("scroll", update, { signal });
    addEventListener("resize", update, { signal });
  };
}

function row(chat, { state, today, isOpen }, signal, navigate) {
  const button = h("button.conversation", { onclick: () => navigate(state) });
  const presence = state.peerId ? chat.presence(state.peerId) : undefined;

  function render() {
    const { groupId, lastMessage, unreadCount, mutedUntil } = state;
    const title = titleText(state);
    const isOnline = Boolean(presence?.get().online);
    const typing = typingText(state);
    const preview = typing || previewText(state, chat.userId);
    const day = lastMessage && dayName(lastMessage.time);
    const time = day === "Today" ? clockTime(lastMessage.time) : day;
    button.ariaCurrent = String(isOpen);
    fill(button, [title, preview, time, unreadCount, mutedUntil, isOnline], () => [
      avatar(title, { isGroup: Boolean(groupId), isOnline }),
      h("bdi.name", {}, title),
      isOnline && h("span.visually-hidden", {}, "online"),
      h("span.time", {}, time),
      h(typing ? "span.preview.typing" : "span.preview", { dir: "auto" }, preview),
      h(
        "span.badges",
        {},
        mutedUntil && marker("muted", "Muted"),
        unreadCount && h("span.unread", {}, String(unreadCount), h("span.visually-hidden", {}, " unread")),
      ),
    ]);
  }

  if (presence) observe([presence], signal, render);
  else render();
  return {
    node: h("li", {}, button),
    update(changed) {
      if (changed.state === state && changed.today === today && changed.isOpen === isOpen) return;
      ({ state, today, isOpen } = changed);
      render();
    },
  };
}
