import { create } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import type { Part } from "./calls.js";
import type { KvraftError } from "./errors.js";
import type { RequestId, ResponseHeader } from "./gen/kvraft/v1/common_pb.js";
import {
  type PipelineError,
  type PipelineRequest,
  PipelineRequestSchema,
  type ReadBatch,
  ReadBatchSchema,
  type ReadResult,
  type WriteBatch,
  WriteBatchSchema,
  type WriteResult,
} from "./gen/kvraft/v1/pipeline_pb.js";

export type Kind = "writes" | "reads";

/** A read or write that is sent in a batch, and the callbacks that complete it. */
export interface Call {
  readonly part: Part;
  readonly sizeBytes: number;
  readonly timeoutMs: number;
  /** In terms of `performance.now`. */
  readonly deadline: number;
  /** The batch in flight that holds this call. */
  batch: Batch | undefined;
  /** Whether the caller has its result or has stopped waiting. */
  isFinished: boolean;
  /** Whether its batch has ended without settling an attempt that may have been applied. */
  isInDoubt: boolean;
  complete(header: ResponseHeader, result: WriteResult | ReadResult): void;
  fail(error: KvraftError): void;
}

/** Reads or writes that are sent in one request. */
export class Batch {
  readonly kind: Kind;
  readonly request: PipelineRequest;
  /** Writes only: whether any attempt may have been applied, or may still be. */
  maybeApplied = false;
  /** Whether an attempt before the latest one may have been applied. */
  maybeAppliedBefore = false;
  /** Whether it waits for an unavailable cell. It then does not hold back further batches. */
  isStalled = false;
  sentAt = 0;

  constructor(
    tag: bigint,
    readonly calls: readonly Call[],
    /** Writes only: deduplicates retries of the batch. */
    readonly requestId?: RequestId,
  ) {
    this.kind = requestId ? "writes" : "reads";
    this.request = create(PipelineRequestSchema, {
      tag,
      batch: requestId
        ? { case: "writes", value: writesOf(calls, requestId) }
        : { case: "reads", value: readsOf(calls) },
    });
    for (const call of calls) call.batch = this;
  }

  /** Records an attempt of a write batch, and sets its timeout from the latest deadline of its calls. */
  send(droppedWrites: number): void {
    this.request.droppedWrites = droppedWrites;
    this.maybeApplied = true;
    this.sentAt = performance.now();
    const leftMs = Math.max(1, ...this.calls.map((each) => each.deadline - this.sentAt));
    this.request.timeoutMs = Math.min(Math.floor(leftMs), 2 ** 32 - 1);
  }
}

/** The commands are already encoded, so they are attached as raw bytes of the `commands` field. */
function writesOf(calls: readonly Call[], requestId: RequestId): WriteBatch {
  const batch = create(WriteBatchSchema, { requestId, allowPartial: true, allowInterim: true, tracksAttempts: true });
  batch.$unknown = calls.map(({ part }) => ({
    no: WriteBatchSchema.field.commands.number,
    wireType: WireType.LengthDelimited,
    data: new BinaryWriter().bytes("command" in part ? part.command : new Uint8Array()).finish(),
  }));
  return batch;
}

function readsOf(calls: readonly Call[]): ReadBatch {
  const parts = calls.map((each) => each.part).filter((part) => "key" in part);
  return create(ReadBatchSchema, { keys: parts.map((each) => each.key), consistency: parts[0]!.consistency });
}

/** Whether the call at this index caused its batch to be rejected. A field reads like writes.commands[3].put.key. */
export function causedError(index: number, reported: PipelineError): boolean {
  if (reported.refusedPositions.length) return reported.refusedPositions.includes(index);
  const named = /\[(\d+)\]/.exec(reported.field);
  return !named || Number(named[1]) === index;
}
