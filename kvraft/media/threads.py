"""Blocking calls that cannot delay the exit of the process.

Python waits for the threads of an executor when it exits, and a hung store or mount may never return.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, TypeVar

T = TypeVar("T")


class DaemonThreads:
    """A thread pool that starts its threads on demand."""

    def __init__(self, count_max: int, name: str) -> None:
        self._count_max = count_max
        self._name = name
        self._count = 0
        self._idle = threading.Semaphore(0)
        self._calls = SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None]()
        self._is_closed = False

    async def run(self, function: Callable[[], T]) -> T:
        """Returns the function's result. Cancellation drops a call only if it has not started."""
        if self._is_closed:
            raise asyncio.CancelledError
        future = Future[T]()
        self._calls.put((future, function))
        if not self._idle.acquire(blocking=False) and self._count < self._count_max:
            self._count += 1
            threading.Thread(target=self._work, name=self._name, daemon=True).start()
        return await asyncio.wrap_future(future)

    def close(self) -> None:
        """Cancels the calls that have not started, and abandons the others."""
        self._is_closed = True
        for _ in range(self._count):
            self._calls.put(None)

    def _work(self) -> None:
        while (call := self._calls.get()) is not None:
            self._complete(*call)
            del call  # an idle thread must not keep a part of a file in memory
            self._idle.release()

    def _complete(self, future: Future[T], function: Callable[[], T]) -> None:
        if self._is_closed:
            future.cancel()
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except BaseException as error:  # noqa: BLE001 - raised in the caller
                future.set_exception(error)
                del future  # the traceback holds this frame, which would form a cycle
