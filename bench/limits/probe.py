"""`python -m bench.limits.probe FILE serve ...` runs a node that keeps its longest loop iteration in FILE.

A timer fires in the first iteration after each interval, so the CPU time between two of its calls is at most
that of one iteration plus the interval.
"""

from __future__ import annotations

import asyncio
import mmap
import struct
import sys
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import uvloop

from kvraft.__main__ import main

_INTERVAL_S = 0.004
_SECONDS = struct.Struct("d")


class LongestIteration:
    """A number of seconds that two processes share."""

    def __init__(self, path: Path) -> None:
        with path.open("a+b") as file:
            file.truncate(_SECONDS.size)
            self._map = mmap.mmap(file.fileno(), _SECONDS.size)

    @property
    def seconds(self) -> float:
        """The CPU time of the longest iteration since it was last set to 0."""
        return float(_SECONDS.unpack(self._map)[0])

    @seconds.setter
    def seconds(self, value: float) -> None:
        self._map[:] = _SECONDS.pack(value)


def _measure(longest: LongestIteration, before_s: float) -> None:
    now_s = time.thread_time()
    if now_s - before_s > longest.seconds:  # noqa: PLR1730 - another process may reset it meanwhile
        longest.seconds = now_s - before_s
    asyncio.get_running_loop().call_later(_INTERVAL_S, _measure, longest, now_s)


def _serve() -> None:
    longest, run = LongestIteration(Path(sys.argv.pop(1))), uvloop.run

    async def measured(node: Coroutine[Any, Any, Any]) -> Any:
        _measure(longest, time.thread_time())
        return await node

    uvloop.run = lambda node: run(measured(node))  # type: ignore[assignment, misc]
    main()


if __name__ == "__main__":
    _serve()
