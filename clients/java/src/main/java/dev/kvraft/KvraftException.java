package dev.kvraft;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import dev.kvraft.v1.PipelineError;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletionException;

/** A failed call. A future's {@code join} and {@code get} throw a wrapper with this exception as its cause. */
public final class KvraftException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String reason;
    private final Status.Code code;
    private final boolean maybeApplied;
    private final Duration retryAfter;
    private final HashMap<String, String> metadata;
    /** Whether the node refused a stream before reading any of it. */
    boolean isUnread;

    KvraftException(String reason, Status.Code code, String message, boolean maybeApplied) {
        this(reason, code, message, maybeApplied, Duration.ZERO, Map.of());
    }

    private KvraftException(
            String reason,
            Status.Code code,
            String message,
            boolean maybeApplied,
            Duration retryAfter,
            Map<String, String> metadata) {
        super(message);
        this.reason = reason;
        this.code = code;
        this.maybeApplied = maybeApplied;
        this.retryAfter = retryAfter;
        this.metadata = new HashMap<>(metadata);
    }

    /** Returns a {@link Reason} constant, or a reason added by a newer server. */
    public String reason() {
        return reason;
    }

    /** Returns the gRPC status code. */
    public Status.Code code() {
        return code;
    }

    /**
     * Returns whether the write may have been applied, or still may be. If false, nothing changed and the write is safe
     * to retry.
     */
    public boolean maybeApplied() {
        return maybeApplied;
    }

    /** Returns the server's suggested delay before a retry, or zero if there is none. */
    public Duration retryAfter() {
        return retryAfter;
    }

    /**
     * Returns the server's details, such as {@code missing_devices} and {@code extra_devices} with
     * {@link Reason#DEVICE_LIST_STALE}.
     */
    public Map<String, String> metadata() {
        return Map.copyOf(metadata);
    }

    /** Returns the description, reason and outcome. */
    @Override
    public String getMessage() {
        String outcome = maybeApplied ? "it may have been applied, or may still be" : "nothing was applied";
        String text = maybeApplied ? withoutOutcome(description()) : description();
        // A node's message may already state the outcome.
        boolean isStated = text.contains(maybeApplied ? "may have been applied" : outcome);
        return "%s [%s]".formatted(isStated ? text : text + "; " + outcome, reason);
    }

    /** Removes a node's claim that nothing was applied, which covers only one attempt. */
    static String withoutOutcome(String message) {
        return message.replace("; nothing was applied", "");
    }

    /**
     * Returns whether another attempt may succeed. For a reason that is newer than this library, the status code
     * decides.
     */
    boolean isRetryable() {
        return Reason.RETRYABLE.contains(reason) || code == Status.Code.UNAVAILABLE;
    }

    KvraftException withMaybeApplied(boolean value) {
        return value == maybeApplied
                ? this
                : new KvraftException(reason, code, super.getMessage(), value, retryAfter, metadata);
    }

    /**
     * Converts the error of an RPC. A request that was sent may have been applied, unless the node reports otherwise.
     */
    static KvraftException of(Throwable error, String address, boolean wasSent) {
        Status status = Status.fromThrowable(error);
        String text = address + ": " + (status.getDescription() == null ? status.getCode() : status.getDescription());
        com.google.rpc.Status rpcStatus = StatusProto.fromThrowable(error);
        ErrorInfo info = null;
        Duration retryAfter = Duration.ZERO;
        for (Any detail : rpcStatus == null ? List.<Any>of() : rpcStatus.getDetailsList()) {
            try {
                if (detail.is(ErrorInfo.class)
                        && detail.unpack(ErrorInfo.class).getDomain().equals("kvraft")) {
                    info = detail.unpack(ErrorInfo.class);
                } else if (detail.is(RetryInfo.class)) {
                    var delay = detail.unpack(RetryInfo.class).getRetryDelay();
                    retryAfter = Duration.ofSeconds(delay.getSeconds(), delay.getNanos());
                }
            } catch (InvalidProtocolBufferException _) {
                text += " (and its details cannot be read)";
            }
        }
        if (info != null) {
            boolean maybeApplied = !"no".equals(info.getMetadataMap().get("applied"));
            var found = new KvraftException(
                    info.getReason(), status.getCode(), text, maybeApplied, retryAfter, info.getMetadataMap());
            found.isUnread = info.containsMetadata("unread");
            return found;
        }
        if (status.getCode() == Status.Code.UNIMPLEMENTED) {
            return new KvraftException(Reason.UNIMPLEMENTED, status.getCode(), text, false);
        }
        if (wasSent && !text.contains("REFUSED_STREAM")) { // HTTP/2 guarantees that it was not processed
            return new KvraftException(Reason.CONNECTION_LOST, status.getCode(), text, true);
        }
        String why = status.getCause() == null ? "" : ": " + status.getCause().getMessage();
        return new KvraftException(Reason.CONNECT_FAILED, status.getCode(), text + why, false);
    }

    /** Returns an error that a stream reported for one of its items. */
    static KvraftException itemError(int code, String reason, String message, boolean maybeApplied) {
        return new KvraftException(reason, Status.fromCodeValue(code).getCode(), message, maybeApplied);
    }

    static KvraftException of(PipelineError error) {
        Status.Code code = Status.fromCodeValue(error.getCode()).getCode();
        Duration retryAfter = Duration.ofMillis(error.getRetryAfterMs());
        return new KvraftException(
                error.getReason(),
                code,
                error.getMessage(),
                error.getMaybeApplied(),
                retryAfter,
                error.getMetadataMap());
    }

    /** Returns the error of a call that timed out. {@code last} is the previous failure, or null. */
    static KvraftException timedOut(KvraftException last, boolean maybeApplied) {
        String reason = last == null ? Reason.DEADLINE_EXCEEDED : last.reason;
        String why = last == null ? "" : ": " + last.description();
        return new KvraftException(
                reason, Status.Code.DEADLINE_EXCEEDED, "timed out waiting for a response" + why, maybeApplied);
    }

    static KvraftException closed(boolean maybeApplied) {
        return new KvraftException(Reason.CLOSED, Status.Code.CANCELLED, "the client is closed", maybeApplied);
    }

    static KvraftException leaseLost(String message) {
        return new KvraftException(Reason.LEASE_LOST, Status.Code.ABORTED, message, false);
    }

    /** Unwraps the exception of a failed future. */
    static Throwable cause(Throwable error) {
        return error instanceof CompletionException && error.getCause() != null ? error.getCause() : error;
    }

    private String description() {
        return super.getMessage();
    }
}
