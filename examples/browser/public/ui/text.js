// The wording of times, presence, events and errors.

import { decodeText } from "../client/encoding.js";

const KINDS = { IMAGE: "Photo", VOICE: "Voice note", VIDEO: "Video", LOCATION: "Location" };
const ERRORS = {
  USER_NOT_FOUND: "No such user. They need to log in once first.",
  NOT_MEMBER: "You are not a member of this group.",
  QUEUE_FULL: "The recipient has too many undelivered messages.",
  MEDIA_TOO_LARGE: "The file is too large.",
  MEDIA_QUOTA_EXCEEDED: "Your media storage is full.",
};

export const listOf = (names) => new Intl.ListFormat("en").format(names);
export const typeOf = (message) => String(message.contentType).replace("CONTENT_TYPE_", "");
export const errorText = (error) => ERRORS[error.reason] ?? error.message;
export const clockTime = (time) => new Date(time).toLocaleTimeString([], { hour: "numeric", minute: "2-digit" });

export function dayName(time) {
  const day = new Date(time).toDateString();
  if (day === new Date().toDateString()) return "Today";
  if (day === new Date(Date.now() - 86_400_000).toDateString()) return "Yesterday";
  return new Date(time).toLocaleDateString([], { dateStyle: "medium" });
}

// The cluster records only the UTC day on which a user was last online.
export function presenceText({ online, lastSeenDay, unavailable } = {}) {
  if (unavailable) return "";
  if (online) return "online";
  if (!lastSeenDay) return "";
  if (Date.now() - Date.parse(lastSeenDay) < 86_400_000) return "last seen recently";
  return `last seen ${new Date(lastSeenDay).toLocaleDateString([], { dateStyle: "medium", timeZone: "UTC" })}`;
}

export function typingText({ typing, group }) {
  if (!typing.size) return "";
  return group ? `${listOf(typing.keys())} ${typing.size > 1 ? "are" : "is"} typing…` : "typing…";
}

export function membershipText({ senderId, event: { membership } }, me) {
  const actor = senderId === me ? "You" : senderId || "An administrator";
  const users = listOf(membership.userIds.map((userId) => (userId === me ? "you" : userId)));
  const role = membership.role.replace("GROUP_ROLE_", "").toLowerCase();
  const texts = {
    MEMBERSHIP_CHANGE_CREATED: `${actor} created the group`,
    MEMBERSHIP_CHANGE_ADDED: `${actor} added ${users}`,
    MEMBERSHIP_CHANGE_REMOVED: `${actor} removed ${users}`,
    MEMBERSHIP_CHANGE_LEFT: `${users === "you" ? "You" : users} left`,
    MEMBERSHIP_CHANGE_ROLE_CHANGED: `${actor} made ${users} ${role}`,
    MEMBERSHIP_CHANGE_DELETED: `${actor} deleted the group`,
  };
  return texts[membership.change] ?? "The group changed";
}

// One line about an entry, for the conversation list.
export function previewText({ message, deleted }, me, isGroup) {
  if (message.event?.membership) return membershipText(message, me);
  const sender = message.senderId === me ? "You: " : isGroup ? `${message.senderId}: ` : "";
  return sender + (deleted ? "Message deleted" : (KINDS[typeOf(message)] ?? decodeText(message.payload)));
}
