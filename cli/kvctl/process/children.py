"""Commands that kvctl runs. The same rules hold for all of them:

- A command gets the environment, the descriptors, and the ignored and blocked signals of kvctl's caller.
- A termination signal for kvctl goes to the command and all its descendants.
- After a signal, kvctl waits for the command, and then terminates the descendants that are left.
- If kvctl is killed, or what it holds for the command expires, they are all killed.
- A command that exits by itself may leave processes behind, such as a server that it has started.
"""

from __future__ import annotations

import math
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import IO, Protocol

from kvctl.process.signals import handled, is_the_terminals, signal_of_cancellation
from kvraft.process import inheritance

GRACE_S = 10.0
"""The time from the exit of an interrupted command until its remaining processes are killed."""
_MARGIN_S = 0.1
"""The processes are killed this long before the expiry, so that they are gone by then."""
_POLL_S = 0.05


class Tree(Protocol):
    """A command and its descendants, as the platform tracks them."""

    stdin: IO[bytes] | None
    is_expired: bool
    """Whether they were killed at the deadline."""

    @property
    def returncode(self) -> int | None:
        """As in `subprocess`: that of the command itself."""

    def is_empty(self) -> bool:
        """Returns whether they have all exited."""

    def wait(self, timeout_s: float, /) -> None:
        """Waits for a change, at most this long. Raises OSError if the command could not be started."""

    def set_deadline(self, deadline_s: float, /) -> None:
        """Has them killed at this time of the monotonic clock, even if kvctl is stopped."""

    def send(self, signum: int, /) -> None:
        """Signals them all."""

    def kill(self) -> None:
        """Kills them all, and waits for that."""

    def release(self) -> None:
        """Lets them outlive `close` and kvctl."""

    def close(self) -> None:
        """Kills them, unless they are released."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a command has ended."""

    exit_code: int
    """As in a shell: 128 plus the signal's number if a signal killed it."""
    signals: Sequence[int]
    """The termination signals that kvctl received meanwhile."""
    is_expired: bool
    """Whether it was killed because `remaining_s` ran out."""


def run(command: Sequence[str], variables: Mapping[str, str], *, stdin: bytes) -> Outcome:
    """Runs a command with additional environment variables. Raises OSError."""
    signals: list[int] = []
    with handled(lambda signum, _: signals.append(signum)):
        return _Child(command, variables, stdin, signals).finish(linger_s=0.0)


async def run_async(
    command: Sequence[str],
    variables: Mapping[str, str],
    *,
    stdin: bytes | None = None,
    remaining_s: Callable[[], float] = lambda: math.inf,
    linger_s: float = 0.0,
) -> Outcome:
    """Like `run`, for a coroutine of `signals.run`. Without `stdin`, the command inherits kvctl's.

    `remaining_s` returns, in any thread, how much longer the command may run. `linger_s` is the longest wait
    for the processes that a command leaves behind when it exits by itself.
    """
    import asyncio

    signals: list[int] = []
    child = _Child(command, variables, stdin, signals, remaining_s)
    finished = asyncio.get_running_loop().run_in_executor(None, child.finish, linger_s)
    while not finished.done():
        try:
            await asyncio.wait((finished,))
        except asyncio.CancelledError as cancelled:
            signals.append(signal_of_cancellation(cancelled))
    return finished.result()


class _Child:
    """A running command. The caller appends the signals that it receives to `signals`."""

    def __init__(
        self,
        command: Sequence[str],
        variables: Mapping[str, str],
        stdin: bytes | None,
        signals: list[int],
        remaining_s: Callable[[], float] = lambda: math.inf,
    ) -> None:
        self._signals = signals
        self._handled = 0
        """How many of the signals have been forwarded."""
        self._remaining_s = remaining_s
        self._is_expired = False
        self._deadline_s = self._current_deadline_s()
        self._tree = _start(
            command, {**inheritance.environment(), **variables}, stdin is not None, self._deadline_s
        )
        if stdin is not None:
            threading.Thread(target=_feed, args=(self._tree.stdin, stdin), daemon=True).start()

    def finish(self, linger_s: float) -> Outcome:
        """Waits until the command has ended, with the processes that must not outlive it."""
        with closing(self._tree) as tree:
            self._wait(lambda: tree.returncode is not None)
            if not self._is_interrupted():
                self._wait(lambda: tree.is_empty() or self._is_interrupted(), linger_s)
            if self._is_interrupted():
                self._terminate_the_rest()
            tree.release()
            returncode = 1 if tree.returncode is None else tree.returncode
        return Outcome(
            exit_code=returncode if returncode >= 0 else 128 - returncode,
            signals=self._signals,
            is_expired=self._is_expired or tree.is_expired,
        )

    def _is_interrupted(self) -> bool:
        return bool(self._signals) or (self._tree.returncode or 0) < 0

    def _terminate_the_rest(self) -> None:
        """A shell's background jobs ignore SIGINT, and those of nohup ignore SIGHUP."""
        tree = self._tree
        self._forward_signals()
        if signal.SIGTERM not in self._signals:  # a second one could interrupt their cleanup
            tree.send(signal.SIGTERM)
        self._wait(tree.is_empty, GRACE_S)
        tree.kill()
        self._wait(tree.is_empty)  # for those of another user

    def _wait(self, is_done: Callable[[], bool], timeout_s: float = math.inf) -> None:
        """Forwards signals and watches the deadline until `is_done`, the timeout or the deadline."""
        until_s = time.monotonic() + timeout_s
        while not (self._is_expired or is_done()) and time.monotonic() < until_s:
            self._forward_signals()
            self._watch_deadline()
            self._tree.wait(_POLL_S)

    def _forward_signals(self) -> None:
        for signum in self._signals[self._handled :]:
            self._handled += 1
            if not is_the_terminals(signum):
                self._tree.send(signum)

    def _watch_deadline(self) -> None:
        deadline_s = self._current_deadline_s()
        if deadline_s <= time.monotonic():
            self._is_expired = True
            self._tree.kill()
        elif deadline_s > self._deadline_s + _POLL_S:
            self._deadline_s = deadline_s
            self._tree.set_deadline(deadline_s)

    def _current_deadline_s(self) -> float:
        return time.monotonic() + self._remaining_s() - _MARGIN_S


def _start(
    command: Sequence[str], environment: Mapping[str, str], has_input: bool, deadline_s: float
) -> Tree:
    stdin = subprocess.PIPE if has_input else None
    if hasattr(signal, "pthread_sigmask"):
        from kvctl.process.posix_tree import PosixTree

        return PosixTree(command, environment, stdin, deadline_s if deadline_s < math.inf else None)
    from kvctl.process.windows_tree import WindowsTree

    return WindowsTree(command, environment, stdin)


def _feed(pipe: IO[bytes], data: bytes) -> None:
    with suppress(OSError), pipe:  # the command need not read it
        pipe.write(data)
