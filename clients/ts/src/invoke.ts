import { randomBytes } from "node:crypto";

import { create, type DescMessage, type DescMethodUnary, isMessage, type MessageShape } from "@bufbuild/protobuf";
import {
  DurationSchema,
  durationFromMs,
  durationMs,
  MethodOptions_IdempotencyLevel as Level,
} from "@bufbuild/protobuf/wkt";

import { failed, KvraftError, late, withoutOutcome } from "./errors.js";
import { RequestIdSchema } from "./gen/kvraft/v1/common_pb.js";
import { BatchSendMessagesResponseSchema, SendMessageRequestSchema } from "./gen/kvraft/v1/message_pb.js";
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

/** Makes a unary call, at one node after the other, until it is answered or may not be repeated. Throws KvraftError. */
export async function invoke<I extends DescMessage, O extends DescMessage>(
  nodes: Nodes,
  method: DescMethodUnary<I, O>,
  given: MessageShape<I>,
  { signal, timeoutMs = nodes.timeoutMs + waitOf(given) }: Limits,
  headers?: ConstructorParameters<typeof Headers>[0],
): Promise<MessageShape<O>> {
  let request = given;
  const waitEnd = performance.now() + waitOf(request);
  const until = performance.now() + timeoutMs;
  const isOver = (): boolean => signal?.aborted || performance.now() >= until;
  const isRepeatable = method.idempotency !== Level.IDEMPOTENCY_UNKNOWN || isNumbered(request);
  const pause = nodes.pacing();
  let last: KvraftError | undefined;
  let maybeApplied = false;
  while (!isOver()) {
    let at: Node | undefined;
    let release: (() => void) | undefined;
    try {
      at = isEphemeral(request) ? await nodes.find(signal) : nodes.current;
      const leftMs = until - performance.now();
      // Time for another node, if that may be asked.
      const sharedMs = Math.min(leftMs, (leftMs + waitOf(request)) / 2);
      const attemptMs = Math.ceil(isRepeatable && nodes.given.length > 1 ? sharedMs : leftMs);
      const sent = (isEphemeral(request) && nodes.relayHeaders(at, headers)) || headers;
      let end = signal;
      if (waitOf(request)) {
        const stalled = new AbortController();
        release = nodes.stalls.watch(at, () => stalled.abort());
        end = anyOf(signal, stalled.signal);
      }
      const { message } = await at.transport.unary(method, end, Math.max(attemptMs, 1), sent, request);
      if (maybeApplied) doubtResults(message);
      return message;
    } catch (error) {
      last = error instanceof KvraftError ? error : failed(error, at!.address);
    } finally {
      release?.();
    }
    maybeApplied ||= last.maybeApplied && method.idempotency !== Level.NO_SIDE_EFFECTS;
    if (at && last.repeats && !signal?.aborted) nodes.leave(at); // also for the next call, if this one ends
    if (isOver() && last.repeats) break;
    if (!last.repeats || (maybeApplied && !isRepeatable)) throw last.having(maybeApplied);
    await pause(signal, until);
    // The retry of a long poll has the rest of its wait, unless a request ID requires the same request.
    if (waitOf(request) && !isNumbered(request)) {
      request = { ...request, wait: durationFromMs(Math.max(0, Math.floor(waitEnd - performance.now()))) };
    }
  }
  throw late(signal, last, maybeApplied);
}

/** Returns how many milliseconds a node may hold the response to a request: 0 unless it is a long poll. */
export function waitOf(request: object): number {
  const wait = "wait" in request && isMessage(request.wait, DurationSchema) ? durationMs(request.wait) : 0;
  return Math.min(Math.max(0, wait), WAIT_MS_MAX);
}

/** Keeps RevokeSessions out of batches by giving it an idempotency key: the node may hold its response for a second. */
export function withOwnKey<R extends object>(request: R): R {
  if (!isMessage(request, RevokeSessionsRequestSchema) || isNumbered(request)) return request;
  return { ...request, requestId: create(RequestIdSchema, { idempotencyKey: randomBytes(16) }) };
}

/** Whether the caller has given the request a number or a key of its own. */
export function isNumbered(request: object): boolean {
  return "requestId" in request && request.requestId !== undefined;
}

/** Whether the request is for the leader alone: a message that is stored nowhere. */
export function isEphemeral(request: object): boolean {
  return isMessage(request, SendMessageRequestSchema) && request.ephemeral;
}

/** Marks the errors within the response to a retry: an earlier attempt may have been applied. */
function doubtResults(response: unknown): void {
  if (!isMessage(response, BatchSendMessagesResponseSchema)) return;
  for (const { result } of response.results) {
    if (result.case !== "error") continue;
    result.value.metadata.applied = "unknown";
    result.value.message = withoutOutcome(result.value.message);
  }
}
