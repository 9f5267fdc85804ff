// The tables in memory. Changes apply at once, and those of one synchronous step reach the database atomically.
import { Alarm, backoff, startTimer, type Timer } from "./async.js";
import { errorRow, storageError } from "./failures.js";
import { DEVICE_ID, FAULTS, FILES, type Table } from "./records.js";
import type { ChatDatabase } from "./types.js";

/** A row, or its deletion. */
export type Change = [table: string, id: string, row: unknown];
type Listener = (table: string, id: string, row: unknown, previous: unknown) => void;

const NO_ROWS = new Map<string, never>();
const isStored = (table: string) => table[0] !== "~";
const addressOf = (table: string, id: string) => JSON.stringify([table, id]);
const encode = (table: string, row: unknown) => (table === FILES ? (row as Blob | undefined) : JSON.stringify(row));

export class Store {
  readonly #database: ChatDatabase;
  readonly #tables = new Map<string, Map<string, unknown>>();
  readonly #listeners = new Set<Listener>();
  readonly #attempted = new Alarm();
  readonly #announced = new WeakSet<Change>();
  #dirty = new Map<string, Change>();
  /** The addresses that have changed during a `load`. */
  #newer: Set<string> | undefined;
  #lastWrite: Promise<boolean> = Promise.resolve(true);
  #isScheduled = false;
  #isClosed = false;
  #isErased = false;
  #failures = 0;
  #retryTimer: Timer | undefined;
  /** Called with this tab's changes once they are written, and also after the first attempt that fails. */
  onWritten: (changes: Change[]) => void = () => {};
  /** Whether this tab may write a table now. Its other changes are dropped. */
  mayWrite: (table: string) => boolean = () => true;

  constructor(database: ChatDatabase) {
    this.#database = database;
  }

  rows<T>(table: Table<T>): ReadonlyMap<string, T> {
    return (this.#tables.get(table) as Map<string, T> | undefined) ?? NO_ROWS;
  }

  get<T>(table: Table<T>, id = ""): T | undefined {
    return this.rows(table).get(id);
  }

  /** Replaces a row, or deletes it with `undefined`. Rows are never modified in place. */
  set<T>(table: Table<T>, id: string, row: NoInfer<T> | undefined): void {
    if (this.#isClosed || !this.#put(table, id, row)) return;
    this.#dirty.set(addressOf(table, id), [table, id, row]);
    this.#schedule();
  }

  clear(table: Table<unknown>): void {
    for (const id of this.rows(table).keys()) this.set(table, id, undefined);
  }

  /** Applies what another tab has written. */
  receive(changes: Change[]): void {
    for (const change of changes) this.#put(...change);
  }

  /** Returns the rows that a new tab does not find in the database. */
  volatileRows(): Change[] {
    return [...this.#tables].flatMap(([table, rows]) =>
      isStored(table) ? [] : Array.from(rows, ([id, row]): Change => [table, id, row]),
    );
  }

  /** Calls `listener` for each changed row, at once. Returns a function that unsubscribes. */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Replaces the stored tables with the database's, except for rows that change meanwhile. */
  async load(): Promise<void> {
    const newer = new Set(this.#writable().keys());
    this.#newer = newer;
    try {
      await this.#lastWrite;
      const stored = new Map(await this.#database.load());
      this.#newer = undefined;
      for (const address of this.#writable().keys()) newer.add(address);
      for (const [table, rows] of this.#tables) {
        if (!isStored(table) || table === FILES) continue;
        for (const id of rows.keys()) {
          const address = addressOf(table, id);
          if (!stored.has(address) && !newer.has(address)) this.#put(table, id, undefined);
        }
      }
      for (const [address, value] of stored) {
        const [table, id] = JSON.parse(address);
        if (!newer.has(address)) this.#put(table, id, typeof value === "string" ? JSON.parse(value) : value);
      }
    } catch (cause) {
      throw storageError(cause);
    }
  }

  /** Waits for one attempt to write the changes so far, and returns whether they are durable. */
  flush(): Promise<boolean> {
    if (this.#dirty.size) this.#schedule();
    return this.#lastWrite;
  }

  /** Resolves once the changes so far are durable, however many attempts that takes. */
  async durable(): Promise<void> {
    let isDurable = await this.#lastWrite;
    while (!isDurable) {
      await this.#attempted.wait();
      isDurable = !this.#failures && !this.#isErased;
    }
  }

  /** Deletes everything but the device ID from the database. Later changes stay in memory, and are never durable. */
  erase(): Promise<void> {
    this.#isErased = true;
    const erased = this.#lastWrite.then(async () => {
      await this.#database.clear();
      await this.#writeRows(Array.from(this.rows(DEVICE_ID), ([id, row]) => [DEVICE_ID, id, row]));
    });
    this.#lastWrite = erased.catch(() => {}).then(() => false);
    return erased.catch((cause) => Promise.reject(storageError(cause)));
  }

  /** Writes the remaining changes. With `mustErase`, it then deletes everything but the device ID. */
  async close(mustErase: boolean): Promise<void> {
    const flushed = this.flush();
    this.#isClosed = true;
    await flushed;
    clearTimeout(this.#retryTimer);
    try {
      if (!mustErase) return;
      for (const [table, rows] of this.#tables) {
        if (table !== DEVICE_ID) for (const id of rows.keys()) this.#put(table, id, undefined);
      }
      await this.erase();
    } finally {
      this.#database.close();
    }
  }

  #put(table: string, id: string, row: unknown): boolean {
    const rows = this.#tables.get(table) ?? new Map<string, unknown>();
    const previous = rows.get(id);
    this.#newer?.add(addressOf(table, id));
    if (previous === undefined ? row === undefined : encode(table, previous) === encode(table, row)) return false;
    if (row === undefined) rows.delete(id);
    else rows.set(id, row);
    this.#tables.set(table, rows);
    for (const listener of this.#listeners) listener(table, id, row, previous);
    return true;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#isClosed) return;
    this.#isScheduled = true;
    this.#lastWrite = this.#lastWrite.then(() => this.#write());
  }

  /** Returns the unwritten changes, except for those that another tab has replaced or now owns. */
  #writable(): Map<string, Change> {
    return new Map(
      [...this.#dirty].filter(([, [table, id, row]]) => this.mayWrite(table) && this.get(table, id) === row),
    );
  }

  async #write(): Promise<boolean> {
    const batch = this.#writable();
    const changes = [...batch.values()];
    const stored = this.#isErased ? [] : changes.filter(([table]) => isStored(table));
    this.#dirty = new Map();
    this.#isScheduled = false;
    clearTimeout(this.#retryTimer);
    const isFile = ([table, , row]: Change) => table === FILES && row !== undefined;
    // A file that exceeds the quota is still sent from memory, and must not hold up the other rows.
    await this.#writeRows(stored.filter(isFile)).catch(() => {});
    try {
      await this.#writeRows(stored.filter((change) => !isFile(change)));
      this.#failures = 0;
      this.set(FAULTS, "storage", undefined);
    } catch (cause) {
      const unwritten = [...batch].filter(([, change]) => isStored(change[0]) && !isFile(change));
      this.#dirty = new Map([...unwritten, ...this.#dirty]);
      this.#retryTimer = startTimer(() => this.#schedule(), backoff(++this.#failures));
      if (this.#failures === 1) this.set(FAULTS, "storage", errorRow(storageError(cause)));
    }
    const isNews = (change: Change) => !this.#failures || !this.#announced.has(change);
    this.onWritten(changes.filter((change) => this.mayWrite(change[0]) && isNews(change)));
    for (const change of changes) this.#announced.add(change);
    this.#attempted.ring();
    return !this.#failures && !this.#isErased;
  }

  async #writeRows(changes: Change[]): Promise<void> {
    if (!changes.length) return;
    await this.#database.write(new Map(changes.map(([table, id, row]) => [addressOf(table, id), encode(table, row)])));
  }
}
