package dev.kvraft;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Exponential backoff with jitter, applied once per round over all endpoints. It also tracks how long the failures have
 * lasted.
 */
final class Backoff {
    private static final long DELAY_MS_MIN = 50;
    private static final long DELAY_MS_MAX = 1_000;

    private final int nodes;
    private int failures;
    /** When the first consecutive failure occurred. */
    private long since;

    Backoff(int nodes) {
        this.nodes = nodes;
    }

    /** Records a success. */
    void reset() {
        failures = 0;
    }

    /** Records a failure, and returns the delay before the next attempt. */
    long nextDelayMs() {
        if (failures++ == 0) {
            since = System.nanoTime();
        }
        if (failures % nodes != 0) {
            return 0;
        }
        long longest = Math.min(DELAY_MS_MAX, DELAY_MS_MIN << Math.min(failures / nodes - 1, 5));
        return longest / 2 + ThreadLocalRandom.current().nextLong(longest / 2);
    }

    /** Returns whether every attempt has failed for longer than the timeout. */
    boolean hasFailedFor(Duration timeout) {
        return failures > 0 && System.nanoTime() - since > timeout.toNanos();
    }
}
