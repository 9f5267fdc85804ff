package dev.kvraft;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import java.time.Duration;

/** Requests with a {@code wait}, for which a node may hold the response. */
final class LongPolls {
    /** The longest wait that a node accepts. */
    private static final long WAIT_S_MAX = 60;

    private LongPolls() {}

    /** Returns the wait of a request, which is zero unless it is a long poll. */
    static Duration waitOf(Message request) {
        FieldDescriptor field = request.getDescriptorForType().findFieldByName("wait");
        if (field != null && request.getField(field) instanceof com.google.protobuf.Duration wait) {
            long seconds = Math.clamp(wait.getSeconds(), 0, WAIT_S_MAX);
            return Duration.ofSeconds(seconds, Math.max(0, wait.getNanos()));
        }
        return Duration.ZERO;
    }

    /** Returns a long poll with another wait, and any other request as it is. */
    @SuppressWarnings("unchecked")
    static <Q extends Message> Q withWait(Q request, Duration wait) {
        if (waitOf(request).isZero()) {
            return request;
        }
        var value = com.google.protobuf.Duration.newBuilder()
                .setSeconds(wait.getSeconds())
                .setNanos(wait.getNano())
                .build();
        FieldDescriptor field = request.getDescriptorForType().findFieldByName("wait");
        return (Q) request.toBuilder().setField(field, value).build();
    }
}
