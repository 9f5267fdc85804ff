// The part of the SDK that only the leading tab runs. It joins the connection to the tables.
import { base64Decode } from "@bufbuild/protobuf/wire";
import { Alarm } from "./async.js";
import type { EncryptionModule } from "./cipher.js";
import { Connection, type ConnectionOptions } from "./connection.js";
import { moveCursor } from "./cursor.js";
import { ChatError } from "./errors.js";
import { type Expiry, expireMessages } from "./expiry.js";
import { errorRow } from "./failures.js";
import type { Files } from "./files.js";
import type { ConnectDeviceResponse, ConnectDeviceResponse_Ready } from "./gen/kvraft/v1/device_pb.js";
import { type Arrival, Inbox, type Pending } from "./inbox.js";
import { Model } from "./model.js";
import { Outbox } from "./outbox.js";
import { PresenceWatch } from "./presence.js";
import { type ErrorRow, FAULTS, PRESENCE, QUEUE_CURSOR, STATUS, type Table, TYPING, UNREPORTED } from "./records.js";
import { committed, type Session } from "./session.js";
import type { Socket } from "./socket.js";
import type { Store } from "./store.js";
import { Synchronizer } from "./synchronizer.js";
import type { Status } from "./types.js";
import { Uploads } from "./uploads.js";
import type { Interest } from "./views.js";

export interface EngineOptions extends ConnectionOptions {
  store: Store;
  files: Files;
  onMessage(arrival: Arrival): void;
}

/** A ready connection and its parts. */
export interface Link extends Session {
  readonly synchronizer: Synchronizer;
  readonly inbox: Inbox;
  readonly presence: PresenceWatch;
}

export class Engine {
  readonly model: Model;
  readonly files: Files;
  readonly #options: EngineOptions;
  readonly #connection: Connection;
  readonly #uploads: Uploads;
  readonly #changed = new Alarm();
  readonly #expiry: Expiry;
  readonly #onOnline = () => this.#connection.retryNow();
  #interests: Interest[] = [];
  #link: Link | undefined;
  /** The last delivery that `onMessage` has covered. The object is replaced when the numbering starts again. */
  #notified: { deviceRevision: number; seq: number } | undefined;
  #isClosed = false;

  constructor(options: EngineOptions) {
    const { store, userId } = options;
    this.#options = options;
    this.model = new Model(store, userId);
    this.files = options.files;
    this.#uploads = new Uploads(store, options.files, () => this.#connection.resetBackoff());
    this.#expiry = expireMessages(this.model);
    this.#connection = new Connection(options, store, {
      onFrame: (socket, frame) => this.#onFrame(socket, frame),
      onDisconnect: (error, isFinal) => this.#onDisconnect(isFinal ? "stopped" : "offline", error),
    });
    // A tab that takes over must not undo a logout.
    const isStopped = store.get(STATUS)?.state === "stopped";
    if (!isStopped) this.#onDisconnect("connecting");
    globalThis.addEventListener?.("online", this.#onOnline);
    this.#connection.run(isStopped);
  }

  /** The connection, if it is ready. */
  get link(): Link | undefined {
    return this.#link?.socket.isOpen ? this.#link : undefined;
  }

  get encryption(): EncryptionModule | undefined {
    return this.#options.encryption;
  }

  /** The token, if it is valid. */
  get token(): string | undefined {
    return this.#options.tokens.valid;
  }

  /** Waits until the connection is ready. */
  async connected(deadline: number): Promise<Link> {
    while (!this.link) {
      const { state, error } = this.model.store.get(STATUS) ?? {};
      if (state === "stopped" && error) throw new ChatError(error.reason, error.message);
      if (this.#isClosed || Date.now() >= deadline) throw new ChatError("OFFLINE", "There is no connection.");
      await this.#changed.wait(deadline - Date.now());
    }
    return this.link;
  }

  /** Returns the connection, after waiting for the first attempt if that is in progress. */
  async attempted(deadline: number): Promise<Link | undefined> {
    while (this.model.store.get(STATUS)?.state === "connecting" && !this.#isClosed && Date.now() < deadline) {
      await this.#changed.wait(deadline - Date.now());
    }
    return this.link;
  }

  /** Waits until a row of the outbox is no longer pending, and returns its error. */
  async settled(table: Table<{ error?: ErrorRow }>, id: string, deadline: number): Promise<ErrorRow | undefined> {
    const { store } = this.model;
    let error = store.get(table, id)?.error;
    const unlisten = store.listen((changed, changedId) => {
      if (changed !== table || changedId !== id) return;
      error ??= store.get(table, id)?.error;
      this.#changed.ring();
    });
    try {
      while (store.get(table, id) && !error) {
        if (this.#isClosed || Date.now() >= deadline) throw new ChatError("OFFLINE", "The message is not sent yet.");
        await this.#changed.wait(deadline - Date.now());
      }
      return error;
    } finally {
      unlisten();
    }
  }

  setInterests(interests: Interest[]): void {
    this.#interests = interests;
    this.#connection.setBackground(!interests.includes("foreground "));
    this.link?.synchronizer.wake();
    const prefix = "presence ";
    this.link?.presence.watch(interests.flatMap((each) => (each.startsWith(prefix) ? each.slice(prefix.length) : [])));
  }

  reconnect(): void {
    if (this.model.store.get(STATUS)?.state === "stopped") this.#setStatus("connecting");
    this.#connection.reconnect();
  }

  retryNow(isNewNetwork: boolean): void {
    this.#connection.retryNow(isNewNetwork);
    if (isNewNetwork) this.#uploads.abort();
  }

  close(): void {
    this.#isClosed = true;
    globalThis.removeEventListener?.("online", this.#onOnline);
    this.#expiry.stop();
    this.#uploads.close();
    this.#connection.close();
    this.#changed.ring();
  }

  #onFrame(socket: Socket, frame: ConnectDeviceResponse): void {
    if (frame.serverTime) this.#expiry.trustOffset();
    if (frame.ready) this.#onReady(socket, frame.ready);
    this.link?.inbox.receive(frame.deliveries);
    this.link?.presence.receive(frame);
  }

  #onReady(socket: Socket, ready: ConnectDeviceResponse_Ready): void {
    const { model } = this;
    const { userId, onMessage } = this.#options;
    const deviceRevision = Number(ready.deviceRevision);
    const session: Session = { socket, model, userId, deviceId: ready.deviceId, deviceRevision };
    const connection = this.#connection;
    // The server's cursor never covers a message that this device has not stored.
    connection.cursor = { deviceRevision, seq: Number(ready.processedThroughSeq) };
    moveCursor(model.store, deviceRevision, connection.cursor.seq);
    // A recreated cluster can repeat the revision, but it then falls short of the hello's number.
    const isRenumbered = connection.cursor.seq < connection.helloSeq;
    if (this.#notified?.deviceRevision !== deviceRevision || isRenumbered) this.#notified = { ...connection.cursor };
    const notified = this.#notified;
    session.cipher = this.encryption?.connect(session, isRenumbered);

    const synchronizer: Synchronizer = new Synchronizer(session, {
      interests: () => this.#interests,
      applied: () => inbox.backlog,
      // Sending waits for this, because the history may already have a message whose response was lost.
      onCurrent: () => new Outbox(session, this.#uploads, synchronizer).start(),
      onIdle: () => {
        connection.resetPatience();
        if (session.cipher) session.cipher.started.then(() => socket.isOpen && this.#setStatus("online"));
        else this.#setStatus("online");
      },
    });
    // An earlier connection or run has decrypted these.
    const earlier = [...model.store.rows(UNREPORTED)].sort(([, a], [, b]) => a.seq - b.seq);
    const reportEarlier = () => {
      for (const [id] of earlier.splice(0)) this.#reportStored(id);
    };
    if (earlier.length) committed(session).then((isStored) => isStored && reportEarlier());
    // After a takeover, the next leader gets these deliveries again.
    const isLeading = () => notified === this.#notified && model.store.mayWrite(QUEUE_CURSOR);
    const onAcknowledged = (seq: number) => {
      if (isLeading() && seq > connection.cursor.seq) connection.cursor = { deviceRevision, seq };
    };
    const onStored = (seq: number, arrivals: Pending[]) => {
      if (!isLeading()) return;
      const before = notified.seq;
      notified.seq = Math.max(before, seq);
      reportEarlier();
      for (const arrival of arrivals) {
        if (typeof arrival === "string") this.#reportStored(arrival);
        else if (arrival.seq > before) onMessage(arrival);
      }
    };
    const inbox: Inbox = new Inbox(session, synchronizer, onStored, onAcknowledged);
    this.#link = { ...session, synchronizer, inbox, presence: new PresenceWatch(session) };
    this.#setStatus("synchronizing");
    synchronizer.run();
    this.setInterests(this.#interests);
    this.#changed.ring();
  }

  #reportStored(id: string): void {
    const { store } = this.model;
    const row = store.get(UNREPORTED, id);
    if (!row || this.#isClosed) return;
    this.#options.onMessage({ key: row.key, seq: row.seq, silent: { ...row.silent, data: base64Decode(row.data) } });
    store.set(UNREPORTED, id, undefined);
  }

  #onDisconnect(state: Status["state"], error?: ChatError): void {
    const { store } = this.model;
    if (error) store.checkLead(); // a takeover may be the cause
    for (const table of [PRESENCE, TYPING]) store.clear(table);
    for (const source of store.rows(FAULTS).keys()) if (source !== "storage") store.set(FAULTS, source, undefined);
    this.#setStatus(state, error);
    this.#changed.ring();
  }

  #setStatus(state: Status["state"], error?: ChatError): void {
    const { store } = this.model;
    const deviceId = this.#link?.deviceId ?? store.get(STATUS)?.deviceId;
    store.set(STATUS, "", { state, deviceId, error: error && errorRow(error) });
  }
}
