"""Background tasks that can end at any moment, because an application may cancel all tasks of its loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from kvraft.client.errors import InternalError


class BackgroundTask:
    """A task that runs on demand. However it ends, its owner is notified, and the next demand restarts it."""

    __slots__ = ("_ended", "_name", "_task", "_work")

    def __init__(
        self,
        name: str,
        work: Callable[[], Coroutine[Any, Any, None]],
        ended: Callable[[BaseException | None], None],
    ) -> None:
        """`ended` receives each outcome: the exception, CancelledError if cancelled, or None."""
        self._name = name
        self._work = work
        self._ended = ended
        self._task: asyncio.Task[None] | None = None

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    def want(self) -> None:
        """Starts the task, unless it is running."""
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._work(), name=self._name)
            self._task.add_done_callback(self._done)

    def cancel(self) -> None:
        """Cancels the task without calling `ended`."""
        if self._task is not None:
            self._task.remove_done_callback(self._done)
            self._task.cancel()

    async def stop(self) -> None:
        """Cancels the task and waits for its end."""
        self.cancel()
        if self._task is not None:
            await asyncio.wait((self._task,))

    def _done(self, task: asyncio.Task[None]) -> None:
        self._ended(asyncio.CancelledError() if task.cancelled() else task.exception())


def broken(call: str, failure: BaseException | None, *, writes: bool) -> InternalError:
    """Returns the error for a call whose background task failed because of a bug."""
    error = InternalError(
        f"{call} failed because of a bug in the client library: {failure!r} [INTERNAL]. Please report it.",
        reason="INTERNAL",
        applied="unknown" if writes else "no",
    )
    error.__cause__ = failure
    return error
