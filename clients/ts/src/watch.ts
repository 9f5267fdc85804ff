import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";

import { expiredError, itemError, KvraftError, rpcError } from "./errors.js";
import {
  type Event,
  type WatchCanceled,
  type WatchCreate,
  WatchCreateSchema,
  type WatchResponse,
} from "./gen/kvraft/v1/kv_pb.js";
import type { Node } from "./node.js";
import type { Nodes } from "./nodes.js";
import { anyOf } from "./waiting.js";

/** A node sends a progress notification every 20 seconds. */
const SILENCE_MS = 30_000;
/** The silence allowed for a node without a leader. */
const LEADERLESS_MS = 1_000;

/** The key range, start revision and event filters of a watch. */
export type WatchKeys = MessageInitShape<typeof WatchCreateSchema>;

/** One revision's changes to the watched keys, in order. */
export interface Revision {
  /** The revision. To resume a watch, set `startRevision` to this number plus 1. */
  revision: bigint;
  events: Event[];
}

export async function* watch(nodes: Nodes, keys: WatchKeys, signal?: AbortSignal): AsyncGenerator<Revision, never> {
  const state = new WatchState(create(WatchCreateSchema, keys));
  const compacted = new Set<Node>();
  let backOff = nodes.newBackoff();
  let deadline = performance.now() + nodes.timeoutMs;
  for (;;) {
    const at = nodes.current;
    let failure: KvraftError;
    try {
      failure = yield* state.follow(nodes, at, signal);
    } catch (error) {
      failure = rpcError(error, at.address).withMaybeApplied(false);
    }
    if (signal?.aborted) throw expiredError(signal, undefined, false);
    if (state.hasServed) {
      state.hasServed = false;
      backOff = nodes.newBackoff();
      deadline = performance.now() + nodes.timeoutMs;
      compacted.clear();
    }
    if (failure.reason === "COMPACTED") compacted.add(at);
    if (!failure.repeats || performance.now() > deadline || compacted.size === nodes.endpointNodes.length)
      throw failure;
    nodes.failOver(at);
    await backOff(signal);
  }
}

/** The progress of a watch across streams. */
class WatchState {
  /** The first revision not yet yielded; 0 starts at the next change. */
  #next: bigint;
  /** The events of an incomplete revision. */
  #events: Event[] = [];
  /** Whether a node that has a leader has responded. */
  hasServed = false;

  constructor(private readonly keys: WatchCreate) {
    this.#next = keys.startRevision;
  }

  /** Yields revisions from one node until its stream ends. Returns the cause, or throws the gRPC error. */
  async *follow(nodes: Nodes, at: Node, signal?: AbortSignal): AsyncGenerator<Revision, KvraftError> {
    const stop = new AbortController();
    let timer = setTimeout(() => stop.abort(), SILENCE_MS);
    const request = {
      case: "create",
      value: { ...this.keys, watchId: 1n, startRevision: this.#next, progressNotify: true },
    } as const;
    this.#events = [];
    const release = nodes.stalls.watch(at, () => stop.abort());
    try {
      const responses = at.kv.watch(only({ request }), { signal: anyOf(stop.signal, signal) });
      for await (const response of responses) {
        clearTimeout(timer);
        if (response.canceled) return watchError(response.canceled, at.address);
        const hasLeader = response.header!.leaderId !== 0n;
        this.hasServed ||= hasLeader;
        yield* this.#handleResponse(response);
        timer = setTimeout(() => stop.abort(), hasLeader ? SILENCE_MS : LEADERLESS_MS);
      }
      return new KvraftError("CONNECTION_LOST", `${at.address}: the watch ended`);
    } finally {
      release();
      clearTimeout(timer);
      stop.abort();
    }
  }

  /** Yields the revisions that a response completes. */
  *#handleResponse({ header, created, events, fragment }: WatchResponse): Generator<Revision> {
    if (created && !this.#next) this.#next = header!.revision + 1n;
    for (const event of events) {
      if (this.#events[0] && this.#events[0].kv!.modRevision !== event.kv!.modRevision) yield this.#flush();
      this.#events.push(event);
    }
    if (fragment) return;
    if (this.#events.length) yield this.#flush();
    if (header!.revision >= this.#next) this.#next = header!.revision + 1n; // a lagging node reports a lower one
  }

  #flush(): Revision {
    const events = this.#events;
    const revision = events[0]!.kv!.modRevision;
    this.#events = [];
    this.#next = revision + 1n;
    return { revision, events };
  }
}

async function* only<T>(value: T): AsyncGenerator<T> {
  yield value;
}

function watchError({ reason, message, oldestRevision }: WatchCanceled, address: string): KvraftError {
  const oldest = reason === "COMPACTED" ? `; the oldest available revision is ${oldestRevision}` : "";
  return itemError({ code: Code.Aborted, reason, message: `${address}: ${message}${oldest}` });
}
