package dev.kvraft;

import dev.kvraft.v1.KeepAliveLeaseRequest;
import dev.kvraft.v1.LeaseServiceGrpc;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.TimeUnit;

/** A lease that is renewed in the background until it is released or lost. */
public class Lease implements AutoCloseable {
    final Client client;
    private final Nodes nodes;
    private final Duration ttl;
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private volatile long id;
    /** When the last successful renewal was sent. */
    private volatile Timestamp sent;
    /** When the next attempt starts, in terms of {@link System#nanoTime}, unless a response reschedules it. */
    private long renewAt;

    private ScheduledFuture<?> timer;

    Lease(Client client, Nodes nodes, Duration ttl) {
        this.client = client;
        this.nodes = nodes;
        this.ttl = ttl;
    }

    /** Returns the value for the {@code lease_id} field of requests. */
    public long id() {
        return id;
    }

    /**
     * Returns whether the lease is known to be valid. It reads the clock, so it is accurate even if a process pause
     * delays {@link #ended}.
     */
    public boolean isHeld() {
        return !ended.isDone() && sent.remainingNanos(ttl) > 0;
    }

    /** Returns a future that completes on release, or fails with {@link Reason#LEASE_LOST}. */
    public CompletableFuture<Void> ended() {
        return ended.copy();
    }

    /**
     * Revokes the lease and deletes its keys and sessions. Fails with {@link Reason#LEASE_LOST} if it was already lost.
     */
    public CompletableFuture<Void> release() {
        if (!isHeld()) {
            lose();
            return ended.copy();
        }
        ended.complete(null);
        return client.leases().revokeLease(lease -> lease.setLeaseId(id)).handle((revoked, error) -> {
            if (error != null && !isNotFound(error)) {
                throw new CompletionException(KvraftException.cause(error));
            }
            return null;
        });
    }

    /**
     * Releases the lease and waits for completion. Throws {@link KvraftException} with {@link Reason#LEASE_LOST} if it
     * was already lost.
     */
    @Override
    public void close() {
        try {
            release().join();
        } catch (CompletionException failed) {
            throw (KvraftException) failed.getCause();
        }
    }

    private static boolean isNotFound(Throwable error) {
        return KvraftException.cause(error) instanceof KvraftException failure
                && failure.reason().equals(Reason.LEASE_NOT_FOUND);
    }

    private void lose() {
        ended.completeExceptionally(KvraftException.leaseLost("the lease was revoked or not renewed in time"));
    }

    /** Releases a lease that was granted but never reached its caller. */
    void abandon() {
        if (id != 0 && isHeld()) {
            release();
        }
    }

    /** Requests the lease, and starts renewing it. */
    CompletableFuture<Void> begin() {
        Timestamp requestedAt = Timestamp.now();
        return client.leases()
                .grantLease(lease -> lease.setTtlMs(ttl.toMillis()))
                .thenAccept(granted -> {
                    id = granted.getLease().getLeaseId();
                    sent = requestedAt;
                    renewAt = requestedAt.nanos() + ttl.toNanos() / 3;
                    nodes.loop.execute(this::keepAlive);
                });
    }

    // --- in the client's loop

    /** Renews the lease or marks it lost, whichever is due, and schedules the next check. */
    private void keepAlive() {
        if (ended.isDone()) {
            return;
        }
        long left = sent.remainingNanos(ttl);
        if (left <= 0 || nodes.isClosed) {
            nodes.callbacks.execute(this::lose);
            return;
        }
        if (renewAt <= System.nanoTime()) {
            renew(nodes.current());
            renewAt = System.nanoTime() + ttl.toNanos() / 6; // then a concurrent attempt starts at the next node
        }
        scheduleKeepAlive(Math.min(left, renewAt - System.nanoTime()));
    }

    private void scheduleKeepAlive(long nanos) {
        if (timer != null) {
            timer.cancel(false);
        }
        timer = nodes.loop.schedule(this::keepAlive, nanos, TimeUnit.NANOSECONDS);
    }

    /** Makes one renewal attempt, with the TTL as its timeout. */
    private void renew(Node at) {
        Timestamp requestedAt = Timestamp.now();
        var request = KeepAliveLeaseRequest.newBuilder().setLeaseId(id).build();
        var attempt = nodes.attempt(at, LeaseServiceGrpc.getKeepAliveLeaseMethod(), request, ttl);
        nodes.loop.schedule(
                () -> {
                    if (!attempt.isDone()) {
                        nodes.failOver(at);
                    }
                },
                ttl.toNanos() / 6,
                TimeUnit.NANOSECONDS);
        attempt.whenComplete((renewed, error) -> {
            if (error == null) {
                sent = requestedAt.nanos() > sent.nanos() ? requestedAt : sent;
                renewAt = Math.max(renewAt, requestedAt.nanos() + ttl.toNanos() / 3);
            } else if (isNotFound(error)) {
                nodes.callbacks.execute(this::lose);
            } else {
                nodes.failOver(at);
                long retryNanos = Math.min(TimeUnit.MILLISECONDS.toNanos(200), ttl.toNanos() / 30);
                renewAt = Math.min(renewAt, System.nanoTime() + retryNanos);
                scheduleKeepAlive(retryNanos);
            }
        });
    }

    /**
     * A reading of two clocks: the wall clock advances during suspend, and the monotonic clock is never reset. The
     * larger elapsed time counts.
     */
    private record Timestamp(long nanos, long wallMs) {
        static Timestamp now() {
            return new Timestamp(System.nanoTime(), System.currentTimeMillis());
        }

        /** Returns the remaining time of a lease requested at this instant, allowing 0.1% for clock drift. */
        long remainingNanos(Duration ttl) {
            long elapsed = Math.max(
                    System.nanoTime() - nanos, TimeUnit.MILLISECONDS.toNanos(System.currentTimeMillis() - wallMs));
            return ttl.toNanos() - ttl.toNanos() / 1000 - elapsed;
        }
    }
}
