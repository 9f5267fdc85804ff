// The wording of times, presence, events, errors and the connection status.

const KINDS = {
  image: "Photo",
  voice: "Voice note",
  video: "Video",
  location: "Location",
  file: "Document",
  data: "Attachment",
  deleted: "Message deleted",
};
const CHANGES = { edit: "edit", delete: "deletion", mute: "mute", unmute: "unmute", block: "block", unblock: "unblock" };
const STATES = {
  connecting: "Connecting…",
  synchronizing: "Updating…",
  online: "Connected",
  offline: "Offline",
  closed: "Logged out",
};
const UNITS_MS = { week: 604_800_000, day: 86_400_000, hour: 3_600_000, minute: 60_000, second: 1_000 };
const ERRORS = {
  USER_SUSPENDED: "Your account is suspended.",
  INVALID_ARGUMENT: "That input is not valid.",
  FORBIDDEN: "You are not allowed to do that.",
  RATE_LIMITED: "You are doing that too often. Wait a moment.",
  NOT_ADMIN: "Only an admin of this group can do that.",
  GROUP_NOT_FOUND: "There is no such group or channel.",
  GROUP_EXISTS: "That name is taken.",
  CHANNEL_UNSUPPORTED: "This app encrypts every message, which a channel does not support.",
  LAST_OWNER: "The last owner of a channel cannot leave it.",
  GROUP_FULL: "This group is full.",
  TOO_MANY_GROUPS: "A user is in too many groups.",
  TOO_MANY_BLOCKED: "You have blocked too many users.",
  TOO_MANY_CONTACTS: "You have too many contacts.",
  TOO_MANY_REACTIONS: "This conversation has too many reactions.",
  DEVICE_NOT_FOUND: "This device was removed.",
  LAST_DEVICE: "Your last device cannot be removed.",
  MESSAGE_LOST: "The server has lost this message.",
  SEND_EXPIRED: "The message could not be sent within a day.",
  ENCRYPTION_FAILED: "This device cannot encrypt that.",
  MEDIA_NOT_FOUND: "The file is no longer available.",
  FILE_UNAVAILABLE: "The file cannot be read.",
  UPLOAD_FAILED: "The file could not be uploaded.",
  NOT_MEMBER: "You are not a member of this group.",
  MESSAGE_NOT_FOUND: "The message is no longer available.",
  QUEUE_FULL: "The recipient has too many undelivered messages.",
  HISTORY_FULL: "The message history is full. Clear a conversation, or ask the recipient to.",
  STORAGE_FAILED: "This device cannot store messages. Free some space, and try again.",
  MEDIA_TOO_LARGE: "The file is too large.",
  MEDIA_QUOTA_EXCEEDED: "Your media storage is full.",
  NO_RECIPIENT_KEYS: "The recipient has not set up encryption yet.",
  OFFLINE: "You are offline. Try again when you are connected.",
  LOGOUT_PENDING: "Logged out here. Keep this page open until you are online, so that notifications stop.",
  LOGOUT_INCOMPLETE: "Logged out here, but notifications may continue.",
  SESSION_REVOKED: "Logged out",
  SESSION_SUPERSEDED: "Opened in another browser",
  TOO_MANY_DEVICES: "This user already has 6 devices",
};

const WAITING = {
  delivery: "Waiting for this message",
  sender: "Waiting for the sender to encrypt this message again",
  trust: "Waiting until you accept the new key",
};
const UNREADABLE = {
  waiting: "Not yet readable on",
  untrusted: "Accept the new key to send it to",
  blocked: "Unblock the user to send it to",
  lost: "Cannot be read on",
};

export const listOf = (names) => new Intl.ListFormat("en").format(names);
export const clockTime = new Intl.DateTimeFormat([], { hour: "numeric", minute: "2-digit" }).format;
const dateText = new Intl.DateTimeFormat([], { dateStyle: "medium" }).format;

// The SDK's messages are for developers, so each reason has a text here.
export function errorText({ reason, message, metadata }) {
  if (!reason || reason === "HOOK_REFUSED") return message; // from this page, the browser or your back end
  if (reason !== "USER_NOT_FOUND") {
    const unknown = metadata?.applied === "unknown" ? "That may not have worked. Check, and try again." : "That did not work. Try again later.";
    return ERRORS[reason] ?? unknown;
  }
  const name = /^(["'])(.*)\1: /.exec(message)?.[2];
  return `No such user${name ? `: ${name}` : ""}. They need to log in once first.`;
}

// Returns a name without its outer spaces. It throws if the name is invisible or too long, and never shortens it.
function checkedName(text, what, bytesMax) {
  const name = text.trim();
  if (!/[^\s\p{C}\p{Default_Ignorable_Code_Point}]/u.test(name)) throw new Error(`Enter a ${what}.`);
  if (/\p{Cc}/u.test(name)) throw new Error(`A ${what} can have only printable characters.`);
  if (new Blob([name]).size > bytesMax) throw new Error(`That ${what} is too long.`);
  return name;
}

export const userName = (text) => checkedName(text, "user name", 64);
export const deviceName = (text) => checkedName(text, "device name", 64);
export const channelName = (text) => checkedName(text, "channel name", 64);
export const groupTitle = (text) => checkedName(text, "title", 256);

export const lossText = ({ count }) => `${count === 1 ? "a message" : `up to ${count} messages`} did not reach this device.`;

// A failed edit shows its text, which exists nowhere else.
export function changeText({ type, text, error }) {
  if (!error) return `your ${CHANGES[type]} is not sent yet.`;
  return `your ${CHANGES[type]} has failed. ${errorText(error)}${text ? ` You wrote: ${text}` : ""}`;
}

export function deviceText({ connected, lastSeenTime }) {
  if (connected) return "Connected";
  return lastSeenTime ? `Last seen: ${dayName(lastSeenTime)}, ${clockTime(lastSeenTime)}` : "Not connected";
}

// Invisible characters could disguise a file's extension.
export const fileName = (file) => file?.name?.replace(/[\p{Cc}\p{Bidi_Control}]/gu, "") || KINDS.file;

// A recording has no name, so its type supplies the extension.
export function savedName(file) {
  const extension = /^(?:image|audio|video)\/(png|jpeg|gif|webp|avif|webm|ogg|mp4)\b/.exec(file.mimeType)?.[1];
  return file.name || !extension ? fileName(file) : `attachment.${extension}`;
}

export function sizeText(bytes) {
  const units = ["byte", "kilobyte", "megabyte", "gigabyte"];
  const power = Math.max(0, units.findLastIndex((_, each) => bytes >= 1_000 ** each));
  const options = { style: "unit", unit: units[power], unitDisplay: power ? "short" : "long", maximumFractionDigits: 1 };
  return new Intl.NumberFormat("en", options).format(bytes / 1_000 ** power);
}

export const authorName = ({ system, own, senderId }) => (system ? "Notice" : own ? "You" : senderId);
export const undecryptedText = ({ waitingFor }) => WAITING[waitingFor] ?? "This message cannot be decrypted on this device";

export function summaryText(message) {
  const { type, text, file, encryption } = message;
  if (encryption === "undecryptable") return undecryptedText(message);
  return type === "file" ? fileName(file) : (KINDS[type] ?? text);
}

// One line for each reason why devices cannot read an own message.
export function unreadableTexts({ unreadableBy = [] }) {
  return Object.entries(UNREADABLE).flatMap(([reason, text]) => {
    const names = unreadableBy.filter(({ state }) => state === reason).map(({ userId, deviceId }) => `${userId}'s ${deviceId}`);
    return names.length ? `${text} ${listOf(names)}` : [];
  });
}

const isSuspended = ({ error }) => error?.reason === "USER_SUSPENDED";
// A page without encryption also closes when another tab requires it.
export const isLoggedOut = ({ state, error }) => state === "closed" && error?.reason !== "ENCRYPTION_FAILED";

export function statusText(status) {
  if (status.state === "closed" && !isLoggedOut(status)) return "Another tab uses encryption";
  return isSuspended(status) ? "Suspended" : (STATES[status.state] ?? errorText(status.error));
}

export function bannerText(status) {
  if (status.state !== "offline") return statusText(status);
  return `${statusText(status)}. Messages are sent when ${isSuspended(status) ? "the suspension ends" : "you reconnect"}.`;
}

export function dayName(time) {
  const day = new Date(time).toDateString();
  if (day === new Date().toDateString()) return "Today";
  if (day === new Date(Date.now() - 86_400_000).toDateString()) return "Yesterday";
  return dateText(time);
}

export function durationText(milliseconds) {
  const [unit, size] = Object.entries(UNITS_MS).find(([, each]) => milliseconds % each === 0) ?? ["second", 1_000];
  return new Intl.NumberFormat("en", { style: "unit", unit, unitDisplay: "long" }).format(milliseconds / size);
}

// The cluster records only the UTC day on which a user was last online.
export function presenceText({ online, lastSeenDay }) {
  if (online) return "online";
  if (!lastSeenDay) return "";
  if (Date.now() - lastSeenDay < 86_400_000) return "last seen recently";
  return `last seen ${new Date(lastSeenDay).toLocaleDateString([], { dateStyle: "medium", timeZone: "UTC" })}`;
}

// Without a title, the SDK supplies the ID. A new device cannot read that of a former group without membership events.
export const titleText = ({ title, groupId, role, channel }) => (title === groupId && !role && !channel ? "Unknown group" : title);

export const subscribersText = ({ subscriberCount: count }) => `${count.toLocaleString()} subscriber${count === 1 ? "" : "s"}`;

export function typingText({ typing, groupId }) {
  if (!typing.length) return "";
  return groupId ? `${listOf(typing)} ${typing.length > 1 ? "are" : "is"} typing…` : "typing…";
}

export function membershipText({ senderId, membership: { change, userIds, role } }, me) {
  const actor = senderId === me ? "You" : senderId || "An administrator";
  const users = listOf(userIds.map((userId) => (userId === me ? "you" : userId)));
  const texts = {
    created: `${actor} created the group`,
    added: `${actor} added ${users}`,
    removed: `${actor} removed ${users}`,
    left: `${users === "you" ? "You" : users} left`,
    roleChanged: `${actor} made ${users} ${role}`,
    deleted: `${actor} deleted the group`,
  };
  return texts[change] ?? "The group changed";
}

// One line about a conversation's last message, for the list.
export function previewText({ lastMessage: message, groupId }, me) {
  if (!message) return "No messages yet";
  if (message.membership) return membershipText(message, me);
  if (message.system) return summaryText(message);
  const own = message.status === "failed" ? "Not sent: " : "You: ";
  const sender = message.own ? own : groupId ? `${message.senderId}: ` : "";
  return sender + summaryText(message);
}
