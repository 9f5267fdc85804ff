package dev.kvraft;

import dev.kvraft.v1.Delivery;
import dev.kvraft.v1.Message;
import dev.kvraft.v1.Nack;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** A delivered message. It stays queued until it is acknowledged. */
public final class ReceivedMessage {
    enum State {
        UNSETTLED,
        ACKNOWLEDGED,
        NACKED
    }

    final CompletableFuture<Void> confirmed = new CompletableFuture<>();
    State state = State.UNSETTLED;
    /** Whether the state has yet to be sent to the node. */
    boolean needsSend;

    Nack nack;
    private final Inbox inbox;
    private final Delivery delivery;

    ReceivedMessage(Inbox inbox, Delivery delivery) {
        this.inbox = inbox;
        this.delivery = delivery;
    }

    /** Returns the message with its sequence number, acceptance time and attempt count. */
    public Delivery delivery() {
        return delivery;
    }

    /** Returns the message as it was sent. */
    public Message message() {
        return delivery.getMessage();
    }

    /** Returns the payload as text. */
    public String text() {
        return message().getPayload().toStringUtf8();
    }

    /** Returns the sequence number, or 0 for an ephemeral message, which needs no acknowledgement. */
    public long seq() {
        return delivery.getSeq();
    }

    /**
     * Acknowledges the message. The future completes on confirmation; waiting for it is optional. After a failure with
     * {@link KvraftException#maybeApplied()}, the message may be redelivered.
     */
    public CompletableFuture<Void> ack() {
        inbox.settle(this, State.ACKNOWLEDGED, null);
        return confirmed.copy();
    }

    /**
     * Requests redelivery after {@code delay} (at most 1 hour). On its 20th failure the message becomes a dead letter
     * with the given reason (at most 256 bytes).
     */
    @SuppressWarnings("deprecation") // feature level 8 needs always_count
    public void nack(Duration delay, String reason) {
        Nack.Builder nack = Nack.newBuilder().setSeq(seq()).setReason(reason);
        nack.setAlwaysCount(true);
        nack.getDelayBuilder().setSeconds(delay.getSeconds()).setNanos(delay.getNano());
        inbox.settle(this, State.NACKED, nack.build());
    }
}
