package dev.kvraft;

import com.google.protobuf.Message;
import dev.kvraft.v1.ClusterServiceGrpc;
import dev.kvraft.v1.GetLeaseRequest;
import dev.kvraft.v1.LeaseServiceGrpc;
import dev.kvraft.v1.Member;
import dev.kvraft.v1.ResponseHeader;
import dev.kvraft.v1.StatusRequest;
import dev.kvraft.v1.StatusResponse;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ChannelCredentials;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptors;
import io.grpc.Grpc;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/**
 * The nodes that the client was given. One is used for as long as it works, the leader if it is among them. All of
 * this, and of what uses it, happens in one thread, the client's loop.
 */
final class Nodes {
    private static final int MESSAGE_BYTES_MAX = (4 << 20) + (64 << 10);
    private static final Duration ASK = Duration.ofSeconds(1);
    private static final Duration ELECTION = Duration.ofSeconds(2);
    /** Without this header, nodes do not disclose the leader's address to end users. */
    private static final Metadata.Key<String> FIND_LEADER =
            Metadata.Key.of("kvraft-find-leader", Metadata.ASCII_STRING_MARSHALLER);

    final ScheduledExecutorService loop;
    /** Where the application's code runs. */
    final Executor callbacks;

    final Duration timeout;
    /** Whether nothing is to be tried again. */
    volatile boolean isClosed;

    private final ChannelCredentials credentials;
    private final List<Node> given = new ArrayList<>();
    private volatile int used;
    /** Null: not known. */
    private Node leader;
    /** In which it was found to lead. */
    private long term;
    /** The term in which its followers were last asked where it is. */
    private long heard;
    /** Leaders that are none of the given nodes, by their address. */
    private final Map<String, Node> elsewhere = new HashMap<>();

    Nodes(
            List<String> endpoints,
            ChannelCredentials credentials,
            Duration timeout,
            ScheduledExecutorService loop,
            Executor callbacks) {
        this.loop = loop;
        this.callbacks = callbacks;
        this.timeout = timeout;
        this.credentials = credentials;
        endpoints.forEach(address -> given.add(connect(address)));
    }

    private Node connect(String address) {
        String target = address.startsWith("unix:") ? address : "dns:///" + address;
        return new Node(
                address,
                Grpc.newChannelBuilder(target, credentials)
                        .executor(loop)
                        .disableRetry() // what may be repeated is decided here
                        .disableServiceConfigLookUp()
                        .proxyDetector(server -> null)
                        .keepAliveTime(10, TimeUnit.SECONDS)
                        .keepAliveTimeout(5, TimeUnit.SECONDS)
                        .keepAliveWithoutCalls(true)
                        .maxInboundMessageSize(MESSAGE_BYTES_MAX)
                        .build());
    }

    void close() {
        given.forEach(node -> node.channel().shutdownNow());
        elsewhere.values().forEach(node -> node.channel().shutdownNow());
    }

    int count() {
        return given.size();
    }

    /** Returns the node to ask. */
    Node current() {
        return given.get(used);
    }

    /** Notes that a node does not work: the next one, unless another call has left it already. */
    void leave(Node left) {
        forget(left);
        if (current() == left) {
            used = (used + 1) % given.size();
        }
        current().channel().resetConnectBackoff(); // else gRPC would wait for up to two minutes
    }

    /** Notes that a node does not lead any more. */
    void forget(Node left) {
        if (leader == left) {
            leader = null;
            term = 0; // terms start again after a restore
            heard = 0;
        }
    }

    // --- the leader

    /** Takes from an answer who leads. If that is none that is known, the node that says so is asked where it is. */
    void hear(ResponseHeader header, Node from) {
        if (header.getLeaderId() == 0 || header.getTerm() <= heard) {
            return;
        }
        heard = header.getTerm();
        if (header.getLeaderId() == header.getMemberId()) {
            leader = from;
            term = header.getTerm();
        } else if (given.size() > 1) {
            ask(from).exceptionally(error -> {
                heard = 0; // so that the next answer asks again
                return null;
            });
        }
    }

    /** Tells whether another of the given nodes leads than this one. */
    boolean isElsewhere(Node at) {
        return leader != null && leader != at && given.contains(leader);
    }

    /** Goes to the leader, if it is another of the given nodes than the one in use. */
    boolean move() {
        boolean moves = isElsewhere(current());
        if (moves) {
            used = given.indexOf(leader);
        }
        return moves;
    }

    /** Returns the leader, for what only it does. While there is none, waits for an election. */
    CompletableFuture<Node> find() {
        if (leader != null) {
            return CompletableFuture.completedFuture(leader);
        }
        CompletableFuture<Node> found = new CompletableFuture<>();
        // Not final yet: a lagging node may not know a new token.
        List<Throwable> rejections = new ArrayList<>();
        var asked = given.stream()
                .map(node -> probe(node).whenComplete((told, error) -> {
                    if (given.contains(told)) {
                        found.complete(told);
                    } else if (hasCode(error, Status.Code.PERMISSION_DENIED)) {
                        // Only a gateway's policy forbids Status, and a gateway routes to the leader itself.
                        found.complete(node);
                    } else if (hasCode(error, Status.Code.UNAUTHENTICATED)
                            || hasCode(error, Status.Code.RESOURCE_EXHAUSTED)) {
                        rejections.add(KvraftException.cause(error));
                    }
                }))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(asked).whenComplete((all, error) -> {
            if (leader != null) {
                found.complete(leader); // perhaps at an address that only the nodes can reach
            } else if (!rejections.isEmpty()) {
                found.completeExceptionally(rejections.get(0));
            } else {
                found.completeExceptionally(new KvraftException(
                        Reason.NO_LEADER, Status.Code.UNAVAILABLE, "no endpoint reported a leader", false));
            }
        });
        return found;
    }

    private static boolean hasCode(Throwable error, Status.Code code) {
        return KvraftException.cause(error) instanceof KvraftException failure && failure.code() == code;
    }

    /** Returns the leader according to one node, once an election in progress is over. */
    private CompletableFuture<Node> probe(Node node) {
        node.channel().resetConnectBackoff(); // it may have been down for long
        // A node holds a linearizable read until a leader is elected. GetLease is the one that needs no permission.
        var any = GetLeaseRequest.newBuilder().setLeaseId(1).build();
        return attempt(node, LeaseServiceGrpc.getGetLeaseMethod(), any, ELECTION)
                .exceptionally(error -> {
                    if (error instanceof KvraftException failure && failure.repeats()) {
                        throw failure;
                    }
                    return null;
                })
                .thenCompose(read -> ask(node));
    }

    /** Has a node say who leads, and notes it. */
    private CompletableFuture<Node> ask(Node node) {
        Metadata headers = new Metadata();
        headers.put(FIND_LEADER, "1");
        Channel channel =
                ClientInterceptors.intercept(node.channel(), MetadataUtils.newAttachHeadersInterceptor(headers));
        return attempt(node, channel, ClusterServiceGrpc.getStatusMethod(), StatusRequest.getDefaultInstance(), ASK)
                .thenApply(status -> {
                    ResponseHeader header = status.getHeader();
                    if (header.getLeaderId() == 0 || header.getTerm() < term) {
                        throw new IllegalStateException("the node has no leader");
                    }
                    if (header.getTerm() > term || !given.contains(leader)) {
                        term = header.getTerm();
                        leader = header.getLeaderId() == header.getMemberId() ? node : at(addressOf(status));
                    }
                    return leader;
                });
    }

    private static String addressOf(StatusResponse status) {
        return status.getMembersList().stream()
                .filter(member -> member.getId() == status.getHeader().getLeaderId())
                .map(Member::getClientAddress)
                .filter(address -> !address.isEmpty())
                .findFirst()
                .orElseThrow();
    }

    private Node at(String address) {
        return given.stream()
                .filter(node -> node.address().equals(address))
                .findFirst()
                .orElseGet(() -> elsewhere.computeIfAbsent(address, this::connect));
    }

    /** Tells whether another node follows the leader of a later term than the one that was found, which may hang. */
    CompletableFuture<Boolean> isSuperseded(Node found) {
        long since = term;
        CompletableFuture<Boolean> answer = new CompletableFuture<>();
        var asked = given.stream()
                .filter(node -> node != found)
                .map(node -> attempt(
                                node, ClusterServiceGrpc.getStatusMethod(), StatusRequest.getDefaultInstance(), ASK)
                        .handle((status, error) -> error == null
                                && status.getHeader().getLeaderId() != 0
                                && status.getHeader().getTerm() > since
                                && answer.complete(true)))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(asked).thenRun(() -> answer.complete(false));
        return answer;
    }

    // --- unary calls

    /** Makes a call until it is answered, as far as it may be repeated. The future ends in the given executor. */
    <Q extends Message, A> CompletableFuture<A> call(MethodDescriptor<Q, A> method, Q request, Executor executor) {
        Attempts<Q, A> attempts = new Attempts<>(this, method, request, executor);
        loop.execute(attempts::next);
        return attempts.result;
    }

    /** Asks one node once. The future ends in the loop; to cancel it cancels the call. */
    <Q, A> CompletableFuture<A> attempt(Node at, MethodDescriptor<Q, A> method, Q request, Duration patience) {
        return attempt(at, at.channel(), method, request, patience);
    }

    private <Q, A> CompletableFuture<A> attempt(
            Node at, Channel channel, MethodDescriptor<Q, A> method, Q request, Duration patience) {
        CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(patience.toNanos(), TimeUnit.NANOSECONDS);
        ClientCall<Q, A> call = channel.newCall(method, options);
        CompletableFuture<A> result = new CompletableFuture<>();
        result.whenComplete((answer, error) -> {
            if (result.isCancelled()) {
                call.cancel("the call was abandoned", null);
            }
        });
        ClientCalls.asyncUnaryCall(call, request, new StreamObserver<A>() {
            private A answer;

            @Override
            public void onNext(A message) {
                answer = message;
            }

            @Override
            public void onError(Throwable error) {
                result.completeExceptionally(KvraftException.of(error, at.address(), Link.wasSent(call)));
            }

            @Override
            public void onCompleted() {
                result.complete(answer);
            }
        });
        return result;
    }
}
