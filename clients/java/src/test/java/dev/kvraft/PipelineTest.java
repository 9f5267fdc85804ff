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

/** What is sent to a node that refuses, without a cluster. */
@Timeout(20)
class PipelineTest {
    private final CompletableFuture<Void> bothWait = new CompletableFuture<>();
    private CompletableFuture<PutResponse> cancelled;
    /** Numbers of batches, and their keys. */
    private final List<String> sent = new CopyOnWriteArrayList<>();

    @Test
    void sendsNothingAgainThatWasRefusedAndGivenUp() throws IOException {
        Server node = serve(this::refuseOnce);
        try (Client client = Client.builder("127.0.0.1:" + node.getPort()).build()) {
            cancelled = put(client, "a");
            var other = put(client, "b");
            bothWait.complete(null);
            other.join();
            assertEquals(List.of("1: [a, b]", "2: [b]"), sent);
        } finally {
            node.shutdownNow();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {Reason.ANSWER_ERASED, Reason.ANSWER_TOO_LARGE})
    void endsAWriteWhoseAnswerIsGoneWhenItIsAskedAgain(String gone) throws IOException {
        Server node = serve((commands, answer) -> answer.getErrorBuilder()
                .setCode(Status.Code.UNAVAILABLE.value())
                .setReason(sent.size() == 1 ? Reason.OUTCOME_UNKNOWN : gone)
                .setMaybeApplied(true));
        bothWait.complete(null);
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
        Server node = serve((commands, answer) -> {
            answer.setInterim(true);
            int last = commands.size() - 1;
            if (commands.get(last).getPut().getKey().toStringUtf8().equals("served")) {
                answer.addPositions(last).addResults(WriteResult.newBuilder().setRevision(5));
            }
        });
        bothWait.complete(null);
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

    private Server serve(BiConsumer<List<WriteCommand>, PipelineResponse.Builder> answering) throws IOException {
        return Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                .addService(new Registration())
                .addService(new Batches(answering))
                .build()
                .start();
    }

    /** Refuses the first batch, once one of its callers has given up. */
    private void refuseOnce(List<WriteCommand> commands, PipelineResponse.Builder answer) {
        if (!cancelled.isDone()) {
            cancelled.cancel(true);
            answer.getErrorBuilder().setCode(Status.Code.UNAVAILABLE.value()).setReason(Reason.NO_LEADER);
        } else {
            commands.forEach(each -> answer.addResults(WriteResult.getDefaultInstance()));
        }
    }

    private static CompletableFuture<PutResponse> put(Client client, String key) {
        return client.kv().put(put -> put.setKey(ByteString.copyFromUtf8(key)));
    }

    /** Takes its time, so that both calls travel together. */
    private final class Registration extends ClientServiceImplBase {
        @Override
        public void registerClient(RegisterClientRequest request, StreamObserver<RegisterClientResponse> answer) {
            bothWait.join();
            answer.onNext(RegisterClientResponse.newBuilder().setClientId(1).build());
            answer.onCompleted();
        }
    }

    /** Notes each batch, and answers as it is told. */
    private final class Batches extends PipelineServiceImplBase {
        private final BiConsumer<List<WriteCommand>, PipelineResponse.Builder> answering;

        Batches(BiConsumer<List<WriteCommand>, PipelineResponse.Builder> answering) {
            this.answering = answering;
        }

        @Override
        public StreamObserver<PipelineRequest> pipeline(StreamObserver<PipelineResponse> answers) {
            return new StreamObserver<>() {
                @Override
                public void onNext(PipelineRequest request) {
                    List<WriteCommand> commands = request.getWrites().getCommandsList();
                    sent.add(request.getWrites().getRequestId().getSequence() + ": "
                            + commands.stream()
                                    .map(each -> each.getPut().getKey().toStringUtf8())
                                    .toList());
                    var answer = PipelineResponse.newBuilder().setTag(request.getTag());
                    answering.accept(commands, answer);
                    answers.onNext(answer.build());
                }

                @Override
                public void onError(Throwable error) {}

                @Override
                public void onCompleted() {}
            };
        }
    }
}
