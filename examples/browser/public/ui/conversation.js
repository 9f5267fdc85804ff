// The right pane: the header, timeline and composer of the open conversation.

import { Composer } from "./composer.js";
import { save } from "./content.js";
import { chooseAction, showDetails } from "./dialogs.js";
import { $, avatar, fill, marker, observe, setText, toast } from "./dom.js";
import { isOwnReaction, showWhoReacted } from "./reactions.js";
import { durationText, presenceText, statusText, subscribersText, titleText, typingText } from "./text.js";
import { Timeline } from "./timeline.js";

const NAMES_MAX = 50; // more than the header has room for

// Shows a conversation until `signal` is aborted.
export function showConversation(chat, conversation, drafts, signal) {
  const { peerId } = conversation.id;
  const others = peerId ? chat.presence(peerId) : conversation.members;
  observe([conversation.state, others], signal, (state, value) => {
    if (peerId) renderHeader(state, presenceText(value), value.online);
    else if (state.channel) renderHeader(state, state.role ? subscribersText(state.channel) : "");
    else renderHeader(state, value.slice(0, NAMES_MAX).map(({ userId }) => userId).join(", "));
  });
  observe([conversation.state, chat.status, chat.account, chat.unsentChanges], signal, (...values) => {
    const obstacle = obstacleText(...values);
    setText($("#obstacle"), obstacle);
    $("#obstacle").hidden = !obstacle;
    $("#composer").hidden = Boolean(obstacle);
  });

  const composer = new Composer(conversation, drafts, signal, () => timeline.showNewest());
  // The button that was pressed goes away, so the focus moves on.
  const act = (promise) => {
    composer.focus();
    promise.catch(toast);
  };
  const react = (message, value) => conversation.react(message, isOwnReaction(message, value) ? undefined : value).catch(toast);
  const timeline = new Timeline(chat, conversation, signal, {
    retry: ({ id }) => act(conversation.retry(id)),
    discard: ({ id }) => act(conversation.discard(id)),
    react,
    showOriginal: ({ replyTo }) => timeline.showOriginal(replyTo).catch(toast),
    async menu(message) {
      const { groupId, role, channel } = conversation.state.get();
      const canReact = !groupId || (Boolean(role) && !channel);
      const { action, value } = await chooseAction(message, { canReply: !$("#composer").hidden, canReact });
      if (action === "react") react(message, value);
      if (action === "reactors") showWhoReacted(chat, conversation, message);
      if (action === "reply") composer.reply(message);
      if (action === "edit") composer.edit(message);
      if (action === "copy") navigator.clipboard.writeText(message.text).catch(toast);
      if (action === "download") save(chat, message.file).catch(toast);
      if (action === "delete") act(conversation.delete(message.id));
    },
  });
  showDetails(chat, conversation, signal);
  signal.addEventListener("abort", () => document.querySelectorAll(".menu, #confirm, #photo, #reactors").forEach((each) => each.close("")));
}

function renderHeader(state, subtitle, isOnline = false) {
  const { groupId, mutedUntil, disappearAfter } = state;
  const title = titleText(state);
  const look = { isGroup: Boolean(groupId), isOnline };
  fill($("#chat-avatar"), [title, look], () => [avatar(title, look)]);
  setText($("#chat-title"), title);
  setText($("#chat-subtitle"), typingText(state) || subtitle);
  fill($("#chat-muted"), Boolean(mutedUntil), () => [mutedUntil && marker("muted", "Muted")]);
  setText($("#disappearing span"), disappearAfter ? `New messages disappear after ${durationText(disappearAfter)}` : "");
  $("#disappearing").hidden = !disappearAfter;
}

// Returns why the user cannot write here, or "".
function obstacleText({ peerId, groupId, role, adminsOnly, channel }, status, { blocked }, changes) {
  if (status.state === "stopped" || status.state === "closed") return `${statusText(status)}.`;
  const isCurrent = status.state === "online" || status.state === "offline";
  const kind = channel ? "channel" : "group";
  if (groupId && !role && isCurrent) return `You are no longer a member of this ${kind}.`;
  if (adminsOnly && role === "member") return `Only admins can send messages to this ${kind}.`;
  if (!blocked.includes(peerId)) return "";
  const isPending = changes.some(({ type, conversation, error }) => type === "block" && conversation.peerId === peerId && !error);
  return isPending ? `Blocking ${peerId}…` : `You have blocked ${peerId}.`;
}
