import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";

import { failed, KvraftError, late, told } from "./errors.js";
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

/** A node says something every 20 seconds. */
const SILENCE_MS = 30_000;
/** So long a node without a leader may take to bring something. */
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
  const watching = new Watching(create(WatchCreateSchema, keys));
  const compacted = new Set<Node>();
  let pause = nodes.pacing();
  let until = performance.now() + nodes.timeoutMs;
  for (;;) {
    const at = nodes.current;
    let failure: KvraftError;
    try {
      failure = yield* watching.follow(nodes, at, signal);
    } catch (error) {
      failure = failed(error, at.address).having(false);
    }
    if (signal?.aborted) throw late(signal, undefined, false);
    if (watching.hasServed) {
      watching.hasServed = false;
      pause = nodes.pacing();
      until = performance.now() + nodes.timeoutMs;
      compacted.clear();
    }
    if (failure.reason === "COMPACTED") compacted.add(at);
    if (!failure.repeats || performance.now() > until || compacted.size === nodes.given.length) throw failure;
    nodes.leave(at);
    await pause(signal);
  }
}

/** How far a watch has come. */
class Watching {
  /** The first revision that was not given yet; 0: whatever comes next. */
  #next: bigint;
  /** Of a revision of which more is to come. */
  #events: Event[] = [];
  /** Whether a node that follows a leader has said something. */
  hasServed = false;

  constructor(private readonly keys: WatchCreate) {
    this.#next = keys.startRevision;
  }

  /** Gives what one node brings, until that fails. Returns why, or throws what gRPC says. */
  async *follow(nodes: Nodes, at: Node, signal?: AbortSignal): AsyncGenerator<Revision, KvraftError> {
    const left = new AbortController();
    let timer = setTimeout(() => left.abort(), SILENCE_MS);
    const request = {
      case: "create",
      value: { ...this.keys, watchId: 1n, startRevision: this.#next, progressNotify: true },
    } as const;
    this.#events = [];
    const release = nodes.stalls.watch(at, () => left.abort());
    try {
      const responses = at.kv.watch(only({ request }), { signal: anyOf(left.signal, signal) });
      for await (const response of responses) {
        clearTimeout(timer);
        if (response.canceled) return ofWatch(response.canceled, at.address);
        const follows = response.header!.leaderId !== 0n;
        this.hasServed ||= follows;
        yield* this.#take(response);
        timer = setTimeout(() => left.abort(), follows ? SILENCE_MS : LEADERLESS_MS);
      }
      return new KvraftError("CONNECTION_LOST", `${at.address}: the watch ended`);
    } finally {
      release();
      clearTimeout(timer);
      left.abort();
    }
  }

  /** Gives the revisions that are whole now. */
  *#take({ header, created, events, fragment }: WatchResponse): Generator<Revision> {
    if (created && !this.#next) this.#next = header!.revision + 1n;
    for (const event of events) {
      if (this.#events[0] && this.#events[0].kv!.modRevision !== event.kv!.modRevision) yield this.#whole();
      this.#events.push(event);
    }
    if (fragment) return;
    if (this.#events.length) yield this.#whole();
    if (header!.revision >= this.#next) this.#next = header!.revision + 1n; // a node that is behind says less
  }

  #whole(): Revision {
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

function ofWatch({ reason, message, oldestRevision }: WatchCanceled, address: string): KvraftError {
  const oldest = reason === "COMPACTED" ? `; the oldest available revision is ${oldestRevision}` : "";
  return told({ code: Code.Aborted, reason, message: `${address}: ${message}${oldest}` });
}
