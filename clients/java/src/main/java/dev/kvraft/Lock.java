package dev.kvraft;

import com.google.protobuf.ByteString;
import dev.kvraft.v1.EventKind;
import dev.kvraft.v1.KeyValue;
import dev.kvraft.v1.RangeRequest;
import dev.kvraft.v1.WatchCreate;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * A distributed lock, held for the lifetime of its lease.
 *
 * <p>A lock alone does not guarantee mutual exclusion: a holder paused beyond the TTL may continue after another
 * acquires it. Send {@link #fencingToken} to the protected resource, and reject tokens lower than the highest seen.
 */
public final class Lock extends Lease {
    private final ByteString prefix;
    private ByteString key;
    private volatile long fencingToken;

    Lock(Client client, Nodes nodes, String name, Duration ttl) {
        super(client, nodes, ttl);
        prefix = ByteString.copyFromUtf8("kvraft/lock/" + name + "\0");
    }

    /** Returns a token greater than that of every previous holder. */
    public long fencingToken() {
        return fencingToken;
    }

    /** Returns the key that exists while the lock is held. Compare it in a transaction to guard writes. */
    public ByteString key() {
        return key;
    }

    /** Joins the queue of waiters. The future completes when this waiter is first. */
    CompletableFuture<Void> acquire() {
        key = prefix.concat(ByteString.copyFromUtf8("%016x".formatted(id())));
        CompletableFuture<Void> turn = client.kv()
                .compareAndSet(
                        create -> create.setKey(key).setValue(ByteString.EMPTY).setLeaseId(id()))
                .thenCompose(created -> {
                    fencingToken = created.getHeader().getRevision();
                    return awaitTurn();
                });
        CompletableFuture<Void> first = new CompletableFuture<>();
        turn.whenComplete((_, error) -> settle(first, error));
        ended().whenComplete((_, error) -> settle(first, error));
        return first;
    }

    private static void settle(CompletableFuture<Void> future, Throwable error) {
        if (error == null) {
            future.complete(null);
        } else {
            future.completeExceptionally(KvraftException.cause(error));
        }
    }

    /** Waits until no waiter is ahead. Each waiter watches only its predecessor, so a release wakes only one. */
    private CompletableFuture<Void> awaitTurn() {
        RangeRequest.Builder all = RangeRequest.newBuilder().setPageSize(1000).setKeysOnly(true);
        all.getRangeBuilder().setPrefix(prefix);
        return readQueue(all, new QueueState()).thenCompose(queue -> {
            if (!queue.hasOwn) {
                throw KvraftException.leaseLost("the lease was lost before the lock was acquired");
            }
            return queue.predecessor == null
                    ? CompletableFuture.completedFuture(null)
                    : awaitDeletion(queue.predecessor.getKey(), queue.revision).thenCompose(_ -> awaitTurn());
        });
    }

    /** The result of reading the queue. */
    private static final class QueueState {
        private boolean hasOwn;
        private KeyValue predecessor;
        /** The revision of the read. */
        private long revision;
    }

    private CompletableFuture<QueueState> readQueue(RangeRequest.Builder page, QueueState found) {
        return client.kv().range(page.build()).thenCompose(response -> {
            for (KeyValue waiter : response.getKvsList()) {
                found.hasOwn |= waiter.getCreateRevision() == fencingToken;
                if (waiter.getCreateRevision() < fencingToken
                        && (found.predecessor == null
                                || waiter.getCreateRevision() > found.predecessor.getCreateRevision())) {
                    found.predecessor = waiter;
                }
            }
            found.revision = found.revision == 0 ? response.getHeader().getRevision() : found.revision;
            return response.getNextPageToken().isEmpty()
                    ? CompletableFuture.completedFuture(found)
                    : readQueue(page.setPageToken(response.getNextPageToken()), found);
        });
    }

    /** Waits until a waiter's key is deleted. */
    private CompletableFuture<Void> awaitDeletion(ByteString waiterKey, long revision) {
        WatchCreate.Builder deletion =
                WatchCreate.newBuilder().setStartRevision(revision + 1).addExclude(EventKind.EVENT_KIND_PUT);
        deletion.getRangeBuilder().setStart(waiterKey).setEnd(waiterKey.concat(ByteString.copyFrom(new byte[1])));
        CompletableFuture<Void> deleted = new CompletableFuture<>();
        Feed<Revision> watch = client.watch(deletion.build());
        watch.consume(_ -> deleted.complete(null)).whenComplete((_, error) -> {
            if (KvraftException.cause(error) instanceof KvraftException failure
                    && !failure.reason().equals(Reason.COMPACTED)) {
                deleted.completeExceptionally(failure);
            } else {
                deleted.complete(null); // the history may have been compacted: read the queue again
            }
        });
        ended().whenComplete((_, _) -> deleted.complete(null));
        return deleted.whenCompleteAsync((_, _) -> watch.close());
    }
}
