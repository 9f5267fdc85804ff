"""The order of the waiters of a lock or an election.

All calls of a caller for one name share one read and one watch, and a release wakes only the next waiter.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager, suppress
from dataclasses import replace

from sortedcontainers import SortedDict

from kvraft.client.errors import Compacted
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import EventKind
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.snapshots import Snapshot
from kvraft.proxy.changes import Changes


def waiter_range(name: bytes) -> KeyRange:
    """Returns the range with one key for each waiter."""
    return KeyRange.prefix(name + b"/")


class WaitQueue:
    """A copy of the waiters' keys, which follows the cluster as long as a call uses it."""

    def __init__(self, call: EtcdCall, name: bytes) -> None:
        self._waiters = OrderedDict[bytes, int]()
        """The create revision of each key, oldest first."""
        self._revision = 0
        self._turns: SortedDict = SortedDict()
        """The event of each waiting call, by its create revision and the event's ID."""
        self._observers: set[asyncio.Event] = set()
        self._users = 0
        self._task = asyncio.create_task(self._follow(replace(call, timeout_s=None), waiter_range(name)))
        self._task.add_done_callback(self._on_end)

    @classmethod
    @contextmanager
    def joined(cls, call: EtcdCall, name: bytes) -> Iterator[WaitQueue]:
        """Yields the caller's queue of a name."""
        queues, key = call.shared.queues, (call.caller, name)
        if key not in queues or queues[key]._task.done():
            queues[key] = cls(call, name)
        queue = queues[key]
        queue._users += 1
        try:
            yield queue
        finally:
            queue._users -= 1
            if not queue._users:
                queue._task.cancel()
                if queues.get(key) is queue:
                    del queues[key]

    async def until_first(self, create_revision: int) -> None:
        """Returns when no older key remains. Raises KvraftError."""
        turn = asyncio.Event()
        self._turns[create_revision, id(turn)] = turn
        try:
            self._wake_first()
            await self._wait(turn)
        finally:
            self._turns.pop((create_revision, id(turn)), None)

    async def holders(self) -> AsyncGenerator[tuple[bytes, int], None]:
        """Yields the oldest key and its create revision, now and after each change. Raises KvraftError."""
        changed = asyncio.Event()
        self._observers.add(changed)
        try:
            while True:
                changed.clear()
                if self._waiters:
                    yield next(iter(self._waiters.items()))
                await self._wait(changed)
        finally:
            self._observers.discard(changed)

    async def _wait(self, event: asyncio.Event) -> None:
        if not self._task.done():
            await event.wait()
        if self._task.done():
            self._task.result()

    async def _follow(self, call: EtcdCall, keys: KeyRange) -> None:
        while True:
            with suppress(Compacted):
                await self._read(call, keys)
                changes = Changes(call.caller, keys.to_message(), start_revision=self._revision + 1)
                async with aclosing(changes.follow()) as updates:
                    async for revision, events in updates:
                        holder = next(iter(self._waiters), None)
                        for event in events:
                            if event.kind is EventKind.PUT:
                                self._waiters[event.kv.key] = event.kv.create_revision
                            else:
                                self._waiters.pop(event.kv.key, None)
                        has_changed = any(holder in (None, event.kv.key) for event in events)
                        self._advance(revision, has_holder_changed=has_changed)

    async def _read(self, call: EtcdCall, keys: KeyRange) -> None:
        snapshot = Snapshot(keys, 0)
        chunks = snapshot.scan(call, keys, keys_only=True)
        found = [(kv.create_revision, kv.key) async for rows in chunks for kv in rows]
        self._waiters = OrderedDict((key, create_revision) for create_revision, key in sorted(found))
        self._advance(snapshot.revision, has_holder_changed=True)

    def _advance(self, revision: int, *, has_holder_changed: bool) -> None:
        self._revision = max(self._revision, revision)
        self._wake_first()
        for observer in self._observers if has_holder_changed else ():
            observer.set()

    def _wake_first(self) -> None:
        """Wakes the calls whose key has been seen, and is not newer than the oldest."""
        due = min(self._revision, next(iter(self._waiters.values()), math.inf))
        while self._turns and self._turns.peekitem(0)[0][0] <= due:
            self._turns.popitem(0)[1].set()

    def _on_end(self, _task: object) -> None:
        for event in (*self._turns.values(), *self._observers):
            event.set()
