package dev.kvraft;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;
import java.util.function.Consumer;

/**
 * An ordered stream with a single subscriber. It starts on subscription and runs until closed.
 *
 * <p>Use {@link #consume} for a simple handler, or {@link #subscribe} for explicit backpressure and reactive streams
 * libraries.
 */
public abstract class Feed<T> implements Flow.Publisher<T>, AutoCloseable {
    private final Nodes nodes;
    private final CompletableFuture<Void> finished = new CompletableFuture<>();
    private final Queue<T> buffer = new ArrayDeque<>();
    private Flow.Subscriber<? super T> subscriber;
    /** The number of items that the subscriber has requested and not yet received. */
    private long demand;
    /** Whether a task that signals the subscriber is running or scheduled. */
    private boolean isDraining;
    /** Whether the feed was closed or its subscription canceled. */
    private boolean isClosed;

    private boolean isOver;
    /** The terminal signal for the subscriber. */
    private Runnable terminalSignal;

    Feed(Nodes nodes) {
        this.nodes = nodes;
    }

    /**
     * Calls the handler for each item in turn. The future completes when the feed is closed. It fails with a
     * {@link KvraftException}, or with the handler's exception, which also closes the feed.
     */
    public CompletableFuture<Void> consume(Consumer<? super T> handler) {
        CompletableFuture<Void> result = new CompletableFuture<>();
        subscribe(new Flow.Subscriber<>() {
            private Flow.Subscription subscription;

            @Override
            public void onSubscribe(Flow.Subscription granted) {
                subscription = granted;
                granted.request(Long.MAX_VALUE);
            }

            @Override
            public void onNext(T item) {
                try {
                    handler.accept(item);
                } catch (RuntimeException | Error thrown) {
                    subscription.cancel();
                    result.completeExceptionally(thrown);
                }
            }

            @Override
            public void onError(Throwable error) {
                result.completeExceptionally(error);
            }

            @Override
            public void onComplete() {
                result.complete(null);
            }
        });
        return result;
    }

    @Override
    public final void subscribe(Flow.Subscriber<? super T> newcomer) {
        boolean isFirst;
        synchronized (this) {
            isFirst = subscriber == null && !isClosed;
            if (isFirst) {
                subscriber = newcomer;
                isDraining = true; // no signal may precede the return of onSubscribe
            }
        }
        if (!isFirst) {
            newcomer.onSubscribe(new NoDemand()); // Flow requires this signal before any other
            newcomer.onError(new IllegalStateException("the feed is closed or already has a subscriber"));
            return;
        }
        newcomer.onSubscribe(new Demand());
        if (nodes.isClosed) {
            finish(KvraftException.closed(false));
        } else {
            begin();
        }
        nodes.callbacks.execute(this::drain);
    }

    /** Closes the feed gracefully and waits for completion. Buffered items are not delivered. */
    @Override
    public final void close() {
        if (abandon()) {
            finished.join();
        }
    }

    // --- producer side

    /** Starts producing items with {@link #emit}. */
    abstract void begin();

    /** Stops gracefully, and then calls {@link #finish}. */
    abstract void stop();

    /** Called when the subscriber has consumed all buffered items. */
    void onDrained() {}

    final synchronized void emit(T item) {
        if (!isClosed) {
            buffer.add(item);
            scheduleDrain();
        }
    }

    /** Returns the number of buffered items. */
    final synchronized int backlog() {
        return buffer.size();
    }

    /** Ends the feed with an error, or normally if the error is null. */
    final void finish(Throwable error) {
        terminate(error == null ? subscriber::onComplete : () -> subscriber.onError(error));
        finished.complete(null);
    }

    // --- subscriber side

    private synchronized void terminate(Runnable last) {
        if (!isOver) {
            isOver = true;
            terminalSignal = last;
            buffer.clear();
            scheduleDrain();
        }
    }

    /** Stops the producer. Returns false if it was never started. */
    private boolean abandon() {
        synchronized (this) {
            isClosed = true;
            buffer.clear();
            if (subscriber == null) {
                return false;
            }
        }
        stop();
        return true;
    }

    private void scheduleDrain() {
        if (!isDraining) {
            isDraining = true;
            nodes.callbacks.execute(this::drain);
        }
    }

    /** Sends the subscriber all pending signals, in order. */
    private void drain() {
        for (Runnable next = next(); next != null; next = next()) {
            next.run();
        }
    }

    private synchronized Runnable next() {
        if (demand > 0 && !buffer.isEmpty()) {
            demand--;
            T item = buffer.remove();
            return () -> subscriber.onNext(item);
        }
        if (terminalSignal != null) {
            Runnable last = terminalSignal;
            terminalSignal = null;
            return last;
        }
        if (buffer.isEmpty()) {
            onDrained();
        }
        isDraining = false;
        return null;
    }

    /** The subscription of a rejected subscriber, which must not affect the feed. */
    private static final class NoDemand implements Flow.Subscription {
        @Override
        public void request(long count) {}

        @Override
        public void cancel() {}
    }

    private final class Demand implements Flow.Subscription {
        @Override
        public void request(long count) {
            if (count <= 0) {
                terminate(() -> subscriber.onError(
                        new IllegalArgumentException("the number of requested items must be positive")));
                abandon();
                return;
            }
            synchronized (Feed.this) {
                demand = demand + count < 0 ? Long.MAX_VALUE : demand + count;
                scheduleDrain();
            }
        }

        @Override
        public void cancel() {
            terminate(() -> {});
            abandon();
        }
    }
}
