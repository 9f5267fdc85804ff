package dev.kvraft;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Grpc;
import io.grpc.MethodDescriptor;
import io.grpc.stub.ClientCallStreamObserver;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.ClientResponseObserver;

/** A bidirectional stream to one node, which ends exactly once. Used only in the client's loop. */
abstract class Link<Q, A> implements ClientResponseObserver<Q, A> {
    final Node at;
    private final ClientCall<Q, A> call;
    private ClientCallStreamObserver<Q> requests;
    private boolean isOver;

    Link(Node at, MethodDescriptor<Q, A> method) {
        this(at, at.channel(), method);
    }

    Link(Node at, Channel channel, MethodDescriptor<Q, A> method) {
        this.at = at;
        call = channel.newCall(method, CallOptions.DEFAULT);
        ClientCalls.asyncBidiStreamingCall(call, this);
    }

    /** Handles a response. The next one arrives only after {@link #requestNext}. */
    abstract void handle(A response);

    /**
     * Called when the stream has ended. {@code error} is null if the client closed it without a failure.
     * {@code wasSent} is whether requests may have reached the node.
     */
    abstract void ended(KvraftException error, boolean wasSent);

    void send(Q request) {
        if (!isOver) {
            requests.onNext(request);
        }
    }

    void requestNext() {
        if (!isOver) {
            requests.request(1);
        }
    }

    /** Ends the stream with the given error, which may be null. */
    void close(KvraftException error) {
        if (!isOver) {
            isOver = true;
            call.cancel("left", null);
            ended(error, wasSent(call)); // checked after the cancel, when nothing more can be sent
        }
    }

    /** Ends the stream because its node has stalled. */
    void abandon() {
        String message = at.address() + " is not responding";
        close(new KvraftException(Reason.CONNECTION_LOST, io.grpc.Status.Code.UNAVAILABLE, message, false));
    }

    @Override
    public void beforeStart(ClientCallStreamObserver<Q> stream) {
        requests = stream;
        stream.disableAutoRequestWithInitial(1);
    }

    @Override
    public void onNext(A response) {
        if (!isOver) {
            handle(response);
        }
    }

    @Override
    public void onError(Throwable error) {
        if (!isOver) {
            isOver = true;
            boolean wasSent = wasSent(call);
            KvraftException failure = KvraftException.of(error, at.address(), wasSent);
            ended(failure, wasSent && !failure.isUnread);
        }
    }

    @Override
    public void onCompleted() {
        onError(io.grpc.Status.UNAVAILABLE
                .withDescription("the node ended the stream")
                .asException());
    }

    /** Returns whether a call had a connection, and so may have been sent. */
    static boolean wasSent(ClientCall<?, ?> call) {
        return call.getAttributes().get(Grpc.TRANSPORT_ATTR_REMOTE_ADDR) != null;
    }
}
