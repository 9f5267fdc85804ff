import type { Call } from "./batch.js";

/**
 * Keeps write batches useful when the client has more calls than the cluster can apply. The oldest call of a long queue
 * is about to time out, and a node applies only the start of a batch of expensive commands.
 */
export class BatchLimits {
  callsMax = Number.POSITIVE_INFINITY;
  /** The shorter of the last two latencies, so that an election does not count. */
  #latencyMs = 0;
  #lastMs = 0;

  /** Adapts to a response, in which `resent` commands have failed with TOO_MUCH_WORK. */
  note(executed: number, resent: number, tookMs: number): void {
    this.#latencyMs = Math.min(tookMs, this.#lastMs);
    this.#lastMs = tookMs;
    this.callsMax = resent ? Math.max(1, executed) : Math.max(this.callsMax, Math.floor(1.25 * executed) + 1);
  }

  /** Adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue. */
  noteOverload(calls: number): void {
    this.callsMax = Math.max(1, Math.floor(calls / 2));
  }

  /** Whether a queued write would probably time out in flight. It is then left to time out. */
  isLate(call: Call, now: number): boolean {
    return "command" in call.part && call.deadline - now < Math.min(3 * this.#latencyMs, call.timeoutMs / 2);
  }
}
