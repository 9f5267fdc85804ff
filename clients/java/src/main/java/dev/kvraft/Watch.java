package dev.kvraft;

import dev.kvraft.v1.Event;
import dev.kvraft.v1.KvServiceGrpc;
import dev.kvraft.v1.WatchCanceled;
import dev.kvraft.v1.WatchCreate;
import dev.kvraft.v1.WatchRequest;
import dev.kvraft.v1.WatchResponse;
import io.grpc.Status;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.TimeUnit;

/** Follows the changes to a key range, with failover between nodes. */
final class Watch extends Feed<Revision> {
    /** A node sends a progress notification every 20 seconds. */
    private static final long SILENCE_MS = 30_000;
    /** The silence allowed for a node without a leader. */
    private static final long LEADERLESS_MS = 1_000;

    private final Nodes nodes;
    private final WatchCreate create;
    /** The first revision not yet emitted; 0 starts at the next change. */
    private long next;

    private final Backoff backoff;
    /** The nodes that have compacted the required history. */
    private final Set<Node> compacted = new HashSet<>();

    private Stream stream;
    private boolean isOver;

    Watch(Nodes nodes, WatchCreate create) {
        super(nodes);
        this.nodes = nodes;
        this.create = create;
        next = create.getStartRevision();
        backoff = new Backoff(nodes.count());
    }

    @Override
    void begin() {
        nodes.loop.execute(this::follow);
    }

    @Override
    void stop() {
        nodes.loop.execute(() -> end(null));
    }

    @Override
    void onDrained() {
        nodes.loop.execute(() -> {
            if (stream != null) {
                stream.resume();
            }
        });
    }

    private void end(Throwable error) {
        if (isOver) {
            return;
        }
        isOver = true;
        if (stream != null) {
            stream.close(null);
        }
        finish(error);
    }

    private void recordSuccess() {
        backoff.reset();
        compacted.clear();
    }

    private void follow() {
        if (nodes.isClosed) {
            end(KvraftException.closed(false));
        } else if (!isOver) {
            stream = new Stream(nodes.current());
            stream.send(WatchRequest.newBuilder()
                    .setCreate(create.toBuilder()
                            .setWatchId(1)
                            .setStartRevision(next)
                            .setProgressNotify(true))
                    .build());
        }
    }

    /** Emits one complete revision. */
    private void emit(List<Event> events) {
        Revision revision = new Revision(events.getFirst().getKv().getModRevision(), List.copyOf(events));
        events.clear();
        next = revision.number() + 1;
        emit(revision);
    }

    /** The watch stream to one node. */
    private final class Stream extends Link<WatchRequest, WatchResponse> {
        /** The events of an incomplete revision. */
        private final List<Event> part = new ArrayList<>();

        private final Runnable release = nodes.stalls.watch(at, this::abandon);
        private ScheduledFuture<?> silence;
        private long silenceMs = SILENCE_MS;
        private boolean isPaused;

        Stream(Node at) {
            super(at, KvServiceGrpc.getWatchMethod());
            startSilenceTimer();
        }

        private void startSilenceTimer() {
            silence = nodes.loop.schedule(this::abandon, silenceMs, TimeUnit.MILLISECONDS);
        }

        @Override
        void handle(WatchResponse response) {
            silence.cancel(false);
            if (response.hasCanceled()) {
                close(of(response.getCanceled()));
                return;
            }
            boolean hasLeader = response.getHeader().getLeaderId() != 0;
            if (hasLeader) {
                recordSuccess();
            }
            if (response.getCreated() && next == 0) {
                next = response.getHeader().getRevision() + 1;
            }
            for (Event event : response.getEventsList()) {
                if (!part.isEmpty()
                        && part.getFirst().getKv().getModRevision()
                                != event.getKv().getModRevision()) {
                    emit(part);
                }
                part.add(event);
            }
            if (!response.getFragment()) {
                if (!part.isEmpty()) {
                    emit(part);
                }
                next = Math.max(next, response.getHeader().getRevision() + 1); // a lagging node reports a lower one
            }
            silenceMs = hasLeader ? SILENCE_MS : LEADERLESS_MS;
            isPaused = true;
            resume();
        }

        /** Requests the next response once the subscriber has consumed the previous one. */
        void resume() {
            if (isPaused && backlog() == 0) {
                isPaused = false;
                startSilenceTimer();
                requestNext();
            }
        }

        private KvraftException of(WatchCanceled canceled) {
            String message = at.address() + ": " + canceled.getMessage();
            if (canceled.getReason().equals(Reason.COMPACTED)) {
                compacted.add(at);
                message += "; the oldest available revision is " + canceled.getOldestRevision();
            }
            return new KvraftException(canceled.getReason(), Status.Code.ABORTED, message, false);
        }

        @Override
        void ended(KvraftException error, boolean wasSent) {
            stream = null;
            release.run();
            silence.cancel(false);
            if (error == null) {
                return;
            }
            nodes.failOver(at);
            if (!error.isRetryable() || backoff.hasFailedFor(nodes.timeout) || compacted.size() == nodes.count()) {
                end(error.withMaybeApplied(false));
            } else {
                nodes.loop.schedule(Watch.this::follow, backoff.nextDelayMs(), TimeUnit.MILLISECONDS);
            }
        }
    }
}
