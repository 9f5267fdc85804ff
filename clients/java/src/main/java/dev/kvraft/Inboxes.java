package dev.kvraft;

import dev.kvraft.v1.MessageServiceGrpc;
import dev.kvraft.v1.ReceiveCommand;
import dev.kvraft.v1.ReceiveEvent;
import dev.kvraft.v1.ReceiveMessagesRequest;
import dev.kvraft.v1.ReceiveMessagesResponse;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/**
 * Multiplexes all receiving devices of a client over one stream to the leader. When the stream ends, each device is
 * reattached on the next one.
 */
final class Inboxes {
    /** Per frame. */
    private static final int COMMANDS_MAX = 1_000;
    /** A stream that was active more recently does not fail over, regardless of the probe. */
    private static final long SILENCE_MS = 1_500;

    private final Nodes nodes;
    private final Map<Long, Inbox> open = new LinkedHashMap<>();
    private final Set<Inbox> unattached = new LinkedHashSet<>();
    /** The inboxes that may have commands to send. */
    private final Set<Inbox> due = new LinkedHashSet<>();

    private final Backoff backoff;
    private Stream stream;
    private boolean isConnecting;
    private boolean isPumpScheduled;

    Inboxes(Nodes nodes) {
        this.nodes = nodes;
        backoff = new Backoff(nodes.count());
    }

    void attach(Inbox inbox) {
        if (open.isEmpty()) {
            backoff.reset();
        }
        open.put(inbox.id, inbox);
        unattached.add(inbox);
        schedulePump();
    }

    boolean isAttached(Inbox inbox) {
        return open.containsKey(inbox.id);
    }

    void remove(Inbox inbox) {
        open.remove(inbox.id);
        schedulePump();
    }

    /** Schedules the sending of an inbox's commands. */
    void markDue(Inbox inbox) {
        due.add(inbox);
        schedulePump();
    }

    void failAll(KvraftException error) {
        new ArrayList<>(open.values()).forEach(inbox -> inbox.end(error));
    }

    /** Schedules one pump, so that commands that arise in the meantime share a frame. */
    private void schedulePump() {
        if (!isPumpScheduled) {
            isPumpScheduled = true;
            nodes.loop.execute(this::pump);
        }
    }

    private void pump() {
        isPumpScheduled = false;
        if (open.isEmpty()) {
            if (stream != null) {
                stream.close(null);
            }
        } else if (stream != null) {
            for (List<ReceiveCommand> next = commands(); !next.isEmpty(); next = commands()) {
                stream.send(
                        ReceiveMessagesRequest.newBuilder().addAllCommands(next).build());
            }
        } else if (!isConnecting) {
            isConnecting = true;
            nodes.findLeader().whenComplete((leader, error) -> {
                if (error != null) {
                    handleFailure((KvraftException) KvraftException.cause(error));
                    return;
                }
                isConnecting = false;
                unattached.addAll(open.values());
                due.clear();
                stream = new Stream(leader);
                schedulePump();
            });
        }
    }

    private void handleFailure(KvraftException error) {
        if (!error.isRetryable() || backoff.hasFailedFor(nodes.timeout)) {
            failAll(error);
        }
        isConnecting = true;
        nodes.loop.schedule(
                () -> {
                    isConnecting = false;
                    pump();
                },
                backoff.nextDelayMs(),
                TimeUnit.MILLISECONDS);
    }

    /** Returns the commands of the next frame, if any. */
    private List<ReceiveCommand> commands() {
        List<ReceiveCommand> commands = new ArrayList<>();
        for (var each = unattached.iterator(); each.hasNext() && commands.size() < COMMANDS_MAX; each.remove()) {
            Inbox inbox = each.next();
            if (isAttached(inbox)) {
                commands.add(inbox.attach());
            }
        }
        for (var each = due.iterator(); each.hasNext() && commands.size() < COMMANDS_MAX; each.remove()) {
            Inbox inbox = each.next();
            if (isAttached(inbox)) {
                commands.addAll(inbox.commands());
            }
        }
        return commands;
    }

    /** The receive stream to one node. */
    private final class Stream extends Link<ReceiveMessagesRequest, ReceiveMessagesResponse> {
        private final Runnable release = nodes.stalls.watch(at, this::stalled);
        private long lastResponse = System.nanoTime();

        Stream(Node found) {
            super(found, nodes.withRelay(found), MessageServiceGrpc.getReceiveMessagesMethod());
            if (nodes.isRelay(found)) {
                nodes.loop.schedule(this::leaveRelay, SILENCE_MS, TimeUnit.MILLISECONDS);
            }
        }

        private void stalled() {
            if (System.nanoTime() - lastResponse >= TimeUnit.MILLISECONDS.toNanos(SILENCE_MS)) {
                abandon();
            }
        }

        /** Leaves a relay once the leader is reachable, unless that would count as a failed delivery. */
        private void leaveRelay() {
            if (stream != this) {
                return;
            }
            if (nodes.isDirect(at) && open.values().stream().noneMatch(inbox -> inbox.failOnDisconnect)) {
                close(null);
                schedulePump();
            } else {
                nodes.loop.schedule(this::leaveRelay, SILENCE_MS, TimeUnit.MILLISECONDS);
            }
        }

        @Override
        void handle(ReceiveMessagesResponse response) {
            lastResponse = System.nanoTime();
            for (ReceiveEvent event : response.getEventsList()) {
                Inbox inbox = open.get(event.getAttachmentId());
                if (event.hasAttached()) {
                    backoff.reset();
                }
                if (inbox == null) {
                    continue;
                }
                if (!event.hasClosed()) {
                    inbox.handle(event);
                    continue;
                }
                var closed = event.getClosed();
                KvraftException end =
                        KvraftException.itemError(closed.getCode(), closed.getReason(), closed.getMessage(), false);
                if (end.isRetryable()) {
                    close(end);
                    return;
                }
                inbox.end(closed.getCode() == 0 ? null : end);
            }
            requestNext();
        }

        @Override
        void ended(KvraftException error, boolean wasSent) {
            stream = null;
            release.run();
            nodes.forget(at);
            if (error != null) {
                handleFailure(error.withMaybeApplied(false));
            }
        }
    }
}
