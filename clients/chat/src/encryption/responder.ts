// Records which devices cannot read the user's messages, and encrypts those again for the ones that are entitled.
//
// A report is not authenticated, and its sender may be hostile. It selects messages, and decides nothing else.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { randomId } from "../async.js";
import { serverNow } from "../clock.js";
import { ChatError } from "../errors.js";
import { asChatError, ignoring } from "../failures.js";
import { HistoryDirection } from "../gen/kvraft/v1/history_pb.js";
import { loadPrivacy } from "../reads.js";
import {
  entryId,
  type MessageRow,
  PRIVACY,
  parseEntryId,
  plaintextsOf,
  REPORTS,
  type ReportRow,
  type Table,
} from "../records.js";
import { NOT_A_MEMBER, type Session } from "../session.js";
import type { Store } from "../store.js";
import type { DeviceIdentity, Directory } from "../types.js";
import { millisOf, PAYLOAD_BYTES_MAX, rowOf, silentTo, targetOf, timeOf } from "../wire.js";
import { type Audiences, IS_FIRST_LOGIN, nameOf } from "./audiences.js";
import { encodeAnswer, ITEMS_MAX, joinParts, MARKER, pack, type Report } from "./envelope.js";
import type { DeviceAddress, RepairHooks } from "./hooks.js";
import { DAY_MS, isTrusted, type Keyring } from "./keyring.js";
import { type Lane, Lanes, TRUST_POLL_MS } from "./lanes.js";

// By device.
/** The time of the last receipt. */
const RECEIPTS: Table<number> = "receipts";
/** The last report's key and offer, in base64, and the time of the last receipt before the first report with that key. */
const REPORTERS: Table<{ key: string; offer: string; receiptTime: number }> = "reporters";

/** For one message and device. */
const ANSWERS_PER_DAY = 5;
/** No queue holds a message for longer, and no device waits longer. */
const WAIT_MS = 30 * DAY_MS;
/** Of one user in one conversation. Further messages are ignored until they are reported again. */
const PENDING_MAX = 5_000;
/** A token without a `dev` claim can name any device. */
const DEVICES_MAX = 12;
const HISTORY_PAGES_MAX = 10;
/** It leaves room for the hook's overhead. A larger message goes alone. */
const BATCH_BYTES = 48_000;

type Item = [revision: number, row: ReportRow];
/** `unknown`: only another of the user's devices can tell. */
type Verdict = "send" | "refuse" | "gone" | "unknown";

export class Responder {
  readonly #session: Session;
  readonly #store: Store;
  readonly #hooks: RepairHooks | undefined;
  readonly #keyring: Keyring;
  readonly #audiences: Audiences;
  readonly #lanes: Lanes;

  constructor(session: Session, hooks: RepairHooks | undefined, keyring: Keyring, audiences: Audiences) {
    this.#session = session;
    this.#store = session.model.store;
    this.#hooks = hooks;
    this.#keyring = keyring;
    this.#audiences = audiences;
    this.#lanes = new Lanes(session.socket, { burst: 20, intervalMs: 10_000 }, (lane) => this.#step(lane));
    for (const [id, rows] of this.#store.rows(REPORTS)) {
      const [key, revision] = parseEntryId(id);
      for (const { userId } of rows) this.#lanes.revisions(key, userId).add(revision);
    }
    this.flush();
  }

  /** Answers the reports so far, in the background. */
  flush(): void {
    this.#lanes.flush();
  }

  receipt(device: DeviceAddress, time: number): void {
    const [store, name] = [this.#store, nameOf(device)];
    const last = store.get(RECEIPTS, name) ?? 0;
    if (this.#hooks?.newDevices && !last) store.set(IS_FIRST_LOGIN, name, store.get(IS_FIRST_LOGIN, name) ?? true);
    if (this.#hooks && time > last) store.set(RECEIPTS, name, time);
  }

  report(key: string, device: DeviceAddress, { identityKey, offer, messages }: Report): void {
    const store = this.#store;
    const [name, revisions] = [nameOf(device), this.#lanes.revisions(key, device.userId)];
    let isAccepted = false;
    for (const { revision, id, state } of messages) {
      const old = this.#get(key, revision, device);
      const hasRoom = revisions.size < PENDING_MAX && this.#rowsOf(key, revision, device.userId).length < DEVICES_MAX;
      if (state === "read") {
        if (old) this.#set(key, revision, device, { ...old, state, due: undefined });
        // An answer causes no receipt, and its messages must not go to a further new device.
        if (old?.answers?.length && this.#hooks?.newDevices) this.receipt(device, serverNow(store));
      } else if (old || hasRoom) {
        // A device that has given up still takes an answer.
        const due = state === "waiting" || old?.due === "answer" ? "answer" : "check";
        const shown = state === "waiting" && old && isHeld(old) ? old.state : state;
        this.#set(key, revision, device, { ...old, ...device, id, due, state: shown, time: serverNow(store) });
        revisions.add(revision);
        isAccepted = true;
      }
    }
    if (!isAccepted) return;
    const [known, reported] = [store.get(REPORTERS, name), base64Encode(identityKey)];
    const receiptTime = known?.key === reported ? known.receiptTime : (store.get(RECEIPTS, name) ?? 0);
    store.set(REPORTERS, name, { key: reported, offer: base64Encode(offer), receiptTime });
  }

  /**
   * Records a report from outside its group, which gets no answer. The plaintexts must be loaded: only a recipient knows
   * the random ID of a message.
   */
  reportOutcome(key: string, device: DeviceAddress, { messages }: Report): void {
    for (const { revision, id, state } of messages) {
      const plaintext = this.#store.get(plaintextsOf(key), String(revision));
      if (plaintext?.id !== id || plaintext.senderId !== this.#session.userId) continue;
      const row = { ...device, id, time: serverNow(this.#store), disappearTime: plaintext.disappearTime };
      if (state === "read") this.#set(key, revision, device, undefined);
      else if (this.#rowsOf(key, revision, device.userId).length < DEVICES_MAX)
        this.#set(key, revision, device, { ...row, state: "lost" });
    }
  }

  #rowsOf(key: string, revision: number, userId: string): ReportRow[] {
    return this.#store.get(REPORTS, entryId(key, revision))?.filter((row) => row.userId === userId) ?? [];
  }

  #get(key: string, revision: number, { userId, deviceId }: DeviceAddress): ReportRow | undefined {
    return this.#rowsOf(key, revision, userId).find((row) => row.deviceId === deviceId);
  }

  #set(key: string, revision: number, device: DeviceAddress, row: ReportRow | undefined): void {
    if (!this.#session.socket.isOpen) return;
    const id = entryId(key, revision);
    const others = this.#store.get(REPORTS, id)?.filter((each) => nameOf(each) !== nameOf(device)) ?? [];
    const rows = others.concat(row ?? []).sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1));
    this.#store.set(REPORTS, id, rows.length ? rows : undefined);
  }

  /** Changes a row as it is now. A message that has been read meanwhile stays so. */
  #update(key: string, [revision, device]: Item, fields: Partial<ReportRow>): void {
    const row = this.#get(key, revision, device);
    if (row) this.#set(key, revision, row, { ...row, ...fields, ...(row.state === "read" && { state: "read" }) });
  }

  /** Returns a lane's rows, after ending those that are out of date. */
  #items({ key, userId, revisions }: Lane): Item[] {
    const [now, { removedThrough }] = [serverNow(this.#store), this.#session.model.conversation(key)];
    const items: Item[] = [];
    for (const revision of revisions) {
      for (const row of this.#rowsOf(key, revision, userId)) {
        const isGone = revision <= removedThrough || (row.disappearTime ?? Infinity) <= now;
        if (isGone || (row.state === "read" && row.time + DAY_MS <= now)) this.#set(key, revision, row, undefined);
        else if (row.time + WAIT_MS <= now) this.#update(key, [revision, row], { state: "lost", due: undefined });
        else items.push([revision, row]);
      }
      if (!this.#rowsOf(key, revision, userId).some((row) => row.due || isHeld(row))) revisions.delete(revision);
    }
    return items.sort(([a], [b]) => a - b);
  }

  async #step(lane: Lane): Promise<number> {
    const { key, userId } = lane;
    await this.#release(lane);
    const items = this.#items(lane);
    const { deviceId } = items.find(([, { due }]) => due)?.[1] ?? {};
    if (deviceId === undefined) return items.some(([, row]) => isHeld(row)) ? TRUST_POLL_MS : Infinity;
    lane.spend();
    const due = items.filter(([, row]) => row.due && row.deviceId === deviceId).slice(0, ITEMS_MAX);
    try {
      await this.#serve(key, { userId, deviceId }, due);
    } catch (error) {
      const { reason } = asChatError(error);
      this.#keyring.forget(key);
      if (reason === "DEVICE_LIST_STALE") return 0;
      if (![...NOT_A_MEMBER, "USER_NOT_FOUND"].includes(reason)) throw error;
      for (const item of due) this.#update(key, item, { state: "lost", due: undefined });
    }
    return 0;
  }

  /** Resumes the requests of devices that are now trusted, or no longer blocked. */
  async #release(lane: Lane): Promise<void> {
    const verdicts = new Map<string, boolean>();
    for (const item of this.#items(lane).filter(([, row]) => isHeld(row) && !row.due)) {
      const { userId, deviceId } = item[1];
      const identityKey = base64Decode(this.#store.get(REPORTERS, nameOf(item[1]))?.key ?? "");
      if (!verdicts.has(deviceId)) verdicts.set(deviceId, !(await this.#obstacle({ userId, deviceId, identityKey })));
      if (verdicts.get(deviceId)) this.#update(lane.key, item, { state: "waiting", due: "answer" });
    }
  }

  async #obstacle(device: DeviceIdentity): Promise<"blocked" | "untrusted" | undefined> {
    const isAccepted = !this.#hooks || (await isTrusted(this.#hooks, device));
    if (this.#store.get(PRIVACY)?.blocked.includes(device.userId)) return "blocked";
    return isAccepted ? undefined : "untrusted";
  }

  async #serve(key: string, address: DeviceAddress, due: Item[]): Promise<void> {
    const store = this.#store;
    const reporter = store.get(REPORTERS, nameOf(address));
    const find = ({ devices }: Directory) => devices.find((each) => nameOf(each) === nameOf(address));
    const isCurrent = (device?: DeviceIdentity) => device && base64Encode(device.identityKey) === reporter?.key;
    if (!isCurrent(find(await this.#keyring.directory(key)))) this.#keyring.forget(key);
    const directory = await this.#keyring.directory(key);
    const device = find(directory);
    if (!device || !reporter) {
      for (const [revision] of due) this.#set(key, revision, address, undefined);
      return store.set(REPORTERS, nameOf(address), undefined);
    }
    const entries = await this.#readHistory(key, due);
    const items = due.filter(([revision]) => entries.has(revision));
    await store.readPlaintexts(
      key,
      items.map(([revision]) => [revision, revision]),
    );
    const unseenSince = isCurrent(device) ? await this.#unseenSince(device, reporter.receiptTime) : undefined;
    await loadPrivacy(this.#session);
    const obstacle = await this.#obstacle(device);
    if (!this.#session.socket.isOpen) return;
    if (this.#hooks) this.#audiences.record(key, directory);

    const now = serverNow(store);
    const [sent, refused]: [Item[], Item[]] = [[], []];
    for (const item of items) {
      const [revision, row] = item;
      const entry = entries.get(revision);
      const verdict = this.#judge(key, item, entry, device, directory, unseenSince);
      const answers = (row.answers ?? []).filter((time) => time > now - DAY_MS);
      const isWanted = row.due === "answer" && answers.length < ANSWERS_PER_DAY && unseenSince !== undefined;
      const settle = (state?: ReportRow["state"]) =>
        this.#update(key, item, { due: undefined, ...(state && { state }) });
      this.#update(key, item, { answers, disappearTime: entry?.disappearTime });
      // Even a refusal would tell a blocked user that this device is online.
      if (verdict === "gone" && (!isWanted || obstacle === "blocked")) this.#set(key, revision, row, undefined);
      else if (unseenSince === undefined)
        settle("lost"); // the login that asked has ended
      else if (!isWanted || verdict === "unknown") settle(isHeld(row) ? "waiting" : undefined);
      else if (obstacle === "blocked" || (obstacle && verdict === "send")) settle(obstacle);
      else (verdict === "send" ? sent : refused).push(item);
    }
    if (sent.length || refused.length) await this.#answer(key, device, directory, entries, sent, refused);
  }

  /** Returns the time from which on messages cannot have reached the login that a device had before its current key. */
  async #unseenSince({ userId, deviceId }: DeviceAddress, receiptTime: number): Promise<number> {
    const { socket, userId: ownId } = this.#session;
    const times = [receiptTime, serverNow(this.#store) - WAIT_MS];
    if (userId !== ownId) return Math.max(...times);
    // The user's own devices send no receipts.
    const { devices } = await socket.call("ListDevices", { userId });
    const { createTime, revokeTime, lastSeenTime } = devices.find((each) => each.deviceId === deviceId) ?? {};
    return Math.max(...times, millisOf(createTime) ?? Infinity, millisOf(revokeTime) ?? 0, millisOf(lastSeenTime) ?? 0);
  }

  /** Returns the time of the last receipt from the other devices of a new device's user, and from its earlier logins. */
  #lastReceiptBefore(device: DeviceAddress): number {
    const [own, prefix] = [nameOf(device), `[${JSON.stringify(device.userId)},`];
    let last = this.#store.get(IS_FIRST_LOGIN, own) ? 0 : (this.#store.get(REPORTERS, own)?.receiptTime ?? 0);
    for (const [name, time] of this.#store.rows(RECEIPTS))
      if (name !== own && name.startsWith(prefix)) last = Math.max(last, time);
    return last;
  }

  #judge(
    key: string,
    [revision, { id }]: Item,
    entry: MessageRow | undefined,
    device: DeviceIdentity,
    { devices }: Directory,
    unseenSince = Infinity,
  ): Verdict {
    const { userId, deviceId } = this.#session;
    const isOwn = entry?.body && entry.id === id && entry.senderId === userId;
    if (!isOwn || (entry.disappearTime ?? Infinity) <= serverNow(this.#store)) return "gone";
    const plaintext = this.#store.get(plaintextsOf(key), String(revision));
    const hasIt = plaintext?.id === id && plaintext.senderId === userId && plaintext.editTime === entry.editTime;
    const relation =
      hasIt && plaintext.author && this.#hooks ? this.#audiences.relation(key, plaintext, device) : undefined;
    if (relation === "same key") return "send";
    // The server supplies the other times, and could otherwise obtain the whole history for a key of its own.
    const isRecent = (plaintext?.localTime ?? 0) > Date.now() - WAIT_MS;
    const isUnseen = isRecent && (entry.editTime ?? entry.time) > unseenSince;
    if (relation === "new device" && this.#hooks?.newDevices && device.userId !== userId)
      return isRecent && entry.time > this.#lastReceiptBefore(device) ? "send" : "refuse";
    if (relation) return relation === "other key" && isUnseen ? "send" : "refuse";
    const author = nameOf({ userId, deviceId: entry.deviceId });
    const canAuthorAnswer = author !== nameOf(device) && devices.some((each) => nameOf(each) === author);
    return canAuthorAnswer && entry.deviceId !== deviceId ? "unknown" : "refuse";
  }

  /** Returns the entries of the first items, as far as a few pages reach. This device may have missed a deletion. */
  async #readHistory(key: string, items: Item[]): Promise<Map<number, MessageRow | undefined>> {
    const { socket, userId } = this.#session;
    const found = new Map<number, MessageRow | undefined>();
    let rest = items.map(([revision]) => revision);
    let [from, pageToken] = [0, ""];
    for (let pages = 0; rest.length && (pages < HISTORY_PAGES_MAX || !found.size); pages++) {
      if (!pageToken) from = rest[0]! - 1;
      const request = { userId, conversation: targetOf(key), direction: HistoryDirection.FORWARD, pageToken };
      const page = await socket
        .call("ListHistory", { ...request, fromRevision: BigInt(from), pageSize: rest.length })
        .catch(ignoring(...NOT_A_MEMBER));
      const { entries = [], nextPageToken = "", incomplete } = page ?? {};
      if (incomplete) throw new ChatError("UNAVAILABLE", "The history is incomplete.", { retryAfterMs: 1 });
      const rows = new Map(entries.map((entry) => [Number(entry.revision), rowOf(entry)]));
      const through = nextPageToken ? Number(entries.at(-1)?.revision ?? 0) : Infinity;
      for (const revision of rest) if (revision <= through) found.set(revision, rows.get(revision));
      rest = rest.filter((revision) => revision > through);
      pageToken = entries.length ? "" : nextPageToken;
    }
    return found;
  }

  async #answer(
    key: string,
    device: DeviceIdentity,
    { version }: Directory,
    entries: Map<number, MessageRow | undefined>,
    wanted: Item[],
    refused: Item[],
  ): Promise<void> {
    const { socket, userId: senderId, deviceId: senderDeviceId } = this.#session;
    const [store, keyring] = [this.#store, this.#keyring];
    const plaintextOf = ([revision]: Item) => store.get(plaintextsOf(key), String(revision));
    const [sent, parts]: [Item[], Uint8Array[]] = [[], []];
    let size = 0;
    for (const item of wanted) {
      const { id, editTime, body, reactionKey, author } = plaintextOf(item)!;
      const part = pack({ id, senderId, to: key, editTime }, { body, reactionKey, author });
      size += part.length;
      if (sent.length && size > BATCH_BYTES) break;
      sent.push(item);
      parts.push(part);
    }
    const offer = base64Decode(store.get(REPORTERS, nameOf(device))!.offer);
    await keyring.published();
    const encrypt = () =>
      keyring.transact(key, (context) => this.#hooks!.encrypt(joinParts(parts), { ...context, device, offer }));
    const encode = (ciphertext?: Uint8Array) => {
      if (!ciphertext) refused.push(...sent.splice(0));
      const [messages, refusals] = [sent, refused].map((items) => items.map(([revision]) => revision));
      return encodeAnswer({ identityKey: keyring.identityKey, messages: messages!, refused: refusals!, ciphertext });
    };
    let payload = encode(sent.length ? await encrypt().catch(ignoring("ENCRYPTION_FAILED")) : undefined);
    if (payload.length > PAYLOAD_BYTES_MAX) payload = encode();
    await keyring.stored();
    // The hooks and the storage may have taken long. The next step judges the messages again.
    if (sent.length && ((await this.#obstacle(device)) || !sent.every(plaintextOf))) return;

    const now = serverNow(store);
    const endTime = Math.min(...sent.map(([revision]) => entries.get(revision)?.disappearTime ?? Infinity));
    const ttl = timeOf(Math.max(1_000, Math.min(endTime - now, WAIT_MS)))!;
    const { userId, deviceId } = device;
    const address = silentTo(key, key[0] === "g" ? userId : undefined);
    await socket.call("SendMessage", {
      message: { messageId: randomId(), senderId, senderDeviceId, payload: MARKER, ...address },
      devicePayloads: [{ userId, deviceId, payload }],
      directoryVersion: version,
      expiration: { case: "ttl", value: ttl },
    });
    for (const item of [...sent, ...refused]) {
      const [revision, { id, answers = [] }] = item;
      const entry = entries.get(revision);
      const state = sent.includes(item) ? "waiting" : "lost";
      if (!entry?.body || entry.id !== id || entry.senderId !== senderId) this.#set(key, revision, device, undefined);
      else this.#update(key, item, { state, due: undefined, answers: [...answers, now].slice(-ANSWERS_PER_DAY) });
    }
  }
}

const isHeld = ({ state }: ReportRow) => state === "untrusted" || state === "blocked";
