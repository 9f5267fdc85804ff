package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.rpc.ErrorInfo;
import dev.kvraft.v1.KvServiceGrpc.KvServiceImplBase;
import dev.kvraft.v1.PutRequest;
import dev.kvraft.v1.PutResponse;
import dev.kvraft.v1.UploadContactsRequest;
import io.grpc.Grpc;
import io.grpc.InsecureServerCredentials;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.util.concurrent.CompletionException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the errors of unary calls, without a cluster. */
@Timeout(20)
class AttemptsTest {
    /** Fails the first attempt with an unknown outcome, and rejects the second. */
    private static final class Kv extends KvServiceImplBase {
        private boolean wasCalled;

        @Override
        public void put(PutRequest request, StreamObserver<PutResponse> observer) {
            ErrorInfo forbidden = ErrorInfo.newBuilder()
                    .setDomain("kvraft")
                    .setReason(Reason.FORBIDDEN)
                    .putMetadata("applied", "no")
                    .build();
            observer.onError(
                    wasCalled
                            ? StatusProto.toStatusException(com.google.rpc.Status.newBuilder()
                                    .setCode(Status.Code.PERMISSION_DENIED.value())
                                    .addDetails(Any.pack(forbidden))
                                    .build())
                            : Status.UNAVAILABLE.asException());
            wasCalled = true;
        }
    }

    @Test
    void uploadOfContactsGetsAnIdempotencyKey() {
        UploadContactsRequest keyed = Attempts.withOwnKey(UploadContactsRequest.getDefaultInstance());
        assertTrue(keyed.getRequestId().getIdempotencyKey().size() >= 16);
        assertEquals(keyed, Attempts.withOwnKey(keyed));
    }

    @Test
    void messageStatesItsOutcomeOnce() {
        assertEquals("no user; nothing was applied [R]", message("no user", false));
        assertEquals("no user; nothing was applied [R]", message("no user; nothing was applied", false));
        assertEquals(
                "no user; it may have been applied, or may still be [R]",
                message("no user; nothing was applied", true));
        assertEquals("the write may have been applied [R]", message("the write may have been applied", true));
    }

    private static String message(String description, boolean maybeApplied) {
        return new KvraftException("R", Status.Code.ABORTED, description, maybeApplied).getMessage();
    }

    @Test
    void rejectionDoesNotSettleAnEarlierAttempt() throws IOException {
        Server node = Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                .addService(new Kv())
                .build()
                .start();
        try (Client client = Client.builder("127.0.0.1:" + node.getPort()).build()) {
            var written = client.kv()
                    .put(put ->
                            put.getRequestIdBuilder().setIdempotencyKey(ByteString.copyFromUtf8("0123456789abcdef")));
            var failure = (KvraftException)
                    assertThrows(CompletionException.class, written::join).getCause();
            assertEquals(Reason.FORBIDDEN, failure.reason());
            assertTrue(failure.maybeApplied());
        } finally {
            node.shutdownNow();
        }
    }
}
