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

    /** Takes a place at the end of the queue, and waits until it is the first. */
    CompletableFuture<Void> enter() {
        key = prefix.concat(ByteString.copyFromUtf8("%016x".formatted(id())));
        CompletableFuture<Void> turn = client.kv()
                .compareAndSet(
                        place -> place.setKey(key).setValue(ByteString.EMPTY).setLeaseId(id()))
                .thenCompose(taken -> {
                    fencingToken = taken.getHeader().getRevision();
                    return look();
                });
        CompletableFuture<Void> first = new CompletableFuture<>();
        turn.whenComplete((nothing, error) -> settle(first, error));
        ended().whenComplete((nothing, error) -> settle(first, error));
        return first;
    }

    private static void settle(CompletableFuture<Void> future, Throwable error) {
        if (error == null) {
            future.complete(null);
        } else {
            future.completeExceptionally(KvraftException.cause(error));
        }
    }

    /** Waits until nobody is before this one. To watch only the place right before it wakes one at a time. */
    private CompletableFuture<Void> look() {
        RangeRequest.Builder all = RangeRequest.newBuilder().setPageSize(1000).setKeysOnly(true);
        all.getRangeBuilder().setPrefix(prefix);
        return before(all, new Places()).thenCompose(places -> {
            if (!places.hasOwn) {
                throw KvraftException.leaseLost("the lease was lost before the lock was acquired");
            }
            return places.before == null
                    ? CompletableFuture.completedFuture(null)
                    : gone(places.before.getKey(), places.revision).thenCompose(nothing -> look());
        });
    }

    /** What a look at the queue finds. */
    private static final class Places {
        private boolean hasOwn;
        private KeyValue before;
        /** At which the queue was so. */
        private long revision;
    }

    private CompletableFuture<Places> before(RangeRequest.Builder page, Places found) {
        return client.kv().range(page.build()).thenCompose(answer -> {
            for (KeyValue place : answer.getKvsList()) {
                found.hasOwn |= place.getCreateRevision() == fencingToken;
                if (place.getCreateRevision() < fencingToken
                        && (found.before == null || place.getCreateRevision() > found.before.getCreateRevision())) {
                    found.before = place;
                }
            }
            found.revision = found.revision == 0 ? answer.getHeader().getRevision() : found.revision;
            return answer.getNextPageToken().isEmpty()
                    ? CompletableFuture.completedFuture(found)
                    : before(page.setPageToken(answer.getNextPageToken()), found);
        });
    }

    /** Waits until a place is given up. */
    private CompletableFuture<Void> gone(ByteString place, long revision) {
        WatchCreate.Builder deletion =
                WatchCreate.newBuilder().setStartRevision(revision + 1).addExclude(EventKind.EVENT_KIND_PUT);
        deletion.getRangeBuilder().setStart(place).setEnd(place.concat(ByteString.copyFrom(new byte[1])));
        CompletableFuture<Void> gone = new CompletableFuture<>();
        Feed<Revision> watch = client.watch(deletion.build());
        watch.consume(change -> gone.complete(null)).whenComplete((nothing, error) -> {
            if (KvraftException.cause(error) instanceof KvraftException failure
                    && !failure.reason().equals(Reason.COMPACTED)) {
                gone.completeExceptionally(failure);
            } else {
                gone.complete(null); // so much has happened that only another look can tell, perhaps
            }
        });
        ended().whenComplete((nothing, error) -> gone.complete(null));
        return gone.whenCompleteAsync((nothing, error) -> watch.close());
    }
}
