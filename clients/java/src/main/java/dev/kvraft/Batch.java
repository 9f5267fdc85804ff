package dev.kvraft;

import dev.kvraft.v1.PipelineRequest;
import dev.kvraft.v1.ReadBatch;
import dev.kvraft.v1.RequestId;
import dev.kvraft.v1.WriteBatch;
import java.util.List;

/** Calls that travel together: writes, or reads of one consistency. */
final class Batch {
    final long tag;
    final List<Call> calls;
    /** Of writes: the number under which they are sent, again and again. */
    final long client;

    final long sequence;
    /** Whether any attempt may have been applied, or may still be. */
    boolean maybeApplied;
    /** The same, of those before the latest. */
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
            ReadBatch.Builder reads = builder.getReadsBuilder().setConsistency(calls.get(0).consistency);
            calls.forEach(call -> reads.addKeys(call.key));
        }
        request = builder.build();
        calls.forEach(call -> call.batch = this);
    }

    boolean isWrite() {
        return calls.get(0).isWrite();
    }

    /** Tells whether nobody waits any more. */
    boolean isForsaken() {
        return calls.stream().allMatch(Call::isDone);
    }

    /** Notes that it leaves now, and returns what is sent. */
    PipelineRequest sent(long firstUnacknowledged, int droppedWrites) {
        if (isWrite()) {
            maybeApplied = true;
            sentAt = System.nanoTime();
            long leftNanos =
                    calls.stream().mapToLong(call -> call.until - sentAt).max().orElseThrow();
            RequestId number = RequestId.newBuilder()
                    .setClientId(client)
                    .setSequence(sequence)
                    .setFirstUnacknowledged(firstUnacknowledged)
                    .build();
            request = request.toBuilder()
                    .setTimeoutMs((int) Math.min(Math.max(1, leftNanos / 1_000_000), Integer.MAX_VALUE))
                    .setDroppedWrites(droppedWrites)
                    .setWrites(request.getWrites().toBuilder().setRequestId(number))
                    .build();
        }
        return request;
    }
}
