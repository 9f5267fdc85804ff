package dev.kvraft;

import com.google.protobuf.Message;
import dev.kvraft.v1.ClientServiceGrpc;
import dev.kvraft.v1.UnregisterClientRequest;
import dev.kvraft.v1.WatchCreate;
import io.grpc.CallCredentials;
import io.grpc.Channel;
import io.grpc.ChannelCredentials;
import io.grpc.CompositeChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.TlsChannelCredentials;
import io.grpc.util.AdvancedTlsX509KeyManager;
import io.grpc.util.AdvancedTlsX509TrustManager;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;

/**
 * A thread-safe client for a kvraft cluster. Share one per process.
 *
 * <pre>{@code
 * try (Client client = Client.builder("10.0.0.1:7001", "10.0.0.2:7001", "10.0.0.3:7001").build()) {
 *     client.kv().put(put -> put.setKey(key).setValue(value)).join();
 * }
 * }</pre>
 *
 * <p>{@link #kv}, {@link #messages} and the other services expose the unary RPCs. Calls are retried, with failover
 * between nodes, until the timeout. Writes carry request IDs and are applied exactly once. Concurrent calls are batched
 * automatically. A {@link KvraftException} reports whether a write may have been applied.
 *
 * <p>{@link #receive} and {@link #watch} resume after failover without duplicates. {@link #hold} keeps a lease alive,
 * and {@link #lock} acquires a distributed lock.
 */
public final class Client implements AutoCloseable {
    private static final int MESSAGE_BYTES_MAX = 4 << 20;
    private static final Duration UNREGISTER = Duration.ofSeconds(1);

    private final Nodes nodes;
    private final Pipeline pipeline;
    private final Inboxes inboxes;
    private final LevelCheck level;
    private final AtomicLong lastInbox = new AtomicLong();

    private Client(Builder builder, ScheduledThreadPoolExecutor loop) {
        Executor callbacks = builder.executor == null ? newPool() : builder.executor;
        nodes = new Nodes(builder.endpoints, builder.credentials(loop), builder.timeout, loop, callbacks);
        pipeline = new Pipeline(nodes);
        inboxes = new Inboxes(nodes);
        level = new LevelCheck(nodes);
    }

    /**
     * Returns a builder. List all nodes as {@code host:port}, so that the client can fail over and reach the leader
     * directly.
     */
    public static Builder builder(String... endpoints) {
        return new Builder(List.of(endpoints).stream()
                .map(String::strip)
                .filter(each -> !each.isEmpty())
                .toList());
    }

    /** Creates a pool whose idle threads exit automatically, and which grows while threads block on other futures. */
    private static ForkJoinPool newPool() {
        int threads = Math.max(2, Runtime.getRuntime().availableProcessors());
        return new ForkJoinPool(threads, ForkJoinPool.defaultForkJoinWorkerThreadFactory, null, true);
    }

    /** Cancels in-flight calls and disconnects. Close feeds, leases and locks first. */
    @Override
    public void close() {
        if (nodes.isClosed) {
            return;
        }
        nodes.isClosed = true;
        CompletableFuture.supplyAsync(this::endAll, nodes.loop)
                .thenCompose(this::unregister)
                .handleAsync((_, _) -> disconnect(), nodes.loop)
                .join();
    }

    /** Fails all pending work, and returns the client ID, or 0 if the client is not registered. */
    private long endAll() {
        inboxes.failAll(KvraftException.closed(false));
        return pipeline.close();
    }

    private CompletableFuture<?> unregister(long id) {
        if (id == 0) {
            return CompletableFuture.completedFuture(null);
        }
        var request = UnregisterClientRequest.newBuilder().setClientId(id).build();
        return nodes.attempt(nodes.current(), ClientServiceGrpc.getUnregisterClientMethod(), request, UNREGISTER);
    }

    private Void disconnect() {
        nodes.close();
        nodes.loop.schedule(nodes.loop::shutdown, 1, TimeUnit.SECONDS); // lets pending tasks observe the close
        return null;
    }

    // --- calls

    /** Returns the administration service, for user erasure and the audit log. */
    public AdminService admin() {
        return new AdminService(this);
    }

    /** Returns the service for principals, roles and tokens. */
    public AuthService auth() {
        return new AuthService(this);
    }

    /** Returns the service for cells and the shard map. */
    public CellService cells() {
        return new CellService(this);
    }

    /** Returns the service for cluster status and membership. */
    public ClusterService cluster() {
        return new ClusterService(this);
    }

    /** Returns the service for contacts and block lists. */
    public ContactService contacts() {
        return new ContactService(this);
    }

    /** Returns the service for groups and their members. */
    public GroupService groups() {
        return new GroupService(this);
    }

    /** Returns the service for conversation history, read markers and unread counts. */
    public HistoryService history() {
        return new HistoryService(this);
    }

    /** Returns the key-value service. */
    public KvService kv() {
        return new KvService(this);
    }

    /** Returns the lease service. For automatic renewal, use {@link #hold}. */
    public LeaseService leases() {
        return new LeaseService(this);
    }

    /** Returns the service for media metadata. For uploads and downloads, use a stub on {@link #channel}. */
    public MediaService media() {
        return new MediaService(this);
    }

    /** Returns the service for messages and queues. For streaming delivery, use {@link #receive}. */
    public MessageService messages() {
        return new MessageService(this);
    }

    /** Returns the service for end-to-end encryption prekeys. */
    public PrekeyService prekeys() {
        return new PrekeyService(this);
    }

    /** Returns the service for the change feed. */
    public ChangeService changes() {
        return new ChangeService(this);
    }

    /** Returns the service for push tokens and the push feed. */
    public PushService push() {
        return new PushService(this);
    }

    /** Returns the service for devices and sessions. */
    public SessionService sessions() {
        return new SessionService(this);
    }

    /** Returns the service for per-user settings. */
    public SettingsService settings() {
        return new SettingsService(this);
    }

    /** Performs a unary RPC. On error, the future fails with {@link KvraftException}. */
    @SuppressWarnings("unchecked")
    public <Q extends Message, A extends Message> CompletableFuture<A> call(MethodDescriptor<Q, A> method, Q request) {
        if (request.getSerializedSize() > MESSAGE_BYTES_MAX) {
            return CompletableFuture.failedFuture(new KvraftException(
                    Reason.MESSAGE_TOO_LARGE,
                    Status.Code.RESOURCE_EXHAUSTED,
                    "the request exceeds the limit of 4 MiB",
                    false));
        }
        if (nodes.isClosed) {
            return CompletableFuture.failedFuture(KvraftException.closed(false));
        }
        if (level.concerns(request)) {
            Q waiting = request;
            return level.require().thenCompose(_ -> call(method, waiting));
        }
        request = Attempts.withOwnKey(request);
        Call call = Call.of(method, request, nodes);
        CompletableFuture<A> result;
        if (call == null) {
            result = nodes.call(method, request, nodes.callbacks);
        } else {
            pipeline.add(call);
            result = (CompletableFuture<A>) call.result;
        }
        if (nodes.isClosed) { // closed meanwhile: the call may have been sent, and the loop may never complete it
            result.completeExceptionally(KvraftException.closed(true));
        }
        return result;
    }

    /** Returns the channel to the current node, for streaming RPCs. These streams do not fail over. */
    public Channel channel() {
        return nodes.current().channel();
    }

    // --- streams, leases and locks

    /**
     * Delivers a device's messages in order, without duplicates across failover. Unacknowledged messages are
     * redelivered to the next receiver.
     */
    public Feed<ReceivedMessage> receive(Device device) {
        return receive(device, false);
    }

    /**
     * Like {@link #receive(Device)}.
     *
     * @param failOnDisconnect whether the end of the receiver counts as a failed delivery of the oldest unanswered
     *     message, so that a message on which a worker keeps crashing becomes a dead letter
     */
    public Feed<ReceivedMessage> receive(Device device, boolean failOnDisconnect) {
        return new Inbox(this, inboxes, nodes, lastInbox.incrementAndGet(), device, failOnDisconnect);
    }

    /**
     * Delivers each revision that changes the given keys once, in order, across failover. Without
     * {@code start_revision}, it starts at the next change. Fails with {@link Reason#COMPACTED} if no node has the
     * required history.
     */
    public Feed<Revision> watch(WatchCreate create) {
        return new Watch(nodes, create);
    }

    /** Grants a lease with the given TTL (at least 1 second) and renews it in the background. */
    public CompletableFuture<Lease> hold(Duration ttl) {
        Lease lease = new Lease(this, nodes, ttl);
        return releasedIfCancelled(lease, lease.begin());
    }

    /**
     * Acquires the named lock, in request order. The name is 1 to 400 bytes without NUL. Cancel the future to stop
     * waiting.
     */
    public CompletableFuture<Lock> lock(String name, Duration ttl) {
        Lock lock = new Lock(this, nodes, name, ttl);
        return releasedIfCancelled(lock, lock.begin().thenCompose(_ -> lock.acquire()));
    }

    /** Returns a future of the lease. If that future fails or is canceled, the lease is released. */
    private static <L extends Lease> CompletableFuture<L> releasedIfCancelled(
            L lease, CompletableFuture<Void> started) {
        CompletableFuture<L> result = new CompletableFuture<>();
        started.whenComplete((_, error) -> {
            if (error == null ? !result.complete(lease) : result.completeExceptionally(KvraftException.cause(error))) {
                lease.abandon();
            }
        });
        result.whenComplete((held, error) -> {
            if (error != null) {
                lease.abandon();
            }
        });
        return result;
    }

    // --- settings

    /** The connection settings of a client. */
    public static final class Builder {
        private static final long RELOAD_S = 60;
        private static final Metadata.Key<String> AUTHORIZATION =
                Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

        private final List<String> endpoints;
        private Duration timeout = Duration.ofSeconds(5);
        private Path caFile;
        private Path certificate;
        private Path key;
        private Supplier<String> token;
        private Executor executor;

        private Builder(List<String> endpoints) {
            if (endpoints.isEmpty()) {
                throw new IllegalArgumentException("at least one endpoint is required");
            }
            this.endpoints = endpoints;
        }

        /** Sets the timeout of each call, including retries. The default is 5 seconds. A long poll adds its wait. */
        public Builder timeout(Duration timeout) {
            this.timeout = timeout;
            return this;
        }

        /** Enables TLS and verifies nodes against this CA certificate (PEM), which is reloaded every minute. */
        public Builder tls(Path authority) {
            this.caFile = authority;
            return this;
        }

        /** Sets the client certificate and key for mTLS (PEM), which are reloaded every minute. */
        public Builder certificate(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            return this;
        }

        /** Sets the supplier of each RPC's bearer token. Requires TLS unless all endpoints are local. */
        public Builder token(Supplier<String> token) {
            this.token = token;
            return this;
        }

        /** Sets the executor for handlers and future callbacks. By default the client has its own pool. */
        public Builder executor(Executor executor) {
            this.executor = executor;
            return this;
        }

        /** Creates a client, which connects on first use. Throws IllegalArgumentException for invalid settings. */
        public Client build() {
            if (token != null && caFile == null && !endpoints.stream().allMatch(Builder::isLocal)) {
                throw new IllegalArgumentException("a token requires TLS: call tls() on the builder");
            }
            ScheduledThreadPoolExecutor loop = new ScheduledThreadPoolExecutor(
                    1,
                    task -> {
                        Thread thread = new Thread(task, "kvraft");
                        thread.setDaemon(true);
                        return thread;
                    },
                    new ScheduledThreadPoolExecutor.DiscardPolicy()); // drops tasks submitted after shutdown
            loop.setRemoveOnCancelPolicy(true);
            return new Client(this, loop);
        }

        private static boolean isLocal(String endpoint) {
            return endpoint.matches("unix:.*|localhost:\\d+|127\\.\\d+\\.\\d+\\.\\d+:\\d+|\\[::1\\]:\\d+");
        }

        private ChannelCredentials credentials(ScheduledThreadPoolExecutor loop) {
            ChannelCredentials transport = InsecureChannelCredentials.create();
            if (caFile != null) {
                try {
                    transport = tlsCredentials(loop);
                } catch (IOException | GeneralSecurityException error) {
                    throw new IllegalArgumentException("cannot load the TLS files: " + error.getMessage(), error);
                }
            }
            return token == null ? transport : CompositeChannelCredentials.create(transport, new Token(token));
        }

        private ChannelCredentials tlsCredentials(ScheduledThreadPoolExecutor loop)
                throws IOException, GeneralSecurityException {
            AdvancedTlsX509TrustManager trust =
                    AdvancedTlsX509TrustManager.newBuilder().build();
            trust.updateTrustCredentials(caFile.toFile(), RELOAD_S, TimeUnit.SECONDS, loop);
            TlsChannelCredentials.Builder tls =
                    TlsChannelCredentials.newBuilder().trustManager(trust);
            if (certificate != null) {
                AdvancedTlsX509KeyManager identity = new AdvancedTlsX509KeyManager();
                identity.updateIdentityCredentials(
                        certificate.toFile(), key.toFile(), RELOAD_S, TimeUnit.SECONDS, loop);
                tls.keyManager(identity);
            }
            return tls.build();
        }
    }

    private static final class Token extends CallCredentials {
        private final Supplier<String> token;

        Token(Supplier<String> token) {
            this.token = token;
        }

        @Override
        public void applyRequestMetadata(RequestInfo info, Executor executor, MetadataApplier applier) {
            executor.execute(() -> {
                try {
                    Metadata headers = new Metadata();
                    headers.put(
                            Builder.AUTHORIZATION,
                            "Bearer " + token.get().replace("\uFEFF", "").strip());
                    applier.apply(headers);
                } catch (RuntimeException error) {
                    applier.fail(Status.UNAUTHENTICATED
                            .withDescription("cannot obtain the token: " + error)
                            .withCause(error));
                }
            });
        }
    }
}
