"""Prints the steps of a story, and what one that stalls is waiting for."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.support.saved_reports import STALLED

STALL_S = 20.0


class Progress:
    """A stall fails no test, because the machine may be slow, but its report is saved."""

    def __init__(self, describe: Callable[[], str]) -> None:
        self._describe = describe
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, step: str) -> None:
        self.close()
        print(time.strftime("%X"), step)
        self._timer = asyncio.get_running_loop().call_later(STALL_S, self._report)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _report(self) -> None:
        print(f"{time.strftime('%X')} {STALLED} no step for {STALL_S:g} s\n{self._describe()}")
        stacks = Counter(_stack(task.get_coro()) for task in asyncio.all_tasks())
        for stack, count in sorted(stacks.items()):
            print(f"{count} waiting in {stack}")


def _stack(coroutine: Any) -> str:
    """`Task.get_stack` has only the outermost frame."""
    places = []
    while frame := getattr(coroutine, "cr_frame", None):
        places.append(f"{frame.f_code.co_name} ({Path(frame.f_code.co_filename).name}:{frame.f_lineno})")
        coroutine = coroutine.cr_await
    return " > ".join(places)
