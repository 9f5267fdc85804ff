package dev.kvraft;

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
    }

    /** Returns whether a queued write would probably time out in flight. It is then left to time out. */
    boolean isLate(Call call, long now) {
        return call.isWrite() && call.until - now < Math.min(3 * latencyNanos, timeoutNanos / 2);
    }
}
