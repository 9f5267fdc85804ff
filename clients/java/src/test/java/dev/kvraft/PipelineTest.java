package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import dev.kvraft.v1.ClientServiceGrpc.ClientServiceImplBase;
import dev.kvraft.v1.PipelineRequest;
import dev.kvraft.v1.PipelineResponse;
import dev.kvraft.v1.PipelineServiceGrpc.PipelineServiceImplBase;
import dev.kvraft.v1.PutResponse;
import dev.kvraft.v1.RegisterClientRequest;
import dev.kvraft.v1.RegisterClientResponse;
import dev.kvraft.v1.WriteCommand;
import dev.kvraft.v1.WriteResult;
import io.grpc.Grpc;
import io.grpc.InsecureServerCredentials;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiConsumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests what is resent after a node rejects or delays a batch, without a cluster. */
@Timeout(20)
class PipelineTest {
    private final CompletableFuture<Void> bothQueued = new CompletableFuture<>();
    private CompletableFuture<PutResponse> cancelled;
    /** The sequence number and keys of each batch. */
    private final List<String> sent = new CopyOnWriteArrayList<>();

    @Test
    void doesNotResendARejectedWriteThatWasCanceled() throws IOException {
        Server node = serve(this::refuseOnce);
        try (Client client = Client.builder("127.0.0.1:" + node.getPort()).build()) {
            cancelled = put(client, "a");
            var other = put(client, "b");
            bothQueued.complete(null);
            other.join();
            assertEquals(List.of("1: [a, b]", "2: [b]"), sent);
        } finally {
            node.shutdownNow();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {Reason.ANSWER_ERASED, Reason.ANSWER_TOO_LARGE})
    void retryFailsIfTheStoredResponseIsGone(String gone) throws IOException {
        Server node = serve((commands, response) -> response.getErrorBuilder()
                .setCode(Status.Code.UNAVAILABLE.value())
                .setReason(sent.size() == 1 ? Reason.OUTCOME_UNKNOWN : gone)
                .setMaybeApplied(true));
        bothQueued.complete(null);
        try (Client client = Client.builder("127.0.0.1:" + node.getPort()).build()) {
            var failed = assertThrows(CompletionException.class, put(client, "a")::join);
            var error = (KvraftException) failed.getCause();
            assertEquals(gone, error.reason());
            assertTrue(error.maybeApplied());
            assertEquals(List.of("1: [a]", "1: [a]"), sent);
        } finally {
            node.shutdownNow();
        }
    }

    @Test
    void sendsFurtherBatchesWhileOthersWaitForACell() throws IOException {
        Server node = serve((commands, response) -> {
            response.setInterim(true);
            int last = commands.size() - 1;
            if (commands.get(last).getPut().getKey().toStringUtf8().equals("served")) {
                response.addPositions(last).addResults(WriteResult.newBuilder().setRevision(5));
            }
        });
        bothQueued.complete(null);
        try (Client client = Client.builder("127.0.0.1:" + node.getPort()).build()) {
            for (int round = 0; round < 3; round++) {
                var waiting = put(client, "waiting");
                assertEquals(5, put(client, "served").join().getHeader().getRevision());
                assertFalse(waiting.isDone());
            }
        } finally {
            node.shutdownNow();
        }
    }

    private Server serve(BiConsumer<List<WriteCommand>, PipelineResponse.Builder> responder) throws IOException {
        return Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                .addService(new Registration())
                .addService(new Batches(responder))
                .build()
                .start();
    }

    /** Cancels one call of the first batch, and rejects that batch. */
    private void refuseOnce(List<WriteCommand> commands, PipelineResponse.Builder response) {
        if (!cancelled.isDone()) {
            cancelled.cancel(true);
            response.getErrorBuilder().setCode(Status.Code.UNAVAILABLE.value()).setReason(Reason.NO_LEADER);
        } else {
            commands.forEach(each -> response.addResults(WriteResult.getDefaultInstance()));
        }
    }

    private static CompletableFuture<PutResponse> put(Client client, String key) {
        return client.kv().put(put -> put.setKey(ByteString.copyFromUtf8(key)));
    }

    /** Delays registration until both calls are queued, so that they share a batch. */
    private final class Registration extends ClientServiceImplBase {
        @Override
        public void registerClient(RegisterClientRequest request, StreamObserver<RegisterClientResponse> observer) {
            bothQueued.join();
            observer.onNext(RegisterClientResponse.newBuilder().setClientId(1).build());
            observer.onCompleted();
        }
    }

    /** Records each batch, and responds with the given function. */
    private final class Batches extends PipelineServiceImplBase {
        private final BiConsumer<List<WriteCommand>, PipelineResponse.Builder> responder;

        Batches(BiConsumer<List<WriteCommand>, PipelineResponse.Builder> responder) {
            this.responder = responder;
        }

        @Override
        public StreamObserver<PipelineRequest> pipeline(StreamObserver<PipelineResponse> responses) {
            return new StreamObserver<>() {
                @Override
                public void onNext(PipelineRequest request) {
                    List<WriteCommand> commands = request.getWrites().getCommandsList();
                    sent.add(request.getWrites().getRequestId().getSequence() + ": "
                            + commands.stream()
                                    .map(each -> each.getPut().getKey().toStringUtf8())
                                    .toList());
                    var response = PipelineResponse.newBuilder().setTag(request.getTag());
                    responder.accept(commands, response);
                    responses.onNext(response.build());
                }

                @Override
                public void onError(Throwable error) {}

                @Override
                public void onCompleted() {}
            };
        }
    }
}
