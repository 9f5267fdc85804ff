package dev.kvraft;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * Detects a stalled node: one that cannot serve a linearizable read while another node can. Its streams look idle, and
 * share one probe. Used only in the client's loop.
 */
final class Stalls {
    private static final long INTERVAL_MS = 1_500;
    /** If a probe takes longer, the other nodes are probed too. */
    private static final long SUSPECT_MS = 500;
    /** The node's remaining time to respond once another has responded, plus the round trips of a new connection. */
    private static final Duration CONFIRM = Duration.ofSeconds(1);

    private static final Duration PROBE = Duration.ofSeconds(5);

    private final Nodes nodes;
    private final Map<Node, Set<Runnable>> streams = new HashMap<>();

    Stalls(Nodes nodes) {
        this.nodes = nodes;
    }

    /** Runs {@code interrupt} whenever the node is found stalled, until the returned action is run. */
    Runnable watch(Node at, Runnable interrupt) {
        if (!streams.containsKey(at) && !nodes.except(at).isEmpty()) {
            schedule(at);
        }
        Set<Runnable> interrupts = streams.computeIfAbsent(at, node -> new HashSet<>());
        interrupts.add(interrupt);
        return () -> interrupts.remove(interrupt);
    }

    private void schedule(Node at) {
        nodes.loop.schedule(() -> check(at), INTERVAL_MS, TimeUnit.MILLISECONDS);
    }

    private void check(Node at) {
        if (nodes.isClosed || streams.get(at).isEmpty()) {
            streams.remove(at);
            return;
        }
        CompletableFuture<Boolean> isStalled = new CompletableFuture<>();
        nodes.read(at, PROBE).thenRun(() -> isStalled.complete(false));
        var suspicion = nodes.loop.schedule(() -> compare(at, isStalled), SUSPECT_MS, TimeUnit.MILLISECONDS);
        isStalled.thenAccept(stalled -> {
            suspicion.cancel(false);
            if (stalled) {
                List.copyOf(streams.get(at)).forEach(Runnable::run);
            }
            schedule(at);
        });
    }

    /** Compares a slow node with the others. */
    private void compare(Node at, CompletableFuture<Boolean> isStalled) {
        CompletableFuture<Duration> first = new CompletableFuture<>();
        var probes = nodes.except(at).stream()
                .map(node -> roundTrip(node).thenAccept(first::complete))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(probes).whenComplete((all, error) -> first.complete(null));
        first.thenAccept(roundTrip -> {
            if (roundTrip == null || isStalled.isDone() || nodes.isClosed) {
                isStalled.complete(false);
                return;
            }
            // On a slow link, the first probe may only be waiting behind a large message.
            Node fresh = nodes.connect(at.address());
            nodes.read(fresh, CONFIRM.plus(roundTrip.multipliedBy(4)))
                    .whenComplete((read, error) -> isStalled.complete(error != null));
            fresh.channel().shutdown(); // even if the client is closed before the probe ends
            isStalled.thenRun(fresh.channel()::shutdownNow);
        });
    }

    /** Returns the latency of a healthy node. The first probe may wait for a connection or an election. */
    private CompletableFuture<Duration> roundTrip(Node node) {
        return nodes.read(node, PROBE).thenCompose(first -> {
            long start = System.nanoTime();
            return nodes.read(node, PROBE).thenApply(second -> Duration.ofNanos(System.nanoTime() - start));
        });
    }
}
