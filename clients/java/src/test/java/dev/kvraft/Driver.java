package dev.kvraft;

import static com.google.protobuf.ByteString.copyFromUtf8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.annotations.SerializedName;
import com.google.protobuf.Timestamp;
import dev.kvraft.v1.ContentType;
import dev.kvraft.v1.KeyValue;
import dev.kvraft.v1.Message;
import dev.kvraft.v1.WatchCreate;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Function;

/** Runs the commands of the cross-language client tests. {@code tests/clients/driver.py} describes the protocol. */
public final class Driver {
    private static final Gson JSON = new GsonBuilder()
            .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
            .create();
    /** The timeout of the process's first call, for which the JVM loads thousands of classes. */
    private static final Duration WARMUP = Duration.ofSeconds(20);

    /** One line of input. Omitted fields are null or 0. */
    record Request(
            long id,
            @SerializedName("do") String command,
            String endpoints,
            double timeoutS,
            String caFile,
            String certFile,
            String keyFile,
            String token,
            String tokenFile,
            String key,
            String value,
            String owner,
            long leaseId,
            String userId,
            String deviceId,
            boolean isWorker,
            String senderId,
            String messageId,
            String text,
            String prefix,
            long startRevision,
            String name,
            double ttlS,
            long of,
            long seq,
            int callers,
            double seconds,
            boolean plain) {}

    private Client client = Client.builder("127.0.0.1:1").build();
    private boolean isWarm;
    /** The action that stops each long-running request. */
    private final Map<Long, Runnable> stops = new ConcurrentHashMap<>();
    /** Unacknowledged messages, by receive request and sequence number. */
    private final Map<Long, Map<Long, ReceivedMessage>> received = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws IOException {
        Driver driver = new Driver();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            driver.serve(JSON.fromJson(line, Request.class));
        }
        driver.client.close();
    }

    private void serve(Request request) {
        begin(request).whenComplete((result, failed) -> {
            stops.remove(request.id);
            Throwable error = KvraftException.cause(failed);
            if (error == null || error instanceof CancellationException) {
                print(request, "ok", result == null ? Map.of() : result);
            } else if (error instanceof KvraftException failure) {
                String applied = failure.maybeApplied() ? "unknown" : "no";
                print(
                        request,
                        "error",
                        Map.of("reason", failure.reason(), "applied", applied, "message", failure.getMessage()));
            } else {
                error.printStackTrace();
                System.exit(1);
            }
        });
    }

    private static synchronized void print(Request request, String kind, Object payload) {
        System.out.println(JSON.toJson(Map.of("id", request.id, kind, payload)));
    }

    /** Starts a request. The future completes with its result, or with null if there is none. */
    private CompletableFuture<?> begin(Request request) {
        return switch (request.command) {
            case "connect" -> connect(request);
            case "put" -> put(request);
            case "get" -> get(request);
            case "increment" -> increment(request);
            case "touch" -> touch(request);
            case "register" -> register(request);
            case "revoke" ->
                client.sessions()
                        .revokeSessions(user -> user.setUserId(request.userId))
                        .thenApply(revoked -> null);
            case "send" -> send(request);
            case "send_batch" -> sendBatch(request);
            case "receive" -> receive(request);
            case "ack" -> received.get(request.of).remove(request.seq).ack();
            case "watch" -> watch(request);
            case "hold" -> keep(request, client.hold(seconds(request.ttlS)), lease -> Map.of("lease_id", lease.id()));
            case "lock" -> lock(request);
            case "converse" -> CompletableFuture.supplyAsync(() -> new Conversation(client, request).run());
            case "load" -> load(request);
            case "stop" -> CompletableFuture.runAsync(stops.getOrDefault(request.of, () -> {}));
            default -> throw new IllegalArgumentException(request.command);
        };
    }

    private CompletableFuture<?> connect(Request request) {
        client.close();
        Client.Builder builder = Client.builder(request.endpoints.split(","));
        if (request.caFile != null) {
            builder.tls(Path.of(request.caFile));
        }
        if (request.certFile != null) {
            builder.certificate(Path.of(request.certFile), Path.of(request.keyFile));
        }
        if (request.token != null) {
            builder.token(request::token);
        }
        if (request.tokenFile != null) {
            builder.token(() -> {
                try {
                    return Files.readString(Path.of(request.tokenFile));
                } catch (IOException error) {
                    throw new UncheckedIOException(error);
                }
            });
        }
        if (!isWarm) {
            isWarm = true;
            try (Client first = builder.timeout(WARMUP).build()) {
                first.kv()
                        .put(put -> put.setKey(copyFromUtf8("chat/warm")))
                        .handle((result, error) -> null)
                        .join();
            }
        }
        client = builder.timeout(seconds(request.timeoutS)).build();
        return CompletableFuture.completedFuture(null);
    }

    private static Duration seconds(double seconds) {
        return Duration.ofMillis(Math.round(seconds * 1000));
    }

    private CompletableFuture<?> put(Request request) {
        return client.kv()
                .put(put -> put.setKey(copyFromUtf8(request.key))
                        .setValue(copyFromUtf8(request.value))
                        .setLeaseId(request.leaseId))
                .thenApply(written -> Map.of("revision", written.getHeader().getRevision()));
    }

    private CompletableFuture<?> get(Request request) {
        return client.kv().get(get -> get.setKey(copyFromUtf8(request.key))).thenApply(found -> {
            KeyValue kv = found.getKv();
            return found.hasKv() ? Map.of("value", kv.getValue().toStringUtf8(), "version", kv.getVersion()) : null;
        });
    }

    private static com.google.protobuf.Duration ttl(Request request) {
        return com.google.protobuf.Duration.newBuilder()
                .setSeconds((long) request.ttlS)
                .build();
    }

    private CompletableFuture<?> increment(Request request) {
        return client.kv()
                .increment(increment -> {
                    increment.setKey(copyFromUtf8(request.key)).setTtl(ttl(request));
                    Optional.ofNullable(request.owner).ifPresent(increment::setOwner);
                })
                .thenApply(sum -> keyResult(sum.getValue(), sum.getExpireTime()));
    }

    private CompletableFuture<?> touch(Request request) {
        return client.kv()
                .touch(touch -> {
                    touch.setKey(copyFromUtf8(request.key)).setTtl(ttl(request));
                    Optional.ofNullable(request.owner).ifPresent(touch::setOwner);
                })
                .thenApply(found -> {
                    KeyValue kv = found.getKv();
                    return found.hasKv() ? keyResult(kv.getValue().toStringUtf8(), kv.getExpireTime()) : null;
                });
    }

    private static Map<String, Object> keyResult(Object value, Timestamp expireTime) {
        return Map.of("value", value, "expire_s", expireTime.getSeconds());
    }

    private CompletableFuture<?> register(Request request) {
        return client.sessions()
                .registerDevice(device -> device.setUserId(request.userId).setDeviceId(request.deviceId))
                .thenApply(registered -> null);
    }

    private CompletableFuture<?> send(Request request) {
        return client.messages()
                .sendMessage(send -> send.setMessage(messageOf(request)))
                .thenApply(
                        sent -> Map.of("revision", sent.getHeader().getRevision(), "duplicate", sent.getDuplicate()));
    }

    private CompletableFuture<?> sendBatch(Request request) {
        return client.messages()
                .batchSendMessages(batch -> batch.addRequestsBuilder().setMessage(messageOf(request)))
                .thenApply(batch -> {
                    if (!batch.getResults(0).hasError()) {
                        return Map.of();
                    }
                    var error = batch.getResults(0).getError();
                    boolean maybeApplied = error.containsMetadata("applied");
                    throw KvraftException.itemError(
                            error.getCode(), error.getReason(), error.getMessage(), maybeApplied);
                });
    }

    private static Message.Builder messageOf(Request request) {
        return Message.newBuilder()
                .setSenderId(request.senderId)
                .setUserId(request.userId)
                .setMessageId(request.messageId)
                .setContentType(ContentType.CONTENT_TYPE_TEXT)
                .setPayload(copyFromUtf8(request.text));
    }

    private CompletableFuture<?> receive(Request request) {
        Map<Long, ReceivedMessage> messages = new ConcurrentHashMap<>();
        received.put(request.id, messages);
        Device device = new Device(request.userId, request.deviceId);
        return follow(request, client.receive(device, request.isWorker), message -> {
            messages.put(message.seq(), message);
            String id = message.message().getMessageId();
            var payload =
                    new HashMap<String, Object>(Map.of("seq", message.seq(), "message_id", id, "text", message.text()));
            if (message.message().getEvent().hasEdited()) {
                payload.put("edited", message.message().getEvent().getEdited().getMessageId());
            }
            print(request, "event", payload);
        });
    }

    private CompletableFuture<?> watch(Request request) {
        WatchCreate.Builder create = WatchCreate.newBuilder().setStartRevision(request.startRevision);
        create.getRangeBuilder().setPrefix(copyFromUtf8(request.prefix));
        return follow(request, client.watch(create.build()), revision -> {
            List<String> keys = revision.events().stream()
                    .map(event -> event.getKv().getKey().toStringUtf8())
                    .toList();
            print(request, "event", Map.of("revision", revision.number(), "keys", keys));
        });
    }

    private <T> CompletableFuture<?> follow(Request request, Feed<T> feed, Consumer<T> handler) {
        stops.put(request.id, feed::close);
        return feed.consume(handler);
    }

    private CompletableFuture<?> lock(Request request) {
        var locked = client.lock(request.name, seconds(request.ttlS));
        return keep(request, locked, lock -> Map.of("fencing_token", lock.fencingToken()));
    }

    private <L extends Lease> CompletableFuture<?> keep(
            Request request, CompletableFuture<L> held, Function<L, Object> event) {
        stops.put(request.id, () -> {
            if (!held.cancel(false)) {
                held.join().close();
            }
        });
        return held.thenCompose(lease -> {
            print(request, "event", event.apply(lease));
            return lease.ended();
        });
    }

    private CompletableFuture<?> load(Request request) {
        CompletableFuture<Long> load = request.plain
                ? Load.ofPlainCalls(client, request.callers, request.seconds)
                : Load.ofLibrary(client, request.callers, request.seconds);
        return load.thenApply(puts -> Map.of("puts", puts));
    }
}
