"""SIGTERM and SIGHUP stop kvctl like Ctrl-C: it releases what it holds, and finishes or cancels calls in
flight. The exit code is 128 plus the signal number, as if the signal had killed it."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, Task

ResultT = TypeVar("ResultT")
Handler = Callable[[int, FrameType | None], Any] | int | None
"""As `signal.getsignal` has it. `None`: it is not Python's, and stays."""
ENDING = tuple(signal.Signals[name] for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name))


class Interrupted(KeyboardInterrupt):
    """A signal asked kvctl to end."""

    def __init__(self, signum: int) -> None:
        super().__init__()
        self.signum = signum


@contextmanager
def raised() -> Iterator[None]:
    """Within, a signal raises Interrupted where the main thread is. Afterwards all is as it was."""
    hook = sys.unraisablehook
    sys.unraisablehook = partial(_redeliver, hook)
    try:
        with handled(_raise):
            yield
    finally:
        sys.unraisablehook = hook


@contextmanager
def handled(action: Callable[[int, FrameType | None], None]) -> Iterator[None]:
    """Installs a handler for the termination signals, and restores the previous handlers on exit."""
    before = {signum: signal.getsignal(signum) for signum in ENDING}
    try:
        for signum in _not_ignored():
            signal.signal(signum, action)
        yield
    finally:
        for signum, handler in before.items():
            signal.signal(signum, handler)


@contextmanager
def postponed() -> Iterator[None]:
    """Raises Interrupted after the block instead of in it, unless the block needs more than another second,
    as a write to a full pipe may."""
    import threading

    received: list[tuple[int, threading.Timer]] = []

    def postpone(signum: int, _frame: FrameType | None) -> None:
        if received:
            raise Interrupted(received[0][0])
        received.append((signum, threading.Timer(1, os.kill, (os.getpid(), signum))))
        received[0][1].start()

    with handled(postpone):
        try:
            yield
        finally:
            for _, timer in received:
                timer.cancel()
    if received:
        raise Interrupted(received[0][0])


def _redeliver(otherwise: Callable[[sys.UnraisableHookArgs], object], lost: sys.UnraisableHookArgs) -> None:
    """Resends a signal that interrupted a finalizer, where Python would print a traceback and carry on."""
    if isinstance(lost.exc_value, Interrupted):
        import threading

        threading.Timer(0.05, os.kill, (os.getpid(), lost.exc_value.signum)).start()
    else:
        otherwise(lost)


def _not_ignored() -> list[signal.Signals]:
    """Omits the signals that the parent has set to be ignored, as nohup and a script's background jobs do."""
    return [signum for signum in ENDING if signal.getsignal(signum) is not signal.SIG_IGN]


def signal_of(interrupt: KeyboardInterrupt) -> int:
    """Which signal it was."""
    return interrupt.signum if isinstance(interrupt, Interrupted) else signal.SIGINT


def _raise(signum: int, _frame: FrameType | None) -> None:
    raise Interrupted(signum)


def run(coroutine: Coroutine[Any, Any, ResultT]) -> ResultT:
    """Runs it in an event loop. A signal cancels it, and is raised as Interrupted when it has ended."""
    import asyncio

    received: list[int] = []
    with asyncio.Runner() as runner:
        task: Task[ResultT] = runner.get_loop().create_task(coroutine)
        before = {signum: signal.getsignal(signum) for signum in _not_ignored()}
        for signum in before:
            _handle(runner.get_loop(), signum, partial(_cancel, task, signum, received))
        try:
            return runner.get_loop().run_until_complete(task)
        except asyncio.CancelledError:
            if received:
                raise Interrupted(received[0]) from None
            raise
        finally:
            _give_back(runner.get_loop(), before)


def _handle(loop: AbstractEventLoop, signum: int, action: Callable[[], None]) -> None:
    try:
        loop.add_signal_handler(signum, action)
    except NotImplementedError:  # Windows
        signal.signal(signum, lambda *_: loop.call_soon_threadsafe(action))


def _cancel(task: Task[Any], signum: int, received: list[int]) -> None:
    received.append(signum)
    task.cancel(signum)


def _give_back(loop: AbstractEventLoop, before: dict[signal.Signals, Handler]) -> None:
    for signum, handler in before.items():
        with suppress(NotImplementedError):
            loop.remove_signal_handler(signum)
        signal.signal(signum, handler)


def signal_of_cancellation(cancelled: BaseException) -> int:
    """Which signal cancelled what `run` runs."""
    return int(cancelled.args[0]) if cancelled.args else signal.SIGTERM


def is_the_terminals(signum: int) -> bool:
    """Returns whether a signal probably came from the terminal, which also sends it to children."""
    if signum != signal.SIGINT:
        return False
    if not hasattr(os, "tcgetpgrp"):
        return True  # on Windows, Ctrl-C reaches every process of the console
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:
        return False
    finally:
        os.close(terminal)
