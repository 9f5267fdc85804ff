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

/** The devices for which a client receives, over one stream to the leader. When that ends, each is attached anew. */
final class Inboxes {
    /** Of a frame. */
    private static final int COMMANDS_MAX = 1_000;
    /** A stream that has received something more recently stays at its node, whatever a probe says. */
    private static final long SILENCE_MS = 1_500;

    private final Nodes nodes;
    private final Map<Long, Inbox> open = new LinkedHashMap<>();
    private final Set<Inbox> unattached = new LinkedHashSet<>();
    /** Have something to say. */
    private final Set<Inbox> due = new LinkedHashSet<>();

    private final Pacing pacing;
    private Stream stream;
    private boolean isConnecting;
    private boolean isDue;

    Inboxes(Nodes nodes) {
        this.nodes = nodes;
        pacing = new Pacing(nodes.count());
    }

    void attach(Inbox inbox) {
        if (open.isEmpty()) {
            pacing.reset();
        }
        open.put(inbox.id, inbox);
        unattached.add(inbox);
        look();
    }

    boolean isAttached(Inbox inbox) {
        return open.containsKey(inbox.id);
    }

    void remove(Inbox inbox) {
        open.remove(inbox.id);
        look();
    }

    /** Notes that a device has something to say. */
    void say(Inbox inbox) {
        due.add(inbox);
        look();
    }

    void failAll(KvraftException error) {
        new ArrayList<>(open.values()).forEach(inbox -> inbox.end(error));
    }

    /** Sees to it that what is to be said is said, together with what else comes up now. */
    private void look() {
        if (!isDue) {
            isDue = true;
            nodes.loop.execute(this::pump);
        }
    }

    private void pump() {
        isDue = false;
        if (open.isEmpty()) {
            if (stream != null) {
                stream.leave(null);
            }
        } else if (stream != null) {
            for (List<ReceiveCommand> next = commands(); !next.isEmpty(); next = commands()) {
                stream.send(
                        ReceiveMessagesRequest.newBuilder().addAllCommands(next).build());
            }
        } else if (!isConnecting) {
            isConnecting = true;
            nodes.find().whenComplete((leader, error) -> {
                if (error != null) {
                    failed((KvraftException) KvraftException.cause(error));
                    return;
                }
                isConnecting = false;
                unattached.addAll(open.values());
                due.clear();
                stream = new Stream(leader);
                look();
            });
        }
    }

    private void failed(KvraftException error) {
        if (!error.repeats() || pacing.lasts(nodes.timeout)) {
            failAll(error);
        }
        isConnecting = true;
        nodes.loop.schedule(
                () -> {
                    isConnecting = false;
                    pump();
                },
                pacing.pauseMs(),
                TimeUnit.MILLISECONDS);
    }

    /** Returns what is to be said next; empty: nothing. */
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

    /** The devices at one node. */
    private final class Stream extends Link<ReceiveMessagesRequest, ReceiveMessagesResponse> {
        private final Runnable release = nodes.stalls.watch(at, this::stalled);
        private long heard = System.nanoTime();

        Stream(Node found) {
            super(found, nodes.through(found), MessageServiceGrpc.getReceiveMessagesMethod());
            if (nodes.isRelay(found)) {
                nodes.loop.schedule(this::leaveRelay, SILENCE_MS, TimeUnit.MILLISECONDS);
            }
        }

        private void stalled() {
            if (System.nanoTime() - heard >= TimeUnit.MILLISECONDS.toNanos(SILENCE_MS)) {
                abandon();
            }
        }

        /** Leaves a relay once the leader is reachable, unless that would count as a failed delivery. */
        private void leaveRelay() {
            if (stream != this) {
                return;
            }
            if (nodes.isDirect(at) && open.values().stream().noneMatch(inbox -> inbox.failOnDisconnect)) {
                leave(null);
                look();
            } else {
                nodes.loop.schedule(this::leaveRelay, SILENCE_MS, TimeUnit.MILLISECONDS);
            }
        }

        @Override
        void take(ReceiveMessagesResponse response) {
            heard = System.nanoTime();
            for (ReceiveEvent event : response.getEventsList()) {
                Inbox inbox = open.get(event.getAttachmentId());
                if (event.hasAttached()) {
                    pacing.reset();
                }
                if (inbox == null) {
                    continue;
                }
                if (!event.hasClosed()) {
                    inbox.take(event);
                    continue;
                }
                var said = event.getClosed();
                KvraftException end = KvraftException.told(said.getCode(), said.getReason(), said.getMessage(), false);
                if (end.repeats()) {
                    leave(end);
                    return;
                }
                inbox.end(said.getCode() == 0 ? null : end);
            }
            more();
        }

        @Override
        void ended(KvraftException error, boolean wasSent) {
            stream = null;
            release.run();
            nodes.forget(at);
            if (error != null) {
                failed(error.withMaybeApplied(false));
            }
        }
    }
}
