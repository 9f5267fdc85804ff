// Decides when to replace a handshake that a proxy may have sent to a crashed gateway.
//
// A second one cannot run beside it, because a browser connects only one WebSocket to a host at a time (RFC 6455, 4.1).
// It is therefore compared with the last handshake or, where that says nothing, with an HTTP request that overtakes it.
import { startTimer, type Timer } from "./async.js";

const LIMIT_MIN_MS = 1_000;
/** A handshake is overdue after this multiple of the time that the last one took. */
const LIMIT_FACTOR = 3;
/** The network may have become slow, or the gateways busy. Later handshakes therefore get their full time. */
const REPLACEMENTS_MAX = 2;
/** A probe may need only one of a handshake's round trips. */
const ROUND_TRIPS = 3;
/** A probe can reach the crashed gateway too, so several start, at these times after the handshake. */
const PROBE_DELAYS_MS = [1_000, 2_000, 3_000, 4_000, 6_000, 8_000];
/** Only this many handshakes in a row are probed, because WebSockets alone may be slow. */
const PROBED_MAX = 2;

export class Handshakes {
  readonly #probeUrl: string | undefined;
  /** Unset until a handshake has completed on this network. */
  #limitMs: number | undefined;
  #replacements = 0;
  #probed = 0;
  #timers: Timer[] = [];
  #probes: AbortController | undefined;

  /** Without a URL, there are no probes. */
  constructor(probeUrl: string | undefined) {
    this.#probeUrl = probeUrl;
  }

  /** A handshake has begun. Calls `replace` if it becomes overdue before `noteEnded` or `noteCompleted`. */
  watch(replace: () => void): void {
    const url = this.#probeUrl;
    if (this.#limitMs !== undefined && this.#replacements < REPLACEMENTS_MAX) {
      this.#after(this.#limitMs * 2 ** this.#replacements, () => {
        this.#replacements++;
        replace();
      });
    } else if (url && this.#probed < PROBED_MAX) {
      const startTime = Date.now();
      for (const delayMs of PROBE_DELAYS_MS) this.#after(delayMs, () => this.#probe(url, startTime, replace));
    }
  }

  noteCompleted(durationMs: number): void {
    this.noteEnded();
    this.#measure(durationMs);
    this.#probed = 0;
  }

  noteEnded(): void {
    for (const timer of this.#timers.splice(0)) clearTimeout(timer);
    if (this.#probes) this.#probed++;
    this.#probes?.abort();
    this.#probes = undefined;
  }

  noteNewNetwork(): void {
    this.noteEnded();
    this.#limitMs = undefined;
    this.#probed = 0;
  }

  #measure(durationMs: number): void {
    this.#limitMs = limitAfter(durationMs);
    this.#replacements = 0;
  }

  /** Any response shows how fast the network is. */
  async #probe(url: string, handshakeTime: number, replace: () => void): Promise<void> {
    this.#probes ??= new AbortController();
    const { signal } = this.#probes;
    const startTime = Date.now();
    const response = await fetch(url, { mode: "no-cors", cache: "no-store", signal }).catch(() => undefined);
    if (!response || signal.aborted) return;
    const durationMs = ROUND_TRIPS * (Date.now() - startTime);
    this.#after(handshakeTime + limitAfter(durationMs) - Date.now(), () => {
      this.#measure(durationMs);
      replace();
    });
  }

  #after(delayMs: number, action: () => void): void {
    this.#timers.push(startTimer(action, delayMs));
  }
}

function limitAfter(durationMs: number): number {
  return Math.max(LIMIT_MIN_MS, LIMIT_FACTOR * durationMs);
}
