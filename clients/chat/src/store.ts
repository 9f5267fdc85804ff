// The tables in memory. Changes apply at once, and those of one synchronous step reach the database atomically.
//
// A conversation's entries are read when they are first needed (`open`). Until then, its row's `preview` stands in.
// Its plaintexts can far outnumber them, so only those of the entries are read with them (see `readPlaintexts`).
// While the database fails, the changes stay in memory, and are written together once it works again.
import { startTimer, type Timer, within } from "./async.js";
import { Entries } from "./entries.js";
import { closedError, errorRow, storageError } from "./failures.js";
import {
  addressOf,
  type Change,
  encode,
  encodeAll,
  type Found,
  readEntries,
  readPlaintexts,
  readStart,
  readTable,
} from "./layout.js";
import {
  CONVERSATIONS,
  conversationOf,
  DEVICE_ID,
  FAULTS,
  FILES,
  isPlaintexts,
  LEAD,
  LOGOUTS,
  type MessageRow,
  messagesOf,
  OUTBOX,
  type OutboxRow,
  ownerOf,
  PLAINTEXT_INDEX,
  plaintextsOf,
  type Span,
  SYNC_CURSOR,
  type Table,
} from "./records.js";
import { Coverage } from "./spans.js";
import type { ChatDatabase } from "./types.js";

type Listener = (table: string, id: string, row: unknown, previous: unknown) => void;

/** Only a start waits longer for the database. */
export const STALL_MS = 10_000;
/** A start may read a large cache whole, which shows no progress. */
export const LOAD_MS = 120_000;
const RETRY_FIRST_MS = 500;
const RETRY_MAX_MS = 600_000;

const NO_ROWS = new Map<string, never>();
const NO_ENTRIES = new Entries();
const isStored = (table: string) => table[0] !== "~";
const retryDelayMs = (failures: number) => Math.min(RETRY_MAX_MS, RETRY_FIRST_MS * 2 ** failures);
/** These outlast a logout. */
const isKept = (table: string) => table === DEVICE_ID || table === LOGOUTS || table === LEAD;

export class Store {
  readonly #database: ChatDatabase;
  readonly #tables = new Map<string, Map<string, unknown>>();
  readonly #entries = new Map<string, Entries>();
  /** The revisions of each conversation's plaintexts in memory, in order. */
  readonly #decrypted = new Map<string, Entries>();
  /** By table, for the plaintexts that have been read only in part. */
  readonly #coverage = new Map<string, Coverage>();
  readonly #listeners = new Set<Listener>();
  /** The conversations whose entries have not been read, with the rows that have changed and the read in progress. */
  readonly #unopened = new Map<string, { newer?: Set<string>; read?: Promise<void> }>();
  /** The callers of `flush`. */
  readonly #waiting = new Set<(isDurable: boolean) => void>();
  /** By address: the changes since the last write, and those that a failure has left over. */
  #dirty = new Map<string, Change>();
  readonly #unwritten = new Map<string, Change>();
  /** The changes during a `load`. */
  #newer: Map<string, Change> | undefined;
  #lastWrite: Promise<boolean> = Promise.resolve(true);
  #lastLoad = Promise.resolve();
  #isScheduled = false;
  #isStalled = false;
  #isClosed = false;
  #isErased = false;
  #failures = 0;
  #retryTimer: Timer | undefined;
  /** Called with this tab's changes after the first attempt to write them, and again if a later one succeeds. */
  onWritten: (changes: Change[]) => void = () => {};
  /** Called when a conversation's entries have been read. */
  onOpened: (key: string) => void = () => {};
  /** Whether this tab may write a table now. Its other changes are dropped. */
  mayWrite: (table: string) => boolean = () => true;
  /** A `Fence`, while this tab leads others. */
  fence: { isLost: boolean; write(changes: Change[]): Promise<void> } | undefined;

  constructor(database: ChatDatabase) {
    this.#database = database;
  }

  /** Whether `erase` has been called. */
  get isErased(): boolean {
    return this.#isErased;
  }

  rows<T>(table: Table<T>): ReadonlyMap<string, T> {
    return (this.#tables.get(table) as Map<string, T> | undefined) ?? NO_ROWS;
  }

  get<T>(table: Table<T>, id = ""): T | undefined {
    return this.rows(table).get(id);
  }

  /** Returns a conversation's entries, which are complete if it `isOpen`. */
  entries(key: string): Entries {
    return this.#entries.get(key) ?? NO_ENTRIES;
  }

  isOpen(key: string): boolean {
    return !this.#unopened.has(key);
  }

  /** Reads the entries of these or all conversations. Entries that cannot be read count as missing. */
  async open(keys: Iterable<string> = this.#unopened.keys()): Promise<void> {
    const closed = [...new Set(keys)].filter((key) => !this.isOpen(key));
    const unread = closed.filter((key) => !this.#unopened.get(key)!.read);
    const read = unread.length ? this.#read(unread) : undefined;
    for (const key of unread) this.#unopened.get(key)!.read = read;
    if (closed.length) await Promise.all(closed.map((key) => this.#unopened.get(key)!.read));
  }

  /** Whether memory has all of a conversation's plaintexts in a span. */
  hasPlaintexts(key: string, span: Span): boolean {
    return this.#coverage.get(plaintextsOf(key))?.has(span) ?? true;
  }

  /** Returns the revisions in a span whose plaintexts are in memory. */
  decrypted(key: string, span: Span): number[] {
    return (this.#decrypted.get(key) ?? NO_ENTRIES).between(...span).map(({ revision }) => revision);
  }

  /** Reads the plaintexts in some spans that memory lacks. It throws if that fails, because no other copy exists. */
  async readPlaintexts(key: string, spans: Span[]): Promise<void> {
    const missing = spans.filter((span) => !this.hasPlaintexts(key, span));
    if (!missing.length || this.#isClosed) return;
    const coverage = this.#coverage.get(plaintextsOf(key));
    const found = await within(LOAD_MS, readPlaintexts(this.#database, new Map([[key, missing]]))).catch((cause) =>
      Promise.reject(storageError(cause)),
    );
    if (this.#coverage.get(plaintextsOf(key)) !== coverage) return this.readPlaintexts(key, spans); // after a `load`
    if (!this.#isClosed) this.#addPlaintexts(found, (each) => each === key);
  }

  /** Replaces a row, or deletes it with `undefined`. Rows are never modified in place. */
  set<T>(table: Table<T>, id: string, row: NoInfer<T> | undefined): void {
    if (!this.#isClosed && this.#change(table, id, row)) this.#schedule();
  }

  /**
   * Adds a message to the outbox only once the database has it and its file, however long that takes. `createRow` is
   * called when the earlier messages are in the outbox.
   */
  insert(createRow: () => OutboxRow, file: Blob | undefined): Promise<void> {
    const previous = this.#lastWrite;
    const inserted = previous.then(async () => {
      const row = createRow();
      const changes: Change[] = [[OUTBOX, row.id, row]];
      if (file) changes.unshift([FILES, row.id, file]);
      const timer = startTimer(() => this.#onStall(), STALL_MS);
      try {
        await this.#writeMessage(changes);
      } catch (cause) {
        throw storageError(cause);
      } finally {
        clearTimeout(timer);
        if (this.#isStalled) this.#schedule(); // clears the fault
      }
      if (this.#isErased) throw closedError();
      this.receive(changes);
      this.onWritten(changes);
    });
    this.#lastWrite = inserted.catch(() => {}).then(() => previous);
    return inserted;
  }

  /** Reads a table with one row again, which another chat of this process may have written. */
  async reread<T>(table: Table<T>): Promise<T | undefined> {
    return (await within(STALL_MS, readTable(this.#database, table)).catch(() => undefined))?.get("");
  }

  clear(table: Table<unknown>): void {
    for (const id of this.rows(table).keys()) this.set(table, id, undefined);
  }

  /** Applies what another tab has written. */
  receive(changes: Change[]): void {
    for (const change of changes) this.#put(...change);
    if (changes.some(([table]) => table === SYNC_CURSOR) && !this.get(SYNC_CURSOR)?.hasPreviews) this.open();
  }

  /** Writes these rows again as this tab has them, as far as it has read them. */
  rewrite(changes: Change[]): void {
    for (const [table, id] of changes) {
      if (this.isOpen(ownerOf(table) ?? "") && !this.#isUnread(table, id))
        this.#dirty.set(addressOf(table, id), [table, id, this.get(table, id)]);
    }
    this.#schedule();
  }

  /** Lets the fence find out whether this tab still leads, even if there is nothing to write. */
  async checkLead(): Promise<void> {
    if (!this.fence) return;
    this.rewrite([[LEAD, "", undefined]]);
    await this.flush();
  }

  /** Returns the rows in memory of some tables. */
  dump(isWanted: (table: string) => boolean): Change[] {
    return [...this.#tables].flatMap(([table, rows]) =>
      isWanted(table) ? Array.from(rows, ([id, row]): Change => [table, id, row]) : [],
    );
  }

  /** Returns the rows that are never stored. */
  volatileRows(): Change[] {
    return this.dump((table) => !isStored(table));
  }

  /** Returns the changes that the database has refused. */
  unwrittenRows(): Change[] {
    return [...this.#writable(this.#unwritten).values()];
  }

  /**
   * Calls `listener` for each changed row, at once, and with an empty ID for entries that have been opened. Returns a
   * function that unsubscribes.
   */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Replaces the stored tables with the database's, except for rows that change meanwhile. */
  load(): Promise<void> {
    this.#lastLoad = this.#lastLoad.catch(() => {}).then(() => this.#load());
    return this.#lastLoad;
  }

  async #load(): Promise<void> {
    const unwritten = () => this.#writable([...this.#unwritten, ...this.#dirty]);
    const newer = unwritten();
    this.#newer = newer;
    try {
      await within(LOAD_MS, this.#lastWrite);
      const inUse = [...this.#entries.keys()].filter((key) => this.isOpen(key));
      const { rows: stored, spans, unread } = await within(LOAD_MS, readStart(this.#database, inUse));
      this.#newer = undefined;
      for (const [address, change] of unwritten()) newer.set(address, change);
      const wasUnopened = [...this.#unopened.keys()];
      this.#unopened.clear();
      this.#coverage.clear();
      for (const [table, id] of this.dump((table) => isStored(table) && table !== FILES)) {
        const address = addressOf(table, id);
        if (!stored.has(address) && !newer.has(address)) this.#put(table, id, undefined);
      }
      for (const [address, change] of stored) if (!newer.has(address)) this.#put(...change);
      for (const key of unread) this.#unopened.set(key, {});
      for (const [key, { newest }] of spans ? this.rows(PLAINTEXT_INDEX) : []) {
        const coverage = new Coverage(newest);
        for (const span of spans?.get(key) ?? []) coverage.add(span);
        this.#coverage.set(plaintextsOf(key), coverage);
      }
      for (const [table, id] of newer.values()) this.#noteNewer(table, id);
      for (const key of wasUnopened) this.#notify(messagesOf(key), "");
    } catch (cause) {
      throw storageError(cause);
    }
  }

  /** Waits for one attempt to write the changes so far, and returns whether they are durable. */
  flush(): Promise<boolean> {
    if (this.#dirty.size) this.#schedule();
    if (this.#isStalled) return Promise.resolve(false);
    return new Promise((resolve) => {
      this.#waiting.add(resolve);
      this.#lastWrite.then((isDurable) => this.#waiting.delete(resolve) && resolve(isDurable));
    });
  }

  /** Like `flush`, but rows that were refused are tried again at once, and a closed store never counts as durable. */
  async commit(): Promise<boolean> {
    const { fence } = this;
    if (this.#failures) this.#schedule();
    await this.flush();
    return !fence?.isLost && !this.#failures && !this.#isStalled && !this.#isErased && !this.#isClosed;
  }

  /** Deletes everything but the `isKept` tables from the database. Later changes stay in memory, and are never durable. */
  erase(): Promise<void> {
    this.#isErased = true;
    const clear = async () => {
      await this.#database.clear();
      const kept = this.dump(isKept);
      if (kept.length) await this.#database.write(encodeAll(kept));
    };
    const erased = this.flush().then(() => within(STALL_MS, clear()));
    this.#lastWrite = erased.catch(() => {}).then(() => false);
    return erased.catch((cause) => Promise.reject(storageError(cause)));
  }

  /** Writes the remaining changes. With `mustErase`, it then erases the database and the tables. */
  async close(mustErase: boolean): Promise<void> {
    if (this.#retryTimer !== undefined) this.#retry();
    const flushed = this.flush();
    this.#isClosed = true;
    await flushed;
    try {
      if (!mustErase) return;
      this.#unopened.clear();
      for (const [table, id] of this.dump((table) => !isKept(table))) this.#put(table, id, undefined);
      await this.erase();
    } finally {
      this.#database.close();
    }
  }

  async #read(keys: string[]): Promise<void> {
    const states = new Map(keys.map((key) => [key, this.#unopened.get(key)]));
    const get = (table: string, id: string) => this.get(table, id);
    const found = await within(STALL_MS, readEntries(this.#database, keys, get)).catch(() => undefined);
    if (this.#isClosed) return;
    for (const [key, state] of states) {
      if (this.#unopened.get(key) === state) this.#unopened.delete(key);
      else states.delete(key); // a `load` has replaced it
    }
    if (found) this.#addPlaintexts(found, (key) => states.has(key));
    for (const [table, id, row] of found?.rows.values() ?? []) {
      const state = states.get(conversationOf(table) ?? "");
      if (state && !state.newer?.has(addressOf(table, id))) this.#put(table, id, row);
    }
    for (const key of states.keys()) {
      this.onOpened(key);
      this.#notify(messagesOf(key), "");
    }
  }

  #addPlaintexts({ rows, spans }: Found, isWanted: (key: string) => boolean): void {
    for (const [table, id, row] of rows.values()) {
      if (this.#isUnread(table, id) && isWanted(ownerOf(table)!)) this.#put(table, id, row);
    }
    for (const [key, each] of spans) {
      for (const span of isWanted(key) ? each : []) this.#coverage.get(plaintextsOf(key))?.add(span);
    }
  }

  /** Whether the database may have a plaintext that memory knows nothing of. */
  #isUnread(table: string, id: string): boolean {
    return this.#coverage.get(table)?.has([Number(id), Number(id)]) === false;
  }

  #change(table: string, id: string, row: unknown): boolean {
    const isUnread = this.#isUnread(table, id);
    if (!this.#put(table, id, row) && !isUnread) return false;
    this.#dirty.set(addressOf(table, id), [table, id, row]);
    return true;
  }

  #put(table: string, id: string, row: unknown): boolean {
    const rows = this.#tables.get(table) ?? new Map<string, unknown>();
    const previous = rows.get(id);
    this.#newer?.set(addressOf(table, id), [table, id, row]);
    this.#noteNewer(table, id);
    if (previous === undefined ? row === undefined : encode(table, previous) === encode(table, row)) return false;
    if (row === undefined) rows.delete(id);
    else rows.set(id, row);
    this.#tables.set(table, rows);
    const key = conversationOf(table);
    if (key) {
      if (!this.#entries.has(key)) this.#entries.set(key, new Entries());
      this.entries(key).set(Number(id), row as MessageRow, previous as MessageRow);
    } else if (isPlaintexts(table)) {
      const [owner, revision] = [ownerOf(table)!, Number(id)];
      if (!this.#decrypted.has(owner)) this.#decrypted.set(owner, new Entries());
      if (!row || !previous)
        this.#decrypted.get(owner)!.set(revision, row ? ({ revision } as MessageRow) : undefined, undefined);
    } else if (table === OUTBOX && row) this.open([(row as OutboxRow).conversation]);
    this.#notify(table, id, row, previous);
    return true;
  }

  #noteNewer(table: string, id: string): void {
    this.#coverage.get(table)?.add([Number(id), Number(id)]);
    const state = this.#unopened.get(conversationOf(table) ?? "");
    if (state) state.newer = (state.newer ?? new Set<string>()).add(addressOf(table, id));
  }

  #notify(table: string, id: string, row?: unknown, previous?: unknown): void {
    for (const listener of this.#listeners) listener(table, id, row, previous);
  }

  #schedule(): void {
    if (this.#isScheduled || this.#isClosed) return;
    this.#isScheduled = true;
    this.#lastWrite = this.#lastWrite.then(() => this.#write());
  }

  #retry(): void {
    clearTimeout(this.#retryTimer);
    this.#retryTimer = undefined;
    this.#schedule();
  }

  /** Omits the changes that another tab has replaced or now owns. */
  #writable(changes: Iterable<[string, Change]>): Map<string, Change> {
    return new Map([...changes].filter(([, [table, id, row]]) => this.mayWrite(table) && this.get(table, id) === row));
  }

  #updatePreviews(): void {
    const changes = this.mayWrite(CONVERSATIONS) ? [...this.#dirty.values()] : [];
    for (const key of new Set(changes.map(([table, id]) => (table === CONVERSATIONS ? id : ownerOf(table))))) {
      if (!key || !this.isOpen(key)) continue;
      const [row, index] = [this.get(CONVERSATIONS, key), this.get(PLAINTEXT_INDEX, key)];
      const preview = row && this.entries(key).preview(row);
      if (row) this.#change(CONVERSATIONS, key, { ...row, preview });
      if (!index) continue;
      const [table, id] = [plaintextsOf(key), String(preview?.last?.revision ?? Infinity)];
      if (!this.#isUnread(table, id) || index.last?.id !== preview?.last?.id)
        this.#change(PLAINTEXT_INDEX, key, { ...index, last: this.get(table, id) });
    }
  }

  async #write(): Promise<boolean> {
    this.#updatePreviews();
    const fresh = this.#writable(this.#dirty);
    this.#dirty = new Map();
    this.#isScheduled = false;
    const timer = startTimer(() => this.#onStall(), STALL_MS);
    const written = this.#isErased ? [] : await this.#store(fresh);
    clearTimeout(timer);
    this.#isStalled = false;
    if (this.fence?.isLost) return this.#writeAsFollower();
    if (!this.#failures) this.set(FAULTS, "storage", undefined);
    this.onWritten([...new Set([...written, ...fresh.values()])].filter(([table]) => this.mayWrite(table)));
    return !this.#failures && !this.#isErased;
  }

  /** A deposed leader's changes to the outbox are void, as is a ciphertext whose state is not stored. */
  async #writeAsFollower(): Promise<boolean> {
    this.fence = undefined;
    for (const changes of [this.#dirty, this.#unwritten]) {
      for (const [address, [table]] of changes) if (table === OUTBOX || table === FILES) changes.delete(address);
    }
    await this.#write();
    return false;
  }

  #onStall(): void {
    this.#isStalled = true;
    this.set(FAULTS, "storage", errorRow(storageError("it does not respond")));
    for (const resolve of this.#waiting) resolve(false);
    this.#waiting.clear();
  }

  /** Writes new changes together with those that were refused, and returns them if that succeeds. */
  async #store(fresh: Map<string, Change>): Promise<Change[]> {
    for (const [address, change] of fresh) if (isStored(change[0])) this.#unwritten.set(address, change);
    const changes = [...this.#writable(this.#unwritten).values()];
    try {
      await this.#writeRows(changes);
    } catch (cause) {
      this.#onRefusal(cause);
      return [];
    }
    this.#unwritten.clear();
    this.#failures = 0;
    clearTimeout(this.#retryTimer);
    this.#retryTimer = undefined;
    return changes;
  }

  #onRefusal(cause: unknown): void {
    if (this.fence?.isLost || this.#retryTimer !== undefined) return;
    const delayMs = retryDelayMs(this.#failures++);
    if (!this.#isClosed) this.#retryTimer = startTimer(() => this.#retry(), delayMs);
    this.set(FAULTS, "storage", errorRow(storageError(cause)));
  }

  /** Every tab may add a message, also one that finds out by this write that it has lost the lead. */
  async #writeMessage(changes: Change[]): Promise<void> {
    try {
      await this.#writeRows(changes);
    } catch (cause) {
      if (!this.fence?.isLost || this.#isErased) throw cause;
      await this.#database.write(encodeAll(changes));
    }
  }

  async #writeRows(changes: Change[]): Promise<void> {
    if (!changes.length || this.#isErased) return; // a write that has stalled may resume after `erase`
    await (this.fence?.write(changes) ?? this.#database.write(encodeAll(changes)));
  }
}
