package dev.kvraft;

import java.util.Queue;

/**
 * Keeps write batches useful when the client has more calls than the cluster can apply. The oldest call of a long queue
 * is about to time out, and a node applies only the start of a batch of expensive commands.
 */
final class BatchLimits {
    int callsMax = Integer.MAX_VALUE;

    private final long timeoutNanos;
    /** The shorter of the last two latencies, so that an election does not count. */
    private long latencyNanos;

    private long lastNanos;
    /** Set from an OVERLOADED error until the queue fits in one batch. */
    private boolean isOverloaded;

    BatchLimits(long timeoutNanos) {
        this.timeoutNanos = timeoutNanos;
    }

    /** Adapts to a response, in which {@code resent} commands have failed with TOO_MUCH_WORK. */
    void note(int executed, int resent, long tookNanos) {
        latencyNanos = Math.min(tookNanos, lastNanos);
        lastNanos = tookNanos;
        callsMax = resent > 0 ? Math.max(1, executed) : Math.max(callsMax, executed + executed / 4 + 1);
    }

    /** Adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue. */
    void noteOverload(int calls) {
        callsMax = Math.max(1, calls / 2);
        isOverloaded = true;
    }

    /**
     * Adapts to a batch whose calls have all timed out. A node may still be working on it. Such a batch gives no
     * latency sample, so the estimate backs off until a response arrives in time.
     */
    void noteTimeout(int calls) {
        callsMax = Math.max(1, calls / 4);
        latencyNanos = Math.min(Math.max(10_000_000L, 2 * latencyNanos), timeoutNanos);
        lastNanos = Math.max(lastNanos, latencyNanos);
    }

    /**
     * Removes and counts the oldest writes that would probably time out in flight, or be refused. They are left to time
     * out. The last batch of a queue is always sent.
     */
    int dropLate(Queue<Call> queue, int sizeMax) {
        int count = queue.size();
        isOverloaded &= count > sizeMax;
        long needed = isOverloaded ? timeoutNanos / 4 * 3 : Math.min(3 * latencyNanos, timeoutNanos / 2);
        long now = System.nanoTime();
        while (queue.size() > sizeMax && queue.peek().deadline - now < needed) {
            queue.remove();
        }
        return count - queue.size();
    }
}
