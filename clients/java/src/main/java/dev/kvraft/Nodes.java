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
import java.util.concurrent.ThreadLocalRandom;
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

    private static final Metadata.Key<String> RELAY = Metadata.Key.of("kvraft-relay", Metadata.ASCII_STRING_MARSHALLER);
    /** Between attempts to reach the leader, while a follower relays. */
    private static final Duration RECHECK = Duration.ofSeconds(5);

    final Stalls stalls = new Stalls(this);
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
    /** A follower that relays calls, while the leader is unreachable. */
    private Node relay;

    private long rechecked = System.nanoTime();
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

    Node connect(String address) {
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

    List<Node> except(Node excluded) {
        return given.stream().filter(node -> node != excluded).toList();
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

    /** Notes that a node no longer leads or relays. */
    void forget(Node left) {
        if (relay == left) {
            relay = null;
        }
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
            relay = null;
            term = header.getTerm();
        } else if (given.size() > 1) {
            ask(from, new ArrayList<>()).exceptionally(error -> {
                loop.schedule(() -> heard = 0, ASK.toMillis(), TimeUnit.MILLISECONDS); // a later response asks again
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

    /** Returns whether the leader itself has been reached. If not, it is tried again when that is due. */
    boolean isDirect(Node follower) {
        if (leader == null && System.nanoTime() - rechecked >= RECHECK.toNanos()) {
            rechecked = System.nanoTime();
            ask(follower, new ArrayList<>());
        }
        return leader != null;
    }

    boolean isRelay(Node found) {
        return found == relay;
    }

    /** Returns the channel to the leader through a node that {@link #find} has returned. */
    Channel through(Node found) {
        return isRelay(found) ? withHeader(found, RELAY) : found.channel();
    }

    private static Channel withHeader(Node node, Metadata.Key<String> name) {
        Metadata headers = new Metadata();
        headers.put(name, "1");
        return ClientInterceptors.intercept(node.channel(), MetadataUtils.newAttachHeadersInterceptor(headers));
    }

    /** Returns the leader, or a follower that relays to it. While there is no leader, waits for an election. */
    CompletableFuture<Node> find() {
        if (leader != null) {
            return CompletableFuture.completedFuture(leader);
        }
        if (relay != null && !isDirect(relay)) {
            return CompletableFuture.completedFuture(relay);
        }
        List<Node> relays = new ArrayList<>();
        CompletableFuture<Node> found = new CompletableFuture<>();
        // Not final yet: a lagging node may not know a new token.
        List<Throwable> rejections = new ArrayList<>();
        var asked = given.stream()
                .map(node -> probe(node, relays).whenComplete((told, error) -> {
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
                found.complete(leader);
            } else if (!relays.isEmpty() && !found.isDone()) {
                // A random one spreads the load, and gets past a follower that cannot relay.
                relay = relays.get(ThreadLocalRandom.current().nextInt(relays.size()));
                found.complete(relay);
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
    private CompletableFuture<Node> probe(Node node, List<Node> relays) {
        // A node holds a linearizable read until a leader is elected.
        return read(node, ELECTION).thenCompose(read -> ask(node, relays));
    }

    /** Fails unless a node serves a linearizable read. GetLease is the one that needs no permission. */
    CompletableFuture<?> read(Node node, Duration patience) {
        node.channel().resetConnectBackoff(); // it may have been down for long
        var any = GetLeaseRequest.newBuilder().setLeaseId(1).build();
        return attempt(node, withHeader(node, FIND_LEADER), LeaseServiceGrpc.getGetLeaseMethod(), any, patience)
                .exceptionally(error -> {
                    if (error instanceof KvraftException failure && failure.repeats()) {
                        throw failure;
                    }
                    return null;
                });
    }

    /** Returns and notes the leader that a node names. If that does not respond, the node is added to the relays. */
    private CompletableFuture<Node> ask(Node node, List<Node> relays) {
        return status(node).thenCompose(status -> {
            ResponseHeader header = status.getHeader();
            if (header.getLeaderId() == 0 || header.getTerm() < term) {
                throw new IllegalStateException("the node has no leader");
            }
            Node named = header.getLeaderId() == header.getMemberId() ? node : at(addressOf(status));
            var response = named == node ? CompletableFuture.completedFuture(status) : status(named);
            return response.handle((own, error) -> {
                if (error != null) {
                    relays.add(node);
                    throw new IllegalStateException("the leader does not respond");
                }
                if (header.getTerm() > term || (header.getTerm() == term && !given.contains(leader))) {
                    term = header.getTerm();
                    leader = named;
                    relay = null;
                }
                return leader;
            });
        });
    }

    CompletableFuture<StatusResponse> status(Node node) {
        node.channel().resetConnectBackoff();
        var request = StatusRequest.getDefaultInstance();
        return attempt(node, withHeader(node, FIND_LEADER), ClusterServiceGrpc.getStatusMethod(), request, ASK);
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

    // --- unary calls

    /** Makes a call until it is answered, as far as it may be repeated. The future ends in the given executor. */
    <Q extends Message, A> CompletableFuture<A> call(MethodDescriptor<Q, A> method, Q request, Executor executor) {
        Attempts<Q, A> attempts = new Attempts<>(this, method, request, executor);
        loop.execute(attempts::next);
        return attempts.result;
    }

    /** Asks one node once. The future ends in the loop; to cancel it cancels the call. */
    <Q, A> CompletableFuture<A> attempt(Node at, MethodDescriptor<Q, A> method, Q request, Duration patience) {
        boolean needsLeader = request instanceof Message message && Attempts.isEphemeral(message);
        return attempt(at, needsLeader ? through(at) : at.channel(), method, request, patience);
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
        if (request instanceof Message message && !LongPolls.waitOf(message).isZero()) {
            Runnable release = stalls.watch(at, () -> call.cancel("the node has stalled", null));
            result.whenCompleteAsync((answer, error) -> release.run(), loop);
        }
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
