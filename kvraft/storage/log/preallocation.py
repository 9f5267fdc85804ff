"""Prepares the next segment file and disposes of old ones, in a background thread.

Zero-filling 64 MiB would stall appends, so a *spare* file is kept ready. A compacted segment is recycled as
the spare if there is none, because overwriting it needs no new disk space.

Failures are not fatal: they are logged and retried. Without a spare, the log fills the next file itself. A
spare that is found at startup may be only partly zeroed, so it is deleted.
"""

from __future__ import annotations

import os
import threading
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import structlog

from kvraft.process.directories import fsync_directory
from kvraft.storage.log.segment import Segment, fill_with_zeros

SPARE_NAME = "spare.tmp"
NEXT_NAME = "next.tmp"
RETRY_S = 1.0
"""The backoff after a failure. It uses a timer, because an idle log must also delete erased data."""

_log = structlog.get_logger(__name__)


class Spares:
    """At most one spare, and the retired segments that await recycling or deletion.

    Invariants:

    - While `_ready`, the spare is durably zero-filled, and the background thread does not write it.
    - A segment stays in `_retired` until its name is durably gone.
    """

    __slots__ = (
        "_directory",
        "_has_old_bytes",
        "_is_closed",
        "_job",
        "_lock",
        "_ready",
        "_retired",
        "_retry",
        "_segment_bytes",
        "_thread",
        "_wanted",
        "failure",
    )

    def __init__(self, directory: Path, segment_bytes: int) -> None:
        self.failure: OSError | None = None
        """Why the last attempt to make a spare or to delete a segment failed; None if it did not."""
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._lock = threading.Lock()
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="kvraft-log-spares")
        self._job: Future[None] | None = None
        self._retry: threading.Timer | None = None
        self._is_closed = False
        self._wanted = False
        self._ready = False
        self._retired: deque[Segment] = deque()
        self._has_old_bytes = False
        """Whether the spare is a recycled segment that has not been zeroed yet."""

    @property
    def size_bytes(self) -> int:
        """The disk space of the finished spare and the retired segments."""
        with self._lock:
            spare = self._segment_bytes if self._ready else 0
            return spare + sum(segment.size_bytes for segment in self._retired)

    @property
    def is_tidy(self) -> bool:
        """Whether every retired segment has been deleted or zeroed."""
        with self._lock:
            return not self._retired and not self._has_old_bytes

    def prepare(self) -> None:
        """Requests a spare, unless one is ready."""
        with self._lock:
            if self._ready:
                return
            self._wanted = True
        self._schedule()

    def retire(self, segments: list[Segment]) -> None:
        """Queues closed segments, oldest first, for recycling or deletion."""
        with self._lock:
            self._retired.extend(segments)
        self._schedule()

    def take(self, path: Path) -> bool:
        """Renames the spare to `path`. False if none is ready. Raises OSError."""
        with self._lock:
            if not self._ready:
                return False
            os.rename(self._directory / SPARE_NAME, path)
            self._ready = False
        return True

    def wait(self) -> None:
        """Waits for the submitted work, but not for a pending retry."""
        if self._job is not None:
            self._job.result()

    def close(self) -> None:
        """Cancels any retry, waits for the submitted work, and stops the thread."""
        with self._lock:
            self._is_closed = True
            if self._retry is not None:
                self._retry.cancel()
        self.wait()
        self._thread.shutdown()

    def _schedule(self) -> None:
        with self._lock:
            if self._is_closed:
                return
            if self._job is not None and self._job.done():
                # `_work` handles I/O errors, so this raises only bugs, which the future would hide.
                self._job.result()
            self._job = self._thread.submit(self._work)

    def _schedule_retry(self) -> None:
        with self._lock:
            if self._retry is not None:
                self._retry.cancel()
            if not self._is_closed:
                self._retry = threading.Timer(RETRY_S, self._schedule)
                self._retry.daemon = True
                self._retry.start()

    def _work(self) -> None:
        """Runs in the background thread. Retired segments come first, because they free space and may supply
        the spare."""
        try:
            self._clear_retired()
            with self._lock:
                wanted = self._wanted and not self._ready
            if wanted:
                self._fill()
        except OSError as error:
            if self.failure is None or self.failure.errno != error.errno:
                _log.warning("cannot preallocate or delete a log segment; retrying", error=str(error))
            self.failure = error
            self._schedule_retry()
        else:
            if self.failure is not None:
                _log.info("log segments are preallocated and deleted again")
            self.failure = None

    def _clear_retired(self) -> None:
        """Recycles or deletes the retired segments, oldest first."""
        spare = self._directory / SPARE_NAME
        while self._retired:
            segment = self._retired[0]
            # It is already gone if only the fsync failed in the last attempt.
            exists = segment.path.exists()
            if exists and segment.size_bytes == self._segment_bytes and not spare.exists():
                os.rename(segment.path, spare)
                self._has_old_bytes = True
            else:
                segment.path.unlink(missing_ok=True)
            # Before this file is zeroed and the next is removed. Otherwise a power loss could bring back a
            # zeroed segment, or segment 1 without segment 2, and recovery would report corruption.
            fsync_directory(self._directory)
            with self._lock:
                self._retired.popleft()
            if self._has_old_bytes:
                self._fill()

    def _fill(self) -> None:
        """Zero-fills the spare, and marks it ready. Raises OSError."""
        spare = self._directory / SPARE_NAME
        try:
            fill_with_zeros(spare, self._segment_bytes)
        except OSError:
            # Frees the partial file's space, because the disk may be full.
            spare.unlink(missing_ok=True)
            self._has_old_bytes = False
            raise
        with self._lock:
            self._ready = True
            self._wanted = False
            self._has_old_bytes = False
