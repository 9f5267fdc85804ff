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
 * Receives the messages of one device. The node redelivers a message to every new attachment until its acknowledgement
 * is applied. The inbox skips those that the application has already received.
 */
final class Inbox extends Feed<ReceivedMessage> {
    private static final Duration SESSION_TTL = Duration.ofSeconds(10);
    private static final long DETACH_MS = 5_000;
    /** Ephemeral messages are dropped while this many messages are buffered. */
    private static final int EPHEMERAL_MAX = 1_000;

    /** The attachment ID on the stream. */
    final long id;

    private final Client client;
    private final Inboxes all;
    private final Nodes nodes;
    private final Device device;
    final boolean failOnDisconnect;
    /** The delivered messages that are still in the queue, by sequence number. */
    private final TreeMap<Long, ReceivedMessage> messages = new TreeMap<>();
    /** The highest sequence number of this attachment. Later ones cannot be acknowledged. */
    private long delivered;
    /** The revision of the device's registration, at which its sequence numbers started. */
    private long revision;

    private long epoch;
    /** The session's lease, if this inbox opened the session. */
    private Lease lease;

    private boolean isDetaching;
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

    /** Attaches the device. Without an existing session, it first opens one that is bound to a new lease. */
    @Override
    void begin() {
        if (epoch != 0) {
            nodes.loop.execute(() -> all.attach(this));
            return;
        }
        client.hold(SESSION_TTL)
                .thenCompose(held -> {
                    lease = held;
                    held.ended().whenComplete((_, _) -> nodes.loop.execute(() -> end(expired())));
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
                    } else if (isDetaching) {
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

    /** Flushes pending acknowledgements, and waits for the node to close the attachment. */
    @Override
    void stop() {
        nodes.loop.execute(() -> {
            isDetaching = true;
            if (all.isAttached(this)) {
                all.markDue(this);
                nodes.loop.schedule(() -> end(null), DETACH_MS, TimeUnit.MILLISECONDS);
            }
        });
    }

    /**
     * Closes the inbox; the error is null after a clean detach. The outcome of unconfirmed acknowledgements remains
     * unknown.
     */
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
        released.whenComplete((_, _) -> finish(error));
    }

    // --- application side

    /** Records the application's ack or nack. Only the first one for a message counts. */
    void settle(ReceivedMessage message, State state, dev.kvraft.v1.Nack nack) {
        nodes.loop.execute(() -> {
            if (message.state != State.UNSETTLED) {
                return;
            }
            message.state = state;
            message.nack = nack;
            message.needsSend = true;
            if (message.seq() == 0) {
                confirm(message);
            } else if (isOver) {
                KvraftException over = new KvraftException(
                        Reason.SESSION_CLOSED,
                        Status.Code.ABORTED,
                        "the receiver is closed; the message will be redelivered",
                        false);
                nodes.callbacks.execute(() -> message.confirmed.completeExceptionally(over));
            } else if (messages.get(message.seq()) != message) { // no longer in the queue
                confirm(message);
            } else {
                all.markDue(this);
            }
        });
        if (nodes.isClosed) {
            message.confirmed.completeExceptionally(KvraftException.closed(false));
        }
    }

    private void confirm(ReceivedMessage message) {
        nodes.callbacks.execute(() -> message.confirmed.complete(null));
    }

    // --- stream side

    /**
     * Returns the command that starts a new attachment. Commands in flight are lost, and every unacknowledged message
     * will be redelivered.
     */
    @SuppressWarnings("deprecation") // nodes of 0.9.0 need silent_messages
    ReceiveCommand attach() {
        messages.values().removeIf(message -> message.state == State.NACKED);
        messages.values().forEach(message -> message.needsSend = message.state == State.ACKNOWLEDGED);
        delivered = 0; // nothing can be acknowledged until the node reports the ack floor
        if (isDetaching) {
            all.markDue(this);
        }
        return ReceiveCommand.newBuilder()
                .setAttach(ReceiveCommand.Attach.newBuilder()
                        .setAttachmentId(id)
                        .setUserId(device.userId())
                        .setDeviceId(device.deviceId())
                        .setEpoch(epoch)
                        .setWindowMessages(device.window())
                        .setSilentMessages(true)
                        .setFailOnDisconnect(failOnDisconnect))
                .build();
    }

    /** Returns the commands that are ready to send. */
    List<ReceiveCommand> commands() {
        ReceiveCommand.Acknowledge.Builder ack =
                ReceiveCommand.Acknowledge.newBuilder().setAttachmentId(id);
        boolean hasGap = false; // whether an earlier message is unacknowledged
        boolean isFlushed = true;
        for (ReceivedMessage message : messages.values()) {
            hasGap |= message.state != State.ACKNOWLEDGED;
            if (!message.needsSend) {
                continue;
            }
            if (message.seq() > delivered) {
                isFlushed = false; // it must be redelivered before it can be acknowledged
                break;
            }
            message.needsSend = false;
            if (message.state == State.NACKED) {
                ack.addNacks(message.nack);
            } else if (hasGap) {
                ack.addSeqs(message.seq());
            } else {
                ack.setThroughSeq(message.seq());
            }
        }
        List<ReceiveCommand> commands = new ArrayList<>();
        if (ack.getThroughSeq() != 0 || ack.getSeqsCount() > 0 || ack.getNacksCount() > 0) {
            commands.add(ReceiveCommand.newBuilder().setAcknowledge(ack).build());
        }
        if (isDetaching && isFlushed) {
            commands.add(ReceiveCommand.newBuilder()
                    .setDetach(ReceiveCommand.Detach.newBuilder().setAttachmentId(id))
                    .build());
        }
        return commands;
    }

    /** Handles every event of the attachment except Closed. */
    void handle(ReceiveEvent event) {
        if (isDetaching) {
            all.markDue(this); // the event may allow the Detach to be sent
        }
        switch (event.getEventCase()) {
            case ATTACHED -> {
                if (event.getAttached().getDeviceRevision() != revision) {
                    // The device was registered again: its sequence numbers restarted, and its old queue is gone.
                    confirm(seq -> true);
                    revision = event.getAttached().getDeviceRevision();
                }
                delivered = event.getAttached().getAckFloor();
                confirm(seq -> seq <= delivered);
            }
            case DELIVERY -> deliver(event.getDelivery());
            case ACK_CONFIRMED -> {
                var confirmed = event.getAckConfirmed();
                confirm(seq -> seq <= confirmed.getAckFloor()
                        || confirmed.getSeqsList().contains(seq));
            }
            case COMMAND_REFUSED -> {
                var refusal = event.getCommandRefused();
                end(KvraftException.itemError(refusal.getCode(), refusal.getReason(), refusal.getMessage(), false));
            }
            default -> {} // an event from a later version, or one that was not requested
        }
    }

    /** Removes the messages that are no longer in the queue, and completes their acknowledgements. */
    private void confirm(LongPredicate isGone) {
        messages.values().removeIf(message -> {
            boolean isRemoved = isGone.test(message.seq());
            if (isRemoved && message.state == State.ACKNOWLEDGED) {
                confirm(message);
            }
            return isRemoved;
        });
    }

    private void deliver(Delivery delivery) {
        long seq = delivery.getSeq();
        ReceivedMessage message = new ReceivedMessage(this, delivery);
        if (seq == 0) {
            if (backlog() < EPHEMERAL_MAX) {
                emit(message);
            }
            return;
        }
        // An acknowledged message that was not redelivered before this one has left the queue.
        long before = delivered;
        confirm(each -> before < each && each < seq && messages.get(each).state == State.ACKNOWLEDGED);
        delivered = Math.max(delivered, seq);
        ReceivedMessage known = messages.get(seq);
        if (known != null && known.state != State.NACKED) {
            all.markDue(this); // its acknowledgement may have been lost, and can be resent now
            return;
        }
        messages.put(seq, message);
        emit(message);
    }
}
