package dev.kvraft;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.kvraft.v1.BatchSendMessagesResponse;
import dev.kvraft.v1.LeaseMessagesRequest;
import dev.kvraft.v1.RequestId;
import dev.kvraft.v1.RevokeSessionsRequest;
import dev.kvraft.v1.SendMessageRequest;
import dev.kvraft.v1.UploadContactsRequest;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** The retry loop of one unary call: it selects each attempt's node and timeout, and decides when to stop. */
final class Attempts<Q extends Message, A> {
    final CompletableFuture<A> result = new CompletableFuture<>();
    private final Nodes nodes;
    private final MethodDescriptor<Q, A> method;
    private final Executor executor;
    private final long waitEnd;
    private final long deadline;
    private final Backoff backoff;
    private final boolean isIdempotent;
    private Q request;
    private KvraftException last;
    private boolean maybeApplied;

    Attempts(Nodes nodes, MethodDescriptor<Q, A> method, Q request, Executor executor) {
        this.nodes = nodes;
        this.method = method;
        this.request = request;
        this.executor = executor;
        waitEnd = System.nanoTime() + LongPolls.waitOf(request).toNanos();
        deadline = waitEnd + nodes.timeout.toNanos();
        backoff = new Backoff(nodes.count());
        isIdempotent = method.isSafe() || method.isIdempotent() || hasRequestId(request);
    }

    static boolean hasRequestId(Message request) {
        FieldDescriptor field = request.getDescriptorForType().findFieldByName("request_id");
        return field != null && request.hasField(field);
    }

    /**
     * Gives an idempotency key to the writes that are not batched. The node may hold the response of a revocation or a
     * lease, and an upload of contacts takes several commands.
     */
    @SuppressWarnings("unchecked")
    static <Q extends Message> Q withOwnKey(Q request) {
        boolean isAlone = request instanceof RevokeSessionsRequest
                || request instanceof LeaseMessagesRequest
                || request instanceof UploadContactsRequest;
        if (isAlone && !hasRequestId(request)) {
            ByteString key = ByteString.copyFromUtf8(UUID.randomUUID().toString());
            RequestId requestId = RequestId.newBuilder().setIdempotencyKey(key).build();
            FieldDescriptor field = request.getDescriptorForType().findFieldByName("request_id");
            return (Q) request.toBuilder().setField(field, requestId).build();
        }
        return request;
    }

    static boolean isEphemeral(Message request) {
        return request instanceof SendMessageRequest send && send.getEphemeral();
    }

    void next() {
        if (result.isDone()) {
            return;
        }
        if (nodes.isClosed) {
            fail(KvraftException.closed(maybeApplied));
            return;
        }
        if (deadline <= System.nanoTime()) {
            fail(KvraftException.timedOut(last, maybeApplied));
            return;
        }
        // A request ID requires the same request, but that of LeaseMessages does not cover the wait.
        if (last != null && (!hasRequestId(request) || request instanceof LeaseMessagesRequest)) {
            request = LongPolls.withWait(request, Duration.ofNanos(Math.max(0, waitEnd - System.nanoTime())));
        }
        if (!isEphemeral(request)) {
            send(nodes.current());
            return;
        }
        nodes.findLeader().whenComplete((leader, error) -> {
            if (error == null) {
                send(leader);
            } else {
                handleFailure((KvraftException) KvraftException.cause(error));
            }
        });
    }

    private void send(Node at) {
        Duration left = Duration.ofNanos(deadline - System.nanoTime());
        // An idempotent call reserves half of the time beyond its wait for a retry at another node.
        Duration shared = left.plus(LongPolls.waitOf(request)).dividedBy(2);
        Duration timeout = isIdempotent && nodes.count() > 1 && shared.compareTo(left) < 0 ? shared : left;
        CompletableFuture<A> attempt = nodes.attempt(at, method, request, timeout);
        attempt.whenComplete((reply, error) -> {
            if (error == null) {
                A response = maybeApplied ? markInDoubt(reply) : reply;
                executor.execute(() -> result.complete(response));
            } else if (!attempt.isCancelled()) {
                KvraftException failure = (KvraftException) error;
                if (failure.isRetryable()) {
                    nodes.failOver(at);
                }
                handleFailure(failure);
            }
        });
        result.whenComplete((reply, error) -> attempt.cancel(false)); // in case the caller cancels
    }

    /** Marks the errors within the response to a retry: an earlier attempt may have been applied. */
    @SuppressWarnings("unchecked")
    private static <A> A markInDoubt(A response) {
        if (!(response instanceof BatchSendMessagesResponse batch)) {
            return response;
        }
        var builder = batch.toBuilder();
        for (var each : builder.getResultsBuilderList()) {
            if (each.hasError()) {
                var error = each.getErrorBuilder();
                error.putMetadata("applied", "unknown");
                error.setMessage(KvraftException.withoutOutcome(error.getMessage()));
            }
        }
        return (A) builder.build();
    }

    private void handleFailure(KvraftException error) {
        maybeApplied |= error.maybeApplied() && !method.isSafe();
        if (!error.isRetryable() || (maybeApplied && !isIdempotent)) {
            fail(error.withMaybeApplied(maybeApplied)); // a rejection does not settle an earlier attempt
            return;
        }
        last = error;
        nodes.loop.schedule(this::next, backoff.nextDelayMs(), TimeUnit.MILLISECONDS);
    }

    private void fail(KvraftException error) {
        executor.execute(() -> result.completeExceptionally(error));
    }
}
