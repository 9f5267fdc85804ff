package dev.kvraft;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.kvraft.v1.BatchSendMessagesResponse;
import dev.kvraft.v1.RequestId;
import dev.kvraft.v1.RevokeSessionsRequest;
import dev.kvraft.v1.SendMessageRequest;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** The attempts of one unary call: which node is asked next, for how long, and after which failure none is. */
final class Attempts<Q extends Message, A> {
    final CompletableFuture<A> result = new CompletableFuture<>();
    private final Nodes nodes;
    private final MethodDescriptor<Q, A> method;
    private final Executor executor;
    private final long waitEnd;
    private final long until;
    private final Pacing pacing;
    private final boolean isRepeatable;
    private Q request;
    private KvraftException last;
    private boolean maybeApplied;

    Attempts(Nodes nodes, MethodDescriptor<Q, A> method, Q request, Executor executor) {
        this.nodes = nodes;
        this.method = method;
        this.request = request;
        this.executor = executor;
        waitEnd = System.nanoTime() + LongPolls.waitOf(request).toNanos();
        until = waitEnd + nodes.timeout.toNanos();
        pacing = new Pacing(nodes.count());
        isRepeatable = method.isSafe() || method.isIdempotent() || isNumbered(request);
    }

    static boolean isNumbered(Message request) {
        FieldDescriptor number = request.getDescriptorForType().findFieldByName("request_id");
        return number != null && request.hasField(number);
    }

    /**
     * Keeps RevokeSessions out of batches by giving it an idempotency key: the node may hold its response for a second.
     */
    @SuppressWarnings("unchecked")
    static <Q extends Message> Q withOwnKey(Q request) {
        if (request instanceof RevokeSessionsRequest revoke && !revoke.hasRequestId()) {
            ByteString key = ByteString.copyFromUtf8(UUID.randomUUID().toString());
            return (Q) revoke.toBuilder()
                    .setRequestId(RequestId.newBuilder().setIdempotencyKey(key))
                    .build();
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
        if (until <= System.nanoTime()) {
            fail(KvraftException.late(last, maybeApplied));
            return;
        }
        if (last != null && !isNumbered(request)) { // a request ID requires the same request
            request = LongPolls.withWait(request, Duration.ofNanos(Math.max(0, waitEnd - System.nanoTime())));
        }
        if (!isEphemeral(request)) {
            ask(nodes.current());
            return;
        }
        nodes.find().whenComplete((leader, error) -> {
            if (error == null) {
                ask(leader);
            } else {
                failed((KvraftException) KvraftException.cause(error));
            }
        });
    }

    private void ask(Node at) {
        Duration left = Duration.ofNanos(until - System.nanoTime());
        // What can be asked again elsewhere leaves half of the time after its wait for that.
        Duration shared = left.plus(LongPolls.waitOf(request)).dividedBy(2);
        Duration patience = isRepeatable && nodes.count() > 1 && shared.compareTo(left) < 0 ? shared : left;
        CompletableFuture<A> attempt = nodes.attempt(at, method, request, patience);
        attempt.whenComplete((answer, error) -> {
            if (error == null) {
                A response = maybeApplied ? doubtResults(answer) : answer;
                executor.execute(() -> result.complete(response));
            } else if (!attempt.isCancelled()) {
                KvraftException failure = (KvraftException) error;
                if (failure.repeats()) {
                    nodes.leave(at);
                }
                failed(failure);
            }
        });
        result.whenComplete((answer, error) -> attempt.cancel(false)); // its caller has lost patience, perhaps
    }

    /** Marks the errors within the response to a retry: an earlier attempt may have been applied. */
    @SuppressWarnings("unchecked")
    private static <A> A doubtResults(A response) {
        if (!(response instanceof BatchSendMessagesResponse batch)) {
            return response;
        }
        var doubted = batch.toBuilder();
        for (var each : doubted.getResultsBuilderList()) {
            if (each.hasError()) {
                var error = each.getErrorBuilder();
                error.putMetadata("applied", "unknown");
                error.setMessage(KvraftException.withoutOutcome(error.getMessage()));
            }
        }
        return (A) doubted.build();
    }

    private void failed(KvraftException error) {
        maybeApplied |= error.maybeApplied() && !method.isSafe();
        if (!error.repeats() || (maybeApplied && !isRepeatable)) {
            fail(error.withMaybeApplied(maybeApplied)); // a refusal says nothing of an attempt before it
            return;
        }
        last = error;
        nodes.loop.schedule(this::next, pacing.pauseMs(), TimeUnit.MILLISECONDS);
    }

    private void fail(KvraftException error) {
        executor.execute(() -> result.completeExceptionally(error));
    }
}
