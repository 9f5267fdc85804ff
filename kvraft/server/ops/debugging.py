"""What code a node is running now. The output contains no key, value or argument."""

from __future__ import annotations

import asyncio
import sys
import threading
import time
import traceback
from collections import Counter
from types import FrameType
from typing import Any

from kvraft.process.log_output import LogOutput

SAMPLE_INTERVAL_S = 0.01
PROFILE_SECONDS_MAX = 60.0


def stacks() -> str:
    """Returns where each thread is."""
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    return "\n".join(
        f"{names.get(ident, ident)}\n{''.join(traceback.format_stack(frame))}"
        for ident, frame in sys._current_frames().items()
    )


def recent_lines() -> str:
    """Returns the latest log lines."""
    return (
        "".join(f"{line}\n" for line in list(sys.stderr.recent)) if isinstance(sys.stderr, LogOutput) else ""
    )


def tasks(loop: asyncio.AbstractEventLoop) -> str:
    """Returns where the tasks of a loop wait, those that wait at the same place together."""
    places = Counter(map(_place_of_task, asyncio.all_tasks(loop)))
    return "".join(f"{count:6} {place}\n" for place, count in places.most_common())


def _place_of_task(task: asyncio.Task[Any]) -> str:
    frames, coroutine = task.get_stack(limit=1), task.get_coro()
    if frames and not frames[0].f_globals:  # the frame of a compiled coroutine has no names
        return f"{coroutine.__module__}.{getattr(coroutine, '__qualname__', '?')}"
    return _place(frames[0]) if frames else "not started"


async def profile(seconds: float) -> str:
    """Returns where the threads were, a line for each stack with how often it was seen, as flame graphs are
    made of. Samples for so long; that costs a hundredth of a processor."""
    seen: Counter[str] = Counter()
    own, ends_s = threading.get_ident(), time.monotonic() + min(seconds, PROFILE_SECONDS_MAX)
    while time.monotonic() < ends_s:
        names = {thread.ident: thread.name for thread in threading.enumerate()}
        for ident, frame in sys._current_frames().items():
            if ident != own:
                seen[";".join((str(names.get(ident, ident)), *_stack(frame)))] += 1
        await asyncio.sleep(SAMPLE_INTERVAL_S)
    return "".join(f"{stack} {count}\n" for stack, count in seen.most_common())


def _stack(frame: FrameType) -> list[str]:
    """Returns the places from the outermost on."""
    return [_place(each) for each, _ in traceback.walk_stack(frame)][::-1]


def _place(frame: FrameType) -> str:
    return f"{frame.f_globals.get('__name__', '?')}.{frame.f_code.co_qualname}"
