import { durationMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";

import { ErrorInfoSchema, RetryInfoSchema } from "./gen/google/rpc/error_details_pb.js";
import type { PipelineError } from "./gen/kvraft/v1/pipeline_pb.js";
import { ACTIONS } from "./gen/reasons.js";

/**
 * The cause of a failure: a server reason (docs/reference/errors.md) or one of the following.
 *
 * - `LEASE_LOST`: a required lease has or may have expired.
 * - `CLOSED`: the client is closed.
 * - `CANCELLED`: the caller's signal was aborted.
 */
export type Reason = keyof typeof ACTIONS | "LEASE_LOST" | "CLOSED" | "CANCELLED";

/** A failed call, with its reason and outcome. */
export class KvraftError extends Error {
  override readonly name = "KvraftError";
  /** The cause of the failure. A newer server may return reasons unknown to this library. */
  readonly reason: Reason;
  /**
   * Whether the write may have been applied, or still may be. If false, nothing changed and the write is safe
   * to retry.
   */
  readonly maybeApplied: boolean;
  /** The gRPC status code. */
  readonly code: Code;
  /** The server's suggested delay before a retry, in milliseconds, or 0 if there is none. */
  readonly retryAfterMs: number;
  /** The server's details, such as `missing_devices` and `extra_devices` with `DEVICE_LIST_STALE`. */
  readonly metadata: Readonly<Record<string, string>>;
  /** The description of the failure, without the reason and outcome. */
  readonly rawMessage: string;

  /** @internal */
  constructor(
    reason: Reason,
    rawMessage: string,
    { code = Code.Aborted, maybeApplied = false, retryAfterMs = 0, metadata = {}, cause = undefined as unknown } = {},
  ) {
    const outcome = maybeApplied ? "the write may have been applied or may still be" : "nothing was applied";
    const text = maybeApplied ? withoutOutcome(rawMessage) : rawMessage;
    // A node's message may already state the outcome.
    const isStated = text.includes(maybeApplied ? "may have been applied" : outcome);
    super(`${text}${isStated ? "" : `; ${outcome}`} [${reason}]`, { cause });
    this.reason = reason;
    this.rawMessage = rawMessage;
    this.code = code;
    this.maybeApplied = maybeApplied;
    this.retryAfterMs = retryAfterMs;
    this.metadata = metadata;
  }

  /** @internal Returns the same failure with another outcome. */
  withMaybeApplied(maybeApplied: boolean): KvraftError {
    return maybeApplied === this.maybeApplied
      ? this
      : new KvraftError(this.reason, this.rawMessage, { ...this, cause: this.cause, maybeApplied });
  }

  /** Whether a retry may succeed. For unknown reasons, the status code decides. */
  get repeats(): boolean {
    const action: string | undefined = ACTIONS[this.reason as keyof typeof ACTIONS];
    return action?.startsWith("repeat") ?? this.code === Code.Unavailable;
  }
}

/** Removes a node's claim that nothing was applied, which covers only one attempt. */
export function withoutOutcome(message: string): string {
  return message.replaceAll("; nothing was applied", "");
}

/** No connection to a node could be made, so nothing was sent. */
export class ConnectFailure extends Error {}

/** Converts the error of an RPC. A request that was sent may have been applied, unless the node reports otherwise. */
export function rpcError(error: unknown, address: string): KvraftError {
  const reported = ConnectError.from(error);
  const message = `${address}: ${reported.rawMessage}`;
  const { code, cause } = reported;
  const info = reported.findDetails(ErrorInfoSchema).find((each) => each.domain === "kvraft");
  if (info) {
    const delay = reported.findDetails(RetryInfoSchema)[0]?.retryDelay;
    const retryAfterMs = delay ? durationMs(delay) : 0;
    return new KvraftError(info.reason as Reason, message, {
      code,
      retryAfterMs,
      metadata: info.metadata,
      maybeApplied: info.metadata.applied !== "no",
    });
  }
  if (cause instanceof ConnectFailure)
    return new KvraftError("CONNECT_FAILED", message, { code: Code.Unavailable, cause });
  if (code === Code.Unimplemented) return new KvraftError("UNIMPLEMENTED", message, { code });
  if (reported.rawMessage.includes("writeMaxBytes")) return new KvraftError("MESSAGE_TOO_LARGE", message, { code });
  return new KvraftError("CONNECTION_LOST", message, { code, cause, maybeApplied: true });
}

/** Whether a node refused a stream before reading any of it. */
export function isUnread(error: unknown): boolean {
  return ConnectError.from(error)
    .findDetails(ErrorInfoSchema)
    .some((each) => each.domain === "kvraft" && "unread" in each.metadata);
}

/** Returns an error that a stream reported for one of its batches, attachments or watches. */
export function itemError(
  reported: { code: number; reason: string; message: string; metadata?: Record<string, string> },
  maybeApplied = false,
  retryAfterMs = 0,
): KvraftError {
  const { code, metadata = {} } = reported;
  return new KvraftError(reported.reason as Reason, reported.message, { code, maybeApplied, retryAfterMs, metadata });
}

export function batchError(reported: PipelineError): KvraftError {
  return itemError(reported, reported.maybeApplied, Number(reported.retryAfterMs));
}

/** Returns the error of a call that timed out or was canceled. `last` is the previous failure. */
export function expiredError(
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
  return new KvraftError(last?.reason ?? "DEADLINE_EXCEEDED", `timed out waiting for a response${because}`, {
    code: Code.DeadlineExceeded,
    maybeApplied,
    cause: last,
  });
}

export function closed(maybeApplied = false): KvraftError {
  return new KvraftError("CLOSED", "the client is closed", { code: Code.Canceled, maybeApplied });
}
