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
 * The connections to the cluster. The client uses one endpoint until it fails, and prefers the leader if that is an
 * endpoint. This class and its users run in one thread, the client's loop.
 */
final class Nodes {
    private static final int MESSAGE_BYTES_MAX = (4 << 20) + (64 << 10);
    private static final Duration STATUS_TIMEOUT = Duration.ofSeconds(1);
    private static final Duration ELECTION = Duration.ofSeconds(2);
    /** Without this header, nodes do not disclose the leader's address to end users. */
    private static final Metadata.Key<String> FIND_LEADER =
            Metadata.Key.of("kvraft-find-leader", Metadata.ASCII_STRING_MARSHALLER);

    private static final Metadata.Key<String> RELAY = Metadata.Key.of("kvraft-relay", Metadata.ASCII_STRING_MARSHALLER);
    /** Between attempts to reach the leader, while a follower relays. */
    private static final Duration RECHECK = Duration.ofSeconds(5);

    final Stalls stalls = new Stalls(this);
    final ScheduledExecutorService loop;
    /** Runs the application's code. */
    final Executor callbacks;

    final Duration timeout;
    /** Once set, nothing is retried. */
    volatile boolean isClosed;

    private final ChannelCredentials credentials;
    private final List<Node> endpointNodes = new ArrayList<>();
    private volatile int used;
    /** Null if unknown. */
    private Node leader;
    /** A follower that relays calls, while the leader is unreachable. */
    private Node relay;

    private long rechecked = System.nanoTime();
    /** The leader's term. */
    private long term;
    /** The last term in which a response header named a leader, so that its address is requested only once. */
    private long observedTerm;
    /** Leaders that are not endpoints, by address. */
    private final Map<String, Node> otherLeaders = new HashMap<>();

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
        endpoints.forEach(address -> endpointNodes.add(connect(address)));
    }

    Node connect(String address) {
        String target = address.startsWith("unix:") ? address : "dns:///" + address;
        return new Node(
                address,
                Grpc.newChannelBuilder(target, credentials)
                        .executor(loop)
                        .disableRetry() // this library decides what is safe to retry
                        .disableServiceConfigLookUp()
                        .proxyDetector(server -> null)
                        .keepAliveTime(10, TimeUnit.SECONDS)
                        .keepAliveTimeout(5, TimeUnit.SECONDS)
                        .keepAliveWithoutCalls(true)
                        .maxInboundMessageSize(MESSAGE_BYTES_MAX)
                        .build());
    }

    void close() {
        endpointNodes.forEach(node -> node.channel().shutdownNow());
        otherLeaders.values().forEach(node -> node.channel().shutdownNow());
    }

    int count() {
        return endpointNodes.size();
    }

    List<Node> except(Node excluded) {
        return endpointNodes.stream().filter(node -> node != excluded).toList();
    }

    /** Returns the endpoint in use. */
    Node current() {
        return endpointNodes.get(used);
    }

    /** Moves from a failed node to the next endpoint, unless another call has already done so. */
    void failOver(Node node) {
        forget(node);
        if (current() == node) {
            used = (used + 1) % endpointNodes.size();
        }
        current().channel().resetConnectBackoff(); // gRPC would otherwise wait for up to 2 minutes
    }

    /** Notes that a node no longer leads or relays. */
    void forget(Node node) {
        if (relay == node) {
            relay = null;
        }
        if (leader == node) {
            leader = null;
            term = 0; // terms start again after a restore
            observedTerm = 0;
        }
    }

    // --- the leader

    /** Learns the leader from a response header. If a follower names a new one, it is asked for the address. */
    void observe(ResponseHeader header, Node from) {
        if (header.getLeaderId() == 0 || header.getTerm() <= observedTerm) {
            return;
        }
        observedTerm = header.getTerm();
        if (header.getLeaderId() == header.getMemberId()) {
            leader = from;
            relay = null;
            term = header.getTerm();
        } else if (endpointNodes.size() > 1) {
            discover(from, new ArrayList<>()).exceptionally(error -> {
                loop.schedule(
                        () -> observedTerm = 0,
                        STATUS_TIMEOUT.toMillis(),
                        TimeUnit.MILLISECONDS); // a later response asks again
                return null;
            });
        }
    }

    /** Returns whether the leader is an endpoint other than this node. */
    boolean hasBetter(Node at) {
        return leader != null && leader != at && endpointNodes.contains(leader);
    }

    /** Selects the leader if it is an endpoint, and returns whether the selection changed. */
    boolean switchToLeader() {
        boolean switches = hasBetter(current());
        if (switches) {
            used = endpointNodes.indexOf(leader);
        }
        return switches;
    }

    /** Returns whether the leader itself has been reached. If not, it is tried again when that is due. */
    boolean isDirect(Node follower) {
        if (leader == null && System.nanoTime() - rechecked >= RECHECK.toNanos()) {
            rechecked = System.nanoTime();
            discover(follower, new ArrayList<>());
        }
        return leader != null;
    }

    boolean isRelay(Node found) {
        return found == relay;
    }

    /** Returns the channel to the leader for a node that {@link #findLeader} has returned. */
    Channel withRelay(Node found) {
        return isRelay(found) ? withHeader(found, RELAY) : found.channel();
    }

    private static Channel withHeader(Node node, Metadata.Key<String> name) {
        Metadata headers = new Metadata();
        headers.put(name, "1");
        return ClientInterceptors.intercept(node.channel(), MetadataUtils.newAttachHeadersInterceptor(headers));
    }

    /** Returns the leader, or a follower that relays to it. While there is no leader, waits for an election. */
    CompletableFuture<Node> findLeader() {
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
        var probes = endpointNodes.stream()
                .map(node -> probe(node, relays).whenComplete((named, error) -> {
                    if (endpointNodes.contains(named)) {
                        found.complete(named);
                    } else if (hasCode(error, Status.Code.PERMISSION_DENIED)) {
                        // Only a gateway's policy forbids Status, and a gateway routes to the leader itself.
                        found.complete(node);
                    } else if (hasCode(error, Status.Code.UNAUTHENTICATED)
                            || hasCode(error, Status.Code.RESOURCE_EXHAUSTED)) {
                        rejections.add(KvraftException.cause(error));
                    }
                }))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(probes).whenComplete((all, error) -> {
            if (leader != null) {
                found.complete(leader);
            } else if (!relays.isEmpty() && !found.isDone()) {
                // A random one spreads the load, and gets past a follower that cannot relay.
                relay = relays.get(ThreadLocalRandom.current().nextInt(relays.size()));
                found.complete(relay);
            } else if (!rejections.isEmpty()) {
                found.completeExceptionally(rejections.getFirst());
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
        return read(node, ELECTION).thenCompose(read -> discover(node, relays));
    }

    /** Fails unless a node serves a linearizable read. GetLease is the one that needs no permission. */
    CompletableFuture<?> read(Node node, Duration timeout) {
        node.channel().resetConnectBackoff(); // it may have been down for long
        var any = GetLeaseRequest.newBuilder().setLeaseId(1).build();
        return attempt(node, withHeader(node, FIND_LEADER), LeaseServiceGrpc.getGetLeaseMethod(), any, timeout)
                .exceptionally(error -> {
                    if (error instanceof KvraftException failure && failure.isRetryable()) {
                        throw failure;
                    }
                    return null;
                });
    }

    /**
     * Returns and records the leader that a node names. If the leader does not respond, the node is added to the
     * relays.
     */
    private CompletableFuture<Node> discover(Node node, List<Node> relays) {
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
                if (header.getTerm() > term || (header.getTerm() == term && !endpointNodes.contains(leader))) {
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
        return attempt(
                node, withHeader(node, FIND_LEADER), ClusterServiceGrpc.getStatusMethod(), request, STATUS_TIMEOUT);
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
        return endpointNodes.stream()
                .filter(node -> node.address().equals(address))
                .findFirst()
                .orElseGet(() -> otherLeaders.computeIfAbsent(address, this::connect));
    }

    // --- unary calls

    /**
     * Performs a unary RPC, with retries and failover where they are safe. The future completes in the given executor.
     */
    <Q extends Message, A> CompletableFuture<A> call(MethodDescriptor<Q, A> method, Q request, Executor executor) {
        Attempts<Q, A> attempts = new Attempts<>(this, method, request, executor);
        loop.execute(attempts::next);
        return attempts.result;
    }

    /** Makes one attempt at one node. The future completes in the loop, and canceling it cancels the call. */
    <Q, A> CompletableFuture<A> attempt(Node at, MethodDescriptor<Q, A> method, Q request, Duration timeout) {
        boolean needsLeader = request instanceof Message message && Attempts.isEphemeral(message);
        return attempt(at, needsLeader ? withRelay(at) : at.channel(), method, request, timeout);
    }

    private <Q, A> CompletableFuture<A> attempt(
            Node at, Channel channel, MethodDescriptor<Q, A> method, Q request, Duration timeout) {
        CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(timeout.toNanos(), TimeUnit.NANOSECONDS);
        ClientCall<Q, A> call = channel.newCall(method, options);
        CompletableFuture<A> result = new CompletableFuture<>();
        result.whenComplete((reply, error) -> {
            if (result.isCancelled()) {
                call.cancel("the call was abandoned", null);
            }
        });
        if (request instanceof Message message && !LongPolls.waitOf(message).isZero()) {
            Runnable release = stalls.watch(at, () -> call.cancel("the node has stalled", null));
            result.whenCompleteAsync((reply, error) -> release.run(), loop);
        }
        ClientCalls.asyncUnaryCall(call, request, new StreamObserver<A>() {
            private A reply;

            @Override
            public void onNext(A message) {
                reply = message;
            }

            @Override
            public void onError(Throwable error) {
                result.completeExceptionally(KvraftException.of(error, at.address(), Link.wasSent(call)));
            }

            @Override
            public void onCompleted() {
                result.complete(reply);
            }
        });
        return result;
    }
}
