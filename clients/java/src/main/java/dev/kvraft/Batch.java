package dev.kvraft;

import dev.kvraft.v1.PipelineRequest;
import dev.kvraft.v1.ReadBatch;
import dev.kvraft.v1.RequestId;
import dev.kvraft.v1.WriteBatch;
import java.util.List;

/** Calls that are sent in one request: writes, or reads of one consistency level. */
final class Batch {
    final long tag;
    final List<Call> calls;
    /** The client ID. With the sequence number, it forms the request ID that deduplicates retries of writes. */
    final long client;

    final long sequence;
    /** Whether any attempt may have been applied, or may still be. */
    boolean maybeApplied;
    /** Whether an attempt before the latest one may have been applied. */
    boolean wasMaybeApplied;
    /** Whether it waits for an unavailable cell. It then does not hold back further batches. */
    boolean isStalled;
    /** When it was last sent, in terms of {@link System#nanoTime}. */
    long sentAt;

    private PipelineRequest request;

    Batch(long tag, List<Call> calls, long client, long sequence) {
        this.tag = tag;
        this.calls = calls;
        this.client = client;
        this.sequence = sequence;
        PipelineRequest.Builder builder = PipelineRequest.newBuilder().setTag(tag);
        if (isWrite()) {
            WriteBatch.Builder writes =
                    builder.getWritesBuilder().setAllowPartial(true).setAllowInterim(true);
            writes.setTracksAttempts(true);
            calls.forEach(call -> writes.addCommands(call.command));
        } else {
            ReadBatch.Builder reads = builder.getReadsBuilder().setConsistency(calls.getFirst().consistency);
            calls.forEach(call -> reads.addKeys(call.key));
        }
        request = builder.build();
        calls.forEach(call -> call.batch = this);
    }

    boolean isWrite() {
        return calls.getFirst().isWrite();
    }

    /** Returns whether every caller has stopped waiting. */
    boolean isAbandoned() {
        return calls.stream().allMatch(Call::isDone);
    }

    /** Records an attempt, and returns the request to send. */
    PipelineRequest startAttempt(long firstUnacknowledged, int droppedWrites) {
        if (isWrite()) {
            maybeApplied = true;
            sentAt = System.nanoTime();
            long leftNanos = calls.stream()
                    .mapToLong(call -> call.deadline - sentAt)
                    .max()
                    .orElseThrow();
            RequestId requestId = RequestId.newBuilder()
                    .setClientId(client)
                    .setSequence(sequence)
                    .setFirstUnacknowledged(firstUnacknowledged)
                    .build();
            request = request.toBuilder()
                    .setTimeoutMs(Math.clamp(leftNanos / 1_000_000, 1, Integer.MAX_VALUE))
                    .setDroppedWrites(droppedWrites)
                    .setWrites(request.getWrites().toBuilder().setRequestId(requestId))
                    .build();
        }
        return request;
    }
}
