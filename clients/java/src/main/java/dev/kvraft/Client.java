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
 * Calls a cluster. It serves any number of threads; make one for each process.
 *
 * <pre>{@code
 * try (Client client = Client.builder("10.0.0.1:7001", "10.0.0.2:7001", "10.0.0.3:7001").build()) {
 *     client.kv().put(put -> put.setKey(key).setValue(value)).join();
 * }
 * }</pre>
 *
 * <p>Every unary call of the contract is there, in {@link #kv}, {@link #messages} and so on, and the client sees to it
 * that it reaches a node:
 *
 * <ul>
 *   <li>A call goes on at another node when one dies or hangs, until the client's timeout.
 *   <li>Writes are numbered and applied once, however often they have to be sent.
 *   <li>Calls that are made at the same time travel together: make many, and do not batch.
 *   <li>A {@link KvraftException} tells whether a write was applied.
 * </ul>
 *
 * <p>{@link #receive} hands out the messages of a device, {@link #watch} the changes of keys, each once, whatever
 * becomes of the nodes. {@link #hold} keeps a lease, and {@link #lock} a lock.
 */
public final class Client implements AutoCloseable {
    private static final int MESSAGE_BYTES_MAX = 4 << 20;
    private static final Duration UNREGISTER = Duration.ofSeconds(1);

    private final Nodes nodes;
    private final Pipeline pipeline;
    private final Inboxes inboxes;
    private final AtomicLong lastInbox = new AtomicLong();

    private Client(Builder builder, ScheduledThreadPoolExecutor loop) {
        Executor callbacks = builder.executor == null ? newPool() : builder.executor;
        nodes = new Nodes(builder.endpoints, builder.credentials(loop), builder.timeout, loop, callbacks);
        pipeline = new Pipeline(nodes);
        inboxes = new Inboxes(nodes);
    }

    /** Returns what makes a client. Give the addresses of all nodes, {@code host:port}: the leader is fastest. */
    public static Builder builder(String... endpoints) {
        return new Builder(List.of(endpoints).stream()
                .map(String::strip)
                .filter(each -> !each.isEmpty())
                .toList());
    }

    /** Its threads end by themselves, and more of them come while some wait for other futures. */
    private static ForkJoinPool newPool() {
        int threads = Math.max(2, Runtime.getRuntime().availableProcessors());
        return new ForkJoinPool(threads, ForkJoinPool.defaultForkJoinWorkerThreadFactory, null, true);
    }

    /**
     * Ends all that is under way, and disconnects. Close feeds, leases and locks before, so that they end in good
     * order.
     */
    @Override
    public void close() {
        if (nodes.isClosed) {
            return;
        }
        nodes.isClosed = true;
        CompletableFuture.supplyAsync(this::endAll, nodes.loop)
                .thenCompose(this::unregister)
                .handleAsync((nothing, error) -> disconnect(), nodes.loop)
                .join();
    }

    /** Returns the id under which the client has numbered its writes; 0: none. */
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
        nodes.loop.schedule(nodes.loop::shutdown, 1, TimeUnit.SECONDS); // until then all that goes on has heard of it
        return null;
    }

    // --- calls

    /** Returns who may do what, and audits it. */
    public AdminService admin() {
        return new AdminService(this);
    }

    /** Returns principals, roles and tokens. */
    public AuthService auth() {
        return new AuthService(this);
    }

    /** Returns the nodes of the cluster. */
    public ClusterService cluster() {
        return new ClusterService(this);
    }

    /** Returns contacts and blocked users. */
    public ContactService contacts() {
        return new ContactService(this);
    }

    /** Returns groups and their members. */
    public GroupService groups() {
        return new GroupService(this);
    }

    /** Returns keys and values. */
    public KvService kv() {
        return new KvService(this);
    }

    /** Returns leases; {@link #hold} keeps one. */
    public LeaseService leases() {
        return new LeaseService(this);
    }

    /** Returns messages and queues; {@link #receive} hands them out. */
    public MessageService messages() {
        return new MessageService(this);
    }

    /** Returns the keys with which devices begin to encrypt. */
    public PrekeyService prekeys() {
        return new PrekeyService(this);
    }

    /** Returns devices and sessions. */
    public SessionService sessions() {
        return new SessionService(this);
    }

    /** Makes a unary call of the contract. The future fails with {@link KvraftException}. */
    @SuppressWarnings("unchecked")
    public <Q extends Message, A extends Message> CompletableFuture<A> call(MethodDescriptor<Q, A> method, Q request) {
        if (request.getSerializedSize() > MESSAGE_BYTES_MAX) {
            return CompletableFuture.failedFuture(new KvraftException(
                    Reason.MESSAGE_TOO_LARGE, Status.Code.RESOURCE_EXHAUSTED, "a request has at most 4 MiB", false));
        }
        if (nodes.isClosed) {
            return CompletableFuture.failedFuture(KvraftException.closed(false));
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
        if (nodes.isClosed) { // by now: perhaps it was sent, and perhaps nobody is left to end it
            result.completeExceptionally(KvraftException.closed(true));
        }
        return result;
    }

    /** Returns the connection to the node in use, for the streams of the contract. They end with that node. */
    public Channel channel() {
        return nodes.current().channel();
    }

    // --- what goes on for a while

    /**
     * Hands out the messages of a device in the order of its queue, each once, whatever becomes of nodes and
     * connections. What is not acknowledged comes again when the device is received for again.
     */
    public Feed<ReceivedMessage> receive(Device device) {
        return new Inbox(this, inboxes, nodes, lastInbox.incrementAndGet(), device);
    }

    /**
     * Follows the changes of a range of keys: each revision once, in order, whichever nodes it comes from. Without a
     * {@code start_revision} it begins with the next change. It ends with {@link Reason#COMPACTED} if no node has
     * changes from so long ago.
     */
    public Feed<Revision> watch(WatchCreate create) {
        return new Watch(nodes, create);
    }

    /**
     * Grants a lease that lives for {@code ttl} (1 second or more) after each renewal, and renews it in the background.
     */
    public CompletableFuture<Lease> hold(Duration ttl) {
        Lease lease = new Lease(this, nodes, ttl);
        return releasedIfCancelled(lease, lease.begin());
    }

    /**
     * Waits for its turn among all clients that want the lock of this name, which is 1 to 400 bytes without a zero
     * byte. To cancel the future makes way.
     */
    public CompletableFuture<Lock> lock(String name, Duration ttl) {
        Lock lock = new Lock(this, nodes, name, ttl);
        return releasedIfCancelled(lock, lock.begin().thenCompose(nothing -> lock.enter()));
    }

    /** Returns the future of a lease that nobody keeps for nothing. */
    private static <L extends Lease> CompletableFuture<L> releasedIfCancelled(L lease, CompletableFuture<Void> begun) {
        CompletableFuture<L> result = new CompletableFuture<>();
        begun.whenComplete((nothing, error) -> {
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

    /** Says which cluster, and how. */
    public static final class Builder {
        private static final long RELOAD_S = 60;
        private static final Metadata.Key<String> AUTHORIZATION =
                Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

        private final List<String> endpoints;
        private Duration timeout = Duration.ofSeconds(5);
        private Path authority;
        private Path certificate;
        private Path key;
        private Supplier<String> token;
        private Executor executor;

        private Builder(List<String> endpoints) {
            if (endpoints.isEmpty()) {
                throw new IllegalArgumentException("give the address of a node at least");
            }
            this.endpoints = endpoints;
        }

        /** Sets what a call may take; 5 seconds otherwise. */
        public Builder timeout(Duration timeout) {
            this.timeout = timeout;
            return this;
        }

        /**
         * Encrypts links to nodes whose certificates are of this authority, a PEM file. It is read again every minute.
         */
        public Builder tls(Path authority) {
            this.authority = authority;
            return this;
        }

        /** Shows a certificate where the nodes ask for one: PEM files, which are read again every minute. */
        public Builder certificate(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            return this;
        }

        /**
         * Shows a token with each call, which is asked for each time. It goes over encrypted links only, or within the
         * machine.
         */
        public Builder token(Supplier<String> token) {
            this.token = token;
            return this;
        }

        /** Runs handlers, and what depends on futures, here; otherwise in a pool of the client's own. */
        public Builder executor(Executor executor) {
            this.executor = executor;
            return this;
        }

        /**
         * Returns a client. It connects with the first call. Throws IllegalArgumentException if the settings cannot be.
         */
        public Client build() {
            if (token != null && authority == null && !endpoints.stream().allMatch(Builder::isLocal)) {
                throw new IllegalArgumentException(
                        "a token goes over encrypted links only: say whom you trust, with tls");
            }
            ScheduledThreadPoolExecutor loop = new ScheduledThreadPoolExecutor(
                    1,
                    task -> {
                        Thread thread = new Thread(task, "kvraft");
                        thread.setDaemon(true);
                        return thread;
                    },
                    new ScheduledThreadPoolExecutor.DiscardPolicy()); // what comes after the end is nobody's
            loop.setRemoveOnCancelPolicy(true);
            return new Client(this, loop);
        }

        private static boolean isLocal(String endpoint) {
            return endpoint.matches("unix:.*|localhost:\\d+|127\\.\\d+\\.\\d+\\.\\d+:\\d+|\\[::1\\]:\\d+");
        }

        private ChannelCredentials credentials(ScheduledThreadPoolExecutor loop) {
            ChannelCredentials links = InsecureChannelCredentials.create();
            if (authority != null) {
                try {
                    links = encrypted(loop);
                } catch (IOException | GeneralSecurityException error) {
                    throw new IllegalArgumentException(
                            "the files for TLS cannot be used: " + error.getMessage(), error);
                }
            }
            return token == null ? links : CompositeChannelCredentials.create(links, new Token(token));
        }

        private ChannelCredentials encrypted(ScheduledThreadPoolExecutor loop)
                throws IOException, GeneralSecurityException {
            AdvancedTlsX509TrustManager trust =
                    AdvancedTlsX509TrustManager.newBuilder().build();
            trust.updateTrustCredentials(authority.toFile(), RELOAD_S, TimeUnit.SECONDS, loop);
            TlsChannelCredentials.Builder tls =
                    TlsChannelCredentials.newBuilder().trustManager(trust);
            if (certificate != null) {
                AdvancedTlsX509KeyManager own = new AdvancedTlsX509KeyManager();
                own.updateIdentityCredentials(certificate.toFile(), key.toFile(), RELOAD_S, TimeUnit.SECONDS, loop);
                tls.keyManager(own);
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
                            .withDescription("there is no token: " + error)
                            .withCause(error));
                }
            });
        }
    }
}
