"""kvctl bench: loads on keys. Those of a run are under a name of its own below the prefix: what is deleted at
the end is what was written, whatever else begins with the prefix."""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import click

from kvctl import library
from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import combined
from kvctl.arguments.parameters import BYTES
from kvctl.benchmark.load import Run, call_all, load_options, measure
from kvctl.cluster.connection import connect_async
from kvctl.commands.bench_msg import msg
from kvctl.groups import CommandGroup
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings
from kvraft.api.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from kvraft.config.values import size

KEYS_MAX = 10_000
"""Of a run: as many as one step of `delete_range` takes. Later calls write the same ones again."""
STATE_BYTES_MAX = 64 << 20
"""Of all values of a run; of large ones there are fewer keys."""
NUMBER_BYTES = 5
"""What a key needs for its number, at least."""
STAMP_BYTES = 8
"""What a value needs to say when it was put."""
WATCHES_BEGINNING_MAX = 100
"""At the same time: that all of them reach a node at once is not what is measured."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Keys:
    """Of one run."""

    count: int
    key_bytes: int
    value: bytes
    prefix: bytes
    """Of these keys and no others."""

    def key(self, number: int) -> bytes:
        """Of the n-th call."""
        return self.prefix + b"%0*d" % (self.key_bytes - len(self.prefix), number % self.count)


Load = Callable[["library.Client", Run, Keys], Awaitable[None]]


_options = combined(
    load_options,
    click.option(
        "--key-size",
        type=size(1, KEY_BYTES_MAX),
        default=32,
        show_default=True,
        help="Key size, including the prefix.",
    ),
    click.option(
        "--value-size",
        type=size(STAMP_BYTES, VALUE_BYTES_MAX),
        default=256,
        show_default=True,
        help="Size of each random value.",
    ),
    click.option(
        "--prefix",
        type=BYTES,
        default="kvctl-bench/",
        show_default=True,
        help="Key prefix. Each run writes under its own subprefix and leaves existing keys untouched.",
    ),
    click.option("--keep", is_flag=True, help="Do not delete the keys at the end."),
)


@click.group(cls=CommandGroup)
def bench() -> None:
    """Measure throughput and latency.

    Prints throughput, latency percentiles and a histogram, then deletes the keys it wrote. Ctrl-C stops the
    run and prints the results so far. If any request fails, the exit code is that of the last error.

    \b
    kvctl bench put --callers 100 --count 1000
    kvctl bench msg --callers 10 --count 100 -o json
    """


@bench.command(cls=Command)
@_options
def put(settings: Settings, /, **options: Any) -> None:
    """Benchmark writes.

    Cycles through up to 10,000 keys, holding at most 64 MiB of values.

    \b
    kvctl bench put --count 1000
    """
    _bench(settings, "put", _put, **options)


@bench.command(cls=Command)
@_options
def get(settings: Settings, /, **options: Any) -> None:
    """Benchmark linearizable reads.

    The keys are written before the measurement starts.

    \b
    kvctl bench get --callers 100 --count 1000
    """
    _bench(settings, "get", _get, **options)


@bench.command(cls=Command)
@_options
def txn(settings: Settings, /, **options: Any) -> None:
    """Benchmark transactions.

    Each transaction reads a key if it exists, then writes it.

    \b
    kvctl bench txn --count 1000
    """
    _bench(settings, "txn", _txn, **options)


@bench.command(cls=Command)
@_options
def watch(settings: Settings, /, **options: Any) -> None:
    """Benchmark the latency from a put to its watch events.

    All watchers watch the same keys. One writer sends the next put after every watcher has received the
    previous one. --count is the number of puts; the reported count is the number of events.

    \b
    kvctl bench watch --callers 100 --count 10
    """
    _bench(settings, "watch", _watch, **options)


bench.add_command(msg)


def _bench(
    settings: Settings,
    name: str,
    load: Load,
    *,
    callers: int,
    count: int | None,
    seconds: float | None,
    key_size: int,
    value_size: int,
    prefix: str,
    keep: bool,
) -> None:
    run = Run.planned(callers, count, seconds)
    own = from_typed(prefix, hexadecimal=settings.hex) + secrets.token_hex(4).encode() + b"/"
    if key_size < len(own) + NUMBER_BYTES:
        raise click.UsageError(f"--key-size must be at least {len(own) + NUMBER_BYTES} with this prefix")
    keys = Keys(
        count=min(KEYS_MAX, max(1, STATE_BYTES_MAX // value_size), count or KEYS_MAX),
        key_bytes=key_size,
        value=os.urandom(value_size),
        prefix=own,
    )
    run_async(_measure(settings, name, load, run, keys, keep=keep))


async def _measure(settings: Settings, name: str, load: Load, run: Run, keys: Keys, *, keep: bool) -> None:
    about = {"key_bytes": keys.key_bytes, "value_bytes": len(keys.value), "prefix": keys.prefix}
    kept = [f"kept: {to_cell(keys.prefix, hexadecimal=settings.hex)}"] if keep else []
    async with connect_async(settings) as client:
        await client.kv.count(library.KeyRange.prefix(keys.prefix))  # fails before anything is written
        try:
            await measure(settings, name, run, lambda: load(client, run, keys), about=about, more=kept)
        finally:
            if not keep:
                await _delete(client, keys)


async def _delete(client: library.Client, keys: Keys) -> None:
    try:
        while (await client.kv.delete_range(library.KeyRange.prefix(keys.prefix))).more:
            pass
    except library.KvraftError as error:
        error.add_note(
            f"Benchmark keys may remain. To delete them: kvctl --hex del --prefix {keys.prefix.hex()}"
        )
        raise


# --- loads ------------------------------------------------------------------------------------------


async def _put(client: library.Client, run: Run, keys: Keys) -> None:
    await client.kv.put(keys.key(0), keys.value)  # which connects and registers the client
    await call_all(run, lambda number: client.kv.put(keys.key(number), keys.value))


async def _get(client: library.Client, run: Run, keys: Keys) -> None:
    for first in range(0, keys.count, run.callers):
        numbers = range(first, min(first + run.callers, keys.count))
        # All are waited for: none may be written after the keys were deleted.
        written = await asyncio.gather(
            *(client.kv.put(keys.key(number), keys.value) for number in numbers), return_exceptions=True
        )
        for each in written:
            if isinstance(each, BaseException):
                raise each
    await call_all(run, lambda number: client.kv.get(keys.key(number)))


async def _txn(client: library.Client, run: Run, keys: Keys) -> None:
    def transaction(number: int) -> Awaitable[object]:
        key = keys.key(number)
        stored = library.Put(key, keys.value)
        return client.kv.txn(
            compare=[library.Compare.missing(key)], success=[stored], failure=[library.Get(key), stored]
        )

    await client.kv.put(keys.key(0), keys.value)
    await call_all(run, transaction)


class _Watches:
    """Many watches of the same keys. Each value says when it was put; the first one says 0, and that every
    watch has had it shows that all of them have begun."""

    __slots__ = ("_all_had_it", "_beginning", "_client", "_keys", "_missing", "_open", "_run", "_stamp")

    def __init__(self, client: library.Client, run: Run, keys: Keys) -> None:
        self._client = client
        self._run = run
        self._keys = keys
        self._stamp = 0
        """Of the last value."""
        self._open = run.callers
        """Watches that did not fail."""
        self._missing = self._open
        """Those that did not have the last value yet."""
        self._all_had_it = asyncio.Event()
        self._beginning = asyncio.Semaphore(WATCHES_BEGINNING_MAX)

    async def measure(self) -> None:
        first = await self._client.kv.put(self._keys.key(0), self._value(0))
        async with asyncio.TaskGroup() as group:
            watches = [
                group.create_task(self._follow(first.header.revision)) for _ in range(self._run.callers)
            ]
            await self._all_had_it.wait()
            self._run.begin()
            while self._open and not self._run.is_over():
                await self._put()
            for each in watches:
                each.cancel()

    async def _put(self) -> None:
        number = self._run.next_call()
        self._stamp = time.perf_counter_ns()
        self._missing = self._open
        self._all_had_it.clear()
        try:
            await self._client.kv.put(self._keys.key(number), self._value(self._stamp))
        except library.KvraftError as error:
            await self._run.failed(error)
        else:
            await self._all_had_it.wait()

    async def _follow(self, start_revision: int) -> None:
        keys = library.KeyRange.prefix(self._keys.prefix)
        events = aiter(self._client.kv.watch(keys, start_revision=start_revision))
        stamp = -1
        try:
            async with self._beginning:
                stamp = self._had(await anext(events))
            async for event in events:
                stamp = self._had(event)
        except library.KvraftError as error:
            self._open -= 1
            if stamp != self._stamp:
                self._one_less()
            await self._run.failed(error)

    def _had(self, event: library.Event) -> int:
        """Notes that one watch had an event. Returns its stamp."""
        stamp = int.from_bytes(event.kv.value[:STAMP_BYTES])
        if stamp:
            self._run.latencies.add((time.perf_counter_ns() - stamp) / 1e9)
        if stamp == self._stamp:
            self._one_less()
        return stamp

    def _one_less(self) -> None:
        self._missing -= 1
        if not self._missing:
            self._all_had_it.set()

    def _value(self, stamp: int) -> bytes:
        return stamp.to_bytes(STAMP_BYTES) + self._keys.value[STAMP_BYTES:]


async def _watch(client: library.Client, run: Run, keys: Keys) -> None:
    await _Watches(client, run, keys).measure()
