// The rules by which deliveries, responses and history change the tables. There is no I/O here.
//
// Every rule is idempotent, because the same fact can arrive by each of those routes.

import { serverNow } from "./clock.js";
import { seenThrough } from "./entries.js";
import type { Group } from "./gen/kvraft/v1/group_pb.js";
import type { Conversation, ConversationChange, GroupSummary, ReadMarker } from "./gen/kvraft/v1/history_pb.js";
import { ContentType, type Delivery, type Reactions } from "./gen/kvraft/v1/message_pb.js";
import { Plaintexts, plaintextOf } from "./plaintexts.js";
import { mergeReactions, reactionsOf } from "./reactions.js";
import {
  CONVERSATIONS,
  type ConversationRow,
  EARLY_RECEIPTS,
  EMPTY_CONVERSATION,
  entryId,
  FILES,
  GONE,
  MEMBERS,
  type MessageRow,
  messagesOf,
  OUTBOX,
  type OutboxRow,
  PLAINTEXT_INDEX,
  type Ref,
  STALE,
  SYNC_CURSOR,
  UNSENT_CHANGES,
  UNSENT_REACTIONS,
  UNSENT_READS,
} from "./records.js";
import type { Store } from "./store.js";
import type { Role } from "./types.js";
import {
  DEDUPLICATION_MS,
  type Entry,
  keyOfMessage,
  keyOfTarget,
  millisOf,
  ROLES,
  rowOf,
  settingsOf,
  storedPayload,
} from "./wire.js";

/** A conversation that no tab shows keeps this many entries. */
const ENTRIES_KEPT = 200;
/** It also keeps the user's own messages of this age, in case a restore loses them. */
const SENT_KEPT_MS = 7 * 86_400_000;
/** Receipts arrive in order, so the newest messages are enough to follow them while a conversation is not open. */
const UNDELIVERED_KEPT = 16;
/** Some never find their message, such as a silent one. */
const EARLY_RECEIPTS_KEPT = 100;

export class Model {
  readonly store: Store;
  readonly userId: string;
  readonly plaintexts: Plaintexts;
  /** The conversation and revision of own messages by ID, because a receipt has only the ID. */
  readonly #own = new Map<string, [key: string, revision: number]>();
  /** What the server has no record of, for the conversations that a reload has removed until they return. */
  readonly #remembered = new Map<string, ConversationRow>();
  #journal: (() => void)[] | undefined;
  /** The newest entry that has been delivered or confirmed since the last read began. */
  #liveRevision = 0;

  constructor(store: Store, userId: string) {
    this.store = store;
    this.userId = userId;
    this.plaintexts = new Plaintexts(store);
    store.onOpened = (key) => store.mayWrite(CONVERSATIONS) && this.#adopt(key);
    for (const [key, { undelivered = [] }] of store.rows(CONVERSATIONS)) {
      for (const [id, revision] of undelivered) this.#own.set(id, [key, revision]);
      if (store.isOpen(key)) this.#adopt(key);
    }
  }

  conversation(key: string): ConversationRow {
    return this.store.get(CONVERSATIONS, key) ?? this.#remembered.get(key) ?? EMPTY_CONVERSATION;
  }

  /**
   * Returns a conversation's entries, oldest first and including those before `from`. Like every rule that touches
   * entries, it needs the conversation to be open (`Store.open`).
   */
  messages(key: string): readonly MessageRow[] {
    return this.store.entries(key).all;
  }

  update(key: string, fields: Partial<ConversationRow>): void {
    const row = this.conversation(key);
    const isSame = Object.entries(fields).every(([name, value]) => row[name as keyof ConversationRow] === value);
    if (!isSame || !this.store.get(CONVERSATIONS, key)) this.store.set(CONVERSATIONS, key, { ...row, ...fields });
  }

  /** Applies a delivery or the result of a write, which may be newer than the response of a read in progress. */
  live(change: () => void): void {
    change();
    this.#journal?.push(change);
  }

  /** Runs one read at a time. After it applies a response, it calls `replay` to put the live changes back on top. */
  async read<T>(task: (replay: () => void) => Promise<T>): Promise<T> {
    const journal: (() => void)[] = [];
    this.#journal = journal;
    this.#liveRevision = 0;
    try {
      return await task(() => {
        for (const change of journal) change();
      });
    } finally {
      if (this.#journal === journal) this.#journal = undefined;
    }
  }

  /** Applies a queued message, or an event. Returns whether Synchronize is needed to learn the rest. */
  deliver(delivery: Delivery): boolean {
    const { message, unread } = delivery;
    if (!message || message.silent) return false;
    if (message.contentType === ContentType.RECEIPT) {
      const time = millisOf(delivery.acceptTime) ?? 0;
      if (message.senderId !== this.userId) this.#applyReceipt(message.receipt?.messageIds ?? [], time);
      return false;
    }
    const key = keyOfMessage(message, this.userId);
    const event = message.event?.event;
    if (event?.case === "delivered") {
      this.#advanceDelivered(key, Number(event.value.throughRevision));
      return false;
    }
    const row = rowOf(delivery);
    this.#dropMarkers(key, row);
    if (row?.membership?.change === "deleted") this.removeThrough(key, row.revision);
    else if (row) this.#append(key, row, true);
    else if (event?.case === "edited") {
      const editTime = millisOf(message.editTime ?? delivery.acceptTime) ?? 0;
      this.edit(key, Number(event.value.revision), message.payload, editTime);
    } else if (event?.case === "deleted") this.delete(key, Number(event.value.revision));
    else if (event?.case === "cleared") this.removeThrough(key, Number(event.value.throughRevision));
    else if (event?.case === "read") this.#advanceMarker(key, message.senderId, Number(event.value.throughRevision));
    else if (event?.case === "reacted") {
      const { revision, value, reactions } = event.value;
      // The event bypasses the queue, so its message may arrive later, and without reactions.
      const isHeld = this.react(key, Number(revision), reactions, message.senderId === this.userId ? value : undefined);
      return !isHeld && revision >= (this.conversation(key).from ?? 0);
    } else return event?.case !== "lowPrekeys" && event?.case !== "directoryChanged";
    if (unread) this.#setUnread(key, unread.count, unread.readRevision);
    const isUnknownGroup = key[0] === "g" && this.conversation(key).title === undefined;
    // Only another user's read receipt leaves the count as it is.
    const lacksCount = !unread && (!delivery.ephemeral || message.senderId === this.userId);
    return lacksCount || isUnknownGroup || Boolean(row?.membership) || event?.case === "cleared";
  }

  /** Applies one conversation of a Synchronize response. */
  synchronize(change: ConversationChange): void {
    const key = keyOfTarget(change.target);
    const { conversation, group } = change;
    if (change.resetTimeline) {
      this.plaintexts.doubt(key, Number(change.unchangedThroughRevision ?? 0));
      const first = change.entries[0]?.revision ?? 0;
      this.#remove(
        key,
        this.messages(key).filter((row) => row.revision >= first || !this.#isRecentlySent(row)),
      );
      this.update(key, {
        markers: [],
        ...(conversation ? { from: undefined, loaded: false } : { from: 0, unread: 0 }),
      });
    }
    if (group) this.#restoreReactions(key);
    this.removeThrough(key, Number(change.removedThroughRevision));
    this.addNewest(key, change.entries);
    for (const entry of change.entries) if (entry.message?.event) this.#dropMarkers(key, rowOf(entry));
    for (const entry of change.updatedEntries) {
      const isHeld = this.store.get(messagesOf(key), String(entry.revision));
      if (isHeld || entry.revision >= (this.conversation(key).from ?? Infinity)) this.#insert(key, rowOf(entry));
      else if (entry.deleted) this.delete(key, Number(entry.revision));
    }
    if (conversation) this.summarize(key, conversation);
    this.addMarkers(key, change.readMarkers);
    this.update(key, settingsOf(change.settings));
    if (group) {
      const role = ROLES.find((name) => group.role === `GROUP_ROLE_${name.toUpperCase()}`) ?? "member";
      this.setGroup(key, group, role);
    } else if (key[0] === "g") {
      const title = rowOf(conversation?.lastEntry ?? { revision: 0n })?.title ?? this.conversation(key).title ?? "";
      this.update(key, { title, group: undefined });
      this.store.set(MEMBERS, key, undefined);
      this.#dropReactions(key);
    }
  }

  /** Applies the fields of a group in which the user has a role. */
  setGroup(key: string, fields: Group | GroupSummary, role: Role): void {
    const { title, adminsOnly, modRevision, broadcast, open, memberCount: subscriberCount } = fields;
    const known = this.conversation(key).channel;
    const isSame = known?.open === open && known.subscriberCount === subscriberCount;
    const channel = isSame ? known : { open, subscriberCount };
    this.update(key, {
      title,
      disappearAfter: millisOf(fields.disappearAfter),
      group: { role, adminsOnly, revision: Number(modRevision) },
      channel: broadcast ? channel : undefined,
    });
  }

  /** Applies the last entry and the unread count of a listed conversation. */
  summarize(key: string, summary: Conversation): void {
    const { lastEntry, unreadCount, readRevision, deliveredRevision, droppedMessages, unavailable } = summary;
    const dropped: ConversationRow["dropped"] = droppedMessages.map((each) => [
      each.userId,
      Number(each.firstRevision),
      Number(each.lastRevision),
    ]);
    if (dropped.length || this.conversation(key).dropped) this.update(key, { dropped });
    if (lastEntry) this.addNewest(key, [lastEntry]);
    this.#advanceMarker(key, this.userId, Number(readRevision));
    this.#advanceDelivered(key, Number(deliveredRevision));
    if (!this.store.get(UNSENT_READS, key)) this.update(key, { unread: Number(unreadCount) });
    // The user's last message may not be among the device's entries.
    if (lastEntry && !unreadCount) this.#advanceReply(key, Number(lastEntry.revision));
    if (unavailable) this.store.set(STALE, key, "all");
  }

  /** Adds consecutive entries that end the history, or that adjoin the entries that the device has. */
  addNewest(key: string, entries: Entry[]): void {
    if (!entries.length) return;
    const { from = Infinity } = this.conversation(key);
    this.update(key, { from: entries.reduce((first, { revision }) => Math.min(first, Number(revision)), from) });
    for (const entry of entries) this.#insert(key, rowOf(entry));
  }

  /** Adds the page before `from`. With `isFirst`, the history has nothing older. */
  addOlder(key: string, entries: Entry[], isFirst: boolean): void {
    const { from = 0 } = this.conversation(key);
    const revisions = entries.map(({ revision }) => Number(revision));
    const start = isFirst ? 0 : Math.min(from, ...revisions);
    // The own messages that were kept before `from` may have been removed since.
    const isGone = ({ senderId, revision }: MessageRow) => senderId === this.userId && !revisions.includes(revision);
    this.#remove(
      key,
      this.store
        .entries(key)
        .between(start, from - 1)
        .filter(isGone),
    );
    this.addNewest(key, entries);
    if (isFirst) this.update(key, { from: 0 });
  }

  /** Applies the result of looking up one entry before `from`. */
  addQuoted(key: string, revision: number, entry: Entry | undefined): void {
    const held = () => this.store.get(messagesOf(key), String(revision));
    if (entry) this.#insert(key, rowOf(entry));
    else if (held()?.senderId === this.userId) this.#remove(key, [held()!]);
    if (!held()) this.store.set(GONE, entryId(key, revision), true);
  }

  addMarkers(key: string, markers: ReadMarker[]): void {
    if (!markers.length) return;
    const merged = new Map(this.conversation(key).markers);
    for (const { userId, readRevision } of markers) {
      merged.set(userId, Math.max(merged.get(userId) ?? 0, Number(readRevision)));
    }
    this.update(key, { markers: [...merged] });
  }

  /** Moves a message that the server has accepted from the outbox to its conversation. */
  confirm({ id, conversation: key, body }: OutboxRow, deviceId: string, revision: number, time: number): void {
    const { disappearAfter } = this.conversation(key);
    // The response has no `disappear_time`. This estimate stands until the history's entry replaces it.
    const disappearTime = disappearAfter && time + disappearAfter;
    const row = this.store.get(messagesOf(key), String(revision));
    this.#append(key, row ?? { id, senderId: this.userId, deviceId, revision, time, body, disappearTime });
  }

  /** Does the same for a message that was found in the history. */
  recover(key: string, entry: Entry): void {
    const row = rowOf(entry);
    if (row) this.#append(key, row);
  }

  edit(key: string, revision: number, payload: Uint8Array, editTime: number): void {
    this.#change(key, revision, (row) =>
      row.body && editTime >= (row.editTime ?? 0)
        ? { ...row, editTime, body: { ...row.body, payload: storedPayload(payload) } }
        : row,
    );
  }

  delete(key: string, revision: number): void {
    this.plaintexts.remove(key, revision);
    this.#change(key, revision, (row) => ({ ...row, body: undefined, editTime: undefined, reactions: undefined }));
    const isHeld = this.store.get(messagesOf(key), String(revision));
    if (!isHeld && revision < (this.conversation(key).from ?? Infinity))
      this.store.set(GONE, entryId(key, revision), true);
  }

  /** Returns whether the device has the message. `own` is the user's value, if the source tells. */
  react(key: string, revision: number, reactions: Reactions | undefined, own: Uint8Array | undefined): boolean {
    const state = reactions && reactionsOf(reactions, own);
    this.#change(key, revision, (row) =>
      row.body ? { ...row, reactions: mergeReactions(row.reactions, state) } : row,
    );
    return Boolean(this.store.get(messagesOf(key), String(revision)));
  }

  removeThrough(key: string, revision: number): void {
    const { removedThrough, from } = this.conversation(key);
    if (revision <= removedThrough) return;
    this.update(key, { removedThrough: revision, from: from !== undefined && from <= revision ? 0 : from });
    this.#remove(key, this.store.entries(key).between(0, revision));
    this.plaintexts.removeThrough(key, revision);
  }

  /** Removes the messages that have disappeared, and returns when the next one does. */
  expire(key: string, now: number): number {
    const conversation = this.conversation(key);
    const { from = 0, expireTime = Infinity } = conversation;
    if (expireTime > now) return expireTime;
    if (!this.store.isOpen(key)) {
      this.store.open([key]); // its entries then report their times
      return Infinity;
    }
    const removed = this.messages(key).filter(({ disappearTime = Infinity }) => disappearTime <= now);
    this.#remove(key, removed);
    for (const { revision } of removed) if (revision < from) this.store.set(GONE, entryId(key, revision), true);
    // Only the server may know the unread count, or the last message.
    const isKnown = seenThrough(conversation) >= from && (this.messages(key).at(-1)?.revision ?? -1) >= from;
    if (removed.length && from && !isKnown) this.store.set(STALE, key, "all");
    return this.#updateExpireTime(key);
  }

  /** Removes old entries from the device. They can be loaded again. */
  trim(key: string): void {
    const rows = this.messages(key);
    if (rows.length <= ENTRIES_KEPT || !this.store.isOpen(key)) return;
    this.update(key, { from: Math.max(rows.at(-ENTRIES_KEPT)!.revision, this.conversation(key).from ?? 0) });
    this.#remove(
      key,
      rows.slice(0, -ENTRIES_KEPT).filter((row) => !this.#isRecentlySent(row)),
    );
  }

  /**
   * Removes all conversations for a reload. A marker beyond the server's revision is from another history. An entry
   * that has arrived during the read can be newer than the response.
   */
  discardAll(responseRevision: number): void {
    const { store } = this;
    const revision = Math.max(responseRevision, this.#liveRevision);
    store.clear(GONE);
    for (const key of store.rows(PLAINTEXT_INDEX).keys()) this.plaintexts.doubt(key, 0);
    for (const [key, read] of store.rows(UNSENT_READS)) if (read > revision) store.set(UNSENT_READS, key, undefined);
    for (const [key, { title, deliveredThrough }] of store.rows(CONVERSATIONS)) {
      // A former member cannot read the title, and the server may have no delivery marker.
      const readThrough = store.get(UNSENT_READS, key) ?? 0;
      const delivered = deliveredThrough > revision ? 0 : deliveredThrough;
      this.#remembered.set(key, { ...EMPTY_CONVERSATION, title, deliveredThrough: delivered, readThrough });
      this.#remove(key, this.messages(key));
      for (const table of [CONVERSATIONS, MEMBERS, STALE]) store.set<unknown>(table, key, undefined);
    }
  }

  dequeue(id: string): void {
    this.store.set(OUTBOX, id, undefined);
    this.store.set(FILES, id, undefined);
  }

  /**
   * Changes the name under which the replies that were never attempted quote a message. That is its ID while it is
   * in the outbox, and otherwise its revision, because a reload could remove its entry before their turn.
   */
  redirectReplies(key: string, from: Ref, to: Ref): void {
    for (const row of this.store.rows(OUTBOX).values()) {
      if (row.conversation !== key || row.body.replyTo !== from || row.attemptTime !== undefined) continue;
      this.store.set(OUTBOX, row.id, { ...row, body: { ...row.body, replyTo: to } });
    }
  }

  /** Gives the edits of a message that has left the outbox its revision. */
  #redirectChanges(key: string, messageId: string, revision: number): void {
    for (const row of this.store.rows(UNSENT_CHANGES).values()) {
      if (row.conversation === key && row.type === "edit" && row.messageId === messageId)
        this.store.set(UNSENT_CHANGES, row.id, { ...row, revision });
    }
  }

  /** Takes over the entries that were read from the database. */
  #adopt(key: string): void {
    const { store } = this;
    const conversation = store.get(CONVERSATIONS, key);
    if (!conversation) return;
    const { size = 0, last } = conversation.preview ?? {};
    if (!store.get(SYNC_CURSOR)?.hasPreviews) {
      this.update(key, { preview: store.entries(key).preview(conversation) });
      this.#updateExpireTime(key);
    } else if (size !== this.messages(key).length) {
      // The database has lost some, for example because it was deleted meanwhile. The server has them.
      this.#remove(key, store.entries(key).between(0, (last?.revision ?? Infinity) - 1));
      this.update(key, { from: last?.revision, loaded: false });
      this.#insert(key, last);
    }
    for (const row of this.messages(key)) if (row.senderId === this.userId) this.#awaitReceipt(key, row);
  }

  #updateExpireTime(key: string): number {
    const next = this.messages(key).reduce((time, row) => Math.min(time, row.disappearTime ?? Infinity), Infinity);
    this.update(key, { expireTime: next < Infinity ? next : undefined });
    return next;
  }

  #awaitReceipt(key: string, row: MessageRow): void {
    const { id, revision } = row;
    this.#own.set(id, [key, revision]);
    this.#applyEarlyReceipt(key, row);
    const { deliveredThrough, undelivered = [] } = this.conversation(key);
    if (revision <= (undelivered.at(-1)?.[1] ?? deliveredThrough) || !row.body || !this.#isRecentlySent(row)) return;
    this.update(key, { undelivered: [...undelivered.slice(1 - UNDELIVERED_KEPT), [id, revision]] });
  }

  #isRecentlySent({ senderId, time }: MessageRow): boolean {
    return senderId === this.userId && time > serverNow(this.store) - SENT_KEPT_MS;
  }

  #append(key: string, row: MessageRow, isDelivery = false): void {
    this.#liveRevision = Math.max(this.#liveRevision, row.revision);
    if (this.conversation(key).from === undefined) this.update(key, { from: row.revision });
    this.#insert(key, row, isDelivery);
  }

  #insert(key: string, row: MessageRow | undefined, isDelivery = false): void {
    if (!row) return;
    const { id, revision } = row;
    const isOwn = row.senderId === this.userId;
    const queued = isOwn ? this.store.get(OUTBOX, id) : undefined;
    if (queued && !queued.discarded) {
      this.dequeue(id);
      this.redirectReplies(key, id, revision);
      this.#redirectChanges(key, id, revision);
      if (queued.reaction)
        this.store.set(UNSENT_REACTIONS, entryId(key, revision), {
          value: queued.reaction,
          reactionKey: queued.secret?.reactionKey,
        });
    }
    if (isOwn && !row.membership) this.#advanceReply(key, revision);
    if (revision <= this.conversation(key).removedThrough) return;
    const copy = this.store.entries(key).find(id, row.senderId);
    if (copy && isRetry(copy, row)) return;
    if (copy && isRetry(row, copy)) this.#replace(key, copy, row);
    const old = this.store.get(messagesOf(key), String(revision));
    const disappearTime = row.body ? row.disappearTime : (row.disappearTime ?? old?.disappearTime);
    if (disappearTime && disappearTime <= serverNow(this.store)) {
      this.#remove(key, old ? [old] : []);
      this.plaintexts.remove(key, revision);
      return;
    }
    const { body, editTime } = old && !supersedes(row, old, isDelivery) ? old : row;
    const plaintext =
      plaintextOf(this.store, key, row) ?? (queued?.secret && { ...queued.secret, id, senderId: row.senderId });
    if (!body) this.plaintexts.remove(key, revision);
    else if (plaintext) this.plaintexts.set(key, revision, { ...plaintext, disappearTime });
    const reactions = body && mergeReactions(old?.reactions, row.reactions);
    this.store.set(messagesOf(key), String(revision), { ...old, ...row, body, editTime, disappearTime, reactions });
    if (disappearTime && disappearTime < (this.conversation(key).expireTime ?? Infinity)) {
      this.update(key, { expireTime: disappearTime });
    }
    if (isOwn) this.#awaitReceipt(key, row);
    if (queued?.delivered) this.#markDelivered(id);
  }

  /** The retry has the ciphertext of the first copy, which cannot be decrypted again. */
  #replace(key: string, first: MessageRow, { revision, disappearTime }: MessageRow): void {
    const plaintext = plaintextOf(this.store, key, first);
    if (plaintext && !plaintext.editTime) this.plaintexts.set(key, revision, { ...plaintext, disappearTime });
    this.plaintexts.remove(key, first.revision);
    this.#remove(key, [first]);
    this.redirectReplies(key, first.revision, revision);
  }

  #change(key: string, revision: number, change: (row: MessageRow) => MessageRow): void {
    const row = this.store.get(messagesOf(key), String(revision));
    if (row) this.store.set(messagesOf(key), String(revision), change(row));
  }

  #remove(key: string, rows: readonly MessageRow[]): void {
    if (rows.length) this.#resolveLateReplies(key);
    for (const { id, senderId, revision } of [...rows]) {
      this.store.set(messagesOf(key), String(revision), undefined);
      if (senderId === this.userId) this.#own.delete(id);
    }
  }

  /** A reply still names a sent message by ID if it has reached the outbox after the confirmation, as from another tab. */
  #resolveLateReplies(key: string): void {
    const { store } = this;
    for (const { conversation, body } of store.rows(OUTBOX).values()) {
      if (conversation !== key || typeof body.replyTo !== "string" || store.get(OUTBOX, body.replyTo)) continue;
      const quoted = store.entries(key).find(body.replyTo, this.userId);
      if (quoted) this.redirectReplies(key, body.replyTo, quoted.revision);
    }
  }

  /** A receipt can overtake a message that this connection has not sent, and the history will not repeat it. */
  #applyReceipt(ids: string[], time: number): void {
    for (const id of ids) this.#markDelivered(id);
    const unknown = ids.filter((id) => !this.#own.has(id) && !this.store.get(OUTBOX, id));
    if (!unknown.length) return;
    const early = new Map(this.store.get(EARLY_RECEIPTS));
    for (const id of unknown) early.set(id, time);
    this.store.set(EARLY_RECEIPTS, "", [...early].slice(-EARLY_RECEIPTS_KEPT));
  }

  #applyEarlyReceipt(key: string, { id, revision, time }: MessageRow): void {
    const early = this.store.get(EARLY_RECEIPTS);
    const receipt = early?.find(([each]) => each === id);
    if (!early || !receipt) return;
    const others = early.filter((each) => each !== receipt);
    this.store.set(EARLY_RECEIPTS, "", others.length ? others : undefined);
    const isReusedId = time - receipt[1] >= DEDUPLICATION_MS;
    if (!isReusedId) this.#advanceDelivered(key, revision);
  }

  #markDelivered(id: string): void {
    const queued = this.store.get(OUTBOX, id);
    if (queued) this.store.set(OUTBOX, id, { ...queued, delivered: true });
    const [key, revision = 0] = this.#own.get(id) ?? [];
    if (key) this.#advanceDelivered(key, revision);
  }

  #advanceDelivered(key: string, revision: number): void {
    if (revision <= this.conversation(key).deliveredThrough) return;
    const undelivered = this.conversation(key).undelivered?.filter(([, each]) => each > revision);
    this.update(key, { deliveredThrough: revision, undelivered });
  }

  #advanceMarker(key: string, userId: string, revision: number): void {
    if (userId !== this.userId) this.addMarkers(key, [{ userId, readRevision: BigInt(revision) } as ReadMarker]);
    else if (revision > this.conversation(key).readThrough) this.update(key, { readThrough: revision });
  }

  /** A group deletes the read marker of a member who leaves. If they have rejoined since, it may have a new one. */
  #dropMarkers(key: string, row: MessageRow | undefined): void {
    const { change, userIds = [] } = row?.membership ?? {};
    if (change !== "removed" && change !== "left") return;
    const held = this.conversation(key).markers;
    const markers = held.filter(([id, read]) => !userIds.includes(id) || read >= row!.revision);
    if (markers.length < held.length) this.update(key, { markers, lacksMarkers: true });
  }

  /** A former member sees no reactions. */
  #dropReactions(key: string): void {
    for (const { revision } of this.messages(key).filter(({ reactions }) => reactions)) {
      this.#change(key, revision, (row) => ({ ...row, reactions: undefined }));
    }
    this.update(key, { lacksReactions: true });
  }

  /** After the user has joined again, the entries are read anew. */
  #restoreReactions(key: string): void {
    const { lacksReactions, from } = this.conversation(key);
    if (!lacksReactions) return;
    this.update(key, { lacksReactions: undefined });
    const rows = [...this.messages(key)];
    if (from === undefined || !rows.length) return;
    this.update(key, { from: rows.at(-1)!.revision + 1, loaded: false });
    this.#remove(
      key,
      rows.filter((row) => !this.#isRecentlySent(row)),
    );
    this.store.set(STALE, key, "all");
  }

  #advanceReply(key: string, revision: number): void {
    if (revision > this.conversation(key).repliedThrough) this.update(key, { repliedThrough: revision });
  }

  #setUnread(key: string, count: bigint, readRevision: bigint): void {
    if (readRevision < this.conversation(key).readThrough) return;
    this.update(key, { unread: Number(count), readThrough: Number(readRevision) });
  }
}

/**
 * Whether an entry repeats a send that a restore has lost, given that both have the same sender and ID. A restore sets
 * the revision to its time in microseconds. Without one, an ID repeats only for another message, as after an erasure.
 */
function isRetry({ revision, time }: MessageRow, first: MessageRow): boolean {
  return revision > Math.max(first.revision, first.time * 1_000) && time - first.time < DEDUPLICATION_MS;
}

/** Whether one version of a message replaces another. A delivery can have this device's own payload. */
function supersedes(row: MessageRow, old: MessageRow, isDelivery: boolean): boolean {
  if (!old.body || !row.body) return !row.body;
  return row.editTime === old.editTime ? isDelivery : (row.editTime ?? 0) > (old.editTime ?? 0);
}
