package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.protobuf.ByteString;
import dev.kvraft.v1.ClientServiceGrpc.ClientServiceImplBase;
import dev.kvraft.v1.ClusterServiceGrpc.ClusterServiceImplBase;
import dev.kvraft.v1.Member;
import dev.kvraft.v1.PipelineRequest;
import dev.kvraft.v1.PipelineResponse;
import dev.kvraft.v1.PipelineServiceGrpc.PipelineServiceImplBase;
import dev.kvraft.v1.PutResponse;
import dev.kvraft.v1.RegisterClientRequest;
import dev.kvraft.v1.RegisterClientResponse;
import dev.kvraft.v1.ResponseHeader;
import dev.kvraft.v1.StatusRequest;
import dev.kvraft.v1.StatusResponse;
import dev.kvraft.v1.WriteResult;
import io.grpc.Grpc;
import io.grpc.InsecureServerCredentials;
import io.grpc.Server;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the move of a stream from a follower to the leader, without a cluster. */
@Timeout(20)
class DrainTest {
    private static final int FOLLOWER = 1;
    private static final int LEADER = 2;

    private final Semaphore arrived = new Semaphore(0);
    private final List<String> atLeader = new CopyOnWriteArrayList<>();
    private volatile String leaderAddress;

    @Test
    void movesToTheLeaderOnlyAfterItsWritesHaveFinished() throws IOException, InterruptedException {
        Server follower = serve(FOLLOWER);
        Server leader = serve(LEADER);
        leaderAddress = "127.0.0.1:" + leader.getPort();
        try (Client client =
                Client.builder("127.0.0.1:" + follower.getPort(), leaderAddress).build()) {
            int pairs = 0;
            while (atLeader.isEmpty()) {
                var first = put(client, "first " + ++pairs);
                arrived.acquire();
                put(client, "second " + pairs).join();
                arrived.acquire();
                first.join();
            }
            assertEquals(List.of("first " + pairs, "second " + pairs), atLeader);
        } finally {
            follower.shutdownNow();
            leader.shutdownNow();
        }
    }

    private static CompletableFuture<PutResponse> put(Client client, String key) {
        return client.kv().put(put -> put.setKey(ByteString.copyFromUtf8(key)));
    }

    private Server serve(int memberId) throws IOException {
        var header = ResponseHeader.newBuilder()
                .setMemberId(memberId)
                .setLeaderId(LEADER)
                .setTerm(1)
                .build();
        return Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                .addService(new Registration())
                .addService(new Members(header))
                .addService(new Pairs(header))
                .build()
                .start();
    }

    private static final class Registration extends ClientServiceImplBase {
        @Override
        public void registerClient(RegisterClientRequest request, StreamObserver<RegisterClientResponse> observer) {
            observer.onNext(RegisterClientResponse.newBuilder().setClientId(1).build());
            observer.onCompleted();
        }
    }

    private final class Members extends ClusterServiceImplBase {
        private final ResponseHeader header;

        Members(ResponseHeader header) {
            this.header = header;
        }

        @Override
        public void status(StatusRequest request, StreamObserver<StatusResponse> observer) {
            observer.onNext(StatusResponse.newBuilder()
                    .setHeader(header)
                    .addMembers(Member.newBuilder().setId(LEADER).setClientAddress(leaderAddress))
                    .build());
            observer.onCompleted();
        }
    }

    /** The follower responds in pairs, so that the second write is in flight at the response to the first. */
    private final class Pairs extends PipelineServiceImplBase {
        private final ResponseHeader header;

        Pairs(ResponseHeader header) {
            this.header = header;
        }

        @Override
        public StreamObserver<PipelineRequest> pipeline(StreamObserver<PipelineResponse> responses) {
            List<Long> tags = new ArrayList<>();
            boolean isLeader = header.getMemberId() == LEADER;
            return new StreamObserver<>() {
                @Override
                public void onNext(PipelineRequest request) {
                    if (isLeader) {
                        atLeader.add(request.getWrites()
                                .getCommands(0)
                                .getPut()
                                .getKey()
                                .toStringUtf8());
                    }
                    arrived.release();
                    tags.add(request.getTag());
                    if (isLeader || tags.size() == 2) {
                        tags.forEach(tag -> responses.onNext(PipelineResponse.newBuilder()
                                .setTag(tag)
                                .setHeader(header)
                                .addResults(WriteResult.getDefaultInstance())
                                .build()));
                        tags.clear();
                    }
                }

                @Override
                public void onError(Throwable error) {}

                @Override
                public void onCompleted() {}
            };
        }
    }
}
