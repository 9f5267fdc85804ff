"""Waits for asyncio tasks and events, and ends tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")


async def gather_or_cancel(calls: Iterable[Awaitable[T]]) -> list[T]:
    """Like `asyncio.gather`, but no call outlives a failure. A task group would wrap the error."""
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return await asyncio.gather(*tasks)
    finally:
        await cancel_and_wait(*tasks)


async def cancel_and_wait(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancels tasks, waits until they have ended, and discards their outcomes. None is one never started."""
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)


async def until_set(event: asyncio.Event, seconds: float) -> None:
    """Waits for an event, with a timeout. Python 3.11's `asyncio.wait_for` swallows a cancellation that
    coincides with the event, so that awaiting the canceled task would hang."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
