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

/** A call that travels with others, and who waits for it. */
export interface Call {
  readonly part: Part;
  readonly sizeBytes: number;
  readonly timeoutMs: number;
  /** In terms of `performance.now`. */
  readonly deadline: number;
  /** In which it is under way. */
  batch: Batch | undefined;
  /** Nobody waits any more. */
  isGone: boolean;
  /** Whether its batch has ended without settling an attempt that may have been applied. */
  isInDoubt: boolean;
  answer(header: ResponseHeader, result: WriteResult | ReadResult): void;
  fail(error: KvraftError): void;
}

/** Calls that travel together. */
export class Batch {
  readonly kind: Kind;
  readonly request: PipelineRequest;
  /** Of writes: whether any attempt may have been applied, or may still be. */
  maybeApplied = false;
  /** The same, of the attempts before the latest. */
  maybeAppliedBefore = false;
  /** Whether it waits for an unavailable cell. It then does not hold back further batches. */
  isStalled = false;
  sentAt = 0;

  constructor(
    tag: bigint,
    readonly calls: readonly Call[],
    /** What makes the batch safe to repeat; of writes. */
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

  /** Notes that a write batch is being sent, and tells the node how long its last caller still waits. */
  send(droppedWrites: number): void {
    this.request.droppedWrites = droppedWrites;
    this.maybeApplied = true;
    this.sentAt = performance.now();
    const leftMs = Math.max(1, ...this.calls.map((each) => each.deadline - this.sentAt));
    this.request.timeoutMs = Math.min(Math.floor(leftMs), 2 ** 32 - 1);
  }
}

/** The commands are encoded already: they stand where this message has its own. */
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

/** Whether a batch was refused because of the call at this place in it: as in writes.commands[3].put.key. */
export function isNamed(place: number, said: PipelineError): boolean {
  if (said.refusedPositions.length) return said.refusedPositions.includes(place);
  const named = /\[(\d+)\]/.exec(said.field);
  return !named || Number(named[1]) === place;
}
