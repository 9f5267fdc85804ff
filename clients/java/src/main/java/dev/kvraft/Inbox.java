package dev.kvraft;

import dev.kvraft.ReceivedMessage.State;
import dev.kvraft.v1.Delivery;
import dev.kvraft.v1.OpenSessionRequest;
import dev.kvraft.v1.ReceiveCommand;
import dev.kvraft.v1.ReceiveEvent;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.LongPredicate;

/**
 * One device for which a client receives. The node delivers a message again to every new attachment until its
 * acknowledgement is applied; what was handed out and comes again is passed over here.
 */
final class Inbox extends Feed<ReceivedMessage> {
    private static final Duration SESSION_TTL = Duration.ofSeconds(10);
    private static final long DETACH_MS = 5_000;
    /** With so many waiting, messages that are stored nowhere are dropped. */
    private static final int EPHEMERAL_MAX = 1_000;

    /** On the stream. */
    final long id;

    private final Client client;
    private final Inboxes all;
    private final Nodes nodes;
    private final Device device;
    final boolean failOnDisconnect;
    /** What is in the queue and was handed out, by number. */
    private final TreeMap<Long, ReceivedMessage> messages = new TreeMap<>();
    /** The highest number of this attachment: no later one can be acknowledged. */
    private long delivered;
    /** Of the device's registration, with which its numbers began. */
    private long revision;

    private long epoch;
    /** Of the session, if it was opened here. */
    private Lease lease;

    private boolean isLeaving;
    private boolean isOver;

    Inbox(Client client, Inboxes all, Nodes nodes, long id, Device device, boolean failOnDisconnect) {
        super(nodes);
        this.client = client;
        this.all = all;
        this.nodes = nodes;
        this.id = id;
        this.device = device;
        this.failOnDisconnect = failOnDisconnect;
        epoch = device.epoch();
    }

    // --- the session

    /** Opens a session under a lease of its own, if there is none, and receives. */
    @Override
    void begin() {
        if (epoch != 0) {
            nodes.loop.execute(() -> all.attach(this));
            return;
        }
        client.hold(SESSION_TTL)
                .thenCompose(held -> {
                    lease = held;
                    held.ended().whenComplete((nothing, lost) -> nodes.loop.execute(() -> end(expired())));
                    return client.sessions()
                            .openSession(OpenSessionRequest.newBuilder()
                                    .setUserId(device.userId())
                                    .setDeviceId(device.deviceId())
                                    .setLeaseId(held.id())
                                    .build());
                })
                .whenComplete((opened, error) -> nodes.loop.execute(() -> {
                    if (error != null) {
                        end(KvraftException.cause(error));
                    } else if (isLeaving) {
                        end(null);
                    } else {
                        epoch = opened.getSession().getEpoch();
                        all.attach(this);
                    }
                }));
    }

    private static KvraftException expired() {
        return new KvraftException(
                Reason.SESSION_EXPIRED, Status.Code.ABORTED, "the lease of the session was lost", false);
    }

    /** Says what is still to be said, and waits for the node's word. */
    @Override
    void leave() {
        nodes.loop.execute(() -> {
            isLeaving = true;
            if (all.isAttached(this)) {
                all.say(this);
                nodes.loop.schedule(() -> end(null), DETACH_MS, TimeUnit.MILLISECONDS);
            }
        });
    }

    /** Notes that it is over; null: in good order. Which acknowledgements reached the log nobody says any more. */
    void end(Throwable error) {
        if (isOver) {
            return;
        }
        isOver = true;
        all.remove(this);
        KvraftException unknown = new KvraftException(
                Reason.OUTCOME_UNKNOWN,
                Status.Code.UNAVAILABLE,
                "the receiver closed before the acknowledgement was confirmed",
                true);
        for (ReceivedMessage message : messages.values()) {
            if (message.state == State.ACKNOWLEDGED) {
                nodes.callbacks.execute(() -> message.confirmed.completeExceptionally(unknown));
            }
        }
        CompletableFuture<Void> released = lease == null ? CompletableFuture.completedFuture(null) : lease.release();
        released.whenComplete((nothing, late) -> finish(error));
    }

    // --- for the application

    /** Notes what the application says of a message, once. */
    void settle(ReceivedMessage message, State state, dev.kvraft.v1.Nack nack) {
        nodes.loop.execute(() -> {
            if (message.state != State.HANDED_OUT) {
                return;
            }
            message.state = state;
            message.nack = nack;
            message.isUnsaid = true;
            if (message.seq() == 0) {
                confirm(message);
            } else if (isOver) {
                KvraftException over = new KvraftException(
                        Reason.SESSION_CLOSED,
                        Status.Code.ABORTED,
                        "the receiver is closed; the message will be redelivered",
                        false);
                nodes.callbacks.execute(() -> message.confirmed.completeExceptionally(over));
            } else if (messages.get(message.seq()) != message) { // it has left the queue since
                confirm(message);
            } else {
                all.say(this);
            }
        });
        if (nodes.isClosed) {
            message.confirmed.completeExceptionally(KvraftException.closed(false));
        }
    }

    private void confirm(ReceivedMessage message) {
        nodes.callbacks.execute(() -> message.confirmed.complete(null));
    }

    // --- for the stream

    /** Returns the command that begins anew: what was on its way is lost, and everything that is open comes again. */
    ReceiveCommand attach() {
        messages.values().removeIf(message -> message.state == State.REFUSED);
        messages.values().forEach(message -> message.isUnsaid = message.state == State.ACKNOWLEDGED);
        delivered = 0; // until the node says where it begins, nothing can be acknowledged
        if (isLeaving) {
            all.say(this);
        }
        return ReceiveCommand.newBuilder()
                .setAttach(ReceiveCommand.Attach.newBuilder()
                        .setAttachmentId(id)
                        .setUserId(device.userId())
                        .setDeviceId(device.deviceId())
                        .setEpoch(epoch)
                        .setWindowMessages(device.window())
                        .setFailOnDisconnect(failOnDisconnect))
                .build();
    }

    /** Returns what is to be said now. */
    List<ReceiveCommand> commands() {
        ReceiveCommand.Acknowledge.Builder said =
                ReceiveCommand.Acknowledge.newBuilder().setAttachmentId(id);
        boolean isOpen = false; // whether a message before this one was not acknowledged
        boolean isAll = true;
        for (ReceivedMessage message : messages.values()) {
            isOpen |= message.state != State.ACKNOWLEDGED;
            if (!message.isUnsaid) {
                continue;
            }
            if (message.seq() > delivered) {
                isAll = false; // it has to come again before it can be acknowledged
                break;
            }
            message.isUnsaid = false;
            if (message.state == State.REFUSED) {
                said.addNacks(message.nack);
            } else if (isOpen) {
                said.addSeqs(message.seq());
            } else {
                said.setThroughSeq(message.seq());
            }
        }
        List<ReceiveCommand> commands = new ArrayList<>();
        if (said.getThroughSeq() != 0 || said.getSeqsCount() > 0 || said.getNacksCount() > 0) {
            commands.add(ReceiveCommand.newBuilder().setAcknowledge(said).build());
        }
        if (isLeaving && isAll) {
            commands.add(ReceiveCommand.newBuilder()
                    .setDetach(ReceiveCommand.Detach.newBuilder().setAttachmentId(id))
                    .build());
        }
        return commands;
    }

    /** Deals with what the node says of the device, but for its end. */
    void take(ReceiveEvent event) {
        if (isLeaving) {
            all.say(this); // afterwards there may be nothing left to say
        }
        switch (event.getEventCase()) {
            case ATTACHED -> {
                if (event.getAttached().getDeviceRevision() != revision) {
                    // Another life of the device: its numbers began anew, and what was there before is gone.
                    confirm(seq -> true);
                    revision = event.getAttached().getDeviceRevision();
                }
                delivered = event.getAttached().getAckFloor();
                confirm(seq -> seq <= delivered);
            }
            case DELIVERY -> deliver(event.getDelivery());
            case ACK_CONFIRMED -> {
                var said = event.getAckConfirmed();
                confirm(seq -> seq <= said.getAckFloor() || said.getSeqsList().contains(seq));
            }
            case COMMAND_REFUSED -> {
                var said = event.getCommandRefused();
                end(KvraftException.told(said.getCode(), said.getReason(), said.getMessage(), false));
            }
            default -> {} // of a later version, or nothing that anybody asked for
        }
    }

    /** Lets go of messages that are not in the queue any more. */
    private void confirm(LongPredicate isGone) {
        messages.values().removeIf(message -> {
            boolean goes = isGone.test(message.seq());
            if (goes && message.state == State.ACKNOWLEDGED) {
                confirm(message);
            }
            return goes;
        });
    }

    private void deliver(Delivery delivery) {
        long seq = delivery.getSeq();
        ReceivedMessage message = new ReceivedMessage(this, delivery);
        if (seq == 0) {
            if (backlog() < EPHEMERAL_MAX) {
                give(message);
            }
            return;
        }
        // What was acknowledged and did not come again before this one is gone.
        long before = delivered;
        confirm(each -> before < each && each < seq && messages.get(each).state == State.ACKNOWLEDGED);
        delivered = Math.max(delivered, seq);
        ReceivedMessage known = messages.get(seq);
        if (known != null && known.state != State.REFUSED) {
            all.say(this); // it was acknowledged and lost, perhaps, and can be said again now
            return;
        }
        messages.put(seq, message);
        give(message);
    }
}
