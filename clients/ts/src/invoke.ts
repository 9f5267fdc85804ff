import { randomBytes } from "node:crypto";

import { create, type DescMessage, type DescMethodUnary, isMessage, type MessageShape } from "@bufbuild/protobuf";
import { MethodOptions_IdempotencyLevel as Level } from "@bufbuild/protobuf/wkt";

import { failed, KvraftError, late } from "./errors.js";
import { RequestIdSchema } from "./gen/kvraft/v1/common_pb.js";
import { SendMessageRequestSchema } from "./gen/kvraft/v1/message_pb.js";
import { RevokeSessionsRequestSchema } from "./gen/kvraft/v1/session_pb.js";
import type { Node } from "./node.js";
import type { Nodes } from "./nodes.js";

/** A call's timeout in milliseconds and its cancellation signal. */
export interface Limits {
  signal?: AbortSignal | undefined;
  timeoutMs?: number | undefined;
}

/** Makes a unary call, at one node after the other, until it is answered or may not be repeated. Throws KvraftError. */
export async function invoke<I extends DescMessage, O extends DescMessage>(
  nodes: Nodes,
  method: DescMethodUnary<I, O>,
  request: MessageShape<I>,
  { signal, timeoutMs = nodes.timeoutMs }: Limits,
  headers?: ConstructorParameters<typeof Headers>[0],
): Promise<MessageShape<O>> {
  const until = performance.now() + timeoutMs;
  const isOver = (): boolean => signal?.aborted || performance.now() >= until;
  const isRepeatable = method.idempotency !== Level.IDEMPOTENCY_UNKNOWN || isNumbered(request);
  const pause = nodes.pacing();
  let last: KvraftError | undefined;
  let maybeApplied = false;
  while (!isOver()) {
    let at: Node | undefined;
    try {
      at = isEphemeral(request) ? await nodes.find(signal) : nodes.current;
      const leftMs = until - performance.now();
      // Time for another node, if that may be asked.
      const attemptMs = Math.ceil(isRepeatable && nodes.given.length > 1 ? leftMs / 2 : leftMs);
      return (await at.transport.unary(method, signal, Math.max(attemptMs, 1), headers, request)).message;
    } catch (error) {
      last = error instanceof KvraftError ? error : failed(error, at!.address);
    }
    maybeApplied ||= last.maybeApplied && method.idempotency !== Level.NO_SIDE_EFFECTS;
    if (isOver() && last.repeats) break;
    if (!last.repeats || (maybeApplied && !isRepeatable)) throw last.having(maybeApplied);
    if (at) nodes.leave(at);
    await pause(signal, until);
  }
  throw late(signal, last, maybeApplied);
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
