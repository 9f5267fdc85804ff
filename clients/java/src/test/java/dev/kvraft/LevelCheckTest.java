package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.kvraft.v1.ClusterServiceGrpc;
import dev.kvraft.v1.GetRequest;
import dev.kvraft.v1.GetResponse;
import dev.kvraft.v1.KvServiceGrpc;
import dev.kvraft.v1.StatusRequest;
import dev.kvraft.v1.StatusResponse;
import io.grpc.Grpc;
import io.grpc.InsecureServerCredentials;
import io.grpc.Server;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletionException;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The fields of keys that need a feature level, without a cluster. */
@Timeout(20)
class LevelCheckTest {
    /** Reports a feature level, and returns the owner of a Get as its value. */
    private record NodeAtLevel(int level) implements ClusterServiceGrpc.AsyncService, KvServiceGrpc.AsyncService {
        void use(Consumer<Client> calls) throws IOException {
            Server server = Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                    .addService(ClusterServiceGrpc.bindService(this))
                    .addService(KvServiceGrpc.bindService(this))
                    .build()
                    .start();
            try (Client client = Client.builder("127.0.0.1:" + server.getPort()).build()) {
                calls.accept(client);
            } finally {
                server.shutdownNow();
            }
        }

        @Override
        public void status(StatusRequest request, StreamObserver<StatusResponse> observer) {
            observer.onNext(StatusResponse.newBuilder().setFeatureLevel(level).build());
            observer.onCompleted();
        }

        @Override
        public void get(GetRequest request, StreamObserver<GetResponse> observer) {
            var response = GetResponse.newBuilder();
            response.getKvBuilder().setValue(request.getOwnerBytes());
            observer.onNext(response.build());
            observer.onCompleted();
        }
    }

    @Test
    void getKeepsItsOwner() throws IOException {
        new NodeAtLevel(9).use(client -> {
            GetResponse response = client.kv().get(get -> get.setOwner("ann")).join();
            assertEquals("ann", response.getKv().getValue().toStringUtf8());
        });
    }

    @Test
    void olderNodeGetsNoFieldThatItWouldIgnore() throws IOException {
        new NodeAtLevel(8).use(client -> {
            var ofRange = client.kv().deleteRange(delete -> delete.setOwner("ann"));
            var ofTxn = client.kv()
                    .txn(txn -> txn.addFailureBuilder().getPutBuilder().setKeepExpiry(true));
            var ofChannel = client.groups()
                    .createGroup(create -> create.getGroupBuilder().setBroadcast(true));
            var ofPurge = client.messages().purgeQueue(purge -> purge.setBeforeSeq(1));
            var ofQuotas = client.admin().updateQuotas(update -> update.setEvictHistory(false));
            for (var call : List.of(ofRange, ofTxn, ofChannel, ofPurge, ofQuotas)) {
                var error = (KvraftException)
                        assertThrows(CompletionException.class, call::join).getCause();
                assertEquals(Reason.FEATURE_LEVEL, error.reason());
            }
        });
    }
}
