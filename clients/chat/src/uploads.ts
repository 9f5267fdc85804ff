// Uploads the files of the outbox. An upload has its own HTTP request, so it outlasts the connection that started it.
import { Alarm, backoff, startTimer, type Timer } from "./async.js";
import { ChatError } from "./errors.js";
import { asChatError, THROTTLED } from "./failures.js";
import type { Files } from "./files.js";
import { FILES, isUploading, OUTBOX, type OutboxRow, PROGRESS } from "./records.js";
import type { Session } from "./session.js";
import type { Store } from "./store.js";

/** A file fails after this many attempts in a row that stored nothing although the gateway was reachable. */
const FAILURES_MAX = 6;
/** Each upload from the disk has a piece in memory, and a node takes only 4 of a user at a time. */
const LOCAL_UPLOADS_MAX = 2;
/** Another tab may be about to write the message of a file. */
const ORPHAN_MS = 30_000;

interface Upload {
  readonly controller: AbortController;
  /** The newest connection. */
  session: Session;
  attempt?: Promise<void>;
  storedBytes: number;
  failures: number;
}

export class Uploads {
  readonly #store: Store;
  readonly #files: Files;
  readonly #onProgress: () => void;
  readonly #uploads = new Map<string, Upload>();
  readonly #unlisten: () => void;
  readonly #ended = new Alarm();
  #running = 0;
  readonly #sweepTimer: Timer | undefined;

  /** `onProgress` is called when the server has stored more of a file. */
  constructor(store: Store, files: Files, onProgress: () => void) {
    this.#store = store;
    this.#files = files;
    this.#onProgress = onProgress;
    store.clear(PROGRESS);
    // A database of 0.9.0 or earlier can have a file without its message, which was written afterward.
    const isOrphan = (id: string) => !store.get(OUTBOX, id);
    const orphans = [...store.rows(FILES).keys()].filter(isOrphan);
    const sweep = () => {
      for (const id of orphans.filter(isOrphan)) store.set(FILES, id, undefined);
    };
    if (store.fence && orphans.length) this.#sweepTimer = startTimer(sweep, ORPHAN_MS);
    else sweep();
    this.#unlisten = store.listen((table, id, row, previous) => {
      if (table === OUTBOX) this.#onChange(id, row as OutboxRow | undefined, previous as OutboxRow | undefined);
    });
  }

  /** Makes an attempt, or joins the one in progress. It resolves when the row has changed or another attempt is due. */
  advance(row: OutboxRow, session: Session): Promise<void> {
    const upload = this.#uploads.get(row.id) ?? {
      controller: new AbortController(),
      session,
      storedBytes: 0,
      failures: 0,
    };
    this.#uploads.set(row.id, upload);
    upload.session = session;
    upload.attempt ??= this.#inTurn(row, upload)
      .catch((error) => this.#onFailure(row.id, upload, asChatError(error)))
      .finally(() => {
        upload.attempt = undefined;
      });
    return upload.attempt;
  }

  /** Ends the requests in flight. The next attempts resume them. */
  abort(): void {
    for (const { controller } of this.#uploads.values()) controller.abort();
    this.#uploads.clear();
  }

  close(): void {
    this.#unlisten();
    clearTimeout(this.#sweepTimer);
    this.abort();
  }

  #onChange(id: string, row: OutboxRow | undefined, previous: OutboxRow | undefined): void {
    if (row && isUploading(row) && !row.error) return;
    const upload = this.#uploads.get(id);
    upload?.controller.abort();
    this.#uploads.delete(id);
    this.#store.set(PROGRESS, id, undefined);
    if (!row && previous && isUploading(previous)) this.#files.cancelUpload(id);
  }

  async #inTurn(row: OutboxRow, upload: Upload): Promise<void> {
    while (this.#files.local && this.#running >= LOCAL_UPLOADS_MAX) await this.#ended.wait();
    this.#running++;
    try {
      if (!upload.controller.signal.aborted) await this.#attempt(row, upload);
    } finally {
      this.#running--;
      this.#ended.ring();
    }
  }

  async #attempt({ id, body }: OutboxRow, upload: Upload): Promise<void> {
    const file = this.#files.unsent(id);
    if (!file) throw new ChatError("FILE_UNAVAILABLE", "The file is no longer stored on this device.");
    const { signal } = upload.controller;
    const show = (bytes: number) => {
      if (!signal.aborted) this.#store.set(PROGRESS, id, Math.floor((bytes / (file.size || 1)) * 100) / 100);
    };
    const media = await this.#files.upload(id, file, body.media!, {
      signal,
      onSent(bytes) {
        show(bytes);
        upload.session.socket.noteActivity(); // a ping can wait behind an upload for many seconds
      },
      onStored: (bytes) => {
        if (bytes <= upload.storedBytes) return;
        [upload.storedBytes, upload.failures] = [bytes, 0];
        show(bytes);
        this.#onProgress();
      },
    });
    const row = this.#store.get(OUTBOX, id);
    if (row && !signal.aborted) this.#store.set(OUTBOX, id, { ...row, body: { ...row.body, media } });
  }

  /** A browser reports a refusal without CORS headers as a network error. A call on the connection tells them apart. */
  async #onFailure(mediaId: string, upload: Upload, error: ChatError): Promise<void> {
    if (upload.controller.signal.aborted) return;
    if (!error.retryAfterMs || THROTTLED.includes(error.reason)) throw error;
    const { socket, userId } = upload.session;
    await socket.call("GetMedia", { userId, mediaId }).catch(() => {});
    if (!socket.isOpen) return;
    if (++upload.failures < FAILURES_MAX) return socket.sleep(backoff(upload.failures, error.retryAfterMs));
    if (error.reason !== "OFFLINE") throw new ChatError(error.reason, error.message);
    throw new ChatError("UPLOAD_FAILED", "The file does not reach the gateway. A proxy may refuse its size.");
  }
}
