// The queue cursor. `Hello.earlier_seqs` defines its jumps.
import { QUEUE_CURSOR } from "./records.js";
import type { Store } from "./store.js";

const JUMP = 1_000_000;
const EARLIER_MAX = 16;

/** Moves the cursor, and records where a jump began: a later restore may bring back the messages in between. */
export function moveCursor(store: Store, deviceRevision: number, seq: number): void {
  const { seq: before = 0, earlier: known = [] } = store.get(QUEUE_CURSOR) ?? {};
  const earlier = Math.abs(seq - before) > JUMP ? [...known, before].slice(-EARLIER_MAX) : known;
  store.set(QUEUE_CURSOR, "", { deviceRevision, seq, ...(earlier.length ? { earlier } : {}) });
}
