// What a device stores: tables of JSON rows. Tables whose name starts with "~" are shared between tabs, but not stored.
import type {
  Account,
  Attachment,
  Channel,
  ConversationId,
  Member,
  Membership,
  Message,
  Presence,
  PushToken,
  Role,
  SilentMessage,
  Status,
  UnreadableBy,
} from "./types.js";

/** The name of a table whose rows have the type `T`. */
export type Table<T> = string & { readonly row?: T };

/** A conversation's key is "u" and the peer's ID, or "g" and the group's. */
export const keyOf = ({ peerId, groupId }: ConversationId): string => (groupId ? `g${groupId}` : `u${peerId}`);
export const idOf = (key: string): ConversationId =>
  key[0] === "g" ? { groupId: key.slice(1) } : { peerId: key.slice(1) };

export interface ErrorRow {
  reason: string;
  message: string;
  metadata?: Record<string, string>;
}

/** Names a message in its conversation: by revision or, for an own one that may be unsent, by ID. */
export type Ref = number | string;

export interface ConversationRow {
  /** The device has every entry from this revision on. 0: the whole history. Unset: it has seen no entry. */
  from?: number;
  /** Whether a page of history and the read markers have been loaded. */
  loaded?: boolean;
  /** Whether markers may be missing, because a member's cell was unavailable or the member may have rejoined. */
  lacksMarkers?: boolean;
  /** Whether reactions were dropped at the end of a membership. */
  lacksReactions?: boolean;
  removedThrough: number;
  readThrough: number;
  /** Messages up to this revision are not unread, whatever the read marker: the user has replied to them. */
  repliedThrough: number;
  /** The server's unread count. It is used only if the device lacks some of the unread messages. */
  unread: number;
  /** The newest own message that another user has acknowledged. */
  deliveredThrough: number;
  markers: [userId: string, revision: number][];
  /** The ranges of own messages that a user's block has dropped. */
  dropped?: [userId: string, ...span: Span][];
  mutedUntil?: number;
  disappearAfter?: number;
  /** A group's title. It outlasts the membership. */
  title?: string;
  /** Set while the user is a member. `revision` is that of the last change to the group. */
  group?: { role: Role; adminsOnly: boolean; revision: number };
  /** Set if the group is a channel. It outlasts the membership. */
  channel?: Channel;
  // These let a start do without the entries.
  /** Maintained by the store, as of its last write. */
  preview?: Preview;
  /** No entry disappears before this time. */
  expireTime?: number;
  /** The newest own messages that may still get a receipt. */
  undelivered?: [id: string, revision: number][];
}

/** What the list of conversations shows of one's entries. */
export interface Preview {
  /** The number of stored entries. */
  size: number;
  last?: MessageRow;
  /** The number of unread messages among them. */
  unread: number;
}

export const EMPTY_CONVERSATION: ConversationRow = {
  removedThrough: 0,
  readThrough: 0,
  repliedThrough: 0,
  unread: 0,
  deliveredThrough: 0,
  markers: [],
};

export interface Body {
  contentType: number;
  /** In base64. */
  payload: string;
  media?: Attachment;
  /** It is a revision once the message has been given to the server. */
  replyTo?: Ref;
}

/** The values are in base64. */
export interface ReactionsRow {
  counts: [value: string, count: number][];
  total: number;
  version: number;
  own?: { value: string; version: number };
}

/** How an encrypted payload starts. Its 6 bytes are whole characters of base64, and are not valid UTF-8. */
export const ENCRYPTED = "/2t2ZTJl";
export const isEncrypted = (body: Body | undefined) => Boolean(body?.payload.startsWith(ENCRYPTED));

/** What is encrypted of a message. */
export interface Secret {
  body: Body;
  reactionKey: string;
  /** For an own message, digests of the devices for which it and its last edit were encrypted. */
  audience?: string;
  editAudience?: string;
  /** For an own message, the device that wrote its last version. The key is in base64. */
  author?: { deviceId: string; identityKey: string };
  /** For an own message, when this device wrote or decrypted its last version, by its own clock. */
  localTime?: number;
}

/** The ciphertext of a `Secret`, in base64. It is stored, so that every attempt sends the same bytes. */
export interface Sealed {
  payload: string;
  devicePayloads?: { userId: string; deviceId: string; payload: string }[];
  directoryVersion: string;
  /** Differs each time that the secret is encrypted. */
  id?: string;
}

export interface Plaintext extends Secret, Pick<MessageRow, "id" | "senderId" | "editTime" | "disappearTime"> {
  /** The text of each value in the entry's reactions. Empty: it cannot be decrypted. */
  reactions?: [value: string, text: string][];
}

/** A message, or its last edit, that this device has not decrypted. */
export interface UndecryptedRow extends Pick<MessageRow, "id" | "senderId" | "time" | "editTime" | "disappearTime"> {
  /** `read`: it is decrypted by now, and the sender has yet to learn that. */
  state: NonNullable<Message["waitingFor"]> | "lost" | "read";
  requests: number;
  /** When to report the state to the sender. */
  dueTime?: number;
  /** The sender's device that is not trusted, with its key in base64. */
  untrusted?: { deviceId: string; key: string };
}

/** Another device's report that it cannot read an own message. */
export interface ReportRow extends Pick<MessageRow, "id" | "time" | "disappearTime">, Omit<UnreadableBy, "state"> {
  /** `read`: the row only limits further answers. */
  state: UnreadableBy["state"] | "read";
  /** Set until the report has been checked against the history and, with `answer`, answered. */
  due?: "check" | "answer";
  /** The times of the last answers. */
  answers?: number[];
}

/** An encrypted edit or silent message. */
export interface RequestRow extends Pick<OutboxRow, "id" | "conversation" | "order" | "sealed" | "error"> {
  secret: Secret;
  /** That of the edited message. */
  revision?: number;
  /** The only recipient of a silent message in a group. */
  memberId?: string;
}

export interface MessageRow {
  id: string;
  senderId: string;
  /** The sender's device. */
  deviceId: string;
  revision: number;
  time: number;
  /** Unset if the message is deleted, or a membership event. */
  body?: Body;
  membership?: Membership;
  /** In the event of a departure, the group's title. */
  title?: string;
  editTime?: number;
  disappearTime?: number;
  system?: true;
  reactions?: ReactionsRow;
}

export interface OutboxRow {
  id: string;
  conversation: string;
  time: number;
  /** The position in the outbox. */
  order: number;
  /** With a `secret`, only what the server may see. */
  body: Body;
  secret?: Secret;
  sealed?: Sealed;
  /** When the message was first given to the server, which may have accepted it. */
  attemptTime?: number;
  /** Whether it has failed with an unknown outcome. Unlike `attemptTime`, this outlasts a manual retry. */
  isInDoubt?: true;
  /** Whether a receipt has overtaken the response. */
  delivered?: boolean;
  /** Whether the user has discarded the message after an attempt, so that it must be deleted on the server. */
  discarded?: boolean;
  /** The user's reaction, which is sent after the message. */
  reaction?: string;
  error?: ErrorRow;
}

/** The message of an edit or a deletion. While it is in the outbox, it has no revision. */
type Target = { messageId: string; senderId: string; revision?: number };

/** A block belongs to the direct conversation with its user. */
export type NewChange = { conversation: string } & (
  | ({ type: "edit"; text: string; isEncrypted: boolean } & Target)
  | ({ type: "delete" } & Target)
  | { type: "mute"; until?: number }
  | { type: "block"; isBlocked: boolean; coversGroups: boolean }
);

export type ChangeRow = NewChange & {
  id: string;
  order: number;
  /** Whether it has been given to the server, which may have applied it. */
  isAttempted?: true;
  /** Whether its caller has stopped waiting, so that only the status can report a refusal. */
  isDetached?: true;
  error?: ErrorRow;
};

export type Privacy = Omit<Account, "contacts">;
export const DEFAULT_PRIVACY: Privacy = { blocked: [], presenceVisibility: "everyone" };

/** A message that has yet to enter the outbox. */
export interface Draft extends Pick<OutboxRow, "body" | "secret"> {
  file?: Blob;
}

/** The URI of a file that is not uploaded yet: this prefix and its message's ID. */
export const LOCAL_FILE = "pending:";
export const isUploading = ({ body }: OutboxRow) => Boolean(body.media?.uri.startsWith(LOCAL_FILE));

// Tables with one row, whose ID is empty.
/** It outlasts a logout, because a new ID at every login would use up the user's 6 devices. */
export const DEVICE_ID: Table<string> = "deviceId";
/** The issuer of the last token that was confirmed to be this user's. */
export const ISSUER: Table<string> = "issuer";
/** Set by a chat with `encryption`, unless that is not `required`. */
export const REQUIRES_ENCRYPTION: Table<true> = "requiresEncryption";
/** The epoch of the device's last session, which fences the next hello. */
export const EPOCH: Table<string> = "epoch";
/** The server's time minus the device's. */
export const CLOCK_OFFSET: Table<number> = "clockOffset";
/** The registration to which `QUEUE_CURSOR` belongs, or "0". */
export const REGISTRATION: Table<string> = "registration";
/** `earlier` has the values of `seq` before its jumps, and is absent until a restore causes one. */
export const QUEUE_CURSOR: Table<{ deviceRevision: number; seq: number; earlier?: number[] }> = "queueCursor";
/** In a database of 0.4.0, it lacks `hasPreviews`, and the conversations have none. */
export const SYNC_CURSOR: Table<{ deviceRevision: number; cursor: string; hasPreviews?: true }> = "syncCursor";
/** Written by the first reload only. Without it, the database has been emptied under a running tab. */
export const IS_LOADED: Table<true> = "isLoaded";
/** The name of the cookie that authenticates file URLs. */
export const TICKET: Table<string> = "ticket";
export const CONTACTS_CURSOR: Table<number> = "contactsCursor";
/** `sentTo` is the revision of the device's registration that has the token, or its deletion. */
export const PUSH: Table<{ token?: PushToken; isShared?: boolean; sentTo?: number }> = "push";
export const PRIVACY: Table<Privacy> = "privacy";
/** The message IDs and times of the newest receipts whose messages the device lacks. */
export const EARLY_RECEIPTS: Table<[id: string, time: number][]> = "earlyReceipts";
export const STATUS: Table<Omit<Status, "error"> & { error?: ErrorRow }> = "~status";

// By conversation key.
export const CONVERSATIONS: Table<ConversationRow> = "conversations";
export const MEMBERS: Table<{ revision: number; members: Member[] }> = "members";
/** Read markers that the server does not have yet. */
export const UNSENT_READS: Table<number> = "unsentReads";
/** Conversations whose group, role, unread count and last entry are to be read again. */
export const STALE: Table<"all"> = "stale";
/** The highest revision that has had a plaintext, and how often it has risen. The store maintains the last entry's. */
export const PLAINTEXT_INDEX: Table<{ newest: number; count: number; last?: Plaintext }> = "plaintextIndex";
/** The plaintexts after this revision may belong to messages that no longer exist. */
export const UNVERIFIED: Table<number> = "unverified";
/** The messages that the queue has dropped, and the last event that reported some. See `recordLosses`. */
export const LOSSES: Table<{ count: number; eventId: string }> = "losses";
export const TYPING: Table<string[]> = "~typing";

// By `entryId`.
export const entryId = (key: string, revision: number) => `${revision} ${key}`;
export function parseEntryId(id: string): [key: string, revision: number] {
  return [id.slice(id.indexOf(" ") + 1), Number.parseInt(id, 10)];
}
/** Reactions that the server does not have yet. An empty value removes one. */
export const UNSENT_REACTIONS: Table<{ value: string; reactionKey?: string }> = "unsentReactions";
export const UNDECRYPTED: Table<UndecryptedRow> = "undecrypted";
export const REPORTS: Table<ReportRow[]> = "reports";
/** Entries before a conversation's `from` that are known not to exist. */
export const GONE: Table<true> = "~gone";

// By message ID.
export const OUTBOX: Table<OutboxRow> = "outbox";
export const FILES: Table<Blob> = "files";
/** The messages whose `send` is still copying, encrypting or storing them. */
export const PREPARING: Table<true> = "~preparing";
export const PROGRESS: Table<number> = "~progress";

// By a random ID.
export const UNSENT_CHANGES: Table<ChangeRow> = "unsentChanges";
export const UNSENT_REQUESTS: Table<RequestRow> = "unsentRequests";
/** Decrypted silent messages that the listeners have not had yet. `data` is in base64. */
export const UNREPORTED: Table<{ key: string; seq: number; silent: Omit<SilentMessage, "data">; data: string }> =
  "unreported";

// By user ID.
export const CONTACTS: Table<string> = "contacts";
export const PRESENCE: Table<Presence> = "~presence";

// In databases of their own, unless the storage has only one.
/** The user ID that the gateway has named for an issuer's subject. It has one row. */
export const LOGIN: Table<string> = "login";
/** Pending logouts, by database and device. */
export const LOGOUTS: Table<Logout> = "logouts";

export interface Logout {
  url: string;
  /** The database's name. */
  name: string;
  isShared: boolean;
  userId: string;
  deviceId: string | undefined;
  /** Unset if there is no valid one. */
  token: string | undefined;
  isConfirmed: boolean;
}

/** What `Fence` stores. It outlasts a logout, which a suspended leader must not write over either. */
export const LEAD: Table<string> = "lead";

/** Failures that do not end the connection, by source. */
export const FAULTS: Table<ErrorRow> = "~faults";

const MESSAGES = "messages/";
/** The entries of one conversation, by revision. */
export const messagesOf = (key: string): Table<MessageRow> => MESSAGES + key;
/** Returns the conversation whose entries a table holds, if it is such a table. */
export const conversationOf = (table: string): string | undefined =>
  table.startsWith(MESSAGES) ? table.slice(MESSAGES.length) : undefined;

const PLAINTEXTS = "plaintexts/";
/** The decrypted messages of one conversation, by revision. Only those that are needed are read. */
export const plaintextsOf = (key: string): Table<Plaintext> => PLAINTEXTS + key;
export const isPlaintexts = (table: string) => table.startsWith(PLAINTEXTS);
/** Like `conversationOf`, for both tables. */
export const ownerOf = (table: string): string | undefined =>
  isPlaintexts(table) ? table.slice(PLAINTEXTS.length) : conversationOf(table);

/** Revisions from the first through the last. */
export type Span = [first: number, last: number];
/** Plaintexts of which none disappears before `time`. With `isCleared`, all of them are to be removed. */
export const expiringOf = (key: string): Table<{ span: Span; time: number; isCleared?: true }> => `expiring/${key}`;
