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

/** Follows the changes of a range of keys, at one node after the other. */
final class Watch extends Feed<Revision> {
    /** A node says something every 20 seconds. */
    private static final long SILENCE_MS = 30_000;
    /** So long a node without a leader may take to bring something. */
    private static final long LEADERLESS_MS = 1_000;

    private final Nodes nodes;
    private final WatchCreate create;
    /** The first revision that was not given yet; 0: whatever comes next. */
    private long next;

    private final Pacing pacing;
    /** Which do not know any more what was so long ago. */
    private final Set<Node> compacted = new HashSet<>();

    private Stream stream;
    private boolean isOver;

    Watch(Nodes nodes, WatchCreate create) {
        super(nodes);
        this.nodes = nodes;
        this.create = create;
        next = create.getStartRevision();
        pacing = new Pacing(nodes.count());
    }

    @Override
    void begin() {
        nodes.loop.execute(this::follow);
    }

    @Override
    void leave() {
        nodes.loop.execute(() -> end(null));
    }

    @Override
    void emptied() {
        nodes.loop.execute(() -> {
            if (stream != null) {
                stream.readOn();
            }
        });
    }

    private void end(Throwable error) {
        if (isOver) {
            return;
        }
        isOver = true;
        if (stream != null) {
            stream.leave(null);
        }
        finish(error);
    }

    private void hasServed() {
        pacing.reset();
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

    /** Hands out a whole revision. */
    private void give(List<Event> events) {
        Revision revision = new Revision(events.get(0).getKv().getModRevision(), List.copyOf(events));
        events.clear();
        next = revision.number() + 1;
        give(revision);
    }

    /** What one node brings. */
    private final class Stream extends Link<WatchRequest, WatchResponse> {
        /** Of a revision of which more is to come. */
        private final List<Event> part = new ArrayList<>();

        private final Runnable release = nodes.stalls.watch(at, this::abandon);
        private ScheduledFuture<?> silence;
        private long patienceMs = SILENCE_MS;
        private boolean isPaused;

        Stream(Node at) {
            super(at, KvServiceGrpc.getWatchMethod());
            expect();
        }

        private void expect() {
            silence = nodes.loop.schedule(this::abandon, patienceMs, TimeUnit.MILLISECONDS);
        }

        @Override
        void take(WatchResponse response) {
            silence.cancel(false);
            if (response.hasCanceled()) {
                leave(of(response.getCanceled()));
                return;
            }
            boolean hasLeader = response.getHeader().getLeaderId() != 0;
            if (hasLeader) {
                hasServed();
            }
            if (response.getCreated() && next == 0) {
                next = response.getHeader().getRevision() + 1;
            }
            for (Event event : response.getEventsList()) {
                if (!part.isEmpty()
                        && part.get(0).getKv().getModRevision() != event.getKv().getModRevision()) {
                    give(part);
                }
                part.add(event);
            }
            if (!response.getFragment()) {
                if (!part.isEmpty()) {
                    give(part);
                }
                next = Math.max(next, response.getHeader().getRevision() + 1); // a node that is behind says less
            }
            patienceMs = hasLeader ? SILENCE_MS : LEADERLESS_MS;
            isPaused = true;
            readOn();
        }

        /** Asks for the next response once the subscriber has taken what the last one brought. */
        void readOn() {
            if (isPaused && backlog() == 0) {
                isPaused = false;
                expect();
                more();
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
            nodes.leave(at);
            if (!error.repeats() || pacing.lasts(nodes.timeout) || compacted.size() == nodes.count()) {
                end(error.withMaybeApplied(false));
            } else {
                nodes.loop.schedule(Watch.this::follow, pacing.pauseMs(), TimeUnit.MILLISECONDS);
            }
        }
    }
}
