"""The event loop in a thread of its own, and what wraps the methods of the asyncio client for it."""

from __future__ import annotations

import asyncio
import functools
import sys
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from queue import Empty, SimpleQueue
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, Self, TypeVar, overload
from weakref import WeakSet

from kvraft.client.errors import ClientClosed, KvraftError
from kvraft.client.wire import greenlets
from kvraft.client.wire.binding import Binding

P = ParamSpec("P")
ResultT = TypeVar("ResultT")
ResultT_co = TypeVar("ResultT_co", covariant=True)
ServiceT = TypeVar("ServiceT")

_SIGNAL_CHECK_S = 0.1
"""Maximum time that a caller blocks before Python can run signal handlers. A signal does not interrupt the
wait if it arrives just before the wait begins, if another thread receives it, or on Windows."""
_GATHER_S = 0.002
"""How long an action waits for further ones, so that acknowledgements share a log entry."""


class Block(Protocol):
    """An asynchronous context manager."""

    async def __aenter__(self) -> Any: ...
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...


BlockT = TypeVar("BlockT", bound=Block)


class _Call(Generic[ResultT]):
    """A coroutine of the loop's thread, whose outcome another thread waits for.

    Where that one is interrupted, Python raises between any two of its steps. So it waits in a queue that is
    one step, and takes no lock, as `Future` does, that it could leave locked (from Python 3.14 on also at the
    beginning of a `with`); and it never holds the task, whose end would call back into it and swallow what is
    raised there.
    """

    __slots__ = ("_begin", "_outcome", "_task", "has_ended")

    def __init__(self, begin: Callable[[], Coroutine[Any, Any, ResultT]]) -> None:
        self._begin = begin
        self._task: asyncio.Task[ResultT] | None = None
        self._outcome: SimpleQueue[tuple[ResultT] | BaseException] = SimpleQueue()
        self.has_ended = False

    def result(self) -> ResultT:
        """Waits for it, once. Raises what the coroutine raises, and ClientClosed if it was cancelled."""
        while True:
            try:
                outcome = self._outcome.get(timeout=_SIGNAL_CHECK_S)
            except Empty:
                continue
            if isinstance(outcome, BaseException):
                raise outcome
            return outcome[0]

    def fail(self, error: BaseException) -> None:
        """Fails the call if a thread still waits for it."""
        self._outcome.put(error)

    # --- in the loop's thread ---------------------------------------------------------------------

    def start(self) -> None:
        self._task = asyncio.get_running_loop().create_task(self._work())
        self._task.add_done_callback(self._tell)

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _work(self) -> ResultT:
        begin = self._begin
        del self._begin  # the loop may hold this call a moment longer than its caller what it was for
        return await begin()

    def _tell(self, task: asyncio.Task[ResultT]) -> None:
        """Passes on the outcome. A cancellation is reported to the waiting thread as a closed client."""
        self._task, self.has_ended = None, True
        if task.cancelled():
            self._outcome.put(ClientClosed())
        elif (error := task.exception()) is not None:
            self._outcome.put(error)
        else:
            self._outcome.put((task.result(),))


class LoopThread:
    """Runs coroutines in an event loop of its own thread."""

    __slots__ = (
        "_actions",
        "_binding",
        "_blocked_by",
        "_is_gathering",
        "_loop",
        "_stopped",
        "_thread",
        "_waiting",
        "is_closing",
        "iterated",
    )

    def __init__(self) -> None:
        self._actions: deque[Callable[[], object]] = deque()
        self._is_gathering = False
        """Whether the loop is going to run `_actions`."""
        self._binding = Binding()
        self._loop = asyncio.new_event_loop()
        self._waiting: set[_Call[Any]] = set()
        """The calls for which other threads wait."""
        self._stopped = threading.Lock()
        """Taken by who stops it, and never waited for."""
        self.is_closing = False
        """Whether the client is closing, which then explains any call that ends."""
        self.iterated: WeakSet[AsyncGenerator[Any, None]] = WeakSet()
        """The generators that other threads iterate over. Only the loop's thread may access it."""
        # A daemon, so that a client that was not closed does not keep the process alive.
        self._thread = threading.Thread(target=self._loop.run_forever, name="kvraft-client", daemon=True)
        # Only calls fail: a gevent worker may import a module that creates a client, and never use it.
        self._blocked_by = greenlets.thread_patcher() or greenlets.selector_patcher(self._loop)
        if self._blocked_by:
            self._stopped.acquire()
            self._loop.close()
        else:
            self._thread.start()

    @property
    def is_stopped(self) -> bool:
        """Whether no call begins any more."""
        return self._stopped.locked()

    @property
    def alive(self) -> bool:
        """Whether there is a thread: a fork does not copy it, and an exiting interpreter stops it."""
        return not self.is_stopped and not self._binding.is_gone and not sys.is_finalizing()

    @property
    def is_this(self) -> bool:
        """Whether the caller runs in it."""
        return threading.get_ident() == self._thread.ident

    def run(self, begin: Callable[[], Coroutine[Any, Any, ResultT]]) -> ResultT:
        """Makes and awaits in the thread what `begin` returns: a caller that is interrupted (Ctrl-C) at any
        moment leaves nothing behind. Raises ClientClosed, also when the client is closed meanwhile;
        RuntimeError in the thread itself, which would wait for itself, and under gevent or eventlet."""
        if self._blocked_by:
            raise greenlets.unsupported(self._blocked_by)
        if self.is_this:
            raise RuntimeError("cannot call the client from one of its callbacks: use another thread")
        if not self.is_stopped:
            self._binding.check_process()
        call = _Call(begin)
        try:
            self._waiting.add(call)  # before the next line: either it sees the end, or the end sees the call
            if not self.alive or not self._soon(lambda: self._start(call)):
                raise ClientClosed
            return call.result()
        except KvraftError as error:
            if self.is_closing and error.applied == "no":
                raise ClientClosed from error
            raise
        finally:
            self._waiting.discard(call)
            if not call.has_ended:
                self._soon(call.cancel)

    def call(self, action: Callable[[], object]) -> None:
        """Does something within `_GATHER_S`, in order with the other calls."""
        if self.alive:
            self._actions.append(action)
            if not self._is_gathering:
                self._is_gathering = True
                self._soon(lambda: self._loop.call_later(_GATHER_S, self._run_actions))

    def _run_actions(self) -> None:
        self._is_gathering = False  # first, so that an action that is added meanwhile is not left behind
        while self._actions:
            self._loop.call_soon(self._actions.popleft())

    def stop(self) -> None:
        """Ends the thread, and with ClientClosed whatever other threads wait for. Raises ClientClosed if
        another thread has done it."""
        if self.is_this:
            raise RuntimeError("cannot close the client from one of its callbacks: use another thread")
        if not self._stopped.acquire(blocking=False):
            raise ClientClosed
        last = _Call(self._end_all)
        self._loop.call_soon_threadsafe(last.start)
        last.result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        for call in list(self._waiting):
            call.fail(ClientClosed())
        self._loop.close()

    def _soon(self, action: Callable[[], object]) -> bool:
        """Has the loop do something. Returns False if it is closed."""
        try:
            self._loop.call_soon_threadsafe(action)
        except RuntimeError:
            return False
        return True

    def _start(self, call: _Call[Any]) -> None:
        self._run_actions()
        if self.is_stopped:
            call.fail(ClientClosed())  # nobody would end it
        else:
            call.start()

    async def _end_all(self) -> None:
        """Cancels all remaining tasks."""
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        # Each of them ends those inside of it, and the loop would end all at the same time.
        await asyncio.gather(*(items.aclose() for items in self.iterated), return_exceptions=True)
        await self._loop.shutdown_asyncgens()


class Blocking(Generic[ServiceT]):
    """A service of the asyncio client, to be called from any thread."""

    __slots__ = ("_service", "_thread")

    def __init__(self, service: ServiceT, thread: LoopThread) -> None:
        self._service = service
        self._thread = thread


class BlockingMethod(Protocol[P, ResultT_co]):
    """A function in a class. Not every type checker would bind the `self` of a `Callable`."""

    @overload
    def __get__(self, instance: None, owner: Any, /) -> Callable[..., ResultT_co]: ...
    @overload
    def __get__(self, instance: Blocking[Any], owner: Any = None, /) -> Callable[P, ResultT_co]: ...


def blocking(
    method: Callable[Concatenate[ServiceT, P], Coroutine[Any, Any, ResultT]],
) -> BlockingMethod[P, ResultT]:
    @functools.wraps(method, updated=())  # without the mark of a coroutine function
    def call(self: Blocking[ServiceT], /, *args: P.args, **kwargs: P.kwargs) -> ResultT:
        return self._thread.run(lambda: method(self._service, *args, **kwargs))

    return call


class BlockingBlock(Blocking[BlockT]):
    """Something with an `async with` block, to be entered with `with`."""

    __slots__ = ()

    def __enter__(self) -> Self:
        self._thread.run(self._service.__aenter__)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self._thread.run(lambda: self._service.__aexit__(kind, error, trace))
        except ClientClosed:
            # It was given back when the client was closed. An error of the block says more.
            if error is None:
                raise
