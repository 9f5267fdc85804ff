// Applies a connection's deliveries, and acknowledges them once they are stored.
import { base64Encode } from "@bufbuild/protobuf/wire";
import { randomId, startTimer, type Timer } from "./async.js";
import { moveCursor } from "./cursor.js";
import { asChatError } from "./failures.js";
import type { Delivery } from "./gen/kvraft/v1/message_pb.js";
import { recordLosses } from "./losses.js";
import { ENCRYPTED, type MessageRow, TYPING, UNREPORTED } from "./records.js";
import { type Cipher, committed, type Session } from "./session.js";
import type { Synchronizer } from "./synchronizer.js";
import type { SilentMessage } from "./types.js";
import { keyOfMessage, rowOf, storedPayload, TYPING_PAYLOAD, textOf } from "./wire.js";

const TYPING_SHOWN_MS = 5_000;

/** A message from another user, or a silent one. */
export type Arrival = { key: string; seq: number } & ({ row: MessageRow } | { silent: SilentMessage });

/** An arrival, or the ID of its row in `UNREPORTED`. */
export type Pending = Arrival | string;

/** The deliveries of one frame that have been applied. Only their acknowledgement waits for `reported`. */
type Batch = { seq: number; arrivals: Pending[]; reported?: Promise<void> };

export class Inbox {
  readonly #session: Session;
  readonly #synchronizer: Synchronizer;
  readonly #onStored: (seq: number, arrivals: Pending[]) => void;
  readonly #onAcknowledged: (seq: number) => void;
  readonly #typingTimers = new Map<string, Timer>();
  /** Set while deliveries wait for their conversations to be read from the database, or are being decrypted. */
  #backlog: Promise<void> | undefined;
  #lastCommit: Promise<void> | undefined;
  #lastAcknowledgement: Promise<void> | undefined;

  constructor(
    session: Session,
    synchronizer: Synchronizer,
    onStored: (seq: number, arrivals: Pending[]) => void,
    onAcknowledged: (seq: number) => void,
  ) {
    this.#session = session;
    this.#synchronizer = synchronizer;
    this.#onStored = onStored;
    this.#onAcknowledged = onAcknowledged;
    session.socket.closed.then(() => {
      for (const timer of this.#typingTimers.values()) clearTimeout(timer);
    });
  }

  get backlog(): Promise<void> | undefined {
    return this.#backlog;
  }

  receive(deliveries: Delivery[]): void {
    const { socket, model, userId, cipher } = this.#session;
    if (!deliveries.length) return;
    const keys = deliveries.flatMap(({ message, seq }) =>
      message && (seq || message.event?.event.case === "reacted") ? keyOfMessage(message, userId) : [],
    );
    if (!this.#backlog && !cipher && keys.every((key) => model.store.isOpen(key))) {
      this.#apply(deliveries);
      return;
    }
    const backlog = Promise.all([this.#backlog, model.store.open(keys)])
      .then(() => (cipher ? this.#decrypt(deliveries, cipher) : void (socket.isOpen && this.#apply(deliveries))))
      .catch((error) => socket.close(asChatError(error)))
      .then(() => {
        if (this.#backlog === backlog) this.#backlog = undefined;
      });
    this.#backlog = backlog;
  }

  #apply(deliveries: Delivery[]): void {
    const batch: Batch = { seq: 0, arrivals: [] };
    for (const delivery of deliveries) this.#applyOne(delivery, batch);
    this.#acknowledgeStored(batch);
  }

  async #decrypt(deliveries: Delivery[], cipher: Cipher): Promise<void> {
    const session = this.#session;
    const batch: Batch = { seq: 0, arrivals: [] };
    for (const delivery of deliveries) {
      if (session.socket.isOpen) await cipher.receive(delivery, (data) => this.#applyOne(delivery, batch, data));
    }
    batch.reported = cipher.endBatch(deliveries.flatMap(({ message }) => message?.senderId ?? []));
    this.#acknowledgeStored(batch);
  }

  /** The queue may have a message's only copy, so the acknowledgement waits for a write that succeeds. */
  #acknowledgeStored(batch: Batch): void {
    const session = this.#session;
    if (!batch.seq) return;
    this.#lastCommit = Promise.all([this.#lastCommit, session.model.store.commit()]).then(async ([, isStored]) => {
      if (isStored || (await committed(session))) this.#acknowledge(batch);
    });
  }

  /** `decrypted` is the content of an encrypted silent message. */
  #applyOne(delivery: Delivery, batch: Batch, decrypted?: Uint8Array): void {
    const { model, userId, deviceRevision } = this.#session;
    const { message } = delivery;
    if (!message) return;
    const key = keyOfMessage(message, userId);
    const seq = Number(delivery.seq);
    const isFromOther = message.senderId !== userId;
    if (!seq && !message.event) {
      if (isFromOther && textOf(message.payload) === TYPING_PAYLOAD) this.#setTyping(key, message.senderId, true);
      return;
    }
    if (seq) {
      batch.seq = seq;
      moveCursor(model.store, deviceRevision, seq);
    }
    if (message.silent) {
      const { messageId: id, senderId, senderDeviceId, payload, event } = message;
      const encrypted = storedPayload(payload) === ENCRYPTED;
      const silent = { id, senderId, senderDeviceId, encrypted };
      if (decrypted) {
        // It cannot be decrypted again, so it is stored with the state.
        const rowId = randomId();
        model.store.set(UNREPORTED, rowId, { key, seq, silent, data: base64Encode(decrypted) });
        batch.arrivals.push(rowId);
      } else if (!encrypted && !event) batch.arrivals.push({ key, seq, silent: { ...silent, data: payload } });
      return;
    }
    const event = message.event?.event;
    if (event?.case === "synchronize" && event.value.deferrable) {
      this.#synchronizer.endWatch();
      return;
    }
    if (event?.case === "synchronize" && event.value.accountChanged) this.#synchronizer.noteAccountChange();
    recordLosses(model.store, message);
    let isIncomplete = false;
    model.live(() => {
      isIncomplete = model.deliver(delivery);
    });
    if (isIncomplete) this.#synchronizer.schedulePaced();
    else this.#synchronizer.noteChange(!seq || message.receipt || event?.case === "read" ? undefined : key);
    const row = isFromOther && !message.receipt ? rowOf(delivery) : undefined;
    if (row?.body) {
      this.#setTyping(key, message.senderId, false);
      batch.arrivals.push({ key, row, seq });
    }
  }

  #acknowledge({ seq, arrivals, reported }: Batch): void {
    const send = () => {
      this.#session.socket.send({ acknowledgeThroughSeq: BigInt(seq) });
      this.#onAcknowledged(seq);
    };
    if (reported) this.#lastAcknowledgement = Promise.all([this.#lastAcknowledgement, reported]).then(send);
    else send();
    this.#onStored(seq, arrivals);
  }

  #setTyping(key: string, userId: string, isTyping: boolean): void {
    const { store } = this.#session.model;
    const name = JSON.stringify([key, userId]);
    const users = new Set(store.get(TYPING, key));
    clearTimeout(this.#typingTimers.get(name));
    this.#typingTimers.delete(name);
    if (isTyping) {
      const timer = startTimer(() => this.#setTyping(key, userId, false), TYPING_SHOWN_MS);
      this.#typingTimers.set(name, timer);
      users.add(userId);
    } else users.delete(userId);
    store.set(TYPING, key, users.size ? [...users] : undefined);
  }
}
