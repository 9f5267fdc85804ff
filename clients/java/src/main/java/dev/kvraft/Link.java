package dev.kvraft;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Grpc;
import io.grpc.MethodDescriptor;
import io.grpc.stub.ClientCallStreamObserver;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.ClientResponseObserver;

/** A bidirectional stream to one node, which ends once. Used in the client's thread alone. */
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

    /** Takes a response. The next one comes after {@link #more}. */
    abstract void take(A response);

    /**
     * The stream has ended. {@code error} is null if it was left; {@code wasSent}: whether it may have reached the
     * node.
     */
    abstract void ended(KvraftException error, boolean wasSent);

    void send(Q request) {
        if (!isOver) {
            requests.onNext(request);
        }
    }

    void more() {
        if (!isOver) {
            requests.request(1);
        }
    }

    /** Ends the stream, because of this or of nothing. */
    void leave(KvraftException why) {
        if (!isOver) {
            isOver = true;
            call.cancel("left", null);
            ended(why, wasSent(call)); // asked now, as nothing goes out any more
        }
    }

    /** Ends the stream because its node has stalled. */
    void abandon() {
        String message = at.address() + " is not responding";
        leave(new KvraftException(Reason.CONNECTION_LOST, io.grpc.Status.Code.UNAVAILABLE, message, false));
    }

    @Override
    public void beforeStart(ClientCallStreamObserver<Q> stream) {
        requests = stream;
        stream.disableAutoRequestWithInitial(1);
    }

    @Override
    public void onNext(A response) {
        if (!isOver) {
            take(response);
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

    /** Tells whether a call has had a connection that it may have gone out over. */
    static boolean wasSent(ClientCall<?, ?> call) {
        return call.getAttributes().get(Grpc.TRANSPORT_ATTR_REMOTE_ADDR) != null;
    }
}
