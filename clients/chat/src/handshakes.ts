// Decides when to replace a handshake that a proxy may have sent to a crashed gateway.
//
// A second one cannot run beside it, because a browser connects only one WebSocket to a host at a time (RFC 6455, 4.1).

const LIMIT_MIN_MS = 1_000;
/** A handshake is overdue after this multiple of the time that the last one took. */
const LIMIT_FACTOR = 3;
/** The network may have become slow, or the gateways busy. Later handshakes therefore get their full time. */
const REPLACEMENTS_MAX = 2;

export class Handshakes {
  /** Unset until a handshake has completed on this network. */
  #limitMs: number | undefined;
  #replacements = 0;

  /** After this time, the next handshake is to be replaced. Unset: never. */
  get limitMs(): number | undefined {
    if (this.#limitMs === undefined || this.#replacements >= REPLACEMENTS_MAX) return undefined;
    return this.#limitMs * 2 ** this.#replacements;
  }

  noteCompleted(durationMs: number): void {
    this.#limitMs = Math.max(LIMIT_MIN_MS, LIMIT_FACTOR * durationMs);
    this.#replacements = 0;
  }

  noteReplaced(): void {
    this.#replacements++;
  }

  noteNewNetwork(): void {
    this.#limitMs = undefined;
  }
}
