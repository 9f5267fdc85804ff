"""Ends a turn by the time that it has taken. Counted work assumes cached pages, and a read from a network
volume takes 400 times as long. Time only decides when the state machine pauses, and never a result."""

from __future__ import annotations

import resource
from collections import deque
from collections.abc import Callable

from kvraft.machine.machine import Machine

TURN_S = 0.02
SLOW_READ_S = 0.0003
"""With faster reads, a command that is too small to announce a pause still ends well within a heartbeat."""
SLOW_STEPS, SLOW_FOR_S = 16, 60.0
"""The disk counts as slow while so many steps have had such reads within this time. A node whose state is
cached has an occasional one too."""
BRIEFLY_S = 0.1
"""How long it counts as slow after any such step, because the command's next reads may be slow too."""
_THREAD = getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF)


def count_page_faults() -> int:
    """Returns how often this thread has waited for the disk to read a mapped page."""
    return resource.getrusage(_THREAD).ru_majflt


class TurnTimer:
    """Measures the steps of one replica's state machine. With the default arguments, no time passes."""

    def __init__(self, clock: Callable[[], float] = float, page_faults: Callable[[], int] = int) -> None:
        self._clock, self._page_faults = clock, page_faults
        self._faults = page_faults()
        self._began_s = self._end_s = self._step_s = self._slow_until_s = 0.0
        self._slow_read_s = SLOW_READ_S
        self._slow_steps_s = deque([-SLOW_FOR_S] * SLOW_STEPS, SLOW_STEPS)

    def begin(self, machine: Machine, scan_work: Callable[[], int]) -> None:
        """Starts the measurement of a turn."""
        self._machine, self._scan_work = machine, scan_work
        scan_work()  # discards the work of reads, which must not use up this turn's budget
        self._began_s = self._step_s = self._clock()
        self._end_s = self._began_s + TURN_S
        machine.local_work, machine.reads_slowly = self.local_work, self._began_s < self._slow_until_s

    @property
    def elapsed_s(self) -> float:
        """The time since `begin`."""
        return self._clock() - self._began_s

    def local_work(self) -> int:
        """Implements `Machine.local_work`. Once the time is up, it uses up the allowance."""
        now_s = self._clock()
        step_s, self._step_s = now_s - self._step_s, now_s
        if step_s >= self._slow_read_s:  # otherwise the system call would cost more than most steps
            faults, self._faults = self._faults, self._page_faults()
            if 0 < (self._faults - faults) * self._slow_read_s <= step_s:
                self._slow_steps_s.append(now_s)
                self._slow_until_s = max(now_s + BRIEFLY_S, self._slow_steps_s[0] + SLOW_FOR_S)
                self._machine.reads_slowly = True
        return self._scan_work() if now_s < self._end_s else max(0, self._machine.allowance)
