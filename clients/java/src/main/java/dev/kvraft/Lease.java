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
    /** When the last renewal that was answered left. */
    private volatile Moment sent;
    /** When the next attempt begins, unless one is answered before; as {@link System#nanoTime}. */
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
        return !ended.isDone() && sent.leftNanos(ttl) > 0;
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
            if (error != null && !isGone(error)) {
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

    private static boolean isGone(Throwable error) {
        return KvraftException.cause(error) instanceof KvraftException failure
                && failure.reason().equals(Reason.LEASE_NOT_FOUND);
    }

    private void lose() {
        ended.completeExceptionally(KvraftException.leaseLost("the lease was revoked or not renewed in time"));
    }

    /** Gives up what was begun and nobody has. */
    void abandon() {
        if (id != 0 && isHeld()) {
            release();
        }
    }

    /** Asks for the lease, and keeps it from then on. */
    CompletableFuture<Void> begin() {
        Moment asked = Moment.now();
        return client.leases()
                .grantLease(lease -> lease.setTtlMs(ttl.toMillis()))
                .thenAccept(granted -> {
                    id = granted.getLease().getLeaseId();
                    sent = asked;
                    renewAt = asked.nanos() + ttl.toNanos() / 3;
                    nodes.loop.execute(this::keep);
                });
    }

    // --- in the client's loop

    /** Does what is due, and comes again when the next thing is. */
    private void keep() {
        if (ended.isDone()) {
            return;
        }
        long left = sent.leftNanos(ttl);
        if (left <= 0 || nodes.isClosed) {
            nodes.callbacks.execute(this::lose);
            return;
        }
        if (renewAt <= System.nanoTime()) {
            renew(nodes.current());
            renewAt = System.nanoTime() + ttl.toNanos() / 6; // then another node is asked as well
        }
        keepAfter(Math.min(left, renewAt - System.nanoTime()));
    }

    private void keepAfter(long nanos) {
        if (timer != null) {
            timer.cancel(false);
        }
        timer = nodes.loop.schedule(this::keep, nanos, TimeUnit.NANOSECONDS);
    }

    /** Makes one attempt, which may take as long as the lease lives. */
    private void renew(Node at) {
        Moment asked = Moment.now();
        var request = KeepAliveLeaseRequest.newBuilder().setLeaseId(id).build();
        var attempt = nodes.attempt(at, LeaseServiceGrpc.getKeepAliveLeaseMethod(), request, ttl);
        nodes.loop.schedule(
                () -> {
                    if (!attempt.isDone()) {
                        nodes.leave(at);
                    }
                },
                ttl.toNanos() / 6,
                TimeUnit.NANOSECONDS);
        attempt.whenComplete((renewed, error) -> {
            if (error == null) {
                sent = asked.nanos() > sent.nanos() ? asked : sent;
                renewAt = Math.max(renewAt, asked.nanos() + ttl.toNanos() / 3);
            } else if (isGone(error)) {
                nodes.callbacks.execute(this::lose);
            } else {
                nodes.leave(at);
                long again = Math.min(TimeUnit.MILLISECONDS.toNanos(200), ttl.toNanos() / 30);
                renewAt = Math.min(renewAt, System.nanoTime() + again);
                keepAfter(again);
            }
        });
    }

    /** By two clocks: one goes on while the machine sleeps, the other is never set. What is further counts. */
    private record Moment(long nanos, long wallMs) {
        static Moment now() {
            return new Moment(System.nanoTime(), System.currentTimeMillis());
        }

        /** Returns how long a lease lives that was asked for then: less a thousandth, by which clocks may differ. */
        long leftNanos(Duration ttl) {
            long passed = Math.max(
                    System.nanoTime() - nanos, TimeUnit.MILLISECONDS.toNanos(System.currentTimeMillis() - wallMs));
            return ttl.toNanos() - ttl.toNanos() / 1000 - passed;
        }
    }
}
