// A value that is computed on demand, and whose subscribers are notified once per synchronous step.
import { notify } from "./async.js";
import type { Observable } from "./types.js";

/** Whether two values are equal to a depth of nesting, below which they must be identical. */
function isEqual(a: unknown, b: unknown, depth: number): boolean {
  if (a === b) return true;
  if (!depth || !a || !b || typeof a !== "object" || typeof b !== "object") return false;
  const entries = Object.entries(a);
  const isSame = ([name, value]: [string, unknown]) => isEqual(value, (b as Record<string, unknown>)[name], depth - 1);
  return entries.length === Object.keys(b).length && entries.every(isSame);
}

export class Derived<T> implements Observable<T> {
  readonly #compute: () => T;
  readonly #depth: number;
  readonly #onDemand: ((isObserved: boolean) => void) | undefined;
  readonly #subscribers = new Set<{ listener: (value: T) => void; seen: T }>();
  #value: T | undefined;
  #isStale = true;
  #isScheduled = false;

  /** A value that equals the last to `depth` is no change. `onDemand` reports the first and the last subscriber. */
  constructor(compute: () => T, depth: number, onDemand?: (isObserved: boolean) => void) {
    this.#compute = compute;
    this.#depth = depth;
    this.#onDemand = onDemand;
  }

  readonly get = (): T => {
    if (this.#isStale) {
      const value = this.#compute();
      this.#isStale = false;
      if (!isEqual(value, this.#value, this.#depth)) this.#value = value;
    }
    return this.#value as T;
  };

  readonly subscribe = (listener: (value: T) => void): (() => void) => {
    const subscriber = { listener, seen: this.get() };
    this.#subscribers.add(subscriber);
    if (this.#subscribers.size === 1) this.#onDemand?.(true);
    notify(listener, subscriber.seen);
    return () => {
      if (this.#subscribers.delete(subscriber) && !this.#subscribers.size) this.#onDemand?.(false);
    };
  };

  invalidate(): void {
    this.#isStale = true;
    if (this.#isScheduled || !this.#subscribers.size) return;
    this.#isScheduled = true;
    Promise.resolve().then(() => {
      this.#isScheduled = false;
      for (const subscriber of this.#subscribers) {
        if (subscriber.seen === this.get()) continue;
        subscriber.seen = this.get();
        notify(subscriber.listener, subscriber.seen);
      }
    });
  }
}
