import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.protobuf.ByteString;
import com.google.protobuf.Duration;
import com.google.rpc.ErrorInfo;
import dev.kvraft.v1.AcknowledgeMessagesRequest;
import dev.kvraft.v1.ContentType;
import dev.kvraft.v1.Delivery;
import dev.kvraft.v1.Message;
import dev.kvraft.v1.MessageServiceGrpc;
import dev.kvraft.v1.PullMessagesRequest;
import dev.kvraft.v1.RegisterDeviceRequest;
import dev.kvraft.v1.SendMessageRequest;
import dev.kvraft.v1.SessionServiceGrpc;
import io.grpc.Channel;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.AbstractStub;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * Sends messages from Ann to Bob using only generated stubs, once and in order despite node failures.
 *
 * <p>Every call is safe to retry: sends are deduplicated by message ID, and device registration and acknowledgement are
 * idempotent.
 */
public final class Story implements AutoCloseable {
    private static final int MESSAGES = 300;
    private static final int PATIENCE_S = 3;
    private static final int ATTEMPTS_MAX = 50;
    private static final long PAUSE_NANOS = 100_000_000;

    private final List<ManagedChannel> nodes;
    private volatile ManagedChannel used;

    private Story(String... endpoints) {
        nodes = Stream.of(endpoints)
                .map(endpoint -> Grpc.newChannelBuilder(endpoint, InsecureChannelCredentials.create())
                        .keepAliveTime(10, SECONDS)
                        .keepAliveTimeout(5, SECONDS)
                        .build())
                .toList();
        used = nodes.get(0);
    }

    public static void main(String... endpoints) throws InterruptedException {
        try (Story story = new Story(endpoints)) {
            story.register("bob", "phone");
            Thread ann = new Thread(() -> story.write("ann", "bob"));
            ann.start();
            story.read("bob", "phone");
            ann.join();
        }
    }

    @Override
    public void close() {
        nodes.forEach(ManagedChannel::shutdown);
    }

    private void register(String user, String device) {
        var request = RegisterDeviceRequest.newBuilder()
                .setUserId(user)
                .setDeviceId(device)
                .build();
        call(SessionServiceGrpc::newBlockingStub, sessions -> sessions.registerDevice(request));
    }

    private void write(String from, String to) {
        for (int number = 1; number <= MESSAGES; number++) {
            Message message = Message.newBuilder()
                    .setSenderId(from)
                    .setUserId(to)
                    .setMessageId("message-" + number)
                    .setContentType(ContentType.CONTENT_TYPE_TEXT)
                    .setPayload(ByteString.copyFromUtf8("Hello " + number))
                    .build();
            var request = SendMessageRequest.newBuilder().setMessage(message).build();
            call(MessageServiceGrpc::newBlockingStub, messages -> messages.sendMessage(request));
            if (number % 100 == 0) { // simulate a retry after a lost response
                var again = call(MessageServiceGrpc::newBlockingStub, messages -> messages.sendMessage(request));
                System.err.println("sent again: duplicate = " + again.getDuplicate());
            }
        }
    }

    private void read(String user, String device) {
        long last = 0;
        for (int count = 0; count < MESSAGES; ) {
            var next = PullMessagesRequest.newBuilder()
                    .setUserId(user)
                    .setDeviceId(device)
                    .setAfterSeq(last)
                    .setWait(Duration.newBuilder().setSeconds(1))
                    .build();
            List<Delivery> deliveries = call(
                            MessageServiceGrpc::newBlockingStub, messages -> messages.pullMessages(next))
                    .getDeliveriesList();
            if (deliveries.isEmpty()) {
                continue;
            }
            for (Delivery delivery : deliveries) {
                System.out.println(delivery.getMessage().getPayload().toStringUtf8());
            }
            count += deliveries.size();
            last = deliveries.get(deliveries.size() - 1).getSeq();
            var done = AcknowledgeMessagesRequest.newBuilder()
                    .setUserId(user)
                    .setDeviceId(device)
                    .setThroughSeq(last)
                    .build();
            call(MessageServiceGrpc::newBlockingStub, messages -> messages.acknowledgeMessages(done));
        }
    }

    /** Retries a call on successive nodes until one responds. */
    private <S extends AbstractStub<S>, A> A call(Function<Channel, S> service, Function<S, A> call) {
        for (int attempt = 1; ; attempt++) {
            ManagedChannel node = used;
            try {
                return call.apply(service.apply(node).withDeadlineAfter(PATIENCE_S, SECONDS));
            } catch (StatusRuntimeException error) {
                if (isAnswer(error) || attempt == ATTEMPTS_MAX) {
                    throw error;
                }
                used = nodes.get((nodes.indexOf(node) + 1) % nodes.size());
                used.resetConnectBackoff(); // else gRPC would wait for up to two minutes
                LockSupport.parkNanos(PAUSE_NANOS);
            }
        }
    }

    /** Returns whether an error is final and should not be retried. */
    private static boolean isAnswer(StatusRuntimeException error) {
        return error.getStatus().getCode() != Status.Code.UNAVAILABLE
                && StatusProto.fromThrowable(error).getDetailsList().stream()
                        .anyMatch(detail -> detail.is(ErrorInfo.class));
    }
}
