// Counts what has yet to reach the server, and waits for it where only memory has the outbox.
import { Alarm } from "./async.js";
import { ChatError } from "./errors.js";
import { closedError, errorOfRow, inDoubt } from "./failures.js";
import {
  type ErrorRow,
  isUploading,
  OUTBOX,
  PREPARING,
  PROGRESS,
  PUSH,
  UNSENT_CHANGES,
  UNSENT_REACTIONS,
  UNSENT_READS,
  UNSENT_REQUESTS,
} from "./records.js";
import type { Store } from "./store.js";
import type { Observable, Status } from "./types.js";

/** A wait ends when nothing has left the outbox for this long, unless a file is being uploaded. */
const PATIENCE_MS = 10_000;
const OTHER_TABLES: string[] = [UNSENT_CHANGES, UNSENT_REACTIONS, UNSENT_READS, UNSENT_REQUESTS];

/** Returns the errors of the messages and changes that have failed. */
const failures = (store: Store) =>
  [...store.rows(OUTBOX).values(), ...store.rows(UNSENT_CHANGES).values()].flatMap(({ error }) => error ?? []);

/** Returns the number of messages, changes, reactions and read markers that are waiting, and of those that have failed. */
export function countUnsent(store: Store): { pending: number; failed: number } {
  const failed = failures(store).length;
  // Two tables can have the same message or edit, under the same ID.
  const ids = [PREPARING, OUTBOX, ...OTHER_TABLES].flatMap((table) => [...store.rows<unknown>(table).keys()]);
  return { pending: new Set(ids).size - failed, failed };
}

export class Unsent {
  readonly #store: Store;
  readonly #status: Observable<Status>;
  /** The errors with which `deliverOne` has rejected. A retry that fails has a new one. */
  readonly #reported = new Set<ErrorRow>();

  constructor(store: Store, status: Observable<Status>) {
    this.#store = store;
    this.#status = status;
  }

  /** Whether anything is pending, or a message has failed without a rejection. */
  get exists(): boolean {
    return this.#isPending() || this.#failure(this.#reported) !== undefined;
  }

  #failure(known: Set<ErrorRow>): ErrorRow | undefined {
    return failures(this.#store).find((error) => !known.has(error));
  }

  /** Whether anything is pending, including a push token. */
  #isPending(): boolean {
    const push = this.#store.get(PUSH);
    return countUnsent(this.#store).pending > 0 || (push !== undefined && push.sentTo === undefined);
  }

  /** Resolves when a message has left the outbox. After a timeout or a stop, it rejects and the message stays pending. */
  async deliverOne(id: string): Promise<void> {
    const row = () => this.#store.get(OUTBOX, id);
    await this.#waitWhile(() => row() !== undefined && !row()?.error).catch((error) => Promise.reject(inDoubt(error)));
    const error = row()?.error;
    if (!error) return;
    this.#reported.add(error);
    throw errorOfRow(error);
  }

  /** Resolves when nothing is pending. It rejects if something remains, except for failures reported earlier. */
  async deliverAll(): Promise<void> {
    const known = new Set(this.#reported);
    await this.#waitWhile(() => this.#isPending());
    const failure = this.#failure(known);
    if (failure) throw errorOfRow(failure);
  }

  async #waitWhile(isPending: () => boolean): Promise<void> {
    const changed = new Alarm();
    let deadline = Date.now() + PATIENCE_MS;
    const unsubscribe = this.#status.subscribe(() => changed.ring());
    // An attempt that repeats a part of a file makes no progress.
    const furthest = new Map<string, number>();
    const unlisten = this.#store.listen((table, id, row) => {
      const isOutbox = table === OUTBOX || OTHER_TABLES.includes(table);
      const hasAdvanced = table === PROGRESS && Number(row) > (furthest.get(id) ?? 0);
      if (hasAdvanced) furthest.set(id, Number(row));
      if (hasAdvanced || (isOutbox && !row)) deadline = Date.now() + PATIENCE_MS;
      if (isOutbox || table === PREPARING || table === PUSH) changed.ring();
    });
    try {
      while (isPending()) {
        const { state, error } = this.#status.get();
        if (state === "closed") throw closedError();
        if (state === "stopped") throw error;
        if (Date.now() >= deadline) throw new ChatError("OFFLINE", "The outbox is not sent yet.", { cause: error });
        const isTransferring = state === "online" && this.#hasUpload();
        await changed.wait(deadline - Date.now());
        // An upload has its own limit of attempts.
        if (isTransferring) deadline = Date.now() + PATIENCE_MS;
      }
    } finally {
      unsubscribe();
      unlisten();
    }
  }

  #hasUpload(): boolean {
    return [...this.#store.rows(OUTBOX).values()].some((row) => isUploading(row) && !row.error);
  }
}
