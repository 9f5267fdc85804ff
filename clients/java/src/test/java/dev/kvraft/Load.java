package dev.kvraft;

import com.google.protobuf.ByteString;
import dev.kvraft.v1.KvServiceGrpc;
import dev.kvraft.v1.PutRequest;
import dev.kvraft.v1.PutResponse;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import java.util.stream.IntStream;

/** Concurrent callers, each of which puts its own key in a loop. */
final class Load {
    private final Function<PutRequest, CompletableFuture<PutResponse>> put;
    private final long deadline;
    private final AtomicLong puts = new AtomicLong();

    private Load(double seconds, Function<PutRequest, CompletableFuture<PutResponse>> put) {
        this.put = put;
        deadline = System.nanoTime() + (long) (seconds * 1e9);
    }

    /** Returns the number of successful puts through the library. */
    static CompletableFuture<Long> ofLibrary(Client client, int callers, double seconds) {
        return new Load(seconds, client.kv()::put).run(callers);
    }

    /** Returns the number of successful puts through the generated stub, at the same node. */
    static CompletableFuture<Long> ofPlainCalls(Client client, int callers, double seconds) {
        ManagedChannel channel = Grpc.newChannelBuilder(
                        client.channel().authority(), InsecureChannelCredentials.create())
                .build();
        KvServiceGrpc.KvServiceStub stub = KvServiceGrpc.newStub(channel);
        return new Load(seconds, request -> call(stub, request))
                .run(callers)
                .whenComplete((puts, error) -> channel.shutdownNow());
    }

    private static CompletableFuture<PutResponse> call(KvServiceGrpc.KvServiceStub stub, PutRequest request) {
        CompletableFuture<PutResponse> result = new CompletableFuture<>();
        stub.put(request, new StreamObserver<>() {
            @Override
            public void onNext(PutResponse response) {
                result.complete(response);
            }

            @Override
            public void onError(Throwable error) {
                result.completeExceptionally(error);
            }

            @Override
            public void onCompleted() {}
        });
        return result;
    }

    private CompletableFuture<Long> run(int callers) {
        CompletableFuture<?>[] ends =
                IntStream.range(0, callers).mapToObj(this::caller).toArray(CompletableFuture<?>[]::new);
        return CompletableFuture.allOf(ends).thenApply(_ -> puts.get());
    }

    private CompletableFuture<Void> caller(int number) {
        CompletableFuture<Void> end = new CompletableFuture<>();
        putNext(
                PutRequest.newBuilder()
                        .setKey(ByteString.copyFromUtf8("load " + number))
                        .setValue(ByteString.copyFrom(new byte[256]))
                        .build(),
                end);
        return end;
    }

    private void putNext(PutRequest request, CompletableFuture<Void> end) {
        if (System.nanoTime() >= deadline) {
            end.complete(null);
            return;
        }
        put.apply(request).whenComplete((response, error) -> {
            if (error == null) {
                puts.incrementAndGet();
            } else if (Status.fromThrowable(error).getCode() != Status.Code.UNAVAILABLE) { // too many streams: retry
                end.completeExceptionally(error);
                return;
            }
            putNext(request, end);
        });
    }
}
