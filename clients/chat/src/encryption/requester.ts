// Follows the messages that this device cannot read, and asks their senders to encrypt them again.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { backoff, randomId } from "../async.js";
import { serverNow } from "../clock.js";
import { asChatError } from "../failures.js";
import { plaintextOf } from "../plaintexts.js";
import {
  CONVERSATIONS,
  conversationOf,
  entryId,
  isEncrypted,
  type MessageRow,
  messagesOf,
  ownerOf,
  parseEntryId,
  plaintextsOf,
  QUEUE_CURSOR,
  type Table,
  UNDECRYPTED,
  type UndecryptedRow,
} from "../records.js";
import { NOT_A_MEMBER, type Session } from "../session.js";
import type { Store } from "../store.js";
import type { DeviceIdentity } from "../types.js";
import { silentTo } from "../wire.js";
import { encodeReport, ITEMS_MAX, type Report } from "./envelope.js";
import type { RepairHooks } from "./hooks.js";
import { DAY_MS, isTrusted, type Keyring } from "./keyring.js";
import { type Lane, Lanes, TRUST_POLL_MS } from "./lanes.js";

/** When this storage first connected with encryption. Earlier messages are asked for only if the queue has them. */
const ENCRYPTING_SINCE: Table<number> = "encryptingSince";
/** By conversation: the user's read marker when this storage first saw one of those. */
const READ_EARLIER: Table<number> = "readEarlier";

/** A request waits in the sender's queue, so another is needed only after a loss. These span about 30 days. */
const REQUESTS_MAX = 10;
const repeatDelayMs = (requests: number) => Math.min(15_000 * 4 ** (requests - 1), 15 * DAY_MS);
/** Asking again soon does not help while the sender is not trusted. */
const REQUESTS_UNTRUSTED = 5;
const UNREACHABLE = [...NOT_A_MEMBER, "USER_NOT_FOUND"];

type Version = Pick<MessageRow, "id" | "senderId" | "time" | "editTime" | "disappearTime">;

export class Requester {
  readonly #session: Session;
  readonly #store: Store;
  readonly #hooks: RepairHooks | undefined;
  readonly #keyring: Keyring;
  readonly #lanes: Lanes;
  /** The IDs of the rows whose messages the queue may still deliver. */
  readonly #expected = new Set<string>();
  #isFollowingQueue = false;
  /** Whether the queue has delivered everything from before this connection. */
  #hasCaughtUp = false;

  constructor(session: Session, hooks: RepairHooks | undefined, keyring: Keyring) {
    const { store } = session.model;
    this.#session = session;
    this.#store = store;
    this.#hooks = hooks;
    this.#keyring = keyring;
    this.#lanes = new Lanes(session.socket, { burst: 5, intervalMs: 2_000 }, (lane) => this.#step(lane));
    if (!store.get(ENCRYPTING_SINCE)) store.set(ENCRYPTING_SINCE, "", serverNow(store));
    for (const [id, row] of [...store.rows(UNDECRYPTED)]) this.#set(...parseEntryId(id), row);
    for (const key of store.rows(CONVERSATIONS).keys()) this.#checkAll(key);
    const unlisten = store.listen((table, id, row) => {
      const key = session.socket.isOpen && ownerOf(table);
      if (key && !id) this.#checkAll(key);
      else if (key && row) this.#check(key, Number(id), Boolean(conversationOf(table)));
    });
    session.socket.closed.then(unlisten);
    this.flush();
  }

  /** Sends what has accumulated. Resolves after the first attempt of this connection for each of these senders. */
  flush(senderIds?: string[]): Promise<void> {
    return this.#lanes.flush(senderIds);
  }

  /** The queue has delivered a message or an edit that cannot be decrypted. */
  failed(key: string, revision: number, version: Version): void {
    const old = this.#store.get(UNDECRYPTED, entryId(key, revision));
    if (old && (old.editTime ?? 0) > (version.editTime ?? 0)) return;
    const isAsked = old?.requests && old.editTime === version.editTime && old.state !== "lost" && old.state !== "read";
    if (!isAsked) this.#ask(key, revision, version);
  }

  /** Returns the row of a message that this device has asked a user for. */
  asked(key: string, revision: number, senderId: string): UndecryptedRow | undefined {
    const row = this.#store.get(UNDECRYPTED, entryId(key, revision));
    return row?.senderId === senderId && row.state !== "delivery" && row.state !== "read" ? row : undefined;
  }

  refused(key: string, revision: number, senderId: string): void {
    const row = this.asked(key, revision, senderId);
    // The report informs the sender's other devices.
    if (row && row.state !== "lost") this.#set(key, revision, { ...row, state: "lost", dueTime: 0 });
  }

  distrusted(key: string, revision: number, { userId, deviceId, identityKey }: DeviceIdentity): void {
    const row = this.asked(key, revision, userId);
    if (!row) return;
    const requests = Math.max(row.requests, REQUESTS_UNTRUSTED);
    const dueTime = serverNow(this.#store) + repeatDelayMs(requests);
    const untrusted = { deviceId, key: base64Encode(identityKey) };
    this.#set(key, revision, { ...row, state: "trust", untrusted, requests, dueTime });
  }

  /** A sender has repaired a message that is readable already, so it has missed the report. */
  confirm(key: string, revision: number, senderId: string): void {
    const entry = this.#store.get(messagesOf(key), String(revision));
    const isRead = entry?.senderId === senderId && plaintextOf(this.#store, key, entry);
    if (isRead && !this.#store.get(UNDECRYPTED, entryId(key, revision)))
      this.#set(key, revision, { ...versionOf(entry), state: "read", requests: 0, dueTime: 0 });
  }

  #ask(key: string, revision: number, version: Version): void {
    const next = this.#hooks ? ({ state: "sender", dueTime: 0 } as const) : ({ state: "lost" } as const);
    this.#set(key, revision, { ...versionOf(version), ...next, requests: 0 });
  }

  #set(key: string, revision: number, row: UndecryptedRow | undefined): void {
    const id = entryId(key, revision);
    this.#store.set(UNDECRYPTED, id, row);
    this.#expected[row?.state === "delivery" ? "add" : "delete"](id);
    if (row?.state === "delivery") this.#followQueue();
    else if (row) this.#lanes.revisions(key, row.senderId).add(revision);
  }

  #checkAll(key: string): void {
    for (const { revision } of [...this.#store.entries(key).all]) this.#check(key, revision, true);
  }

  /** Compares a message's entry, plaintext and row after one of them has changed. */
  #check(key: string, revision: number, isEntry: boolean): void {
    const store = this.#store;
    const row = store.get(UNDECRYPTED, entryId(key, revision));
    const entry = isEntry ? store.get(messagesOf(key), String(revision)) : undefined;
    const isMissing = isEncrypted(entry?.body) && store.hasPlaintexts(key, [revision, revision]);
    if (!row && !isMissing) return;
    const plaintext = store.get(plaintextsOf(key), String(revision));
    const has = ({ id, editTime = 0 }: Version) => plaintext?.id === id && (plaintext.editTime ?? 0) >= editTime;
    const isCovered = row && row.state !== "read" && (row.editTime ?? 0) >= (entry?.editTime ?? 0);
    if (entry && isMissing && !has(entry) && !isCovered) {
      if (this.#isEarlier(entry) && !this.#wasUnread(key, revision, entry) && this.#hasCaughtUp) return;
      // A request for an earlier version stands, and is answered with this one.
      const state = row && row.state !== "read" && row.state !== "lost" ? row.state : "delivery";
      this.#set(key, revision, { requests: 0, ...row, ...versionOf(entry), state });
    } else if (row && row.state !== "read" && has(row)) {
      this.#set(key, revision, isReported(row) ? { ...row, state: "read", dueTime: 0 } : undefined);
    }
  }

  #isEarlier({ time, editTime }: Version): boolean {
    return (editTime ?? time) < this.#store.get(ENCRYPTING_SINCE)!;
  }

  /**
   * Whether the user may never have seen an earlier message, as when this device replaces a lost one. Its sender is then
   * told, because the read marker will soon cover it.
   */
  #wasUnread(key: string, revision: number, { senderId }: Version): boolean {
    const { socket, model, userId } = this.#session;
    if (!this.#hooks || senderId === userId) return false;
    const marker = () => this.#store.get(READ_EARLIER, key);
    // A response's marker is applied after its entries.
    const remember = () => this.#store.set(READ_EARLIER, key, marker() ?? model.conversation(key).readThrough);
    if (marker() === undefined) Promise.resolve().then(() => socket.isOpen && remember());
    return revision > (marker() ?? 0);
  }

  /** Waits until the queue has delivered what it holds. A message that is then still missing will not come. */
  async #followQueue(): Promise<void> {
    if (this.#isFollowingQueue) return;
    this.#isFollowingQueue = true;
    const { socket, userId, deviceId } = this.#session;
    await undefined; // lets the change that added the row finish
    while (this.#expected.size && socket.isOpen) {
      const ids = [...this.#expected];
      let end: bigint | undefined;
      for (let polls = 1; socket.isOpen; polls++) {
        const { queue } = await socket.retry("GetQueue", { userId, deviceId }).catch(() => ({ queue: undefined }));
        end ??= (queue?.nextSeq ?? 0n) - 1n;
        if (!queue?.live || queue.ackFloor >= end || (this.#store.get(QUEUE_CURSOR)?.seq ?? 0) >= end) break;
        await socket.sleep(backoff(Math.min(polls, 3)));
      }
      if (!socket.isOpen) return;
      this.#hasCaughtUp = true;
      for (const id of ids) {
        const [row, [key, revision]] = [this.#store.get(UNDECRYPTED, id), parseEntryId(id)];
        if (row?.state !== "delivery") this.#expected.delete(id);
        else if (!this.#isEarlier(row)) this.#ask(key, revision, row);
        else if (!this.#wasUnread(key, revision, row)) this.#set(key, revision, undefined);
        else if (this.#hooks?.newDevices) this.#ask(key, revision, row);
        else this.#set(key, revision, { ...row, state: "lost", dueTime: 0 });
      }
      this.flush();
    }
    this.#isFollowingQueue = false;
  }

  async #step(lane: Lane): Promise<number> {
    const { key, userId } = lane;
    const trust = new Map<string, boolean>();
    for (const [revision, row] of this.#rows(lane)) {
      if (row.state !== "trust" || !this.#hooks) continue;
      const { deviceId, key: identityKey } = row.untrusted!;
      const device = () => ({ userId, deviceId, identityKey: base64Decode(identityKey) });
      const name = identityKey + deviceId;
      if (!trust.has(name)) trust.set(name, await isTrusted(this.#hooks, device()));
      if (trust.get(name)) this.#replace(key, revision, row, { state: "sender", requests: 1, dueTime: 0 });
    }
    const now = serverNow(this.#store);
    const rows = this.#rows(lane);
    const due = rows.filter(([, { dueTime = Infinity }]) => dueTime <= now).slice(0, ITEMS_MAX);
    if (due.length) {
      lane.spend();
      await this.#report(lane, due);
      return 0;
    }
    const delayOf = ({ state, dueTime = Infinity, disappearTime = Infinity }: UndecryptedRow) =>
      Math.min(dueTime - now, disappearTime - now, state === "trust" ? TRUST_POLL_MS : Infinity);
    return rows.reduce((delay, [, row]) => Math.min(delay, delayOf(row)), Infinity);
  }

  /** Returns a lane's rows, and removes those whose messages are gone. */
  #rows({ key, revisions }: Lane): [revision: number, row: UndecryptedRow][] {
    const rows: [number, UndecryptedRow][] = [];
    const [now, { removedThrough }] = [serverNow(this.#store), this.#session.model.conversation(key)];
    for (const revision of this.#session.socket.isOpen ? revisions : []) {
      const row = this.#store.get(UNDECRYPTED, entryId(key, revision));
      const isGone = revision <= removedThrough || (row?.disappearTime ?? Infinity) <= now;
      if (isGone) this.#set(key, revision, undefined);
      if (row && !isGone && row.state !== "delivery") rows.push([revision, row]);
      else revisions.delete(revision);
    }
    return rows;
  }

  /** Changes a row, unless something else has meanwhile. */
  #replace(key: string, revision: number, row: UndecryptedRow, fields: Partial<UndecryptedRow> | undefined): void {
    const id = entryId(key, revision);
    if (this.#session.socket.isOpen && this.#store.get(UNDECRYPTED, id) === row)
      this.#store.set(UNDECRYPTED, id, fields && { ...row, ...fields });
  }

  async #report({ key, userId }: Lane, due: [revision: number, row: UndecryptedRow][]): Promise<void> {
    const stateOf = ({ state, requests }: UndecryptedRow) =>
      state === "read" ? state : state === "lost" || requests >= REQUESTS_MAX ? "lost" : "waiting";
    const messages = due.map(([revision, row]) => ({ revision, id: row.id, state: stateOf(row) }) as const);
    const isSent = await this.#send(key, userId, messages).catch((error) => {
      if (UNREACHABLE.includes(asChatError(error).reason)) return false;
      throw error;
    });
    for (const [revision, row] of due) {
      const [state, requests] = [stateOf(row), row.requests + 1];
      const again = { requests, dueTime: serverNow(this.#store) + repeatDelayMs(requests) };
      const next = isSent && state === "waiting" ? again : ({ requests, state: "lost", dueTime: undefined } as const);
      this.#replace(key, revision, row, state === "read" ? undefined : next);
    }
  }

  /** Returns false if no device can answer. */
  async #send(key: string, userId: string, messages: Report["messages"]): Promise<boolean> {
    const { socket, userId: senderId, deviceId: senderDeviceId } = this.#session;
    const [hooks, keyring] = [this.#hooks, this.#keyring];
    if (!hooks) return false;
    if (userId === senderId) {
      keyring.forget(`u${userId}`);
      const { devices } = await keyring.directory(`u${userId}`);
      if (devices.every(({ deviceId }) => deviceId === senderDeviceId)) return false;
    }
    await keyring.published();
    const offer = await keyring.transact(key, (context) => hooks.offer(context));
    await keyring.stored();
    const isOwnDirect = userId === senderId && key[0] === "u";
    const peerId = isOwnDirect ? key.slice(1) : undefined;
    const send = (address: ReturnType<typeof silentTo>, fields: Partial<Report>) => {
      const payload = encodeReport({ identityKey: keyring.identityKey, messages, offer, ...fields });
      return socket.call("SendMessage", {
        message: { messageId: randomId(), senderId, senderDeviceId, payload, ...address },
      });
    };
    try {
      await send(key[0] === "g" ? silentTo(key, userId) : silentTo(`u${userId}`), { peerId });
      return true;
    } catch (error) {
      if (key[0] !== "g" || !NOT_A_MEMBER.includes(asChatError(error).reason)) throw error;
      // No repair is possible outside the group, but the sender must learn the outcome.
      const final = messages.map((each) => (each.state === "waiting" ? { ...each, state: "lost" as const } : each));
      await send(silentTo(`u${userId}`), { groupId: key.slice(1), messages: final });
      return false;
    }
  }
}

/** Whether the sender may have heard of the message. A request that is due may be in flight. */
const isReported = ({ requests, dueTime }: UndecryptedRow) => requests > 0 || dueTime !== undefined;

function versionOf({ id, senderId, time, editTime, disappearTime }: Version): Version {
  return { id, senderId, time, editTime, disappearTime };
}
