// The dialogs: new chat, new group, channel, conversation details, settings and the menus.

import { $, ask, avatar, confirm, fill, h, iconButton, keyedList, observe, openDialog, setText, toast } from "./dom.js";
import { isOwnReaction } from "./reactions.js";
import { channelName, durationText, errorText, groupTitle, presenceText, summaryText, titleText, userName } from "./text.js";

const EMOJI = ["👍", "❤️", "😂", "😮", "😢", "🙏"];
const LIFETIMES_MS = [0, 30_000, 300_000, 3_600_000, 86_400_000, 604_800_000];

const namesIn = (input) => [...new Set(input.value.split(",").map((name) => name.trim()))].filter(Boolean).map(userName);
const isBusy = (dialog) => dialog.ariaBusy === "true";

export function setUpDialogs(chat, navigate) {
  for (const button of document.querySelectorAll("[data-closes]")) {
    button.addEventListener("click", () => button.closest("dialog").close());
  }
  for (const button of document.querySelectorAll("[data-opens]")) {
    button.addEventListener("click", () => openDialog($(button.dataset.opens)));
  }
  for (const menu of document.querySelectorAll(".menu")) {
    menu.addEventListener("click", ({ target }) => target === menu && menu.close()); // the backdrop
  }
  onSubmit("#new-chat", async ({ peer }) => {
    const peerId = userName(peer.value);
    $("#new-chat").close();
    navigate({ peerId });
  });
  onSubmit("#new-group", async ({ title, members }) => {
    const memberIds = namesIn(members).filter((userId) => userId !== chat.userId);
    const { id } = await chat.createGroup({ title: groupTitle(title.value), memberIds });
    $("#new-group").close();
    navigate(id);
  });
  onSubmit("#channel", async ({ channel }, button) => {
    const groupId = channelName(channel.value);
    await (button.value === "create" ? chat.createChannel({ groupId, title: groupId, open: true }) : follow(chat, groupId));
    $("#channel").close();
    navigate({ groupId });
  });
  $("#visibility").onchange = ({ target }) => attempt($("#settings"), () => chat.setPresenceVisibility(target.value));
  const render = () => {
    if (isBusy($("#settings"))) return;
    for (const radio of $("#visibility").elements) radio.checked = radio.value === chat.account.get().presenceVisibility;
  };
  chat.account.subscribe(render);
  $("#settings").addEventListener("settled", render);
}

async function follow(chat, groupId) {
  try {
    await chat.joinChannel(groupId);
  } catch (error) {
    throw error.reason === "NOT_MEMBER" ? new Error("Only an admin can add you to that channel.") : error;
  }
}

function leavingHint({ channel, role }) {
  if (channel && role === "owner") return "If you are its only member, this deletes the channel and its posts.";
  return channel?.open ? "You can follow it again." : "Only an admin can add you again.";
}

// Binds the details dialog to a conversation, until `signal` is aborted.
export function showDetails(chat, conversation, signal) {
  const dialog = $("#details");
  const { peerId, groupId } = conversation.id;
  const onChange = (selector, action) => ($(selector).onchange = ({ target }) => attempt(dialog, () => action(target)));
  onChange("#is-muted", ({ checked }) => (checked ? conversation.mute() : conversation.unmute()));
  onChange("#disappear-after", ({ value }) => conversation.setDisappearAfter(Number(value) || undefined));
  onChange("#is-contact", ({ checked }) => (checked ? chat.setContact(peerId) : chat.removeContact(peerId)));
  onChange("#is-blocked", ({ checked }) => chat.setBlocked(peerId, checked));
  onSubmit("#details", async ({ members }) => {
    if (!namesIn(members).length) throw new Error("Enter a user name.");
    await conversation.addMembers(namesIn(members));
  });
  $("#leave").onclick = async () => {
    const state = conversation.state.get();
    if (await confirm(state.channel ? "Leave this channel?" : "Leave this group?", leavingHint(state), "Leave"))
      await attempt(dialog, () => conversation.leave().then(() => dialog.close()));
  };
  $("#delete-channel").onclick = async () => {
    if (await confirm("Delete this channel?", "Its posts are removed for all subscribers.", "Delete for everyone"))
      await attempt(dialog, () => conversation.deleteGroup().then(() => dialog.close()));
  };

  const remove = async (userId) => {
    if (await confirm(`Remove ${userId}?`, "They get no further messages of this group.", "Remove member"))
      await attempt(dialog, () => conversation.removeMembers([userId]));
  };
  const renderMembers = keyedList($("#members"), signal, (member, signal) => memberRow(chat, member, signal, remove));
  const render = () => {
    if (!dialog.open) return renderMembers([]); // each row watches a user's presence
    const { role, channel, mutedUntil, disappearAfter = 0 } = conversation.state.get();
    const isAdmin = role === "admin" || role === "owner";
    setText($("#details h2"), titleText(conversation.state.get()));
    $("#peer-details").hidden = !peerId;
    $("#add-members").hidden = !isAdmin;
    $("#delete-channel").hidden = !channel || role !== "owner";
    $("#leave").hidden = !role;
    setText($("#leave"), channel ? "Leave channel" : "Leave group");
    $("#is-muted").disabled = Boolean(groupId) && !role;
    $("#disappear-after").disabled = Boolean(groupId) && !isAdmin;
    renderMembers(
      (groupId ? conversation.members.get() : []).map((member) => {
        const canRemove = isAdmin && member.userId !== chat.userId;
        return { ...member, canRemove, key: JSON.stringify([member, canRemove]) };
      }),
    );
    if (isBusy(dialog)) return; // the controls show the user's choice
    const { contacts, blocked } = chat.account.get();
    $("#is-muted").checked = Boolean(mutedUntil);
    $("#is-contact").checked = contacts.some(({ userId }) => userId === peerId);
    $("#is-blocked").checked = blocked.includes(peerId);
    const lifetimes = [...new Set([...LIFETIMES_MS, disappearAfter])].sort((a, b) => a - b);
    const option = (value) => h("option", { value }, value ? durationText(value) : "Off");
    fill($("#disappear-after"), lifetimes, () => lifetimes.map(option));
    $("#disappear-after").value = disappearAfter;
  };
  observe([conversation.state, chat.account, ...(groupId ? [conversation.members] : [])], signal, render);
  for (const type of ["settled", "close"]) dialog.addEventListener(type, render, { signal });
  signal.addEventListener("abort", () => dialog.close());
}

function memberRow(chat, { userId, role, canRemove }, signal, remove) {
  const [picture, details] = [h("span"), h("small")];
  observe([chat.presence(userId)], signal, (presence) => {
    picture.replaceChildren(avatar(userId, { isOnline: Boolean(presence.online) }));
    setText(details, [role !== "member" && role, presenceText(presence)].filter(Boolean).join(" · "));
  });
  const button = canRemove && iconButton("close", `Remove ${userId}`, () => remove(userId));
  return { node: h("li", {}, picture, h("span", {}, h("bdi", {}, userId), details), button) };
}

// Resolves with an `action`: "react" with a `value`, "reply", "edit", "copy", "download", "reactors", "delete", or none.
export async function chooseAction(message, { canReply, canReact }) {
  const isOwn = message.own && !message.system;
  const emoji = (value) => h("button", { value, ariaPressed: String(isOwnReaction(message, value)) }, value);
  $("#emoji").replaceChildren(...(canReact ? EMOJI.map(emoji) : []));
  setText($("#actions .preview"), summaryText(message));
  const offers = { reply: canReply, edit: isOwn && message.type === "text", copy: message.text, download: message.file, reactors: message.reactionCount, delete: isOwn };
  for (const [name, isOffered] of Object.entries(offers)) $(`#actions [value=${name}]`).hidden = !isOffered;
  const action = await ask($("#actions"));
  setText($("#actions .preview"), "");
  if (EMOJI.includes(action)) return { action: "react", value: action };
  if (action !== "delete") return { action };
  return (await confirm("Delete this message?", "It is removed for everyone in the conversation.", "Delete for everyone")) ? { action } : {};
}

function onSubmit(selector, action) {
  const dialog = $(selector);
  dialog.onsubmit = (event) => {
    event.preventDefault();
    const form = event.target;
    if (!isBusy(dialog)) attempt(dialog, () => action(form.elements, event.submitter).then(() => form.reset()));
  };
}

// Runs an action and shows its failure in the dialog, or in a toast once that is closed. The dialog then dispatches "settled".
const pending = new Map(); // dialog -> the number of running actions
export async function attempt(dialog, action) {
  const count = (change) => {
    pending.set(dialog, (pending.get(dialog) ?? 0) + change);
    dialog.ariaBusy = String(pending.get(dialog) > 0);
  };
  count(1);
  setText(dialog.querySelector(".error"), "");
  try {
    await action();
  } catch (error) {
    if (dialog.open) setText(dialog.querySelector(".error"), errorText(error));
    else toast(error);
  }
  count(-1);
  dialog.dispatchEvent(new Event("settled"));
}
