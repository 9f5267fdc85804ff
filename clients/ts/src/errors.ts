import { durationMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";

import { ErrorInfoSchema, RetryInfoSchema } from "./gen/google/rpc/error_details_pb.js";
import type { PipelineError } from "./gen/kvraft/v1/pipeline_pb.js";
import { ACTIONS } from "./gen/reasons.js";

/**
 * Why a call failed: one of the reasons of the nodes (docs/reference/errors.md), or one of these.
 *
 * - `LEASE_LOST`: a lease has ended, or may have, and with it what it was needed for.
 * - `CLOSED`: the client is closed.
 * - `CANCELLED`: the caller's signal was aborted.
 * - `DEADLINE_EXCEEDED`: no answer came in time, and no node has said why.
 */
export type Reason = keyof typeof ACTIONS | "LEASE_LOST" | "CLOSED" | "CANCELLED" | "DEADLINE_EXCEEDED";

/** Says why a call failed, and whether it was applied. */
export class KvraftError extends Error {
  override readonly name = "KvraftError";
  /** Why. A node that is newer than this library may give reasons that it does not know. */
  readonly reason: Reason;
  /**
   * Of a write: whether it may have been applied, or may still be. If it is false, nothing was changed, and the write can
   * be made again.
   */
  readonly maybeApplied: boolean;
  /** What gRPC says of it. */
  readonly code: Code;
  /** How long the cluster wants to be left alone; 0 if it does not say. */
  readonly retryAfterMs: number;
  /** What happened, and where: the message without the rest. */
  readonly rawMessage: string;

  /** @internal */
  constructor(
    reason: Reason,
    rawMessage: string,
    { code = Code.Aborted, maybeApplied = false, retryAfterMs = 0, cause = undefined as unknown } = {},
  ) {
    const outcome = maybeApplied ? "the write may have been applied or may still be" : "nothing was applied";
    // Nodes say so by themselves.
    super(`${rawMessage}${rawMessage.includes(outcome) ? "" : `; ${outcome}`} [${reason}]`, { cause });
    this.reason = reason;
    this.rawMessage = rawMessage;
    this.code = code;
    this.maybeApplied = maybeApplied;
    this.retryAfterMs = retryAfterMs;
  }

  /** @internal The same failure where more, or less, is known of the outcome. */
  having(maybeApplied: boolean): KvraftError {
    return maybeApplied === this.maybeApplied
      ? this
      : new KvraftError(this.reason, this.rawMessage, { ...this, cause: this.cause, maybeApplied });
  }

  /** Whether another attempt may succeed. Of a reason that is newer than this library its code decides. */
  get repeats(): boolean {
    const action: string | undefined = ACTIONS[this.reason as keyof typeof ACTIONS];
    return action?.startsWith("repeat") ?? this.code === Code.Unavailable;
  }
}

/** No connection to a node could be made, so nothing was sent. */
export class ConnectFailure extends Error {}

/** Returns the error of an attempt at a node. Without a word of the node it is unknown what became of what was sent. */
export function failed(error: unknown, address: string): KvraftError {
  const said = ConnectError.from(error);
  const message = `${address}: ${said.rawMessage}`;
  const { code, cause } = said;
  const info = said.findDetails(ErrorInfoSchema).find((each) => each.domain === "kvraft");
  if (info) {
    const delay = said.findDetails(RetryInfoSchema)[0]?.retryDelay;
    const retryAfterMs = delay ? durationMs(delay) : 0;
    return new KvraftError(info.reason as Reason, message, {
      code,
      retryAfterMs,
      maybeApplied: info.metadata.applied !== "no",
    });
  }
  if (cause instanceof ConnectFailure)
    return new KvraftError("CONNECT_FAILED", message, { code: Code.Unavailable, cause });
  if (code === Code.Unimplemented) return new KvraftError("UNIMPLEMENTED", message, { code });
  if (said.rawMessage.includes("writeMaxBytes")) return new KvraftError("MESSAGE_TOO_LARGE", message, { code });
  return new KvraftError("CONNECTION_LOST", message, { code, cause, maybeApplied: true });
}

/** Whether a node refused a stream before reading any of it. */
export function isUnread(error: unknown): boolean {
  return ConnectError.from(error)
    .findDetails(ErrorInfoSchema)
    .some((each) => each.domain === "kvraft" && "unread" in each.metadata);
}

/** Returns the error that a stream tells of one of the things it carries. */
export function told(
  said: { code: number; reason: string; message: string },
  maybeApplied = false,
  retryAfterMs = 0,
): KvraftError {
  return new KvraftError(said.reason as Reason, said.message, { code: said.code, maybeApplied, retryAfterMs });
}

export function ofBatch(said: PipelineError): KvraftError {
  return told(said, said.maybeApplied, Number(said.retryAfterMs));
}

/** Returns the error of a call whose time is up, or that was cancelled. `last` is what went wrong before. */
export function late(
  signal: AbortSignal | undefined,
  last: KvraftError | undefined,
  maybeApplied: boolean,
): KvraftError {
  const because = last ? `: ${last.rawMessage}` : "";
  if (signal?.aborted) {
    return new KvraftError("CANCELLED", `the call was cancelled${because}`, {
      code: Code.Canceled,
      maybeApplied,
      cause: signal.reason,
    });
  }
  return new KvraftError(last?.reason ?? "DEADLINE_EXCEEDED", `no answer in time${because}`, {
    code: Code.DeadlineExceeded,
    maybeApplied,
    cause: last,
  });
}

export function closed(maybeApplied = false): KvraftError {
  return new KvraftError("CLOSED", "the client is closed", { code: Code.Canceled, maybeApplied });
}
