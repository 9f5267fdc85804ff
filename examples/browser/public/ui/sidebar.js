// The conversation list, with unread counts and presence.

import { $, avatar, fill, h, keyedList, marker, observe, setText } from "./dom.js";
import { clockTime, dayName, previewText, typingText } from "./text.js";

// Returns `select(conversation, signal)`, which highlights the open conversation, or none.
export function showSidebar(chat, deviceId, navigate) {
  $("#me-avatar").replaceChildren(avatar(chat.userId));
  setText($("#me-name"), chat.userId);
  setText($("#me-device"), deviceId);
  $("#conversations").onkeydown = (event) => {
    const row = event.target.closest("li");
    const next = { ArrowDown: row?.nextElementSibling, ArrowUp: row?.previousElementSibling }[event.key];
    if (!next) return;
    event.preventDefault();
    next.firstElementChild.focus();
  };
  const renderRows = keyedList($("#conversations"), undefined, (state, signal) => row(chat, state, signal, navigate));

  return (conversation, signal) => {
    // The focus would be lost with the pane that closes.
    if (!conversation) $(".conversation[aria-current=true]")?.focus();
    observe([chat.conversations, ...(conversation ? [conversation.state] : [])], signal, (states, open) => {
      const isNew = open && !states.some(({ key }) => key === open.key);
      const shown = isNew ? [open, ...states] : states;
      renderRows(shown.map((state) => ({ ...state, isOpen: state.key === open?.key })));
      $("#no-conversations").hidden = shown.length > 0;
      const unread = states.reduce((sum, each) => sum + (each.mutedUntil ? 0 : each.unreadCount), 0);
      document.title = `${unread ? `(${unread}) ` : ""}${chat.userId} · kvraft messenger`;
    });
  };
}

function row(chat, state, signal, navigate) {
  const button = h("button.conversation", { onclick: () => navigate(state) });
  const presence = state.peerId ? chat.presence(state.peerId) : undefined;

  function render() {
    const { title, groupId, lastMessage, unreadCount, mutedUntil, isOpen } = state;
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
  return {
    node: h("li", {}, button),
    update(changed) {
      state = changed;
      render();
    },
  };
}
