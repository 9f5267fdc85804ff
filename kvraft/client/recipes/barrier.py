"""A barrier: many wait until one opens it."""

from __future__ import annotations

from kvraft.client.arguments import checked
from kvraft.client.kv.keyspace import Kv
from kvraft.client.kv.results import CompareAndSetResult
from kvraft.client.recipes.names import named_key
from kvraft.client.recipes.waiting import until_gone
from kvraft.client.releases import Releases


@checked
class Barrier:
    """A named distributed barrier."""

    __slots__ = ("_key", "_kv", "_releases", "name")

    def __init__(self, kv: Kv, releases: Releases, name: str) -> None:
        """Raises ValueError if `name` is invalid."""
        self._kv = kv
        self._releases = releases
        self._key = named_key("barrier", name)
        self.name = name
        """The name of the barrier."""

    async def hold(self, *, lease_id: int = 0) -> bool:
        """Closes the barrier, or returns False if it is already closed. The barrier reopens if this call is
        canceled, or when the optional lease expires or is revoked. Raises KvraftError."""
        result = await self._releases.take(
            lambda: self._kv.compare_and_set(self._key, b"", expected_revision=0, lease_id=lease_id),
            self._undo,
        )
        return result.succeeded

    async def _undo(self, held: CompareAndSetResult) -> None:
        if held.succeeded:
            await self._kv.compare_and_delete(self._key, expected_revision=held.header.revision)

    async def release(self) -> None:
        """Opens the barrier and wakes all waiters, even if canceled. Raises KvraftError."""
        await self._releases.run(lambda: self._kv.delete(self._key))

    async def wait(self) -> None:
        """Waits until the barrier is open. Raises KvraftError."""
        await until_gone(self._kv, self._key)
