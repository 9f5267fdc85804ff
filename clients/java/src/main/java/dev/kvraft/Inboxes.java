package dev.kvraft;

import dev.kvraft.v1.MessageServiceGrpc;
import dev.kvraft.v1.ReceiveCommand;
import dev.kvraft.v1.ReceiveEvent;
import dev.kvraft.v1.ReceiveMessagesRequest;
import dev.kvraft.v1.ReceiveMessagesResponse;
import io.grpc.Status;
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
    /** After which others are asked whether this leader hangs. */
    private static final long SILENCE_MS = 3_000;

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
        private boolean isSilent;

        Stream(Node leader) {
            super(leader, MessageServiceGrpc.getReceiveMessagesMethod());
            nodes.loop.schedule(this::watch, SILENCE_MS, TimeUnit.MILLISECONDS);
        }

        /** Leaves a leader that hangs: nothing comes from it, and others follow another one. */
        private void watch() {
            if (stream != this) {
                return;
            }
            if (isSilent) {
                nodes.isSuperseded(at).thenAccept(isSo -> {
                    if (isSo && isSilent) {
                        leave(new KvraftException(
                                Reason.NOT_LEADER,
                                Status.Code.UNAVAILABLE,
                                at.address() + " is not responding",
                                false));
                    }
                });
            }
            isSilent = true;
            nodes.loop.schedule(this::watch, SILENCE_MS / 2, TimeUnit.MILLISECONDS);
        }

        @Override
        void take(ReceiveMessagesResponse response) {
            isSilent = false;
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
            nodes.forget(at);
            if (error != null) {
                failed(error.withMaybeApplied(false));
            }
        }
    }
}
