import { randomBytes } from "node:crypto";

import { create, type DescMessage, type DescMethodUnary, isMessage, type MessageShape } from "@bufbuild/protobuf";
import {
  DurationSchema,
  durationFromMs,
  durationMs,
  MethodOptions_IdempotencyLevel as Level,
} from "@bufbuild/protobuf/wkt";

import { expiredError, KvraftError, rpcError, withoutOutcome } from "./errors.js";
import { RequestIdSchema } from "./gen/kvraft/v1/common_pb.js";
import { UploadContactsRequestSchema } from "./gen/kvraft/v1/contact_pb.js";
import {
  BatchSendMessagesResponseSchema,
  LeaseMessagesRequestSchema,
  SendMessageRequestSchema,
} from "./gen/kvraft/v1/message_pb.js";
import { RevokeSessionsRequestSchema } from "./gen/kvraft/v1/session_pb.js";
import type { Node } from "./node.js";
import type { Nodes } from "./nodes.js";
import { anyOf } from "./waiting.js";

/** The longest wait that a node accepts. */
const WAIT_MS_MAX = 60_000;

/** A call's timeout in milliseconds and its cancellation signal. */
export interface Limits {
  signal?: AbortSignal | undefined;
  timeoutMs?: number | undefined;
}

/** Performs a unary RPC, with retries and failover where they are safe. Throws KvraftError. */
export async function invoke<I extends DescMessage, O extends DescMessage>(
  nodes: Nodes,
  method: DescMethodUnary<I, O>,
  original: MessageShape<I>,
  { signal, timeoutMs = nodes.timeoutMs + waitOf(original) }: Limits,
  headers?: ConstructorParameters<typeof Headers>[0],
): Promise<MessageShape<O>> {
  let request = original;
  const waitEnd = performance.now() + waitOf(request);
  const deadline = performance.now() + timeoutMs;
  const isOver = (): boolean => signal?.aborted || performance.now() >= deadline;
  const isIdempotent = method.idempotency !== Level.IDEMPOTENCY_UNKNOWN || hasRequestId(request);
  const backOff = nodes.newBackoff();
  let last: KvraftError | undefined;
  let maybeApplied = false;
  while (!isOver()) {
    let at: Node | undefined;
    let release: (() => void) | undefined;
    try {
      at = isEphemeral(request) ? await nodes.findLeader(signal) : nodes.current;
      const leftMs = deadline - performance.now();
      // An idempotent call reserves half of the time beyond its wait for a retry at another node.
      const sharedMs = Math.min(leftMs, (leftMs + waitOf(request)) / 2);
      const attemptMs = Math.ceil(isIdempotent && nodes.endpointNodes.length > 1 ? sharedMs : leftMs);
      const sent = (isEphemeral(request) && nodes.relayHeaders(at, headers)) || headers;
      let end = signal;
      if (waitOf(request)) {
        const stalled = new AbortController();
        release = nodes.stalls.watch(at, () => stalled.abort());
        end = anyOf(signal, stalled.signal);
      }
      const { message } = await at.transport.unary(method, end, Math.max(attemptMs, 1), sent, request);
      if (maybeApplied) markInDoubt(message);
      return message;
    } catch (error) {
      last = error instanceof KvraftError ? error : rpcError(error, at!.address);
    } finally {
      release?.();
    }
    maybeApplied ||= last.maybeApplied && method.idempotency !== Level.NO_SIDE_EFFECTS;
    if (at && last.repeats && !signal?.aborted) nodes.failOver(at); // even if this call ends
    if (isOver() && last.repeats) break;
    if (!last.repeats || (maybeApplied && !isIdempotent)) throw last.withMaybeApplied(maybeApplied);
    await backOff(signal, deadline);
    // The retry of a long poll has the rest of its wait, unless a request ID requires the same request.
    // That of LeaseMessages does not cover the wait.
    if (waitOf(request) && (!hasRequestId(request) || isLease(request))) {
      request = { ...request, wait: durationFromMs(Math.max(0, Math.floor(waitEnd - performance.now()))) };
    }
  }
  throw expiredError(signal, last, maybeApplied);
}

/** Returns how many milliseconds a node may hold the response to a request: 0 unless it is a long poll. */
export function waitOf(request: object): number {
  const wait = "wait" in request && isMessage(request.wait, DurationSchema) ? durationMs(request.wait) : 0;
  return Math.min(Math.max(0, wait), WAIT_MS_MAX);
}

/**
 * Gives an idempotency key to the writes that are not batched. The node may hold the response of a revocation or a
 * lease, and an upload of contacts takes several commands.
 */
export function withOwnKey<R extends object>(request: R): R {
  const isAlone = isMessage(request, RevokeSessionsRequestSchema) || isMessage(request, UploadContactsRequestSchema);
  if (!(isAlone || isLease(request)) || hasRequestId(request)) return request;
  return { ...request, requestId: create(RequestIdSchema, { idempotencyKey: randomBytes(16) }) };
}

function isLease(request: object): boolean {
  return isMessage(request, LeaseMessagesRequestSchema);
}

/** Whether the caller has set a request ID or an idempotency key. */
export function hasRequestId(request: object): boolean {
  return "requestId" in request && request.requestId !== undefined;
}

/** Whether the request sends an unstored message, which only the leader can deliver. */
export function isEphemeral(request: object): boolean {
  return isMessage(request, SendMessageRequestSchema) && request.ephemeral;
}

/** Marks the errors within the response to a retry: an earlier attempt may have been applied. */
function markInDoubt(response: unknown): void {
  if (!isMessage(response, BatchSendMessagesResponseSchema)) return;
  for (const { result } of response.results) {
    if (result.case !== "error") continue;
    result.value.metadata.applied = "unknown";
    result.value.message = withoutOutcome(result.value.message);
  }
}
