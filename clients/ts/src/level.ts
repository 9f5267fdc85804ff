import { setTimeout } from "node:timers/promises";

import { create, isMessage, type Message } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";

import { KvraftError } from "./errors.js";
import { ClusterService, StatusRequestSchema } from "./gen/kvraft/v1/cluster_pb.js";
import { BatchWriteRequestSchema, type PutRequest, TxnRequestSchema } from "./gen/kvraft/v1/kv_pb.js";
import { invoke, type Limits } from "./invoke.js";
import type { Nodes } from "./nodes.js";

/** The feature level of `owner`, `ttl` and `keepExpiry`. A node of release 0.9.0 would ignore them. */
const KEY_LEVEL = 9;
/** What a new node reports until it has learned the cluster's level. */
const UNKNOWN_LEVEL = 1;
const POLL_MS = 50;

/** Refuses the requests that need `KEY_LEVEL` until the cluster has reached it. No older node can run from then on. */
export class LevelCheck {
  #isReached = false;

  /** Whether a request must pass `require` before it is sent. */
  concerns(request: Message): boolean {
    return !this.#isReached && needsKeyLevel(request);
  }

  /** Asks a node for the level, and throws if it is too low. */
  async require(nodes: Nodes, limits: Limits): Promise<void> {
    const endMs = performance.now() + (limits.timeoutMs ?? nodes.timeoutMs);
    for (;;) {
      const { featureLevel } = await invoke(nodes, ClusterService.method.status, create(StatusRequestSchema), limits);
      this.#isReached ||= featureLevel >= KEY_LEVEL;
      if (this.#isReached) return;
      if (featureLevel > UNKNOWN_LEVEL) {
        const message = `owner, ttl and keepExpiry need feature level ${KEY_LEVEL}, and the cluster is at ${featureLevel}`;
        throw new KvraftError("FEATURE_LEVEL", message, { code: Code.FailedPrecondition });
      }
      if (performance.now() >= endMs) {
        throw new KvraftError("NO_LEADER", "the cluster has not elected its first leader", { code: Code.Unavailable });
      }
      await setTimeout(POLL_MS);
    }
  }
}

/** Whether a request, or a part of it, has a field of `KEY_LEVEL`. */
function needsKeyLevel(request: Message | undefined): boolean {
  if (!request) return false;
  const { owner, ttl, keepExpiry } = request as Partial<PutRequest>;
  const isPut = keepExpiry !== undefined; // a message has a `ttl` too
  if (owner !== undefined || keepExpiry || (isPut && ttl)) return true;
  if (isMessage(request, BatchWriteRequestSchema)) {
    return request.operations.some((each) => needsKeyLevel(each.operation.value));
  }
  if (!isMessage(request, TxnRequestSchema)) return false;
  return [...request.success, ...request.failure].some((each) => needsKeyLevel(each.operation.value));
}
