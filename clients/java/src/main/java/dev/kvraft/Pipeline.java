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
 * Carries the calls of a client: all that wait together, over one stream, to the leader if that is among the nodes.
 * What may have been applied when a stream ends goes out again over the next one, under its number.
 */
final class Pipeline {
    /** Of a kind, under way: one on the disks while the next one travels. */
    private static final int BATCHES_MAX = 2;

    private static final int BATCH_CALLS_MAX = 1_000;
    private static final int BATCH_BYTES_MAX = 1 << 20;
    /**
     * Of more calls each batch has its share. Otherwise one would have nearly all of a crowd for ever, since those who
     * are answered together call again together.
     */
    private static final int SHARED_CALLS_MIN = 256;

    private static final long LOOK_MS = 100;

    private final Nodes nodes;
    /** Calls that the loop has not seen yet. */
    private final Queue<Call> arrived = new ConcurrentLinkedQueue<>();

    private final AtomicBoolean isDue = new AtomicBoolean();
    private final Deque<Call> writes = new ArrayDeque<>();
    private final Deque<Call> reads = new ArrayDeque<>();
    /** All calls that somebody waits for. */
    private final Deque<Call> waiting = new ArrayDeque<>();
    /** By their tags, in the order in which they were made. */
    private final Map<Long, Batch> underWay = new LinkedHashMap<>();
    /** Of these: those that this stream has not seen. */
    private final Deque<Batch> resend = new ArrayDeque<>();

    private final Pacing pacing;
    private final BatchLimits limits;
    private Stream stream;
    private boolean isPausing;
    private boolean isLooking;
    private boolean isClosed;
    private long lastTag;
    /** The late writes that the node has not been told of. */
    private int dropped;
    /** The client's id; 0: it is not registered. */
    private long client;

    private long lastSequence;
    private boolean isRegistering;
    /** The last one; null: none. */
    private KvraftException failure;

    Pipeline(Nodes nodes) {
        this.nodes = nodes;
        pacing = new Pacing(nodes.count());
        limits = new BatchLimits(nodes.timeout.toNanos());
    }

    /** Takes a call, in any thread. */
    void add(Call call) {
        arrived.add(call);
        if (isDue.compareAndSet(false, true)) {
            nodes.loop.execute(this::pump);
        }
    }

    /** Ends all calls, and returns the client's id, or 0. */
    long close() {
        isClosed = true;
        pump();
        if (stream != null) {
            stream.leave(null);
        }
        waiting.stream()
                .filter(call -> !call.isDone())
                .forEach(call -> call.fail(KvraftException.closed(maybeApplied(call))));
        return client;
    }

    /** Sends whatever can be sent now. */
    private void pump() {
        isDue.set(false);
        for (Call call = arrived.poll(); call != null; call = arrived.poll()) {
            waiting.add(call);
            queue(call).add(call);
        }
        boolean isIdle = writes.isEmpty() && reads.isEmpty() && underWay.isEmpty();
        // A late call is in no queue, but must still time out.
        if (!isClosed && !isLooking && !(isIdle && waiting.isEmpty())) {
            isLooking = true;
            nodes.loop.schedule(this::look, LOOK_MS, TimeUnit.MILLISECONDS);
        }
        if (isClosed || isIdle) {
            return;
        }
        if (stream == null && !isPausing) {
            resend.clear();
            resend.addAll(underWay.values());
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

    /** Ends the calls whose time is up, and leaves a node that hangs. */
    private void look() {
        isLooking = false;
        long now = System.nanoTime();
        waiting.removeIf(call -> {
            if (!call.isDone() && call.until <= now) {
                call.fail(KvraftException.late(failure, maybeApplied(call)));
                return true;
            }
            return call.isDone();
        });
        writes.removeIf(Call::isDone);
        reads.removeIf(Call::isDone);
        for (Batch batch : underWay.values()) {
            if (batch.isWrite() && batch.isForsaken() && now - batch.calls.get(0).until >= 0) {
                limits.noteTimeout(batch.calls.size());
            }
        }
        underWay.values().removeIf(Batch::isForsaken); // and no node will apply it from the next batch on
        if (stream != null && stream.isSilent(now)) {
            stream.leave(null); // to another node, under the same numbers
        }
        pump();
    }

    private static boolean maybeApplied(Call call) {
        return call.batch != null && call.batch.maybeApplied;
    }

    // --- batches

    private Batch next() {
        while (!resend.isEmpty()) {
            Batch again = resend.remove();
            if (underWay.containsKey(again.tag)) {
                return again;
            }
        }
        List<Call> calls = gather(reads, false);
        if (calls.isEmpty() && !writes.isEmpty() && isRegistered()) {
            calls = gather(writes, true);
        }
        if (calls.isEmpty()) {
            return null;
        }
        boolean isWrite = calls.get(0).isWrite();
        Batch batch = new Batch(++lastTag, calls, client, isWrite ? ++lastSequence : 0);
        underWay.put(batch.tag, batch);
        return batch;
    }

    /** Takes the calls of the next batch of a kind from those that wait; none if there is none now. */
    private List<Call> gather(Deque<Call> queue, boolean isWrite) {
        int batches = 0;
        int calls = queue.size();
        for (Batch each : underWay.values()) {
            if (each.isWrite() == isWrite && !each.isStalled) {
                batches++;
                calls += each.calls.size();
            }
        }
        List<Call> taken = new ArrayList<>();
        // Calls that only the limit has split keep their order: a second batch could overtake a resent call.
        boolean isSplit = isWrite && limits.callsMax < calls && calls <= SHARED_CALLS_MIN;
        // A few let many pass: a batch costs the nodes as much as dozens of its calls.
        if (batches >= (isSplit ? 1 : BATCHES_MAX) || 3 * queue.size() < calls) {
            return taken;
        }
        int most = Math.min(BATCH_CALLS_MAX, Math.max(SHARED_CALLS_MIN, (calls + BATCHES_MAX - 1) / BATCHES_MAX));
        most = isWrite ? Math.min(most, limits.callsMax) : most;
        if (isWrite) {
            dropped += limits.dropLate(queue, most);
        }
        int sizeBytes = 0;
        while (!queue.isEmpty() && taken.size() < most) {
            Call first = queue.peek();
            sizeBytes += first.sizeBytes;
            if (!taken.isEmpty() && (sizeBytes > BATCH_BYTES_MAX || first.consistency != taken.get(0).consistency)) {
                break;
            }
            queue.remove();
            if (!first.isDone()) {
                taken.add(first);
            }
        }
        return taken;
    }

    /** Returns the lowest number for which somebody waits, of those under the same id. */
    private long firstUnacknowledged(Batch sent) {
        return underWay.values().stream()
                .filter(batch -> batch.isWrite() && batch.client == sent.client)
                .findFirst()
                .orElse(sent)
                .sequence;
    }

    /**
     * Notes that a stream has ended. What may have been applied goes out again over the next one, as it is. All else is
     * dissolved, and its calls wait again: but not those that were given up, and told that nothing was applied.
     */
    private void settle(boolean wasSent) {
        List<Call> calls = new ArrayList<>();
        for (Batch batch : List.copyOf(underWay.values())) {
            batch.maybeApplied &= wasSent || batch.wasMaybeApplied;
            batch.wasMaybeApplied = batch.maybeApplied;
            if (!batch.maybeApplied) {
                underWay.remove(batch.tag);
                calls.addAll(batch.calls);
            }
        }
        again(calls);
    }

    /** Puts calls that were certainly not applied before all others. */
    private void again(List<Call> calls) {
        for (int i = calls.size() - 1; i >= 0; i--) {
            calls.get(i).batch = null;
            queue(calls.get(i)).addFirst(calls.get(i));
        }
    }

    // --- answers

    private void answered(Batch batch, PipelineResponse response, boolean wasStalled) {
        List<Call> left = new ArrayList<>();
        int count = response.getInterim() ? response.getPositionsCount() : batch.calls.size();
        for (int i = 0; i < count; i++) {
            Call call = batch.calls.get(response.getInterim() ? response.getPositions(i) : i);
            if (call.isDone()) {
                continue;
            }
            if (!batch.isWrite()) {
                if (response.getValues(i).getOmitted()) {
                    left.add(call);
                } else {
                    call.answer(response.getHeader(), response.getValues(i));
                }
                continue;
            }
            WriteResult result = response.getResults(i);
            if (!result.hasError()) {
                call.answer(response.getHeader(), result);
                continue;
            }
            call.isInDoubt |= batch.wasMaybeApplied && !KvraftException.isStored(result.getError());
            if (result.getError().getReason().equals(Reason.TOO_MUCH_WORK)) {
                left.add(call);
            } else {
                call.fail(KvraftException.of(result.getError()));
            }
        }
        if (batch.isWrite() && !wasStalled) {
            limits.note(count - left.size(), left.size(), System.nanoTime() - batch.sentAt);
        }
        again(left);
    }

    /** Deals with a batch that failed as a whole. Returns whether to go on here. */
    private boolean refused(Batch batch, PipelineError said) {
        KvraftException error = KvraftException.of(said);
        if (error.reason().equals(Reason.OVERLOADED) && batch.isWrite()) {
            limits.noteOverload(batch.calls.size());
        }
        boolean isForgotten = error.reason().equals(Reason.UNKNOWN_CLIENT);
        // Asked again, the number would be answered the same.
        boolean isGone = batch.wasMaybeApplied
                && (error.reason().equals(Reason.ANSWER_ERASED)
                        || error.reason().equals(Reason.ANSWER_TOO_LARGE));
        if (!isGone && (error.repeats() || (batch.wasMaybeApplied && !isForgotten))) {
            // A refusal says nothing of an earlier attempt; only an answer to the number does.
            batch.maybeApplied = batch.isWrite() && (batch.wasMaybeApplied || said.getMaybeApplied());
            failure = error;
            return false;
        }
        underWay.remove(batch.tag);
        if (isForgotten && batch.client == client) {
            client = 0;
        }
        if (isForgotten && !batch.wasMaybeApplied) {
            again(batch.calls);
            return true;
        }
        List<Call> others = new ArrayList<>();
        for (int i = 0; i < batch.calls.size(); i++) {
            if (isForgotten || isGuilty(i, said)) {
                batch.calls.get(i).fail(error.withMaybeApplied(isForgotten || error.maybeApplied()));
            } else {
                others.add(batch.calls.get(i));
            }
        }
        again(others);
        return true;
    }

    /** Tells whether a batch was refused because of the call at this place in it. */
    private static boolean isGuilty(int place, PipelineError said) {
        if (said.getRefusedPositionsCount() > 0) {
            return said.getRefusedPositionsList().contains(place);
        }
        String[] path = said.getField().split("[\\[\\]]", 3); // as in writes.commands[3].put.key
        return path.length < 3 || path[1].equals(Integer.toString(place));
    }

    /** Fails what would fail again everywhere. */
    private void giveUp(KvraftException error) {
        for (Call call : waiting) {
            if (!call.isDone()) {
                call.fail(error.withMaybeApplied(maybeApplied(call)));
            }
        }
        waiting.clear();
        writes.clear();
        reads.clear();
        underWay.clear();
    }

    /** Tells whether the client has an id to number writes with, and asks for one if not. */
    private boolean isRegistered() {
        if (client == 0 && !isRegistering) {
            isRegistering = true;
            var request = RegisterClientRequest.getDefaultInstance();
            nodes.call(ClientServiceGrpc.getRegisterClientMethod(), request, nodes.loop)
                    .whenComplete((answer, error) -> {
                        isRegistering = false;
                        if (error == null) {
                            client = answer.getClientId();
                            lastSequence = 0;
                        } else {
                            failure = ((KvraftException) error).withMaybeApplied(false); // of the writes that wait
                            if (!failure.repeats()) {
                                writes.forEach(call -> call.fail(failure));
                                writes.clear();
                            }
                        }
                        pump();
                    });
        }
        return client != 0;
    }

    /** Batches at one node. */
    private final class Stream extends Link<PipelineRequest, PipelineResponse> {
        private boolean hasServed;
        /** Since when something is expected and nothing comes; 0: nothing is. */
        private long silentSince;

        Stream(Node at) {
            super(at, PipelineServiceGrpc.getPipelineMethod());
        }

        void send(Batch batch) {
            silentSince = silentSince == 0 ? System.nanoTime() : silentSince;
            send(batch.sent(firstUnacknowledged(batch), dropped));
            dropped = batch.isWrite() ? 0 : dropped;
        }

        boolean isSilent(long now) {
            return silentSince != 0 && now - silentSince > nodes.timeout.toNanos() / 2 && nodes.count() > 1;
        }

        @Override
        void take(PipelineResponse response) {
            Batch batch = underWay.get(response.getTag());
            boolean goesOn = true;
            if (batch != null && response.hasError()) {
                goesOn = refused(batch, response.getError());
            } else if (batch != null) {
                hasServed = true;
                boolean wasStalled = batch.isStalled || response.getInterim();
                batch.isStalled = response.getInterim();
                if (!batch.isStalled) {
                    underWay.remove(batch.tag);
                }
                answered(batch, response, wasStalled);
            }
            nodes.hear(response.getHeader(), at);
            silentSince = underWay.isEmpty() ? 0 : System.nanoTime();
            if (goesOn && !nodes.isElsewhere(at)) {
                more();
                pump();
            } else {
                leave(null);
            }
        }

        @Override
        void ended(KvraftException error, boolean wasSent) {
            stream = null;
            settle(wasSent);
            if (hasServed) {
                pacing.reset();
            }
            if (error != null) {
                failure = error;
                if (!error.repeats()) {
                    giveUp(error);
                }
            }
            long pauseMs = 0;
            if (!nodes.move()) {
                nodes.leave(at);
                pauseMs = pacing.pauseMs();
            }
            isPausing = true;
            nodes.loop.schedule(
                    () -> {
                        isPausing = false;
                        pump();
                    },
                    pauseMs,
                    TimeUnit.MILLISECONDS);
        }
    }
}
