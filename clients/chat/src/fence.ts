// Makes the database refuse the writes of a tab that has lost the lead. A suspended tab resumes before it hears of that.
//
// A new leader stores its ID before it loads the tables, and each of its writes first checks that the ID is still there.
import { randomId, within } from "./async.js";
import { storageError } from "./failures.js";
import { addressOf, type Change, encodeAll, startingWith } from "./layout.js";
import { LEAD } from "./records.js";
import { LOAD_MS, STALL_MS } from "./store.js";
import type { ChatDatabase, WriteGuard } from "./types.js";

const LEADER = addressOf(LEAD, "tab");
/** Changes with every write. A leader that could not store its ID sees by this that the previous one has continued. */
const VERSION = addressOf(LEAD, "version");
const KEYS = [LEADER, VERSION];

export interface FenceHost {
  /** Called before the write fails, so that nothing that depends on it leaves the device. */
  onLost(): void;
  /** A database that ignores the guard may have written these changes over the next leader's. */
  onOverwritten(changes: Change[]): void;
}

export class Fence {
  readonly #database: ChatDatabase;
  readonly #host: FenceHost;
  readonly #id = JSON.stringify(randomId());
  /** The values of `KEYS` that this tab has last read or written. */
  #expected: unknown[] = [];
  /** Whether the database has called the guard in the last write. */
  #isAtomic = false;
  /** Once it is set, every write fails. */
  isLost = false;

  constructor(database: ChatDatabase, host: FenceHost) {
    this.#database = database;
    this.#host = host;
  }

  /** Excludes the previous leader. If the database cannot be written now, the first write that succeeds does so. */
  async raise(): Promise<void> {
    let found: readonly unknown[] | undefined;
    const write = async () => {
      await this.#guarded(new Map([[LEADER, this.#id]]), (values) => {
        found = values;
      });
      return found && [this.#id, ...found.slice(1)];
    };
    this.#expected =
      (await within(STALL_MS, write()).catch(() => {})) ??
      (await within(LOAD_MS, this.#read()).catch((cause) => Promise.reject(storageError(cause))));
  }

  async write(changes: Change[]): Promise<void> {
    const entries = encodeAll(changes);
    // A full database may accept only deletions.
    if (changes.some(([, , row]) => row !== undefined)) {
      entries.set(VERSION, JSON.stringify(randomId()));
      if (this.#expected[0] !== this.#id) entries.set(LEADER, this.#id);
    }
    if (!this.#isAtomic) this.#check(await this.#read());
    await this.#guarded(entries, (values) => this.#check(values));
    this.#expected = KEYS.map((key, index) => entries.get(key) ?? this.#expected[index]);
    if (this.#isAtomic) return;
    try {
      this.#check(await this.#read());
    } finally {
      if (this.isLost) this.#host.onOverwritten(changes);
    }
  }

  /** As a property, the guard passes through a storage that wraps another, unless that changes the keys or values. */
  #guarded(entries: ReturnType<typeof encodeAll>, onValues: WriteGuard["check"]): Promise<void> {
    this.#isAtomic = false;
    const check: WriteGuard["check"] = (values) => {
      this.#isAtomic = true;
      onValues(values);
    };
    return this.#database.write(Object.assign(entries, { guard: { keys: KEYS, check } }));
  }

  async #read(): Promise<unknown[]> {
    const entries = new Map(await this.#database.load(KEYS.map(startingWith)));
    return KEYS.map((key) => entries.get(key));
  }

  /** A missing value is no takeover: the database was deleted, and the chat continues from memory. */
  #check(values: readonly unknown[]): void {
    const compared = this.#expected[0] === this.#id ? values.slice(0, 1) : values;
    if (!this.isLost && compared.some((value, index) => value && value !== this.#expected[index])) this.#host.onLost();
    if (this.isLost) throw new Error("another tab leads");
  }
}
