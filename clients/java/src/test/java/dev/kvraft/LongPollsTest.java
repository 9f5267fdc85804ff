package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.kvraft.v1.ClusterServiceGrpc;
import dev.kvraft.v1.GetLeaseRequest;
import dev.kvraft.v1.GetLeaseResponse;
import dev.kvraft.v1.LeaseServiceGrpc;
import dev.kvraft.v1.MessageServiceGrpc;
import dev.kvraft.v1.MessageServiceGrpc.MessageServiceImplBase;
import dev.kvraft.v1.PullMessagesRequest;
import dev.kvraft.v1.PullMessagesResponse;
import dev.kvraft.v1.StatusRequest;
import dev.kvraft.v1.StatusResponse;
import io.grpc.Context;
import io.grpc.Grpc;
import io.grpc.InsecureServerCredentials;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The deadlines of long polls, without a cluster. */
@Timeout(20)
class LongPollsTest {
    private record Attempt(long waitMs, long leftMs) {}

    /** Fails the first attempt. */
    private static final class Pulls extends MessageServiceImplBase {
        final List<Attempt> attempts = new CopyOnWriteArrayList<>();

        @Override
        public void pullMessages(PullMessagesRequest request, StreamObserver<PullMessagesResponse> observer) {
            long leftMs = Context.current().getDeadline().timeRemaining(TimeUnit.MILLISECONDS);
            attempts.add(new Attempt(LongPolls.waitOf(request).toMillis(), leftMs));
            if (attempts.size() == 1) {
                observer.onError(Status.UNAVAILABLE.asException());
                return;
            }
            observer.onNext(PullMessagesResponse.getDefaultInstance());
            observer.onCompleted();
        }
    }

    /** Can hang once it has received a pull. */
    private static final class HangingNode
            implements MessageServiceGrpc.AsyncService, LeaseServiceGrpc.AsyncService, ClusterServiceGrpc.AsyncService {
        private volatile boolean hangs;
        private volatile boolean isHung;

        Server start(boolean willHang) throws IOException {
            hangs = willHang;
            return Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                    .addService(MessageServiceGrpc.bindService(this))
                    .addService(LeaseServiceGrpc.bindService(this))
                    .addService(ClusterServiceGrpc.bindService(this))
                    .build()
                    .start();
        }

        @Override
        public void pullMessages(PullMessagesRequest request, StreamObserver<PullMessagesResponse> observer) {
            isHung = hangs;
            respond(observer, PullMessagesResponse.getDefaultInstance());
        }

        @Override
        public void getLease(GetLeaseRequest request, StreamObserver<GetLeaseResponse> observer) {
            respond(observer, GetLeaseResponse.getDefaultInstance());
        }

        @Override
        public void status(StatusRequest request, StreamObserver<StatusResponse> observer) {
            var status = StatusResponse.newBuilder();
            status.getHeaderBuilder().setLeaderId(1);
            respond(observer, status.build());
        }

        private <A> void respond(StreamObserver<A> observer, A response) {
            if (!isHung) {
                observer.onNext(response);
                observer.onCompleted();
            }
        }
    }

    @Test
    @Timeout(45)
    void longPollFailsOverFromAHungNode() throws IOException {
        Server hung = new HangingNode().start(true);
        Server healthy = new HangingNode().start(false);
        String[] endpoints = {"127.0.0.1:" + hung.getPort(), "127.0.0.1:" + healthy.getPort()};
        try (Client client = Client.builder(endpoints).build()) {
            client.messages()
                    .pullMessages(pull -> pull.getWaitBuilder().setSeconds(60))
                    .orTimeout(25, TimeUnit.SECONDS)
                    .join();
        } finally {
            hung.shutdownNow();
            healthy.shutdownNow();
        }
    }

    @Test
    void eachAttemptOutlastsItsWait() throws IOException {
        Pulls pulls = new Pulls();
        Server node = Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
                .addService(pulls)
                .build()
                .start();
        try (Client client = Client.builder("127.0.0.1:" + node.getPort()).build()) {
            client.messages()
                    .pullMessages(pull -> pull.getWaitBuilder().setSeconds(20))
                    .join();
            assertEquals(20_000, pulls.attempts.getFirst().waitMs());
            assertTrue(pulls.attempts.get(1).waitMs() < 20_000);
            pulls.attempts.forEach(each -> assertTrue(each.leftMs() > each.waitMs(), each.toString()));
        } finally {
            node.shutdownNow();
        }
    }
}
