// Converts between protobuf messages and rows. Revisions stay below 2^53, so they are numbers.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { check, isBlob, isBytes, isCoordinates, isString, refOf } from "./arguments.js";
import { ContentType, type ConversationSettings, type Message, type Reactions } from "./gen/kvraft/v1/message_pb.js";
import { reactionsOf } from "./reactions.js";
import { type Body, ENCRYPTED, LOCAL_FILE, type MessageRow } from "./records.js";
import type { Content, Membership, PresenceVisibility, Role } from "./types.js";

/** A `Timestamp` or a `Duration`. */
interface Time {
  seconds: bigint;
  nanos: number;
}

/** A `HistoryEntry` or a `Delivery`. */
export interface Entry {
  revision: bigint;
  message?: Message;
  acceptTime?: Time;
  deleted?: boolean;
  reactions?: Reactions;
}

/** The server deduplicates a message ID for 24 hours. */
export const DEDUPLICATION_MS = 23 * 3_600_000;

// In the order of their enums, which start at 1.
export const ROLES: Role[] = ["member", "admin", "owner"];
export const VISIBILITIES: PresenceVisibility[] = ["everyone", "contacts", "nobody"];
const CHANGES: Membership["change"][] = ["created", "added", "removed", "left", "roleChanged", "deleted"];

const FILE_TYPES = new Map([
  ["image", ContentType.IMAGE],
  ["audio", ContentType.VOICE],
  ["video", ContentType.VIDEO],
]);

export const PAYLOAD_BYTES_MAX = 65_536;
const FILE_NAME_BYTES_MAX = 255;
const NOT_IN_FILE_NAME = /[^ -~\xa0-\uffff]|[/\\\u2028-\u202e\u2066-\u2069]/g;

/** The payload of the ephemeral message that means "is typing". */
export const TYPING_PAYLOAD = "typing";

export const utf8 = (text: string) => new TextEncoder().encode(text);
export const textOf = (bytes: Uint8Array) => new TextDecoder().decode(bytes);
export const roleOf = (role: number): Role => ROLES[role - 1] ?? "member";

export const millisOf = (time: Time | undefined) => time && Number(time.seconds) * 1_000 + Math.floor(time.nanos / 1e6);

export function timeOf(millis: number | undefined): Time | undefined {
  if (millis === undefined) return undefined;
  check(Number.isFinite(millis), `${millis} is not a time.`);
  return { seconds: BigInt(Math.floor(millis / 1_000)), nanos: Math.floor(millis % 1_000) * 1e6 };
}

/** Returns the `conversation` field of a request. */
export const targetOf = (key: string) =>
  key[0] === "g"
    ? ({ case: "groupId", value: key.slice(1) } as const)
    : { case: "peerId" as const, value: key.slice(1) };

/** Returns the `destination` field of a request. */
export const destinationOf = (key: string) =>
  key[0] === "g"
    ? ({ case: "groupId", value: key.slice(1) } as const)
    : { case: "userId" as const, value: key.slice(1) };

/** Returns the key of a `conversation` field. */
export const keyOfTarget = (target: { case?: string; value?: string }) =>
  `${target.case === "groupId" ? "g" : "u"}${target.value}`;

/** Returns the key of the conversation to which a message belongs for a user. */
export function keyOfMessage({ senderId, destination, scopeGroupId }: Message, userId: string): string {
  if (scopeGroupId) return `g${scopeGroupId}`;
  return destination.case === "groupId" || senderId === userId ? keyOfTarget(destination) : `u${senderId}`;
}

/** Returns the fields of a silent message to a conversation, or to one member of a group. */
export function silentTo(key: string, memberId?: string) {
  const address = memberId
    ? { destination: destinationOf(`u${memberId}`), scopeGroupId: key.slice(1) }
    : { destination: destinationOf(key) };
  return { ...address, contentType: ContentType.OPAQUE, silent: true };
}

export function settingsOf(settings: ConversationSettings | undefined) {
  return { mutedUntil: millisOf(settings?.muteUntil), disappearAfter: millisOf(settings?.disappearAfter) };
}

/** An entry keeps only the marker of a ciphertext, which is of no use later. */
export function storedPayload(payload: Uint8Array): string {
  const text = base64Encode(payload);
  return text.startsWith(ENCRYPTED) ? ENCRYPTED : text;
}

/** Returns the row of a message or membership event, and nothing for any other event. */
export function rowOf({ revision, message, acceptTime, deleted, reactions }: Entry): MessageRow | undefined {
  if (!message) return undefined;
  const { messageId: id, senderId, senderDeviceId: deviceId, contentType, payload, media } = message;
  const system = message.system || undefined;
  const time = millisOf(message.originalTime ?? acceptTime) ?? 0;
  const row = { id, senderId, deviceId, revision: Number(revision), time, system };
  const disappearTime = millisOf(message.disappearTime);
  if (deleted) return { ...row, disappearTime };
  if (contentType !== ContentType.EVENT) {
    const file = media && {
      uri: media.uri,
      mimeType: media.mimeType,
      size: Number(media.sizeBytes),
      ...named(media.fileName),
    };
    const replyTo = Number(message.replyToRevision) || undefined;
    return {
      ...row,
      disappearTime,
      body: { contentType, payload: storedPayload(payload), media: file, replyTo },
      editTime: millisOf(message.editTime),
      reactions: reactions && reactionsOf(reactions, reactions.ownValue),
    };
  }
  const event = message.event?.event;
  if (event?.case !== "membership") return undefined;
  const { change, userIds, role, title } = event.value;
  const kind = CHANGES[change - 1];
  return kind && { ...row, membership: { change: kind, userIds, role: ROLES[role - 1] }, ...(title && { title }) };
}

/** Returns the `name` of an attachment as the server accepts it. A long one keeps its end, which has the extension. */
export function named(original: string | undefined): { name?: string } {
  if (!original || /^[. ]*$/.test(original)) return {};
  const characters = [...textOf(utf8(original)).replace(NOT_IN_FILE_NAME, "_")].slice(-FILE_NAME_BYTES_MAX);
  while (utf8(characters.join("")).length > FILE_NAME_BYTES_MAX) characters.shift();
  return { name: characters.join("") };
}

export function checkPayload(bytes: Uint8Array): void {
  check(bytes.length <= PAYLOAD_BYTES_MAX, `A message can have ${PAYLOAD_BYTES_MAX} bytes. Send more as a file.`);
}

/** Returns the body of a new message. */
export function bodyOf(
  messageId: string,
  { text, file, asDocument, location, data, replyTo }: Content<Blob>,
  withFileName: boolean,
): Body {
  check(isString(text ?? ""), "`text` must be a string. To send a Blob, pass `{ file }`.");
  const payloads = [text, location, data].filter(Boolean).length;
  check(file ? !location && !data : payloads === 1, "Send a text, a file with an optional text, a location, or data.");
  check(!file || isBlob(file), "`file` must be a Blob or a File.");
  check(!data || isBytes(data), "`data` must be a Uint8Array.");
  check(!location || isCoordinates(location), "`location` needs `latitude` and `longitude` in degrees.");
  const json = location && JSON.stringify({ latitude: location.latitude, longitude: location.longitude });
  const bytes = data || utf8(json || text || "");
  checkPayload(bytes);
  const fields = { payload: base64Encode(bytes), replyTo: replyTo ? refOf(replyTo) : undefined };
  if (data) return { contentType: ContentType.OPAQUE, ...fields };
  if (!file) return { contentType: location ? ContentType.LOCATION : ContentType.TEXT, ...fields };
  // Browsers do not get an SVG file inline, because it can contain scripts.
  const kind = asDocument || file.type.includes("svg") ? undefined : FILE_TYPES.get(file.type.split("/")[0]!);
  const media = {
    uri: LOCAL_FILE + messageId,
    mimeType: file.type || "application/octet-stream",
    size: file.size,
    ...named(withFileName ? (file as File).name : undefined),
  };
  return { contentType: kind ?? ContentType.OPAQUE, ...fields, media };
}

/** Returns the content fields of a `Message` to send. */
export function contentOf({ contentType, payload, media, replyTo = 0 }: Body) {
  const ref = media && {
    uri: media.uri,
    mimeType: media.mimeType,
    sizeBytes: BigInt(media.size),
    fileName: media.name,
  };
  return { contentType, payload: base64Decode(payload), media: ref, replyToRevision: BigInt(replyTo) };
}
