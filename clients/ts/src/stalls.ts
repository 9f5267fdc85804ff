import type { Node } from "./node.js";
import { sleep } from "./waiting.js";

const INTERVAL_MS = 1_500;
const PROBE_MS = 5_000;
/** If a probe takes longer, the other nodes are probed too. */
const SUSPECT_MS = 500;
/** The node's remaining time to respond once another has responded, plus the round trips of a new connection. */
const CONFIRM_MS = 1_000;

/**
 * Detects a stalled node: one that cannot serve a linearizable read while another node can. Its streams look idle, and
 * share one probe.
 */
export class Stalls {
  readonly #monitors = new Map<Node, { streams: Set<() => void>; over: AbortController }>();

  constructor(
    private readonly endpointNodes: readonly Node[],
    private readonly connect: (address: string) => Node,
  ) {}

  close(): void {
    for (const { over } of this.#monitors.values()) over.abort();
  }

  /** Calls `interrupt` whenever a node is found stalled, until the returned function is called. */
  watch(at: Node, interrupt: () => void): () => void {
    const { streams, over } = this.#monitors.get(at) ?? { streams: new Set<() => void>(), over: new AbortController() };
    const others = this.endpointNodes.filter((each) => each !== at);
    const schedule = (): void => {
      setTimeout(async () => {
        if (over.signal.aborted) return;
        if (await this.#isStalled(at, others, over.signal)) for (const each of streams) each();
        schedule();
      }, INTERVAL_MS).unref();
    };
    if (!streams.size && others.length) schedule();
    this.#monitors.set(at, { streams: streams.add(interrupt), over });
    return () => {
      streams.delete(interrupt);
      if (streams.size) return;
      over.abort();
      this.#monitors.delete(at);
    };
  }

  /** Probes a node, and compares it with the others if it is slow. */
  async #isStalled(at: Node, others: Node[], over: AbortSignal): Promise<boolean> {
    const ended = new AbortController();
    const { signal } = ended;
    const end = (): void => ended.abort();
    let fresh: Node | undefined;
    over.addEventListener("abort", end);
    at.read(PROBE_MS, signal).then(end, () => undefined);
    try {
      await sleep(SUSPECT_MS, signal);
      if (signal.aborted) return false;
      const roundTripMs = await Promise.any(others.map((each) => roundTripOf(each, signal)));
      // On a slow link, the first probe may only be waiting behind a large message.
      fresh = this.connect(at.address);
      fresh.read(PROBE_MS, signal).then(end, () => undefined);
      await sleep(CONFIRM_MS + 4 * roundTripMs, signal);
      return !signal.aborted;
    } catch {
      return false; // no node can serve
    } finally {
      over.removeEventListener("abort", end);
      end();
      fresh?.close();
    }
  }
}

/** Returns the latency of a healthy node. The first probe may wait for a connection or an election. */
async function roundTripOf(node: Node, signal: AbortSignal): Promise<number> {
  await node.read(PROBE_MS, signal);
  const start = performance.now();
  await node.read(PROBE_MS, signal);
  return performance.now() - start;
}
