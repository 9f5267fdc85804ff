import { setTimeout } from "node:timers/promises";

import { create, isMessage, type Message } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";

import { KvraftError } from "./errors.js";
import { UpdateQuotasRequestSchema } from "./gen/kvraft/v1/admin_pb.js";
import { ClusterService, StatusRequestSchema } from "./gen/kvraft/v1/cluster_pb.js";
import { CreateGroupRequestSchema } from "./gen/kvraft/v1/group_pb.js";
import { BatchWriteRequestSchema, type PutRequest, TxnRequestSchema } from "./gen/kvraft/v1/kv_pb.js";
import { PurgeQueueRequestSchema } from "./gen/kvraft/v1/message_pb.js";
import { invoke, type Limits } from "./invoke.js";
import type { Nodes } from "./nodes.js";

/** The feature level of the fields that a node of release 0.9.0 does not know. */
const LEVEL = 9;
/** What a new node reports until it has learned the cluster's level. */
const UNKNOWN_LEVEL = 1;
const POLL_MS = 50;

/** Refuses the requests that need `LEVEL` until the cluster has reached it. No older node can run from then on. */
export class LevelCheck {
  #isReached = false;

  /** Whether a request must pass `require` before it is sent. */
  concerns(request: Message): boolean {
    return !this.#isReached && needsLevel(request);
  }

  /** Asks a node for the level, and throws if it is too low. */
  async require(nodes: Nodes, limits: Limits): Promise<void> {
    const endMs = performance.now() + (limits.timeoutMs ?? nodes.timeoutMs);
    for (;;) {
      const { featureLevel } = await invoke(nodes, ClusterService.method.status, create(StatusRequestSchema), limits);
      this.#isReached ||= featureLevel >= LEVEL;
      if (this.#isReached) return;
      if (featureLevel > UNKNOWN_LEVEL) {
        const message = `the request needs feature level ${LEVEL}, and the cluster is at ${featureLevel}; upgrade it`;
        throw new KvraftError("FEATURE_LEVEL", message, { code: Code.FailedPrecondition });
      }
      if (performance.now() >= endMs) {
        throw new KvraftError("NO_LEADER", "the cluster has not elected its first leader", { code: Code.Unavailable });
      }
      await setTimeout(POLL_MS);
    }
  }
}

/** Whether a request, or a part of it, has a field of `LEVEL`. */
function needsLevel(request: Message | undefined): boolean {
  if (!request) return false;
  const { owner, ttl, keepExpiry } = request as Partial<PutRequest>;
  const isPut = keepExpiry !== undefined; // a message has a `ttl` too
  if (owner !== undefined || keepExpiry || (isPut && ttl)) return true;
  if (isMessage(request, CreateGroupRequestSchema)) {
    // 0.9.0 itself refuses one that lists the owner.
    return Boolean(request.group?.broadcast) && !request.memberIds.includes(request.ownerId);
  }
  if (isMessage(request, PurgeQueueRequestSchema)) return Boolean(request.beforeSeq || request.throughRevision);
  if (isMessage(request, UpdateQuotasRequestSchema)) {
    return request.evictHistory !== undefined || Boolean(request.historyRetention || request.backlogJobs);
  }
  if (isMessage(request, BatchWriteRequestSchema)) {
    return request.operations.some((each) => needsLevel(each.operation.value));
  }
  if (!isMessage(request, TxnRequestSchema)) return false;
  return [...request.success, ...request.failure].some((each) => needsLevel(each.operation.value));
}
