// Decrypts each delivery once, in the order of the queue.
import { base64Decode } from "@bufbuild/protobuf/wire";
import { backoff } from "../async.js";
import { serverNow } from "../clock.js";
import { errorRow } from "../failures.js";
import type { Delivery, Message } from "../gen/kvraft/v1/message_pb.js";
import {
  ENCRYPTED,
  FAULTS,
  messagesOf,
  type Plaintext,
  plaintextsOf,
  type Secret,
  type Span,
  type Table,
} from "../records.js";
import type { Session } from "../session.js";
import type { DeviceIdentity } from "../types.js";
import { keyOfMessage, millisOf, storedPayload } from "../wire.js";
import type { Audiences } from "./audiences.js";
import {
  type Address,
  ANSWER,
  type Answer,
  attempt,
  CONTENT,
  decodeAnswer,
  decodeReport,
  KEYS,
  REPORT,
  splitParts,
  unmark,
  unpack,
} from "./envelope.js";
import type { DeviceAddress, EncryptionHooks, MessageContext } from "./hooks.js";
import { isTrusted, type Keyring } from "./keyring.js";
import { Requester } from "./requester.js";
import { Responder } from "./responder.js";

/** The last delivery that the hooks have seen. The queue's cursor goes back if an acknowledgement is lost. */
const DECRYPTED: Table<{ deviceRevision: number; seq: number }> = "decrypted";
const DECRYPT_MS = 30_000;

export class Receiver {
  readonly #session: Session;
  readonly #hooks: EncryptionHooks;
  readonly #keyring: Keyring;
  readonly #audiences: Audiences;
  readonly #requester: Requester;
  readonly #responder: Responder;
  /** The users whose devices are being read after a change, and whether another change has been reported since. */
  readonly #changed = new Map<string, boolean>();

  constructor(session: Session, hooks: EncryptionHooks, keyring: Keyring, audiences: Audiences, isRenumbered: boolean) {
    this.#session = session;
    this.#hooks = hooks;
    this.#keyring = keyring;
    this.#audiences = audiences;
    this.#requester = new Requester(session, hooks.repair, keyring);
    this.#responder = new Responder(session, hooks.repair, keyring, audiences);
    const { store } = session.model;
    if (isRenumbered || store.get(DECRYPTED)?.deviceRevision !== session.deviceRevision)
      store.set(DECRYPTED, "", undefined);
  }

  async receive(delivery: Delivery, apply: (data?: Uint8Array) => void): Promise<void> {
    const { model, userId, deviceRevision } = this.#session;
    const { message } = delivery;
    if (!message) return;
    const key = keyOfMessage(message, userId);
    const event = message.event?.event;
    if (event?.case === "lowPrekeys") this.#keyring.publish();
    if (event?.case === "directoryChanged") this.#onDirectoryChanged(key, message.senderId);
    if (event?.case === "membership") this.#keyring.forget(key);
    if (message.receipt) this.#responder.receipt(message.receipt, millisOf(message.receipt.acknowledgeTime) ?? 0);

    const target =
      event?.case === "edited" ? event.value : { messageId: message.messageId, revision: delivery.revision };
    const [id, revision, seq] = [target.messageId, Number(target.revision), Number(delivery.seq)];
    const [kind, ciphertext] = unmark(message.payload);
    // A device that the sender's hook has left out gets only the marker.
    const isExpected = seq && storedPayload(message.payload) === ENCRYPTED;
    if (isExpected && !message.silent && !(await this.#readPlaintexts(key, [revision]))) return;
    if (!isExpected || seq <= (model.store.get(DECRYPTED)?.seq ?? 0) || !this.#isNew(key, message, id, revision))
      return apply();

    const sender = { userId: message.senderId, deviceId: message.senderDeviceId };
    const finish = (data?: Uint8Array) => {
      model.store.set(DECRYPTED, "", { deviceRevision, seq });
      apply(data);
    };
    if (message.silent && kind === ANSWER) return this.#receiveAnswer(key, sender, decodeAnswer(ciphertext), finish);
    if (message.silent && kind === REPORT) {
      // Only a message to this user has the time of its device's last receipt. Any other may follow one at once.
      const isTimed = message.destination.case === "userId" && message.destination.value === userId;
      const lastReceipt = isTimed || this.#hooks.repair?.newDevices ? message.lastReceiptTime : delivery.acceptTime;
      if (lastReceipt) this.#responder.receipt(sender, millisOf(lastReceipt) ?? 0);
      const report = decodeReport(ciphertext);
      const peerId = key === `u${userId}` && report?.peerId;
      if (report?.groupId) {
        const groupKey = `g${report.groupId}`;
        if (
          !(await this.#readPlaintexts(
            groupKey,
            report.messages.map((each) => each.revision),
          ))
        )
          return;
        this.#responder.reportOutcome(groupKey, sender, report);
      } else if (report) this.#responder.report(peerId ? `u${peerId}` : key, sender, report);
      return finish();
    }
    const decrypt = async (shared: MessageContext) => {
      const context = { ...shared, sender };
      if (kind === CONTENT) return this.#hooks.decrypt(ciphertext, context);
      if (kind === KEYS && message.silent) await this.#hooks.receiveKeys?.(ciphertext, context);
    };
    await this.#transact(key, decrypt, (plaintext) => {
      const { senderId, silent, scopeGroupId } = message;
      const address = { id, senderId, memberId: scopeGroupId ? userId : undefined, silent: silent || undefined };
      const secret = plaintext && this.#unpack(plaintext, key, address);
      const [editTime, disappearTime] = [millisOf(message.editTime), millisOf(message.disappearTime)];
      const version = { id, senderId, time: millisOf(delivery.acceptTime) ?? 0, editTime, disappearTime };
      if (!silent && this.#exists(key, revision, disappearTime)) {
        const author = secret?.author?.deviceId === sender.deviceId ? secret.author : undefined;
        if (secret) this.#store(key, revision, version, { ...secret, author }, Boolean(event));
        else this.#requester.failed(key, revision, version);
      }
      finish(secret && base64Decode(secret.body.payload));
    });
  }

  /**
   * A sender repairs a message for a new key only if the device had not acknowledged it before it first asked, so that
   * request precedes the acknowledgement.
   */
  async endBatch(senderIds: string[]): Promise<void> {
    this.#responder.flush();
    await this.#requester.flush(senderIds);
  }

  /** Calls `commit` once unless the connection ends, and without a result if the hook fails. */
  async #transact(
    key: string,
    hook: (context: MessageContext) => Promise<Uint8Array | undefined>,
    commit: (plaintext?: Uint8Array) => void,
  ): Promise<void> {
    let isCommitted = false;
    const once = (plaintext?: Uint8Array) => {
      isCommitted = true;
      commit(plaintext);
    };
    await this.#keyring.transact(key, hook, once, DECRYPT_MS).catch((error) => {
      if (isCommitted) throw error;
      if (this.#session.socket.isOpen) commit();
    });
  }

  /** Takes only what this device has asked that user for, so an answer cannot add or alter a message. */
  async #receiveAnswer(key: string, sender: DeviceAddress, answer: Answer | undefined, finish: () => void) {
    const [requester, hooks, senderId] = [this.#requester, this.#hooks.repair, sender.userId];
    if (!answer || !hooks) return finish();
    const { messages, refused, identityKey, ciphertext } = answer;
    const device = { ...sender, identityKey };
    const asked = messages.filter((revision) => requester.asked(key, revision, senderId));
    if (!(await this.#readPlaintexts(key, asked))) return;
    const secrets = new Map<number, ReturnType<typeof unpack>>();
    const untrusted = new Map<number, DeviceIdentity>();
    const decrypt = async (context: MessageContext) => {
      if (!asked.length) return undefined;
      if (!(await isTrusted(hooks, device))) {
        for (const revision of asked) untrusted.set(revision, device);
        return undefined;
      }
      const plaintext = await hooks.decrypt(ciphertext!, { ...context, device });
      for (const [at, part] of splitParts(plaintext).entries()) {
        const revision = messages[at] ?? 0;
        const row = requester.asked(key, revision, senderId);
        const secret = row && this.#unpack(part, key, { id: row.id, senderId });
        // A trusted device must not pass on what an untrusted one has written.
        const { author: { deviceId, identityKey } = {} } = secret ?? {};
        const author =
          deviceId === undefined ? device : { ...device, deviceId, identityKey: base64Decode(identityKey!) };
        if (secret && (await isTrusted(hooks, author))) secrets.set(revision, secret);
        else if (secret) untrusted.set(revision, author);
      }
      return plaintext;
    };
    await this.#transact(key, decrypt, (plaintext) => {
      for (const revision of refused) requester.refused(key, revision, senderId);
      for (const [revision, author] of untrusted) requester.distrusted(key, revision, author);
      for (const revision of messages) {
        const [row, secret] = [requester.asked(key, revision, senderId), plaintext && secrets.get(revision)];
        if (!row) requester.confirm(key, revision, senderId);
        if (!row || !secret || !this.#exists(key, revision, row.disappearTime)) continue;
        const { editTime } = secret;
        const old = this.#session.model.store.get(plaintextsOf(key), String(revision));
        const isNewer = old?.id !== row.id || (editTime ?? 0) > (old.editTime ?? 0);
        // This device has not seen the message's audience, so it will not repair it for others.
        if (isNewer) this.#store(key, revision, { ...row, editTime }, { ...secret, author: undefined }, true);
      }
      finish();
    });
  }

  /** Waits until the earlier plaintexts of messages are known. Returns false if the connection ends first. */
  async #readPlaintexts(key: string, revisions: number[]): Promise<boolean> {
    const { socket, model } = this.#session;
    const spans = revisions.map((revision): Span => [revision, revision]);
    for (let failures = 1; socket.isOpen; failures++) {
      const fault = await model.store.readPlaintexts(key, spans).then(() => undefined, errorRow);
      if (socket.isOpen) model.store.set(FAULTS, "plaintext", fault);
      if (!fault) break;
      await socket.sleep(backoff(failures));
    }
    return socket.isOpen;
  }

  #isNew(key: string, message: Message, id: string, revision: number): boolean {
    const { model, userId, deviceId } = this.#session;
    const { senderId, senderDeviceId, event, editTime, silent } = message;
    if (senderId === userId && senderDeviceId === deviceId) return false;
    if (silent) return !event;
    // An edit also replaces the payload of a queued message. Its event follows, after the keys that it needs.
    if (editTime && !event) return false;
    const old = model.store.get(plaintextsOf(key), String(revision));
    if (old?.id !== id || old.senderId !== senderId) return !old || !event;
    return Boolean(event) && (millisOf(editTime) ?? 0) >= (old.editTime ?? 0);
  }

  #unpack(plaintext: Uint8Array, key: string, address: Omit<Address, "to">) {
    const { userId } = this.#session;
    const to = key[0] === "g" || address.senderId === userId ? key : `u${userId}`;
    return attempt(() => unpack(plaintext, { ...address, to }));
  }

  /** Synchronize may have overtaken the queue. */
  #exists(key: string, revision: number, disappearTime = Infinity): boolean {
    const { model } = this.#session;
    const entry = model.store.get(messagesOf(key), String(revision));
    const isDeleted = entry && !entry.body;
    return !isDeleted && disappearTime > serverNow(model.store) && revision > model.conversation(key).removedThrough;
  }

  #store(key: string, revision: number, version: Omit<Plaintext, keyof Secret>, secret: Secret, isEdit: boolean): void {
    const { model, userId } = this.#session;
    const { id, senderId, editTime } = version;
    const { body, reactionKey } = secret;
    const old = isEdit ? model.store.get(plaintextsOf(key), String(revision)) : undefined;
    const author = senderId === userId && this.#hooks.repair ? secret.author : undefined;
    const digest = author && secret.audience;
    if (digest) this.#audiences.learn(key, digest);
    const audience = { [isEdit ? "editAudience" : "audience"]: digest, localTime: author && Date.now() };
    const disappearTime = version.disappearTime ?? old?.disappearTime;
    const fields = { body, reactionKey, author, ...audience, id, senderId, editTime, disappearTime };
    model.plaintexts.set(key, revision, { ...old, ...fields });
  }

  /** Reads the user's devices again, which reports a changed key. A user's shared groups each get the event. */
  async #onDirectoryChanged(key: string, userId: string): Promise<void> {
    this.#keyring.forget(key);
    const isReading = this.#changed.has(userId);
    this.#changed.set(userId, true);
    if (isReading) return;
    while (this.#changed.get(userId)) {
      this.#changed.set(userId, false);
      this.#keyring.forget(`u${userId}`);
      await this.#keyring.directory(`u${userId}`).catch(() => {}); // the next message reads it again
    }
    this.#changed.delete(userId);
  }
}
