// Shows in the status what keeps failing on one connection, so that no retry goes on unseen.
import { startTimer, type Timer } from "./async.js";
import { asChatError, errorRow } from "./failures.js";
import { FAULTS } from "./records.js";
import type { Store } from "./store.js";

const VISIBLE_FAILURES = 3;
/** Whatever has not failed again this long after its retry delay has been given up. */
const FORGET_MS = 30_000;
/** How long the status shows the refusal of an operation that is not retried. */
const REFUSAL_MS = 5_000;

export class Retries {
  readonly #store: Store;
  readonly #failing = new Map<string, { failures: number; timer: Timer }>();
  #isClosed = false;

  constructor(store: Store) {
    this.#store = store;
  }

  failed(source: string, error: unknown): void {
    if (this.#isClosed) return;
    const { failures = 0, timer } = this.#failing.get(source) ?? {};
    clearTimeout(timer);
    const forgetMs = FORGET_MS + asChatError(error).retryAfterMs;
    this.#failing.set(source, { failures: failures + 1, timer: startTimer(() => this.ended(source), forgetMs) });
    if (failures + 1 >= VISIBLE_FAILURES) this.#store.set(FAULTS, `retry ${source}`, errorRow(error));
  }

  /** Shows a refusal that no caller awaits. Nothing is left to do about it, so it clears by itself. */
  refused(error: unknown): void {
    if (this.#isClosed) return;
    this.ended("refusal");
    this.#failing.set("refusal", { failures: 1, timer: startTimer(() => this.ended("refusal"), REFUSAL_MS) });
    this.#store.set(FAULTS, "retry refusal", errorRow(error));
  }

  ended(source: string): void {
    clearTimeout(this.#failing.get(source)?.timer);
    if (this.#failing.delete(source)) this.#store.set(FAULTS, `retry ${source}`, undefined);
  }

  close(): void {
    this.#isClosed = true;
    for (const source of this.#failing.keys()) this.ended(source);
  }
}
