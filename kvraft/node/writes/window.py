"""Sizes the work that a node may have proposed but not applied, so that it takes a fixed time to apply.

A proposed command cannot be withdrawn, and delays every later one on every node. Estimated work is no measure
of time: it ignores the machine, its cache and the other nodes' commands. The window therefore follows the
measured latency, as in TCP Vegas. By Little's law, work that has taken `latency` would take `target` if there
were `target / latency` times as much.

The time until a commit is added to the target, so slow disks and distant followers do not limit throughput.
"""

from __future__ import annotations

from kvraft.node.settings import NodeSettings

USUAL_WORK_PER_MS = 333
RECENT_MS = 100
GROWTH_MAX = 4
"""A window that is above the usual rate must be in use. Commands that cost less than their estimate would
otherwise leave it open for others that do not."""
SPARE_COMMANDS_MIN = 16
"""A full window has one turn's work to spare for small commands. A command is small if this many fit in it,
which by default includes a send to a group of 10."""


class Window:
    """The limit of one node."""

    def __init__(self, settings: NodeSettings) -> None:
        self._apply_ms = self._target_ms = settings.window_ms
        self.work = self._spare = self._work_min = settings.turn_work_max
        """Commands are proposed while less work than this is unapplied."""
        self._paused_until_ms = self._sampled_ms = 0
        self.latency_ms = self._last_ms = 0
        """How long a proposal takes: the shorter of two successive ones, so that one pause does not count."""

    def is_full(self, unapplied: int, now_ms: int) -> bool:
        return unapplied >= self.work or now_ms < self._paused_until_ms

    def admits(self, work: int, unapplied: int, now_ms: int) -> bool:
        """Returns whether a command may be proposed. A full window still admits a few small ones, which would
        otherwise wait for a large one twice: before the log and in it."""
        if not self.is_full(unapplied, now_ms):
            self._spare = self._work_min
            return True
        if work > min(self._spare, 1 + self._work_min // SPARE_COMMANDS_MIN):
            return False
        self._spare -= work
        return True

    def note(self, work: int, commit_ms: int, apply_ms: int, now_ms: int) -> None:
        """Adapts to a group that was proposed with `work` unapplied, including its own. It has taken
        `commit_ms` until it could be applied, and then `apply_ms`."""
        took_ms = max(1, commit_ms + apply_ms)
        if now_ms - took_ms >= self._sampled_ms:
            self.latency_ms, self._last_ms, self._sampled_ms = self._last_ms, took_ms, now_ms
        self.latency_ms = min(self.latency_ms, took_ms)
        self._target_ms = self._apply_ms + 2 * commit_ms
        fitting = work * self._target_ms // took_ms
        if took_ms <= self._target_ms:
            self.work = max(self.work, fitting)
        elif work > self._work_min:  # otherwise it has waited for the commands of other nodes
            self.work = min(self.work, (self.work + fitting) // 2)
        work_max = max(GROWTH_MAX * work, self._target_ms * USUAL_WORK_PER_MS)
        self.work = max(self._work_min, min(self.work, work_max))

    def recent_latency_ms(self, now_ms: int) -> int:
        """Returns `latency_ms`, or 0 if it is out of date: a node that refused everything for an old latency
        would never measure a new one."""
        return self.latency_ms if now_ms - self._sampled_ms < self.latency_ms + RECENT_MS else 0

    def await_leader(self, lag_ms: int, now_ms: int) -> None:
        """Pauses until a leader that is `lag_ms` behind this node has applied as much. A leader also delivers
        messages, so a follower could otherwise propose more than it can apply."""
        if lag_ms > self._apply_ms:
            self._paused_until_ms = now_ms + lag_ms

    def time_ms(self, work: int) -> int:
        """Returns how long work takes to pass through the window."""
        return work * self._target_ms // self.work
