// The formats around the hooks' ciphertext, as docs/clients/encryption.md describes them.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { check, isBytes, isString } from "../arguments.js";
import { ChatError } from "../errors.js";
import { ENCRYPTED, type Sealed, type Secret } from "../records.js";
import type { SealedFields } from "../session.js";
import { named, PAYLOAD_BYTES_MAX, textOf, utf8 } from "../wire.js";
import type { Payloads } from "./hooks.js";

/** The byte after the marker. */
export const [CONTENT, KEYS, REPORT, ANSWER] = [1, 2, 3, 4];
export const MARKER = base64Decode(ENCRYPTED);
/** The messages in one report or answer. */
export const ITEMS_MAX = 100;
const KEY_BYTES_MAX = 4_096;
const ID_LENGTH_MAX = 36;
const NEWLINE = 10;

/** What binds a plaintext to its message, so that the server cannot present it as another. */
export interface Address {
  id: string;
  senderId: string;
  /** The key of the conversation for the sender. */
  to: string;
  /** The only recipient in a group. */
  memberId?: string;
  silent?: true;
  /** The version that a repair has. It is not checked. */
  editTime?: number;
}

/** Tells a user's devices which of their messages this device can read. */
export interface Report {
  identityKey: Uint8Array;
  /** Names the direct conversation in a report to the user's own devices. */
  peerId?: string;
  /** Names the group in a direct report, which is sent if either user has left it. */
  groupId?: string;
  messages: { revision: number; id: string; state: "waiting" | "read" | "lost" }[];
  offer: Uint8Array;
}

export interface Answer {
  identityKey: Uint8Array;
  /** The revisions of the ciphertext's parts. */
  messages: number[];
  refused: number[];
  ciphertext?: Uint8Array;
}

function concat(...parts: ArrayLike<number>[]): Uint8Array {
  const whole = new Uint8Array(parts.reduce((size, { length }) => size + length, 0));
  let offset = 0;
  for (const part of parts) {
    whole.set(part, offset);
    offset += part.length;
  }
  return whole;
}

const withHeader = (header: object, rest: ArrayLike<number>) => concat(utf8(JSON.stringify(header)), [NEWLINE], rest);

function splitHeader(bytes: Uint8Array) {
  const end = bytes.indexOf(NEWLINE);
  return [JSON.parse(textOf(bytes.subarray(0, Math.max(end, 0)))), bytes.subarray(end + 1)] as const;
}

export function pack(address: Address, { body: { payload, ...fields }, ...secret }: Secret): Uint8Array {
  const { reactionKey, audience, editAudience, author } = secret;
  const header = { ...address, ...fields, reactionKey, audience: editAudience ?? audience, author };
  return withHeader(header, base64Decode(payload));
}

/** Throws unless a plaintext is well-formed and belongs to the address. Its sender is not trusted. */
export function unpack(plaintext: Uint8Array, address: Address): Secret & Pick<Address, "editTime"> {
  const [header, content] = splitHeader(plaintext);
  const { contentType, replyTo, media: file, reactionKey, audience, author, editTime } = header;
  const isBound = (["id", "senderId", "to", "memberId", "silent"] as const).every(
    (name) => header[name] === address[name],
  );
  const isFile = !file || ([file.uri, file.mimeType, file.key, file.name ?? ""].every(isString) && file.key);
  const areNumbers = [contentType, replyTo ?? 0, file?.size ?? 0, editTime ?? 0].every(
    (each) => Number.isSafeInteger(each) && each >= 0,
  );
  const isAuthor = !author || (isString(author.deviceId) && base64Decode(author.identityKey).length <= KEY_BYTES_MAX);
  check(
    isBound && isFile && isAuthor && areNumbers && isString(reactionKey),
    "The plaintext is not that of this message.",
  );
  const media = file
    ? { uri: file.uri, mimeType: file.mimeType, size: file.size ?? 0, ...named(file.name), key: file.key }
    : undefined;
  return {
    body: { contentType, payload: base64Encode(content), media, replyTo: replyTo || undefined },
    reactionKey,
    audience: isString(audience) ? audience : undefined,
    author: author && { deviceId: author.deviceId, identityKey: author.identityKey },
    editTime,
  };
}

export function encodeReport({ identityKey, offer, ...fields }: Report): Uint8Array {
  check(isBytes(offer) && offer.length <= KEY_BYTES_MAX, "An offer must be a Uint8Array of at most 4 KiB.");
  return concat(MARKER, [REPORT], withHeader({ identityKey: base64Encode(identityKey), ...fields }, offer));
}

export function encodeAnswer({ identityKey, ciphertext, ...fields }: Answer): Uint8Array {
  return concat(MARKER, [ANSWER], withHeader({ identityKey: base64Encode(identityKey), ...fields }, ciphertext ?? []));
}

const isRevision = (value: unknown) => Number.isSafeInteger(value) && (value as number) > 0;
const isList = <T>(value: T[], isValid: (item: T) => boolean) =>
  Array.isArray(value) && value.length <= ITEMS_MAX && value.every(isValid);

/** Like `decodeAnswer`, it returns nothing for bytes that are malformed. */
export function decodeReport(bytes: Uint8Array): Report | undefined {
  return attempt(() => {
    const [{ identityKey: key, peerId, groupId, messages }, offer] = splitHeader(bytes);
    const identityKey = base64Decode(key);
    const isItem = ({ revision, id, state }: Report["messages"][number]) =>
      isRevision(revision) && isString(id) && id.length <= ID_LENGTH_MAX && ["waiting", "read", "lost"].includes(state);
    const isSmall = Math.max(identityKey.length, offer.length) <= KEY_BYTES_MAX;
    const isValid = isSmall && isString(peerId ?? "") && isString(groupId ?? "") && isList(messages, isItem);
    return isValid ? { identityKey, peerId, groupId, messages, offer } : undefined;
  });
}

export function decodeAnswer(bytes: Uint8Array): Answer | undefined {
  return attempt(() => {
    const [{ identityKey: key, messages, refused }, ciphertext] = splitHeader(bytes);
    const identityKey = base64Decode(key);
    const isValid = identityKey.length <= KEY_BYTES_MAX && isList(messages, isRevision) && isList(refused, isRevision);
    return isValid ? { identityKey, messages, refused, ciphertext } : undefined;
  });
}

/** Returns nothing if parsing throws. */
export function attempt<T>(parse: () => T): T | undefined {
  try {
    return parse();
  } catch {
    return undefined;
  }
}

/** Each part follows its length, as 4 bytes in big-endian order. */
export function joinParts(parts: Uint8Array[]): Uint8Array {
  return concat(...parts.flatMap((part) => [[24, 16, 8, 0].map((bits) => (part.length >> bits) & 255), part]));
}

export function splitParts(bytes: Uint8Array): Uint8Array[] {
  const parts = [];
  for (let at = 0; at + 4 <= bytes.length && parts.length < ITEMS_MAX;) {
    const length = bytes.subarray(at, at + 4).reduce((sum, byte) => sum * 256 + byte, 0);
    parts.push(bytes.subarray(at + 4, at + 4 + length));
    at += 4 + length;
  }
  return parts;
}

/** Returns the stored form of a hook's payloads. The history of per-device payloads has only the marker. */
export function mark(kind: number, payloads: Payloads): Omit<Sealed, "directoryVersion"> {
  const marked = (payload: Uint8Array) => {
    check(isBytes(payload), "A payload must be a Uint8Array.");
    // The server would refuse it only after the state has moved on, and nobody could read what follows.
    if (kind === KEYS && MARKER.length + 1 + payload.length > PAYLOAD_BYTES_MAX)
      throw new ChatError("MESSAGE_TOO_LARGE", `A key message of ${payload.length} bytes is too large.`);
    return base64Encode(concat(MARKER, [kind], payload));
  };
  if (!Array.isArray(payloads)) return { payload: marked(payloads as Uint8Array) };
  const devicePayloads = payloads.map(({ userId, deviceId, payload }) => ({
    userId,
    deviceId,
    payload: marked(payload),
  }));
  return { payload: ENCRYPTED, devicePayloads };
}

/** Returns the kind of a payload, if it has one, and what follows it. */
export function unmark(payload: Uint8Array): [kind: number | undefined, ciphertext: Uint8Array] {
  const isMarked = MARKER.every((byte, at) => payload[at] === byte);
  return [isMarked ? payload[MARKER.length] : undefined, payload.slice(MARKER.length + 1)];
}

export function fieldsOf({ payload, devicePayloads, directoryVersion }: Sealed): SealedFields {
  return {
    payload: base64Decode(payload),
    devicePayloads: devicePayloads?.map((each) => ({ ...each, payload: base64Decode(each.payload) })),
    directoryVersion,
  };
}
