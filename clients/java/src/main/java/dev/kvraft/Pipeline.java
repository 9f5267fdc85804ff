package dev.kvraft;

import dev.kvraft.v1.ClientServiceGrpc;
import dev.kvraft.v1.PipelineError;
import dev.kvraft.v1.PipelineRequest;
import dev.kvraft.v1.PipelineResponse;
import dev.kvraft.v1.PipelineServiceGrpc;
import dev.kvraft.v1.RegisterClientRequest;
import dev.kvraft.v1.WriteResult;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Sends a client's calls in batches over one stream, to the leader if that is an endpoint. When the stream ends,
 * batches that may have been applied are resent on the next one with the same request ID.
 */
final class Pipeline {
    /** In flight, for reads and for writes: one is being persisted while the next is in transit. */
    private static final int BATCHES_MAX = 2;

    private static final int BATCH_CALLS_MAX = 1_000;
    private static final int BATCH_BYTES_MAX = 1 << 20;
    /**
     * Above this number, calls are split evenly between the batches in flight. Otherwise one batch would keep nearly
     * all callers, because callers that get their responses together send their next calls together.
     */
    private static final int SHARED_CALLS_MIN = 256;

    private static final long TIMEOUT_CHECK_MS = 100;

    private final Nodes nodes;
    /** Calls that the loop has not seen yet. */
    private final Queue<Call> arrived = new ConcurrentLinkedQueue<>();

    private final AtomicBoolean isPumpScheduled = new AtomicBoolean();
    private final Deque<Call> writes = new ArrayDeque<>();
    private final Deque<Call> reads = new ArrayDeque<>();
    /** All calls whose callers are waiting. */
    private final Deque<Call> waiting = new ArrayDeque<>();
    /** By tag, in order of creation. */
    private final Map<Long, Batch> inFlight = new LinkedHashMap<>();
    /** The batches in flight that have not been sent on the current stream. */
    private final Deque<Batch> resend = new ArrayDeque<>();

    private final Backoff backoff;
    private final BatchLimits limits;
    private Stream stream;
    private boolean isBackingOff;
    private boolean isCheckScheduled;
    private boolean isClosed;
    private long lastTag;
    /** The number of late writes not yet reported to the node. */
    private int dropped;
    /** The client ID; 0 until registered. */
    private long client;

    private long lastSequence;
    private boolean isRegistering;
    /** The most recent failure, or null. */
    private KvraftException failure;

    Pipeline(Nodes nodes) {
        this.nodes = nodes;
        backoff = new Backoff(nodes.count());
        limits = new BatchLimits(nodes.timeout.toNanos());
    }

    /** Queues a call. Safe to call from any thread. */
    void add(Call call) {
        arrived.add(call);
        if (isPumpScheduled.compareAndSet(false, true)) {
            nodes.loop.execute(this::pump);
        }
    }

    /** Fails all calls, and returns the client ID, or 0. */
    long close() {
        isClosed = true;
        pump();
        if (stream != null) {
            stream.close(null);
        }
        waiting.stream()
                .filter(call -> !call.isDone())
                .forEach(call -> call.fail(KvraftException.closed(maybeApplied(call))));
        return client;
    }

    /** Sends every batch that is due. */
    private void pump() {
        isPumpScheduled.set(false);
        for (Call call = arrived.poll(); call != null; call = arrived.poll()) {
            waiting.add(call);
            queue(call).add(call);
        }
        boolean isIdle = writes.isEmpty() && reads.isEmpty() && inFlight.isEmpty();
        // A late call is in no queue, but must still time out.
        if (!isClosed && !isCheckScheduled && !(isIdle && waiting.isEmpty())) {
            isCheckScheduled = true;
            nodes.loop.schedule(this::checkTimeouts, TIMEOUT_CHECK_MS, TimeUnit.MILLISECONDS);
        }
        if (isClosed || isIdle) {
            return;
        }
        if (stream == null && !isBackingOff) {
            resend.clear();
            resend.addAll(inFlight.values());
            stream = new Stream(nodes.current());
        }
        if (stream != null) {
            for (Batch next = next(); next != null; next = next()) {
                stream.send(next);
            }
        }
    }

    private Deque<Call> queue(Call call) {
        return call.isWrite() ? writes : reads;
    }

    /** Fails the calls that have timed out, and fails over from an unresponsive node. */
    private void checkTimeouts() {
        isCheckScheduled = false;
        long now = System.nanoTime();
        waiting.removeIf(call -> {
            if (!call.isDone() && call.deadline <= now) {
                call.fail(KvraftException.timedOut(failure, maybeApplied(call)));
                return true;
            }
            return call.isDone();
        });
        writes.removeIf(Call::isDone);
        reads.removeIf(Call::isDone);
        for (Batch batch : inFlight.values()) {
            if (batch.isWrite() && batch.isAbandoned() && now - batch.calls.getFirst().deadline >= 0) {
                limits.noteTimeout(batch.calls.size());
            }
        }
        inFlight.values().removeIf(Batch::isAbandoned); // no node applies one after receiving the next batch
        if (stream != null && stream.isSilent(now)) {
            stream.close(null); // fail over, and resend with the same request IDs
        }
        pump();
    }

    private static boolean maybeApplied(Call call) {
        return call.batch != null && call.batch.maybeApplied;
    }

    // --- batches

    private Batch next() {
        while (!resend.isEmpty()) {
            Batch batch = resend.remove();
            if (inFlight.containsKey(batch.tag)) {
                return batch;
            }
        }
        if (stream.isDraining) {
            return null;
        }
        List<Call> calls = dequeue(reads, false);
        if (calls.isEmpty() && !writes.isEmpty() && isRegistered()) {
            calls = dequeue(writes, true);
        }
        if (calls.isEmpty()) {
            return null;
        }
        boolean isWrite = calls.getFirst().isWrite();
        Batch batch = new Batch(++lastTag, calls, client, isWrite ? ++lastSequence : 0);
        inFlight.put(batch.tag, batch);
        return batch;
    }

    /** Removes the calls of the next read or write batch from their queue. Returns none if no batch is due. */
    private List<Call> dequeue(Deque<Call> queue, boolean isWrite) {
        int batches = 0;
        int calls = queue.size();
        for (Batch each : inFlight.values()) {
            if (each.isWrite() == isWrite && !each.isStalled) {
                batches++;
                calls += each.calls.size();
            }
        }
        List<Call> taken = new ArrayList<>();
        // Calls that only the limit has split keep their order: a second batch could overtake a resent call.
        boolean isSplit = isWrite && limits.callsMax < calls && calls <= SHARED_CALLS_MIN;
        // Let a short queue accumulate more calls: a batch costs the nodes as much as dozens of its calls.
        if (batches >= (isSplit ? 1 : BATCHES_MAX) || 3 * queue.size() < calls) {
            return taken;
        }
        int sizeMax = Math.clamp(Math.ceilDiv(calls, BATCHES_MAX), SHARED_CALLS_MIN, BATCH_CALLS_MAX);
        sizeMax = isWrite ? Math.min(sizeMax, limits.callsMax) : sizeMax;
        if (isWrite) {
            dropped += limits.dropLate(queue, sizeMax);
        }
        int sizeBytes = 0;
        while (!queue.isEmpty() && taken.size() < sizeMax) {
            Call first = queue.peek();
            sizeBytes += first.sizeBytes;
            if (!taken.isEmpty()
                    && (sizeBytes > BATCH_BYTES_MAX || first.consistency != taken.getFirst().consistency)) {
                break;
            }
            queue.remove();
            if (!first.isDone()) {
                taken.add(first);
            }
        }
        return taken;
    }

    /** Returns the lowest sequence number in flight for a batch's client ID. */
    private long firstUnacknowledged(Batch sent) {
        return inFlight.values().stream()
                .filter(batch -> batch.isWrite() && batch.client == sent.client)
                .findFirst()
                .orElse(sent)
                .sequence;
    }

    /**
     * Handles the end of a stream. Batches that may have been applied will be resent unchanged. The calls of all other
     * batches are requeued. Abandoned ones are never sent, because their callers were told that nothing was applied.
     */
    private void settle(boolean wasSent) {
        List<Call> calls = new ArrayList<>();
        for (Batch batch : List.copyOf(inFlight.values())) {
            batch.maybeApplied &= wasSent || batch.wasMaybeApplied;
            batch.wasMaybeApplied = batch.maybeApplied;
            if (!batch.maybeApplied) {
                inFlight.remove(batch.tag);
                calls.addAll(batch.calls);
            }
        }
        requeue(calls);
    }

    /** Puts calls that are known not to have been applied at the front of their queue. */
    private void requeue(List<Call> calls) {
        for (Call call : calls.reversed()) {
            call.batch = null;
            queue(call).addFirst(call);
        }
    }

    // --- responses

    private void handleResults(Batch batch, PipelineResponse response, boolean wasStalled) {
        List<Call> toResend = new ArrayList<>();
        int count = response.getInterim() ? response.getPositionsCount() : batch.calls.size();
        for (int i = 0; i < count; i++) {
            Call call = batch.calls.get(response.getInterim() ? response.getPositions(i) : i);
            if (call.isDone()) {
                continue;
            }
            if (!batch.isWrite()) {
                if (response.getValues(i).getOmitted()) {
                    toResend.add(call);
                } else {
                    call.complete(response.getHeader(), response.getValues(i));
                }
                continue;
            }
            WriteResult result = response.getResults(i);
            if (!result.hasError()) {
                call.complete(response.getHeader(), result);
                continue;
            }
            call.isInDoubt |= batch.wasMaybeApplied && !result.getError().getStored();
            if (result.getError().getReason().equals(Reason.TOO_MUCH_WORK)) {
                toResend.add(call);
            } else {
                call.fail(KvraftException.of(result.getError()));
            }
        }
        if (batch.isWrite() && !wasStalled) {
            limits.note(count - toResend.size(), toResend.size(), System.nanoTime() - batch.sentAt);
        }
        requeue(toResend);
    }

    /** Handles a batch that failed as a whole. Returns whether to keep using this stream. */
    private boolean handleError(Batch batch, PipelineError reported) {
        KvraftException error = KvraftException.of(reported);
        if (error.reason().equals(Reason.OVERLOADED) && batch.isWrite()) {
            limits.noteOverload(batch.calls.size());
        }
        boolean isUnknownClient = error.reason().equals(Reason.UNKNOWN_CLIENT);
        // A retry with the same request ID would get the same error.
        boolean isResponseLost = batch.wasMaybeApplied
                && (error.reason().equals(Reason.ANSWER_ERASED)
                        || error.reason().equals(Reason.ANSWER_TOO_LARGE));
        if (!isResponseLost && (error.isRetryable() || (batch.wasMaybeApplied && !isUnknownClient))) {
            // A rejection does not settle an earlier attempt; only the stored response for the request ID does.
            batch.maybeApplied = batch.isWrite() && (batch.wasMaybeApplied || reported.getMaybeApplied());
            failure = error;
            return false;
        }
        inFlight.remove(batch.tag);
        if (isUnknownClient && batch.client == client) {
            client = 0;
        }
        if (isUnknownClient && !batch.wasMaybeApplied) {
            requeue(batch.calls);
            return true;
        }
        List<Call> unaffected = new ArrayList<>();
        for (int i = 0; i < batch.calls.size(); i++) {
            if (isUnknownClient || causedError(i, reported)) {
                batch.calls.get(i).fail(error.withMaybeApplied(isUnknownClient || error.maybeApplied()));
            } else {
                unaffected.add(batch.calls.get(i));
            }
        }
        requeue(unaffected);
        return true;
    }

    /** Returns whether the call at this index caused its batch to be rejected. */
    private static boolean causedError(int index, PipelineError reported) {
        if (reported.getRefusedPositionsCount() > 0) {
            return reported.getRefusedPositionsList().contains(index);
        }
        String[] path = reported.getField().split("[\\[\\]]", 3); // as in writes.commands[3].put.key
        return path.length < 3 || path[1].equals(Integer.toString(index));
    }

    /** Fails all calls, after an error that any node would return. */
    private void failAll(KvraftException error) {
        for (Call call : waiting) {
            if (!call.isDone()) {
                call.fail(error.withMaybeApplied(maybeApplied(call)));
            }
        }
        waiting.clear();
        writes.clear();
        reads.clear();
        inFlight.clear();
    }

    /** Returns whether the client has an ID for its writes, and requests one if not. */
    private boolean isRegistered() {
        if (client == 0 && !isRegistering) {
            isRegistering = true;
            var request = RegisterClientRequest.getDefaultInstance();
            nodes.call(ClientServiceGrpc.getRegisterClientMethod(), request, nodes.loop)
                    .whenComplete((response, error) -> {
                        isRegistering = false;
                        if (error == null) {
                            client = response.getClientId();
                            lastSequence = 0;
                        } else {
                            failure = ((KvraftException) error)
                                    .withMaybeApplied(false); // the queued writes were never sent
                            if (!failure.isRetryable()) {
                                writes.forEach(call -> call.fail(failure));
                                writes.clear();
                            }
                        }
                        pump();
                    });
        }
        return client != 0;
    }

    /** The pipeline stream to one node. */
    private final class Stream extends Link<PipelineRequest, PipelineResponse> {
        private boolean hasServed;
        /** Whether it takes no new batch, because it is about to move to the leader. */
        private boolean isDraining;
        /** Since when a response has been outstanding; 0 if none is. */
        private long silentSince;

        Stream(Node at) {
            super(at, PipelineServiceGrpc.getPipelineMethod());
        }

        void send(Batch batch) {
            silentSince = silentSince == 0 ? System.nanoTime() : silentSince;
            send(batch.startAttempt(firstUnacknowledged(batch), dropped));
            dropped = batch.isWrite() ? 0 : dropped;
        }

        boolean isSilent(long now) {
            return silentSince != 0 && now - silentSince > nodes.timeout.toNanos() / 2 && nodes.count() > 1;
        }

        @Override
        void handle(PipelineResponse response) {
            Batch batch = inFlight.get(response.getTag());
            boolean isUsable = true;
            if (batch != null && response.hasError()) {
                isUsable = handleError(batch, response.getError());
            } else if (batch != null) {
                hasServed = true;
                boolean wasStalled = batch.isStalled || response.getInterim();
                batch.isStalled = response.getInterim();
                if (!batch.isStalled) {
                    inFlight.remove(batch.tag);
                }
                handleResults(batch, response, wasStalled);
            }
            nodes.observe(response.getHeader(), at);
            silentSince = inFlight.isEmpty() ? 0 : System.nanoTime();
            isDraining |= nodes.hasBetter(at);
            // A sharded cluster would report the messages of a resent batch as duplicates.
            boolean isWriting = inFlight.values().stream().anyMatch(each -> each.isWrite() && !each.isStalled);
            if (isUsable && (!isDraining || isWriting)) {
                requestNext();
                pump();
            } else {
                close(null);
            }
        }

        @Override
        void ended(KvraftException error, boolean wasSent) {
            stream = null;
            settle(wasSent);
            if (hasServed) {
                backoff.reset();
            }
            if (error != null) {
                failure = error;
                if (!error.isRetryable()) {
                    failAll(error);
                }
            }
            long delayMs = 0;
            if (!nodes.switchToLeader()) {
                nodes.failOver(at);
                delayMs = backoff.nextDelayMs();
            }
            isBackingOff = true;
            nodes.loop.schedule(
                    () -> {
                        isBackingOff = false;
                        pump();
                    },
                    delayMs,
                    TimeUnit.MILLISECONDS);
        }
    }
}
