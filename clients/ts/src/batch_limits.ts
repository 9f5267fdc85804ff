import type { Call } from "./batch.js";

/**
 * Keeps separate limits for timeouts that differ by a factor of 2. A short timeout can expire on an idle node, so its
 * expiry is no evidence about a longer one.
 */
export class LimitsByTimeout {
  readonly #limits = new Map<number, BatchLimits>();

  /** Returns the limits of a batch that begins with this call. */
  of(first: Call): BatchLimits {
    const key = Math.floor(Math.log2(Math.max(1, first.timeoutMs)));
    if (!this.#limits.has(key)) this.#limits.set(key, new BatchLimits());
    return this.#limits.get(key)!;
  }
}

/**
 * Keeps write batches useful when the client has more calls than the cluster can apply. The oldest call of a long queue
 * is about to time out, and a node applies only the start of a batch of expensive commands.
 */
class BatchLimits {
  callsMax = Number.POSITIVE_INFINITY;
  /** The shorter of the last two latencies, so that an election does not count. */
  #latencyMs = 0;
  #lastMs = 0;
  /** Set from an OVERLOADED error until the queue fits in one batch. */
  #isOverloaded = false;

  /** Adapts to a response, in which `resent` commands have failed with TOO_MUCH_WORK. */
  note(executed: number, resent: number, elapsedMs: number): void {
    this.#latencyMs = Math.min(elapsedMs, this.#lastMs);
    this.#lastMs = elapsedMs;
    this.callsMax = resent ? Math.max(1, executed) : Math.max(this.callsMax, Math.floor(1.25 * executed) + 1);
  }

  /** Adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue. */
  noteOverload(calls: number): void {
    this.callsMax = Math.max(1, Math.floor(calls / 2));
    this.#isOverloaded = true;
  }

  /**
   * Adapts to a batch whose calls have all timed out. A node may still be working on it. Such a batch gives no latency
   * sample, so the estimate backs off until a response arrives in time.
   */
  noteTimeout(calls: number): void {
    this.callsMax = Math.max(1, Math.floor(calls / 4));
    this.#latencyMs = Math.min(Math.max(10, 2 * this.#latencyMs), 60_000);
    this.#lastMs = Math.max(this.#lastMs, this.#latencyMs);
  }

  /**
   * Removes and counts the oldest writes that would probably time out in flight, or be refused. They are left to time
   * out. The last batch of a queue is always sent.
   */
  dropLate(queue: Call[], sizeMax: number): number {
    this.#isOverloaded &&= queue.length > sizeMax;
    const now = performance.now();
    const isKept = ({ deadline, timeoutMs }: Call, index: number): boolean =>
      queue.length - index <= sizeMax ||
      deadline - now >= (this.#isOverloaded ? 0.75 * timeoutMs : Math.min(3 * this.#latencyMs, timeoutMs / 2));
    return queue.splice(0, queue.findIndex(isKept)).length;
  }
}
