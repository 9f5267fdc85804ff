// Derives the application's immutable values from the tables. There is no I/O here.
import { base64Decode } from "@bufbuild/protobuf/wire";
import { isCoordinates } from "./arguments.js";
import { ChatError } from "./errors.js";
import { ContentType } from "./gen/kvraft/v1/message_pb.js";
import {
  type Body,
  CONTACTS,
  CONVERSATIONS,
  type ConversationRow,
  EMPTY_CONVERSATION,
  idOf,
  LOCAL_FILE,
  type MessageRow,
  messagesOf,
  OUTBOX,
  type OutboxRow,
  PROGRESS,
  TYPING,
} from "./records.js";
import type { Store } from "./store.js";
import type { ConversationState, Coordinates, Message, Timeline } from "./types.js";
import { textOf } from "./wire.js";

const NOBODY: readonly string[] = [];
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

/** One conversation's rows at one moment. */
interface Rows {
  conversation: ConversationRow;
  /** The entries without gaps, oldest first. */
  entries: MessageRow[];
  unsent: OutboxRow[];
  /** Messages after this revision are unread: the later of the read marker and the user's last message. */
  seenThrough: number;
}

export class Snapshots {
  readonly #store: Store;
  readonly #userId: string;
  /** The last snapshot of each row, with the inputs that are not in the row. */
  readonly #cache = new WeakMap<MessageRow | OutboxRow, [inputs: string, message: Message]>();

  constructor(store: Store, userId: string) {
    this.#store = store;
    this.#userId = userId;
  }

  state(key: string): ConversationState {
    const rows = this.#rows(key);
    const { conversation, entries, unsent, seenThrough } = rows;
    const { from = Infinity, mutedUntil = 0, group } = conversation;
    const id = idOf(key);
    const [lastEntry, lastUnsent] = [entries.at(-1), unsent.at(-1)];
    const counted = entries.filter((row) => row.body && row.revision > seenThrough).length;
    // An old failure does not hide the messages that have arrived since.
    const isUnsentLast = lastUnsent && (!lastUnsent.error || lastUnsent.time >= (lastEntry?.time ?? 0));
    return {
      ...id,
      key,
      title: (id.groupId ? conversation.title : this.#store.get(CONTACTS, key.slice(1))) || key.slice(1),
      lastMessage: isUnsentLast ? this.#unsent(lastUnsent) : lastEntry && this.#entry(lastEntry, rows),
      unreadCount: seenThrough >= from || from === 0 ? counted : conversation.unread,
      mutedUntil: mutedUntil > Date.now() ? mutedUntil : undefined,
      disappearAfter: conversation.disappearAfter,
      typing: this.#store.get(TYPING, key) ?? NOBODY,
      role: group?.role,
      adminsOnly: group?.adminsOnly ?? false,
    };
  }

  timeline(key: string): Timeline {
    const rows = this.#rows(key);
    return {
      messages: [...rows.entries.map((row) => this.#entry(row, rows)), ...rows.unsent.map((row) => this.#unsent(row))],
      hasOlder: Boolean(rows.conversation.from),
      loading: !rows.conversation.loaded,
    };
  }

  /** Returns the revision through which to mark a conversation as read, unless it already is. */
  unmarked(key: string): number | undefined {
    const { conversation, entries } = this.#rows(key);
    const isNew = (row: MessageRow) => row.revision > conversation.readThrough;
    const newest = entries.at(-1);
    if (!newest || !isNew(newest)) return undefined;
    const hasNews = entries.some((row) => isNew(row) && row.body && row.senderId !== this.#userId);
    return hasNews || this.state(key).unreadCount ? newest.revision : undefined;
  }

  /** Returns the snapshot of a stored entry. */
  message(key: string, revision: number): Message | undefined {
    const row = this.#store.get(messagesOf(key), String(revision));
    return row && this.#entry(row, this.#rows(key));
  }

  #rows(key: string): Rows {
    const conversation = this.#store.get(CONVERSATIONS, key) ?? EMPTY_CONVERSATION;
    const queued = [...this.#store.rows(OUTBOX).values()].filter((row) => row.conversation === key);
    const discarded = new Set(queued.flatMap((row) => (row.discarded ? row.id : [])));
    const entries = [...this.#store.rows(messagesOf(key)).values()]
      .filter((row) => row.revision >= (conversation.from ?? 0) && !discarded.has(row.id))
      .sort((a, b) => a.revision - b.revision);
    const seenThrough = Math.max(conversation.readThrough, conversation.repliedThrough);
    return { conversation, entries, unsent: queued.filter((row) => !row.discarded).sort(byOrder), seenThrough };
  }

  #entry(row: MessageRow, { conversation, seenThrough }: Rows): Message {
    const { id, senderId, revision, time, body, membership, editTime, disappearTime } = row;
    const own = senderId === this.#userId;
    const readBy =
      own && body ? conversation.markers.flatMap(([user, read]) => (read >= revision ? user : [])) : NOBODY;
    const isDelivered = own && body && conversation.deliveredThrough >= revision;
    const status = readBy.length ? "read" : isDelivered ? "delivered" : "sent";
    const unread = Boolean(body) && revision > seenThrough;
    return this.#cached(row, `${status} ${unread} ${readBy.join("\n")}`, () => ({
      // Only the SDK's own IDs are certain not to be reused.
      key: own && RANDOM_ID.test(id) ? id : String(revision),
      ...{ id, senderId, own, revision, time, editTime, disappearTime, status, readBy, unread },
      ...(body ? contentOf(body) : { type: membership ? "membership" : "deleted", text: "", membership }),
    }));
  }

  #unsent(row: OutboxRow): Message {
    const { id, time, body, error } = row;
    const uploaded = body.media?.uri.startsWith(LOCAL_FILE) ? (this.#store.get(PROGRESS, id) ?? 0) : 1;
    const progress = body.media && !error ? uploaded : undefined;
    return this.#cached(row, `${progress}`, () => ({
      ...{ key: id, id, senderId: this.#userId, own: true, time, readBy: NOBODY, unread: false, progress },
      ...contentOf(body),
      status: error ? "failed" : "pending",
      error: error && new ChatError(error.reason, error.message),
    }));
  }

  #cached(row: MessageRow | OutboxRow, inputs: string, build: () => Message): Message {
    const cached = this.#cache.get(row);
    if (cached?.[0] === inputs) return cached[1];
    const message = build();
    this.#cache.set(row, [inputs, message]);
    return message;
  }
}

function contentOf({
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
