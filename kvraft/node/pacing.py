"""Spreads a fan-out over iterations of the event loop, so that it delays no heartbeat and no other caller.

One event can concern 100,000 watches or devices, and wake 30,000 tasks. A *job* does such work in small
steps, and yields the cost of each in units of about 3 microseconds. It runs at once while the node's budget
lasts, and continues in later iterations. Work is counted, not timed, so the simulator runs the same code.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import TypeVar

WORK_MAX = 3_000
"""The budget of one iteration, about 10 ms."""
WAKE_WORK = 20
"""The cost of waking a task, which runs in the next iteration. For more work, it uses `ReadTurns`."""

Steps = Iterator[int]
_Item = TypeVar("_Item")


class Pacer:
    """The unfinished fan-outs of one node. Until `start`, each finishes at once."""

    __slots__ = ("_is_scheduled", "_jobs", "_left", "_schedule", "_wakeups")

    def __init__(self) -> None:
        self._left = inf
        self._jobs: deque[Steps] = deque()
        self._wakeups: deque[Callable[[], None]] = deque()
        self._schedule: Callable[[], object] = self.resume
        self._is_scheduled = False

    def start(self, schedule: Callable[[], object]) -> None:
        """Begins to limit the work. `schedule` has `resume` called in the next iteration."""
        self._schedule, self._left = schedule, WORK_MAX

    def run(self, steps: Steps) -> None:
        """Runs a job. The state may change between any two of its steps."""
        work: int | None = 0
        try:
            while self._left > 0 and (work := next(steps, None)) is not None:
                self._left -= work
        finally:
            if work is not None:
                self.run_later(steps)

    def run_later(self, steps: Steps) -> None:
        """Runs a job from the next iteration on."""
        self._jobs.append(steps)
        self._resume_soon()

    def for_each(self, items: Iterable[_Item], action: Callable[[_Item], object], work: int) -> None:
        """Calls `action` with each of the present items, even if it raises for one. `work` is its cost."""

        def step(item: _Item) -> int:
            action(item)
            return work

        self.run(map(step, list(items)))

    def wake(self, action: Callable[[], None]) -> None:
        """Calls an action that wakes a task. It does not wait for the jobs."""
        if self._left > 0:
            self._left -= WAKE_WORK
            action()
        else:
            self._wakeups.append(action)
            self._resume_soon()

    def resume(self) -> None:
        """Renews the budget. Wakeups come first, and then the jobs take turns. Raises what they raise."""
        self._is_scheduled, self._left = False, WORK_MAX
        try:
            while self._wakeups and self._left > 0:
                self.wake(self._wakeups.popleft())
            self._left = max(self._left, WORK_MAX / 2)
            while self._jobs and self._left > 0:
                self.run(self._jobs.popleft())
        finally:
            if self._jobs or self._wakeups:
                self._resume_soon()

    def _resume_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._schedule()
