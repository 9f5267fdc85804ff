package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.kvraft.v1.WatchCreate;
import io.grpc.InsecureChannelCredentials;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Flow;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the guarantees to subscribers, without a cluster. */
@Timeout(20)
class FeedTest {
    /** A feed of numbers that runs entirely in the test's thread. */
    private static final class Numbers extends Feed<Integer> {

        Numbers() {
            super(new Nodes(
                    List.of(),
                    InsecureChannelCredentials.create(),
                    Duration.ofSeconds(1),
                    Executors.newSingleThreadScheduledExecutor(),
                    Runnable::run));
        }

        @Override
        void begin() {}

        @Override
        void stop() {
            finish(null);
        }
    }

    /** Records its signals, and requests nothing on its own. */
    private static final class Recorder implements Flow.Subscriber<Integer> {
        private final List<Object> signals = new ArrayList<>();
        private Flow.Subscription subscription;

        @Override
        public void onSubscribe(Flow.Subscription granted) {
            subscription = granted;
        }

        @Override
        public void onNext(Integer number) {
            signals.add(number);
        }

        @Override
        public void onError(Throwable error) {
            signals.add(error);
        }

        @Override
        public void onComplete() {
            signals.add("complete");
        }
    }

    private final Numbers numbers = new Numbers();
    private final Recorder recorder = new Recorder();

    @Test
    void deliversNoMoreThanRequested() {
        numbers.subscribe(recorder);
        List.of(1, 2, 3).forEach(numbers::emit);
        assertEquals(List.of(), recorder.signals);
        recorder.subscription.request(2);
        assertEquals(List.of(1, 2), recorder.signals);
        assertEquals(1, numbers.backlog());
    }

    @Test
    void completesOnClose() {
        numbers.subscribe(recorder);
        numbers.emit(1);
        numbers.close();
        assertEquals(List.of("complete"), recorder.signals);
    }

    @Test
    void sendsNoSignalAfterCancel() {
        numbers.subscribe(recorder);
        recorder.subscription.cancel();
        numbers.emit(1);
        recorder.subscription.request(1);
        assertEquals(List.of(), recorder.signals);
    }

    @Test
    void rejectsZeroDemand() {
        numbers.subscribe(recorder);
        recorder.subscription.request(0);
        assertInstanceOf(IllegalArgumentException.class, recorder.signals.getFirst());
    }

    @Test
    void hasOneSubscriber() {
        numbers.subscribe(new Recorder());
        numbers.subscribe(recorder);
        assertInstanceOf(IllegalStateException.class, recorder.signals.getFirst());
    }

    @Test
    void rejectedSubscriberGetsASubscriptionThatAffectsNoOther() {
        Recorder rejected = new Recorder();
        numbers.subscribe(recorder);
        numbers.subscribe(rejected);
        rejected.subscription.request(0);
        rejected.subscription.cancel();
        assertEquals(List.of(), recorder.signals);
    }

    @Test
    void failsWithTheHandlersException() {
        CompletableFuture<Void> consumed = numbers.consume(number -> {
            throw new ArithmeticException(number.toString());
        });
        numbers.emit(1);
        numbers.emit(2);
        Throwable failure =
                assertThrows(CompletionException.class, consumed::join).getCause();
        assertEquals("1", assertInstanceOf(ArithmeticException.class, failure).getMessage());
    }

    @Test
    void failsWhenItsClientIsClosed() {
        Client client =
                Client.builder("127.0.0.1:1").timeout(Duration.ofMinutes(1)).build();
        Feed<Revision> watch = client.watch(WatchCreate.getDefaultInstance());
        List<CompletableFuture<?>> pending = List.of(
                watch.consume(revision -> {}),
                client.receive(new Device("bob", "phone")).consume(message -> {}),
                client.hold(Duration.ofSeconds(10)),
                client.cluster().status(status -> {}),
                client.kv().put(put -> {}));
        client.close();
        for (CompletableFuture<?> each : pending) {
            Throwable failure =
                    assertThrows(CompletionException.class, each::join).getCause();
            assertEquals(
                    Reason.CLOSED,
                    assertInstanceOf(KvraftException.class, failure).reason());
        }
        watch.close();
    }
}
