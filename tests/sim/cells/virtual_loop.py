"""An asyncio event loop whose clock jumps to the next timer instead of waiting for it."""

from __future__ import annotations

import asyncio


class VirtualLoop(asyncio.BaseEventLoop):
    """Has no I/O, and so is its own selector."""

    def __init__(self) -> None:
        super().__init__()
        self._now_s = 0.0
        self._selector = self

    def time(self) -> float:
        return self._now_s

    def select(self, timeout: float | None) -> tuple[()]:
        assert timeout is not None, "every task waits, and no timer is set"
        self._now_s += timeout
        return ()

    def _process_events(self, _events: object) -> None:
        pass

    def _write_to_self(self) -> None:
        """The finalizer of an asynchronous generator calls this. There is no other thread to wake."""
