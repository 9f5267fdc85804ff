import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.gson.Gson;
import com.google.gson.reflect.TypeToken;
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
import io.grpc.NameResolverRegistry;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.AbstractStub;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;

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

    private final ManagedChannel channel;

    /** Opens a channel that spreads its calls over the healthy nodes. */
    private Story(String... endpoints) throws IOException {
        String config = Files.readString(Path.of("../../protos/service_config_failover.json"));
        NameResolverRegistry.getDefaultRegistry().register(new AddressList());
        channel = Grpc.newChannelBuilder(
                        "kvraft:///" + String.join(",", endpoints), InsecureChannelCredentials.create())
                .defaultServiceConfig(new Gson().fromJson(config, new TypeToken<Map<String, Object>>() {}))
                .keepAliveTime(10, SECONDS)
                .keepAliveTimeout(3, SECONDS)
                .keepAliveWithoutCalls(true)
                .build();
    }

    public static void main(String... endpoints) throws IOException, InterruptedException {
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
        channel.shutdownNow();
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
            last = deliveries.getLast().getSeq();
            var done = AcknowledgeMessagesRequest.newBuilder()
                    .setUserId(user)
                    .setDeviceId(device)
                    .setThroughSeq(last)
                    .build();
            call(MessageServiceGrpc::newBlockingStub, messages -> messages.acknowledgeMessages(done));
        }
    }

    /** Gives a call a deadline, and retries it after a timeout or when gRPC's own retries are exhausted. */
    private <S extends AbstractStub<S>, A> A call(Function<Channel, S> service, Function<S, A> call) {
        for (int attempt = 1; ; attempt++) {
            try {
                return call.apply(service.apply(channel).withDeadlineAfter(PATIENCE_S, SECONDS));
            } catch (StatusRuntimeException error) {
                if (isAnswer(error) || attempt == ATTEMPTS_MAX) {
                    throw error;
                }
                channel.resetConnectBackoff(); // else gRPC would wait for up to two minutes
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
