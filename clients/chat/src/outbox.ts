// Sends what the device has stored for the server: messages, changes, reactions, read markers and the push token.

import { base64Encode } from "@bufbuild/protobuf/wire";
import { Alarm, backoff } from "./async.js";
import { pendingChanges, requestEncryptedEdit, sendChange } from "./changes.js";
import { postRefusal } from "./channels.js";
import { serverNow } from "./clock.js";
import { ChatError } from "./errors.js";
import { asChatError, errorRow, ignoring, inDoubt, mayBeApplied, THROTTLED } from "./failures.js";
import { loadGroup } from "./reads.js";
import {
  type ChangeRow,
  FAULTS,
  isUploading,
  OUTBOX,
  type OutboxRow,
  type Plaintext,
  PUSH,
  parseEntryId,
  plaintextsOf,
  STALE,
  UNSENT_CHANGES,
  UNSENT_REACTIONS,
  UNSENT_READS,
  UNSENT_REQUESTS,
} from "./records.js";
import { type Cipher, pages, type SealedFields, type Session } from "./session.js";
import { byOrder } from "./snapshots.js";
import type { Store } from "./store.js";
import type { Synchronizer } from "./synchronizer.js";
import type { Uploads } from "./uploads.js";
import { contentOf, DEDUPLICATION_MS, destinationOf, millisOf, targetOf, utf8 } from "./wire.js";

/** After this many failures in a row, the chat's status shows why a lane is waiting. */
const SILENT_FAILURES_MAX = 3;

export class Outbox {
  readonly #session: Session;
  readonly #store: Store;
  readonly #uploads: Uploads;
  readonly #synchronizer: Synchronizer;
  /** The lanes that are running. A lane has one call in flight, which keeps its order across retries. */
  readonly #lanes = new Set<string>();
  /** Lets a change overtake an upload. */
  readonly #requested = new Alarm();
  /** By the ID of an unconfirmed message or request: whether an attempt may have been applied. */
  readonly #doubts = new Map<string, boolean>();
  #lastTurn: Promise<void> = Promise.resolve();

  constructor(session: Session, uploads: Uploads, synchronizer: Synchronizer) {
    this.#session = session;
    this.#store = session.model.store;
    this.#uploads = uploads;
    this.#synchronizer = synchronizer;
  }

  /** Sends until the connection ends. */
  start(): void {
    const push = this.#store.get(PUSH);
    if (push?.isShared) this.#store.set(PUSH, "", { ...push, sentTo: undefined });
    const unlisten = this.#store.listen((table, id) => this.#onChange(table, id));
    for (const table of [OUTBOX, UNSENT_CHANGES, UNSENT_REQUESTS, UNSENT_REACTIONS, UNSENT_READS, PUSH]) {
      for (const id of this.#store.rows<unknown>(table).keys()) this.#onChange(table, id);
    }
    this.#session.socket.closed.then(unlisten);
  }

  #onChange(table: string, id: string): void {
    const isRequest = table === UNSENT_REQUESTS || table === UNSENT_CHANGES;
    if (isRequest) this.#requested.ring();
    if (table === OUTBOX || isRequest) {
      const row = this.#store.get<{ conversation: string }>(table, id);
      if (row) this.#run(`send ${row.conversation}`, () => this.#nextMessage(row.conversation));
    } else if (table === UNSENT_READS) this.#run(`read ${id}`, () => this.#nextRead(id));
    else if (table === UNSENT_REACTIONS) this.#run(`react ${id}`, () => this.#nextReaction(id));
    else if (table === PUSH) this.#run("push", () => this.#nextPushToken());
  }

  /** Runs a lane's steps until it has none. A step throws if it should be retried. */
  async #run(lane: string, next: () => Promise<void> | undefined): Promise<void> {
    if (this.#lanes.has(lane)) return;
    this.#lanes.add(lane);
    await undefined; // lets the change that started the lane finish
    const { socket } = this.#session;
    const report = (error?: unknown) => {
      if (socket.isOpen) this.#store.set(FAULTS, `retry ${lane}`, error ? errorRow(error) : undefined);
    };
    for (let failures = 0, isThrottled = false; ;) {
      const endTurn = isThrottled ? await this.#takeTurn() : undefined;
      try {
        const step = socket.isOpen && next();
        if (step) await step;
        if (failures >= SILENT_FAILURES_MAX) report();
        if (!step) break;
        [failures, isThrottled] = [0, false];
      } catch (error) {
        const { reason, retryAfterMs } = asChatError(error);
        isThrottled = THROTTLED.includes(reason);
        if (++failures >= SILENT_FAILURES_MAX) report(error);
        await socket.sleep(backoff(failures, retryAfterMs));
      } finally {
        endTurn?.();
      }
    }
    this.#lanes.delete(lane);
  }

  /** Throttled lanes retry and back off one at a time, so their number does not multiply the load. */
  #takeTurn(): Promise<() => void> {
    return new Promise((begin) => {
      this.#lastTurn = this.#lastTurn.then(() => new Promise((end) => begin(end)));
    });
  }

  /** Returns an error that is final, and throws one that a retry or the next connection may overcome. */
  #final(error: unknown): ChatError {
    const { retryAfterMs, reason } = asChatError(error);
    if (retryAfterMs || reason === "SESSION_REVOKED" || !this.#session.socket.isOpen) throw error;
    return asChatError(error);
  }

  #nextMessage(key: string): Promise<void> | undefined {
    const waiting = [...this.#store.rows(OUTBOX).values()].filter((row) => row.conversation === key && !row.error);
    const requests = [...this.#store.rows(UNSENT_REQUESTS)].filter(([, row]) => row.conversation === key);
    // Ciphertexts are sent in the order in which they were made.
    const row = waiting.find(({ sealed }) => sealed) ?? waiting.sort(byOrder)[0];
    const [request] = requests.sort(([, a], [, b]) => Number(!a.sealed) - Number(!b.sealed) || a.order - b.order);
    if (request && !row?.sealed) return this.#sendRequest(request[0]);
    const change = request ? undefined : this.#firstChange(key);
    if (change) return this.#sendChange(change);
    if (!row) return undefined;
    // A tab that was suspended may hand over a message that another has sent meanwhile.
    if (!this.#store.isOpen(key)) return this.#store.open([key]);
    if (!row.discarded && this.#store.entries(key).find(row.id, this.#session.userId))
      return Promise.resolve(this.#session.model.dequeue(row.id));
    const wasAttempted = Boolean(row.attemptTime || row.isInDoubt);
    // After an attempt, only the server knows whether it has the message.
    const refusal = !wasAttempted && postRefusal(this.#session.model.conversation(key), Boolean(row.secret));
    if (refusal) return Promise.resolve(this.#update(row.id, { error: errorRow(refusal) }));
    const upload = isUploading(row) ? this.#uploads.advance(row, this.#session) : undefined;
    const step = upload ?? (row.discarded ? this.#retract(row) : this.#track(row.id, wasAttempted, this.#send(row)));
    const settled = step.catch((error) => {
      const final = this.#final(error);
      if (row.discarded) return this.#session.model.dequeue(row.id);
      const isInDoubt = mayBeApplied(final);
      this.#update(row.id, { error: errorRow(final), sealed: undefined, ...(isInDoubt && { isInDoubt }) });
      if (isInDoubt) this.#synchronizer.schedule(); // if the server has the message, it becomes sent
    });
    return upload ? Promise.race([settled, this.#requested.wait()]) : settled;
  }

  /** Awaits a step, whose error then covers all attempts. Those of earlier connections have unknown outcomes. */
  async #track(id: string, wasAttempted: boolean, step: Promise<void>): Promise<void> {
    if (!this.#doubts.has(id)) this.#doubts.set(id, wasAttempted);
    try {
      await step;
    } catch (error) {
      if (mayBeApplied(error)) this.#doubts.set(id, true);
      throw this.#doubts.get(id) ? inDoubt(error) : error;
    }
    if (!this.#store.get(OUTBOX, id) && !this.#store.get(UNSENT_REQUESTS, id)) this.#doubts.delete(id);
  }

  /** Returns a conversation's oldest change that does not wait for its message to be sent. */
  #firstChange(key: string): ChangeRow | undefined {
    const isWaiting = (row: ChangeRow) => row.type === "edit" && this.#store.get(OUTBOX, row.messageId);
    return pendingChanges(this.#store).find((row) => row.conversation === key && !isWaiting(row));
  }

  async #sendChange(change: ChangeRow): Promise<void> {
    const { id, conversation, isAttempted = false } = change;
    this.#store.set(UNSENT_CHANGES, id, { ...change, isAttempted: true });
    try {
      if (!this.#store.isOpen(conversation)) await this.#store.open([conversation]);
      if (change.type === "edit" && change.isEncrypted) return await requestEncryptedEdit(this.#store, change);
      await this.#track(id, isAttempted, sendChange(this.#session, this.#synchronizer, change));
      this.#settleChange(id);
    } catch (cause) {
      this.#settleChange(id, this.#final(cause));
    }
  }

  /** Removes a change that the server has applied, or marks it as failed. */
  #settleChange(id: string, error?: ChatError): void {
    const change = this.#store.get(UNSENT_CHANGES, id);
    if (!change) return;
    this.#store.set(UNSENT_CHANGES, id, error && { ...change, error: errorRow(error) });
    if (error && change.isDetached) this.#session.socket.retries.refused(error);
    if (error && mayBeApplied(error)) this.#synchronizer.schedule();
  }

  get #cipher(): Cipher {
    if (this.#session.cipher) return this.#session.cipher;
    throw new ChatError("ENCRYPTION_FAILED", "The connected tab lacks the option `encryption`.");
  }

  async #sendRequest(id: string): Promise<void> {
    try {
      const wasAttempted = Boolean(this.#store.get(UNSENT_REQUESTS, id)?.sealed);
      await this.#track(id, wasAttempted, this.#cipher.sendRequest(id));
      if (!this.#store.get(UNSENT_REQUESTS, id)) this.#settleChange(id);
    } catch (cause) {
      const [row, error] = [this.#store.get(UNSENT_REQUESTS, id), this.#final(cause)];
      this.#settleChange(id, error);
      this.#store.set(UNSENT_REQUESTS, id, row && { ...row, error: errorRow(error) }); // for a caller that still waits
      this.#store.set(UNSENT_REQUESTS, id, undefined);
    }
  }

  /** Changes a row, unless the message has been confirmed or discarded meanwhile. */
  #update(id: string, fields: Partial<OutboxRow>): void {
    const row = this.#store.get(OUTBOX, id);
    if (row && !row.discarded) this.#store.set(OUTBOX, id, { ...row, ...fields });
  }

  async #send(row: OutboxRow): Promise<void> {
    const { id, attemptTime } = row;
    if (attemptTime === undefined) {
      this.#update(id, { attemptTime: serverNow(this.#store), body: { ...row.body, replyTo: this.#quoted(row) } });
      await this.#store.flush();
      return;
    }
    if (serverNow(this.#store) - attemptTime > DEDUPLICATION_MS) return this.#findInHistory(row, attemptTime);
    return row.secret ? this.#cipher.sendMessage(row, (fields) => this.#call(row, fields)) : this.#call(row);
  }

  async #call(row: OutboxRow, { payload, ...sealed }: Partial<SealedFields> = {}): Promise<void> {
    const { socket, model, userId, deviceId } = this.#session;
    const { id, conversation: key } = row;
    const message = { messageId: id, senderId: userId, senderDeviceId: deviceId, destination: destinationOf(key) };
    const send = (requestReceipt: boolean) =>
      socket.call("SendMessage", {
        message: { ...message, ...contentOf(row.body), ...(payload && { payload }), requestReceipt },
        ...sealed,
        keepHistory: true,
        copyToSender: key[0] === "u",
      });
    const { header, acceptTime, duplicate } = await send(!model.conversation(key).channel).catch(async (error) => {
      // The device may not have listed this channel yet, or an SDK without channels may have stored it as a group.
      ignoring("CHANNEL_UNSUPPORTED")(error);
      await loadGroup(this.#session, key);
      return send(false);
    });
    model.live(() => model.confirm(row, deviceId, Number(header?.revision), millisOf(acceptTime) ?? row.time));
    if (duplicate || model.conversation(key).disappearAfter) this.#synchronizer.schedule();
    else this.#synchronizer.noteChange(key);
  }

  /** Returns the revision to which a message replies. A reply to a discarded message is sent as an ordinary one. */
  #quoted({ conversation, body: { replyTo } }: OutboxRow): number | undefined {
    if (typeof replyTo !== "string") return replyTo;
    if (this.#store.get(OUTBOX, replyTo)) throw new ChatError("MESSAGE_NOT_FOUND", "The quoted message is not sent.");
    return this.#store.entries(conversation).find(replyTo, this.#session.userId)?.revision;
  }

  /** Settles a message that the server would no longer deduplicate. */
  async #findInHistory(row: OutboxRow, attemptTime: number): Promise<void> {
    const { socket, model, userId } = this.#session;
    for await (const { entries } of pages(socket, "ListHistory", {
      userId,
      conversation: targetOf(row.conversation),
    })) {
      const found = entries.find(({ message }) => message?.messageId === row.id && message.senderId === userId);
      if (found) return model.live(() => model.recover(row.conversation, found));
      // The margin allows for a wrong clock.
      if ((millisOf(entries.at(-1)?.acceptTime) ?? Infinity) < attemptTime - DEDUPLICATION_MS) break;
    }
    throw new ChatError("SEND_EXPIRED", "The message was not confirmed within a day.");
  }

  async #retract({ id, conversation: key }: OutboxRow): Promise<void> {
    const { socket, model, userId, deviceId } = this.#session;
    const { revision = 0 } = this.#store.entries(key).find(id, userId) ?? {};
    const message = { messageId: id, senderId: userId, destination: destinationOf(key), revision: BigInt(revision) };
    const response = await socket.call("DeleteMessage", { ...message, deviceId }).catch(ignoring("MESSAGE_NOT_FOUND"));
    if (response) model.live(() => model.delete(key, revision));
    if (response) this.#synchronizer.schedule();
    model.dequeue(id);
  }

  #nextReaction(id: string): Promise<void> | undefined {
    const row = this.#store.get(UNSENT_REACTIONS, id);
    return (
      row &&
      this.#react(...parseEntryId(id), row.value, row.reactionKey)
        .catch(ignoring("MESSAGE_NOT_FOUND"))
        .then(
          () => this.#session.socket.retries.ended("refusal"),
          (error) => this.#session.socket.retries.refused(this.#final(error)),
        )
        .then(() => {
          if (this.#store.get(UNSENT_REACTIONS, id) === row) this.#store.set(UNSENT_REACTIONS, id, undefined);
        })
    );
  }

  async #react(key: string, revision: number, text: string, reactionKey?: string): Promise<undefined> {
    const { socket, model, userId, deviceId } = this.#session;
    await this.#store.open([key]);
    const value = text && reactionKey ? await this.#cipher.encryptReaction(text, reactionKey) : utf8(text);
    const request = { userId, deviceId, conversation: targetOf(key), revision: BigInt(revision), value };
    const { reactions } = await socket.call("SetReaction", request);
    // Without the text, the reaction would vanish until it is decrypted again.
    const plaintext = this.#store.get(plaintextsOf(key), String(revision));
    const known: Plaintext["reactions"] = [...new Map(plaintext?.reactions).set(base64Encode(value), text)];
    if (plaintext) model.plaintexts.set(key, revision, { ...plaintext, reactions: known });
    model.live(() => model.react(key, revision, reactions, reactions?.ownValue));
    this.#synchronizer.noteChange();
  }

  #nextRead(key: string): Promise<void> | undefined {
    const { socket, userId, deviceId } = this.#session;
    const revision = this.#store.get(UNSENT_READS, key);
    if (!revision) return undefined;
    return socket
      .call("MarkRead", { userId, deviceId, conversation: targetOf(key), throughRevision: BigInt(revision) })
      .catch((error) => this.#final(error))
      .then(() => {
        if (this.#store.get(UNSENT_READS, key) !== revision) return;
        this.#store.set(UNSENT_READS, key, undefined);
        // If the device lacks some of the later messages, only the server can count them.
        if ((this.#session.model.conversation(key).from ?? 0) > revision) this.#store.set(STALE, key, "all");
      });
  }

  #nextPushToken(): Promise<void> | undefined {
    const { socket, userId, deviceId, deviceRevision } = this.#session;
    const row = this.#store.get(PUSH);
    if (!row || row.sentTo === deviceRevision) return undefined;
    const { token } = row;
    const call = socket.call(token ? "SetPushToken" : "DeletePushToken", { userId, deviceId, token });
    return call
      .then(
        () => undefined,
        (error) => errorRow(this.#final(error)),
      )
      .then((fault) => {
        this.#store.set(FAULTS, "push", fault);
        if (this.#store.get(PUSH) === row) this.#store.set(PUSH, "", { ...row, sentTo: deviceRevision });
      });
  }
}
