"""The works of the clients in Python, which run in this process.

Each work is written once, as coroutines. Those of a blocking client never yield, so it has one caller.
"""

from __future__ import annotations

import asyncio
import atexit
import secrets
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, contextmanager
from dataclasses import dataclass
from functools import cache
from typing import Any, Protocol

from bench.features import go_clients
from bench.features.rows import Load
from bench.features.samples import Meter, Round, Sample, expect
from bench.features.servers import Site

_ROTATION = 100
"""The number of keys or mailboxes that single operations use in turn."""


class Store(Protocol):
    async def put(self, key: bytes, value: bytes) -> None: ...

    async def get(self, key: bytes) -> bytes | None: ...

    async def read_range(self, prefix: bytes) -> int:
        """Reads all keys and values with a prefix, and returns their number."""


class Follower(Protocol):
    async def follow(self, prefix: bytes, key: bytes, value: bytes) -> tuple[int, bytes]:
        """Reads a range, puts one of its keys, and waits for that event. Returns the number of keys, and the
        event's value."""


class Receiver(Protocol):
    async def fill(self, user: str, payloads: Sequence[bytes]) -> None:
        """Creates a mailbox with these messages."""

    async def drain(self, user: str, count: int) -> int:
        """Receives up to `count` messages, and returns their number when all are acknowledged."""


class Sender(Protocol):
    async def register(self, users: Sequence[str]) -> None: ...

    async def send(self, user: str, payload: bytes) -> None: ...

    async def queued(self, users: Sequence[str]) -> int: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class _Input:
    load: Load
    name: str
    """Unique, and within the grants of the secured nodes both as a user ID and after `key/`."""
    value: bytes
    shared_range: Callable[[], str]

    @property
    def prefix(self) -> bytes:
        return f"key/{self.name}/".encode()

    def key(self, number: int) -> bytes:
        return b"%s%08d" % (self.prefix, number % _ROTATION)


@dataclass(frozen=True, slots=True)
class _Trial:
    """As `trial` in `bench/generator/features`."""

    call: Callable[[int], Awaitable[None]]
    prepare: Callable[[int], Awaitable[None]] | None = None
    verify: Callable[[int], Awaitable[None]] | None = None


async def _put(client: Store, given: _Input) -> _Trial:
    async def verify(calls: int) -> None:
        expect("keys", await client.read_range(given.prefix), min(calls, _ROTATION))

    return _Trial(lambda number: client.put(given.key(number), given.value), verify=verify)


async def _get(client: Store, given: _Input) -> _Trial:
    await asyncio.gather(*(client.put(given.key(number), given.value) for number in range(_ROTATION)))

    async def call(number: int) -> None:
        expect("value", await client.get(given.key(number)), given.value)

    return _Trial(call)


async def _range(client: Store, given: _Input) -> _Trial:
    prefix = given.shared_range().encode()

    async def call(_: int) -> None:
        expect("keys", await client.read_range(prefix), given.load.size)

    return _Trial(call)


async def _follow(client: Follower, given: _Input) -> _Trial:
    prefix = given.shared_range().encode()

    async def call(_: int) -> None:
        found = await client.follow(prefix, b"%s%08d" % (prefix, 0), given.value)
        expect("keys and event", found, (given.load.size, given.value))

    return _Trial(call)


async def _send(client: Sender, given: _Input) -> _Trial:
    users = [f"{given.name}-{number}" for number in range(_ROTATION)]
    await client.register(users)

    async def verify(calls: int) -> None:
        expect("messages", await client.queued(users), calls)

    return _Trial(lambda number: client.send(users[number % _ROTATION], given.value), verify=verify)


async def _drain(client: Receiver, given: _Input) -> _Trial:
    size = given.load.size

    async def call(number: int) -> None:
        expect("messages", await client.drain(f"{given.name}-{number}", size), size)

    return _Trial(call, prepare=lambda number: client.fill(f"{given.name}-{number}", [given.value] * size))


_WORKS: Mapping[str, Callable[[Any, _Input], Awaitable[_Trial]]] = {
    "put": _put,
    "get": _get,
    "range": _range,
    "follow": _follow,
    "send": _send,
    "drain": _drain,
}


class _Rounds:
    def __init__(self, trial: _Trial, site: Site, load: Load) -> None:
        self._trial = trial
        self._site = site
        self._load = load
        self._calls = 0

    async def perform(self) -> Sample:
        before = self._calls
        if self._trial.prepare:
            await self._trial.prepare(before)
        meter = Meter(self._site.pids, time.process_time)
        await asyncio.gather(*(self._keep_calling(meter) for _ in range(self._load.callers)))
        sample = meter.sample(self._calls - before)
        if self._trial.verify:
            await self._trial.verify(self._calls)
        return sample

    async def _keep_calling(self, meter: Meter) -> None:
        while True:
            self._calls += 1
            await self._trial.call(self._calls - 1)
            if self._trial.prepare or meter.elapsed_s >= self._load.seconds:
                return


@cache
def _runner() -> asyncio.Runner:
    """All clients share one loop, because grpcio completes the calls of a closed channel later."""
    runner = asyncio.Runner()
    atexit.register(runner.close)
    return runner


@contextmanager
def driver(
    connect: Callable[[Site], AbstractAsyncContextManager[object]], go_client: str, site: Site, load: Load
) -> Iterator[Round]:
    """`connect` yields what the work needs. `go_client` writes large ranges to the same system."""
    given = _Input(
        load=load,
        name=f"user-{secrets.token_hex(4)}",
        value=secrets.token_bytes(load.value_bytes),
        shared_range=lambda: go_clients.shared_range(go_client, site, load),
    )
    stack = AsyncExitStack()

    async def start() -> _Rounds:
        client = await stack.enter_async_context(connect(site))
        return _Rounds(await _WORKS[load.work](client, given), site, load)

    runner = _runner()
    try:
        rounds = runner.run(start())
        yield lambda: runner.run(rounds.perform())
    finally:
        runner.run(stack.aclose())
