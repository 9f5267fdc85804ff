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
    private final Queue<T> waiting = new ArrayDeque<>();
    private Flow.Subscriber<? super T> subscriber;
    /** So many more may be handed out. */
    private long demand;
    /** Whether the subscriber is being told something, or will be. */
    private boolean isServing;
    /** Whether it was closed or cancelled. */
    private boolean isLeft;

    private boolean isOver;
    /** What the subscriber is told last. */
    private Runnable farewell;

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
            public void onSubscribe(Flow.Subscription begun) {
                subscription = begun;
                begun.request(Long.MAX_VALUE);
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
            isFirst = subscriber == null && !isLeft;
            if (isFirst) {
                subscriber = newcomer;
                isServing = true; // nothing comes before onSubscribe has returned
            }
        }
        if (!isFirst) {
            newcomer.onError(new IllegalStateException("the feed is closed or already has a subscriber"));
            return;
        }
        newcomer.onSubscribe(new Demand());
        if (nodes.isClosed) {
            finish(KvraftException.closed(false));
        } else {
            begin();
        }
        nodes.callbacks.execute(this::serve);
    }

    /** Closes the feed gracefully and waits for completion. Buffered items are not delivered. */
    @Override
    public final void close() {
        if (abandon()) {
            finished.join();
        }
    }

    // --- for what feeds it

    /** Begins to {@link #give}. */
    abstract void begin();

    /** Ends in good order, and says so with {@link #finish}. */
    abstract void leave();

    /** The subscriber has dealt with all that was given. */
    void emptied() {}

    final synchronized void give(T item) {
        if (!isLeft) {
            waiting.add(item);
            wake();
        }
    }

    /** Returns how much was given and is not handed out. */
    final synchronized int backlog() {
        return waiting.size();
    }

    /** Nothing more comes: because of an error, or, if that is null, because the feed was closed. */
    final void finish(Throwable error) {
        conclude(error == null ? subscriber::onComplete : () -> subscriber.onError(error));
        finished.complete(null);
    }

    // --- for the subscriber

    private synchronized void conclude(Runnable last) {
        if (!isOver) {
            isOver = true;
            farewell = last;
            waiting.clear();
            wake();
        }
    }

    /** Returns whether there is an end to wait for. */
    private boolean abandon() {
        synchronized (this) {
            isLeft = true;
            waiting.clear();
            if (subscriber == null) {
                return false;
            }
        }
        leave();
        return true;
    }

    private void wake() {
        if (!isServing) {
            isServing = true;
            nodes.callbacks.execute(this::serve);
        }
    }

    /** Tells the subscriber all that can be told now, one after the other. */
    private void serve() {
        for (Runnable next = next(); next != null; next = next()) {
            next.run();
        }
    }

    private synchronized Runnable next() {
        if (demand > 0 && !waiting.isEmpty()) {
            demand--;
            T item = waiting.remove();
            return () -> subscriber.onNext(item);
        }
        if (farewell != null) {
            Runnable last = farewell;
            farewell = null;
            return last;
        }
        if (waiting.isEmpty()) {
            emptied();
        }
        isServing = false;
        return null;
    }

    private final class Demand implements Flow.Subscription {
        @Override
        public void request(long count) {
            if (count <= 0) {
                conclude(() -> subscriber.onError(
                        new IllegalArgumentException("the number of requested items must be positive")));
                abandon();
                return;
            }
            synchronized (Feed.this) {
                demand = demand + count < 0 ? Long.MAX_VALUE : demand + count;
                wake();
            }
        }

        @Override
        public void cancel() {
            conclude(() -> {});
            abandon();
        }
    }
}
