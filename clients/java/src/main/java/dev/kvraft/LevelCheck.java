package dev.kvraft;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.kvraft.v1.BatchWriteRequest;
import dev.kvraft.v1.ClusterServiceGrpc;
import dev.kvraft.v1.CompareAndSetRequest;
import dev.kvraft.v1.CreateGroupRequest;
import dev.kvraft.v1.PurgeQueueRequest;
import dev.kvraft.v1.PutOperation;
import dev.kvraft.v1.PutRequest;
import dev.kvraft.v1.StatusRequest;
import dev.kvraft.v1.TxnRequest;
import dev.kvraft.v1.UpdateQuotasRequest;
import io.grpc.Status;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * Refuses the requests that need {@link #KEY_LEVEL} until the cluster has reached it. No older node can run from then
 * on.
 */
final class LevelCheck {
    /** The feature level of the fields that a node of 0.9.0 does not know. */
    private static final int KEY_LEVEL = 9;

    /** What a new node reports until it has learned the cluster's level. */
    private static final int UNKNOWN_LEVEL = 1;

    private static final long POLL_MS = 50;

    private final Nodes nodes;
    private volatile boolean isReached;

    LevelCheck(Nodes nodes) {
        this.nodes = nodes;
    }

    /** Returns whether a request must pass {@link #require} before it is sent. */
    boolean concerns(Message request) {
        return !isReached && needsLevel(request);
    }

    /** Asks a node for the level, and fails if it is too low. */
    CompletableFuture<Void> require() {
        return poll(System.nanoTime() + nodes.timeout.toNanos());
    }

    private CompletableFuture<Void> poll(long endNanos) {
        return nodes.call(ClusterServiceGrpc.getStatusMethod(), StatusRequest.getDefaultInstance(), nodes.callbacks)
                .thenCompose(status -> judge(status.getFeatureLevel(), endNanos));
    }

    private CompletableFuture<Void> judge(int level, long endNanos) {
        if (level >= KEY_LEVEL) {
            isReached = true;
            return CompletableFuture.completedFuture(null);
        }
        if (level > UNKNOWN_LEVEL) {
            String message = "the request needs feature level %d, and the cluster is at %d; upgrade it";
            throw new KvraftException(
                    Reason.FEATURE_LEVEL, Status.Code.FAILED_PRECONDITION, message.formatted(KEY_LEVEL, level), false);
        }
        if (System.nanoTime() - endNanos >= 0) {
            throw new KvraftException(
                    Reason.NO_LEADER, Status.Code.UNAVAILABLE, "the cluster has not elected its first leader", false);
        }
        var later = CompletableFuture.delayedExecutor(POLL_MS, TimeUnit.MILLISECONDS, nodes.callbacks);
        return CompletableFuture.supplyAsync(() -> endNanos, later).thenCompose(this::poll);
    }

    /** Returns whether a request, or a part of it, has a field of {@link #KEY_LEVEL}. */
    private static boolean needsLevel(Object part) {
        return switch (part) {
            case PutRequest put -> put.hasOwner() || put.hasTtl() || put.getKeepExpiry();
            case PutOperation put -> put.hasTtl() || put.getKeepExpiry();
            case CompareAndSetRequest swap -> swap.hasOwner() || swap.hasTtl() || swap.getKeepExpiry();
            // 0.9.0 itself refuses one that lists the owner.
            case CreateGroupRequest create ->
                create.getGroup().getBroadcast() && !create.getMemberIdsList().contains(create.getOwnerId());
            case PurgeQueueRequest purge -> purge.getBeforeSeq() != 0 || purge.getThroughRevision() != 0;
            case UpdateQuotasRequest update ->
                update.hasEvictHistory() || update.hasHistoryRetention() || update.getBacklogJobs() != 0;
            case BatchWriteRequest batch ->
                batch.hasOwner() || batch.getOperationsList().stream().anyMatch(each -> needsLevel(each.getPut()));
            case TxnRequest txn ->
                txn.hasOwner()
                        || Stream.concat(txn.getSuccessList().stream(), txn.getFailureList().stream())
                                .flatMap(each -> each.getAllFields().values().stream())
                                .anyMatch(LevelCheck::needsLevel);
            case Message request -> {
                FieldDescriptor owner = request.getDescriptorForType().findFieldByName("owner");
                yield owner != null && request.hasField(owner);
            }
            default -> false;
        };
    }
}
