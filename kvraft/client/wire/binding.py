"""A client belongs to one event loop and one process, until it is closed. Anywhere else its calls would
hang, so they raise.

A fork copies memory, but no threads. Nothing serves the parent's connections in the child, and gRPC cannot be
initialized again there.
"""

from __future__ import annotations

import asyncio
import os
import weakref

from kvraft.client.errors import ClientClosed
from kvraft.client.wire import greenlets

_FORKED = (
    "{what}, and gRPC is not fork-safe. Create the client in the process that uses it, and "
    'start that process with "spawn": multiprocessing.get_context("spawn"), '
    "ProcessPoolExecutor(mp_context=...). In a pre-fork server, create clients only in the "
    "workers, for example in the post-fork hook"
)


class _Process:
    """The fork history of this process."""

    __slots__ = ("_channels", "_kept", "forks", "has_connected", "is_fork_unsafe")

    def __init__(self) -> None:
        self.forks = 0
        """The number of forks since this module was imported."""
        self.has_connected = False
        self.is_fork_unsafe = False
        """Whether an ancestor had connected when it forked."""
        self._channels = weakref.WeakSet[object]()
        self._kept: list[object] = []

    def connected(self, channel: object) -> None:
        """Notes that a channel was made."""
        self.has_connected = True
        self._channels.add(channel)

    @property
    def has_channels(self) -> bool:
        """Whether a channel exists, and with it gRPC's thread."""
        return bool(self._channels)

    def has_forked(self) -> None:
        """Runs in the child, which must never destroy the parent's channels."""
        self.forks += 1
        self.is_fork_unsafe = self.is_fork_unsafe or self.has_connected
        self._kept.extend(self._channels)


PROCESS = _Process()
if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=PROCESS.has_forked)


class Binding:
    """The process in which a client was made, and the event loop in which it was first used."""

    __slots__ = ("_forks", "_loop", "_pid", "is_closed")

    def __init__(self) -> None:
        """Raises RuntimeError in a process that cannot have a client any more."""
        if PROCESS.is_fork_unsafe:
            raise RuntimeError(_FORKED.format(what="this process was forked from one that had used a client"))
        self._forks = PROCESS.forks
        self._pid = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.is_closed = False

    @property
    def is_gone(self) -> bool:
        """Whether it can be used nowhere any more: this is a fork of its process, or its loop is closed."""
        return self._forks != PROCESS.forks or (self._loop is not None and self._loop.is_closed())

    @property
    def blocked_by(self) -> str | None:
        """The library whose monkey patching prevents the first call. A gRPC thread from before the patching
        keeps working."""
        return None if self._loop is not None or PROCESS.has_channels else greenlets.thread_patcher()

    def close(self) -> None:
        """Ends the client's use in every loop and process."""
        self.is_closed = True
        self._loop = None

    def check_process(self) -> None:
        """Raises RuntimeError after a fork."""
        if self._forks != PROCESS.forks:
            raise RuntimeError(
                _FORKED.format(what=f"this client was created in process {self._pid}, before a fork")
            )

    def check(self) -> asyncio.AbstractEventLoop:
        """Returns the running loop, which is the client's from the first call on. Raises RuntimeError if it
        is another one, after a fork, or under gevent or eventlet; ClientClosed."""
        loop = asyncio.get_running_loop()
        if loop is not self._loop or self._forks != PROCESS.forks:
            self._bind(loop)
        return loop

    def _bind(self, loop: asyncio.AbstractEventLoop) -> None:
        if self.is_closed:
            raise ClientClosed
        self.check_process()
        if library := self.blocked_by:
            raise greenlets.unsupported(library)
        if self._loop is not None:
            ended = " (now closed)" if self._loop.is_closed() else ""
            raise RuntimeError(
                f"this client belongs to another event loop{ended}, in which it was first used. Create one "
                "client per event loop (per asyncio.run call), or use SyncClient, which works from any "
                "thread"
            )
        self._loop = loop
