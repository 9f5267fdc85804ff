// Derives the application's immutable values from the tables. There is no I/O here.

import { base64Decode } from "@bufbuild/protobuf/wire";
import { isCoordinates } from "./arguments.js";
import { changeOfMessage, changeOfMute, withText } from "./changes.js";
import { serverNow } from "./clock.js";
import { seenThrough } from "./entries.js";
import { errorOfRow } from "./failures.js";
import { ContentType } from "./gen/kvraft/v1/message_pb.js";
import { plaintextOf } from "./plaintexts.js";
import { showReactions } from "./reactions.js";
import {
  type Body,
  type ChangeRow,
  CONTACTS,
  CONVERSATIONS,
  type ConversationRow,
  EMPTY_CONVERSATION,
  entryId,
  GONE,
  idOf,
  isEncrypted,
  LOCAL_FILE,
  type MessageRow,
  messagesOf,
  OUTBOX,
  type OutboxRow,
  PROGRESS,
  type Preview,
  REPORTS,
  type Ref,
  TYPING,
  UNDECRYPTED,
  UNSENT_REACTIONS,
} from "./records.js";
import type { Store } from "./store.js";
import type { ConversationState, Coordinates, Message, Quote } from "./types.js";
import { textOf } from "./wire.js";

const NOBODY: readonly string[] = [];
const NO_RECEIPTS = { status: "sent", readBy: NOBODY } as const;
const UNREADABLE = { type: "data", text: "" } as const;
const RANDOM_ID = /^[0-9a-f]{32}$/;
const FILE_TYPES = new Map<number, Message["type"]>([
  [ContentType.IMAGE, "image"],
  [ContentType.VOICE, "voice"],
  [ContentType.VIDEO, "video"],
]);

export const byOrder = (a: OutboxRow, b: OutboxRow) => a.order - b.order || (a.id < b.id ? -1 : 1);

/** Returns the `order` of a new last message, even if the clock has gone back. */
export function nextOrder(store: Store): number {
  return [...store.rows(OUTBOX).values()].reduce((next, { order }) => Math.max(next, order + 1), Date.now());
}

export class Snapshots {
  readonly #store: Store;
  readonly #userId: string;
  /** The last snapshot of each row, with the inputs that are not in the row. */
  readonly #cache = new WeakMap<MessageRow | OutboxRow, [inputs: unknown[], message: Message]>();

  constructor(store: Store, userId: string) {
    this.#store = store;
    this.#userId = userId;
  }

  conversation(key: string): ConversationRow {
    return this.#store.get(CONVERSATIONS, key) ?? EMPTY_CONVERSATION;
  }

  /** Returns a conversation's unsent messages in order, and the IDs of those that are hidden until they are deleted. */
  outbox(key: string): { unsent: OutboxRow[]; discarded: string[] } {
    const queued = [...this.#store.rows(OUTBOX).values()].filter((row) => row.conversation === key);
    const discarded = queued.flatMap((row) => (row.discarded ? row.id : []));
    return { unsent: queued.filter((row) => !row.discarded).sort(byOrder), discarded };
  }

  state(key: string): ConversationState {
    const conversation = this.conversation(key);
    const { from = Infinity, group, channel } = conversation;
    const mute = changeOfMute(this.#store, key);
    const mutedUntil = (mute ? mute.until : conversation.mutedUntil) ?? 0;
    const { unsent, discarded } = this.outbox(key);
    const { last, unread = 0 } = this.#preview(key, discarded) ?? {};
    const [id, lastUnsent, seen] = [idOf(key), unsent.at(-1), seenThrough(conversation)];
    const counted = last && last.revision > seen ? unread : 0;
    // An old failure does not hide the messages that have arrived since.
    const isUnsentLast = lastUnsent && (!lastUnsent.error || lastUnsent.time >= (last?.time ?? 0));
    return {
      ...id,
      key,
      title: (id.groupId ? conversation.title : this.#store.get(CONTACTS, key.slice(1))) || key.slice(1),
      lastMessage: isUnsentLast ? this.unsent(lastUnsent) : last && this.entry(key, last),
      unreadCount: seen >= from || from === 0 ? counted : conversation.unread,
      mutedUntil: mutedUntil > serverNow(this.#store) ? mutedUntil : undefined,
      disappearAfter: conversation.disappearAfter,
      typing: this.#store.get(TYPING, key) ?? NOBODY,
      role: group?.role,
      adminsOnly: group?.adminsOnly ?? false,
      ...(channel && { channel }),
    };
  }

  /** Returns the revision through which to mark a conversation as read, unless it already is. */
  unmarked(key: string): number | undefined {
    const { readThrough, from = 0 } = this.conversation(key);
    const { last } = this.#preview(key, this.outbox(key).discarded) ?? {};
    if (!last || last.revision <= readThrough) return undefined;
    const isOld = (row: MessageRow) => row.revision <= readThrough || row.revision < from;
    const newest = this.#store
      .entries(key)
      .all.findLast((row) => isOld(row) || (row.body && row.senderId !== this.#userId));
    const hasNews = !this.#store.isOpen(key) || (newest && !isOld(newest));
    return hasNews || this.state(key).unreadCount ? last.revision : undefined;
  }

  /** Returns the snapshot of a delivered message, also if its timeline no longer has it. */
  message(key: string, delivered: MessageRow): Message {
    const stored = this.#store.get(messagesOf(key), String(delivered.revision));
    return this.entry(key, stored?.id === delivered.id ? stored : delivered);
  }

  quote(key: string, ref: Ref): Quote {
    const store = this.#store;
    const queued = store.get(OUTBOX, String(ref));
    if (queued?.conversation === key) {
      return queued.discarded ? { state: "gone" } : { state: "found", message: this.unsent(queued) };
    }
    if (!store.isOpen(key)) {
      store.open([key]);
      return { state: "loading" };
    }
    const row = store.entries(key).find(ref, this.#userId);
    const message = row?.body && this.entry(key, row);
    if (message && message.type !== "deleted") return { state: "found", message };
    const { from = Infinity, removedThrough } = this.conversation(key);
    const isKnown =
      row || typeof ref === "string" || ref >= from || ref <= removedThrough || store.get(GONE, entryId(key, ref));
    return { state: isKnown ? "gone" : "loading" };
  }

  entry(key: string, row: MessageRow): Message {
    const conversation = this.conversation(key);
    const { id, senderId, revision, time, membership, disappearTime } = row;
    const change = row.body && changeOfMessage(this.#store, key, id, senderId);
    const body = change?.type === "delete" ? undefined : row.body;
    const own = senderId === this.#userId && !row.system;
    const { status, readBy } = own && body && !conversation.channel ? this.#receipts(key, revision) : NO_RECEIPTS;
    const unread = Boolean(body) && revision > seenThrough(conversation);
    const reaction = body && this.#store.get(UNSENT_REACTIONS, entryId(key, revision));
    const plaintext = body && plaintextOf(this.#store, key, row);
    const { editTime } = plaintext ?? row;
    const version = (editTime ?? 0) < (row.editTime ?? 0) ? "outdated" : "encrypted";
    const encryption = plaintext ? version : isEncrypted(body) ? "undecryptable" : undefined;
    const read = encryption && ((value: string) => plaintext?.reactions?.find(([each]) => each === value)?.[1]);
    const isMissing = encryption && encryption !== "encrypted";
    const state = isMissing ? this.#store.get(UNDECRYPTED, entryId(key, revision))?.state : undefined;
    const waitingFor = state === "lost" || state === "read" ? undefined : state;
    const reports = own && body ? this.#store.get(REPORTS, entryId(key, revision)) : undefined;
    const unreadableBy = reports?.flatMap(({ userId, deviceId, state, ...report }) =>
      state !== "read" && report.id === id ? { userId, deviceId, state } : [],
    );
    const repair = { ...(waitingFor && { waitingFor }), ...(unreadableBy?.length && { unreadableBy }) };
    const inputs = [status, unread, readBy.join("\n"), reaction, plaintext, change?.id, JSON.stringify(repair)];
    return this.#cached(row, inputs, () => ({
      // Only the SDK's own IDs are certain not to be reused.
      key: own && RANDOM_ID.test(id) ? id : String(revision),
      ...{ id, senderId, own, revision, time, editTime, disappearTime, status, readBy, unread },
      senderDeviceId: row.deviceId || undefined,
      system: Boolean(row.system),
      encryption,
      ...repair,
      ...(change && { changePending: true }),
      ...showReactions(body && row.reactions, reaction?.value, read),
      ...(body
        ? contentOf(
            disappearing(edited(plaintext?.body ?? body, change), disappearTime),
            encryption === "undecryptable",
          )
        : { type: membership ? "membership" : "deleted", text: "", membership }),
    }));
  }

  unsent(row: OutboxRow): Message {
    const { id, time, body, error } = row;
    const uploaded = body.media?.uri.startsWith(LOCAL_FILE) ? (this.#store.get(PROGRESS, id) ?? 0) : 1;
    const progress = body.media && !error ? uploaded : undefined;
    const change = changeOfMessage(this.#store, row.conversation, id, this.#userId);
    return this.#cached(row, [progress, change?.id], () => ({
      ...{ key: id, id, senderId: this.#userId, own: true, time, readBy: NOBODY, unread: false, progress },
      system: false,
      ...showReactions(undefined, row.reaction),
      encryption: row.secret && "encrypted",
      ...contentOf(edited(row.secret ? { ...row.secret.body, replyTo: body.replyTo } : body, change)),
      ...(change && { changePending: true }),
      status: error ? "failed" : "pending",
      error: error && errorOfRow(error),
    }));
  }

  /** Returns how far an own message has come. A marker covers only the messages that reached its user. */
  #receipts(key: string, revision: number): Pick<Message, "status" | "readBy"> {
    const { markers, deliveredThrough, dropped = [] } = this.conversation(key);
    const blockers = dropped.flatMap(([user, first, last]) => (first <= revision && revision <= last ? user : []));
    const joined = this.#store.entries(key).joinedAfter(revision);
    const hasReceived = (user: string) => !joined.has(user) && !blockers.includes(user);
    const readBy = markers.flatMap(([user, read]) => (read >= revision && hasReceived(user) ? user : []));
    // The delivery marker names no member, so it may be a blocker's receipt of a later message.
    const isDelivered = deliveredThrough >= revision && !blockers.length;
    return { status: readBy.length ? "read" : isDelivered ? "delivered" : "sent", readBy };
  }

  #preview(key: string, discarded: string[]): Preview | undefined {
    const conversation = this.conversation(key);
    return this.#store.isOpen(key) ? this.#store.entries(key).preview(conversation, discarded) : conversation.preview;
  }

  #cached(row: MessageRow | OutboxRow, inputs: unknown[], build: () => Message): Message {
    const cached = this.#cache.get(row);
    if (cached?.[0].every((each, at) => each === inputs[at])) return cached[1];
    const message = build();
    this.#cache.set(row, [inputs, message]);
    return message;
  }
}

const edited = (body: Body, change: ChangeRow | undefined) =>
  change?.type === "edit" ? withText(body, change.text) : body;

/** A file carries its message's time, because the app may keep it for longer than the device keeps the message. */
function disappearing(body: Body, disappearTime: number | undefined): Body {
  return body.media && disappearTime ? { ...body, media: { ...body.media, disappearTime } } : body;
}

function contentOf(body: Body, isHidden = false) {
  const { replyTo: ref } = body;
  return {
    ...(isHidden ? UNREADABLE : payloadOf(body)),
    replyTo: typeof ref === "string" ? { id: ref } : ref ? { revision: ref } : undefined,
  };
}

export function payloadOf({
  contentType,
  payload,
  media,
}: Body): Pick<Message, "type" | "text" | "file" | "location" | "data"> {
  const bytes = base64Decode(payload);
  if (media) return { type: FILE_TYPES.get(contentType) ?? "file", text: textOf(bytes), file: media };
  if (contentType === ContentType.TEXT) return { type: "text", text: textOf(bytes) };
  if (contentType === ContentType.LOCATION) return { type: "location", text: "", location: coordinatesOf(bytes) };
  return { type: "data", text: "", data: bytes };
}

function coordinatesOf(payload: Uint8Array): Coordinates | undefined {
  try {
    const { latitude, longitude } = JSON.parse(textOf(payload));
    return isCoordinates({ latitude, longitude }) ? { latitude, longitude } : undefined;
  } catch {
    return undefined;
  }
}
