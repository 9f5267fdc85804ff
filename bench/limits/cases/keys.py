"""Keys: large values, many small ones, and their watches. All belong to one lease."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from bench.limits.catalog import DESTROYS, MAY_EXCEED, PAGES, State
from bench.limits.cell import Cell, Fields
from kvraft.api import limits

LEASE = 1
ALL = {"prefix": b"k"}
VALUE = bytes(range(256)) * (limits.VALUE_BYTES_MAX // 256)
LARGE_VALUES, SMALL_KEYS = 400, 100_000
_BATCH_WRITES = 174
"""One more would exceed the limit on the fields of a request."""
_CONCURRENT_GETS = 60
"""A node refuses further ones of a connection while so many responses are unread."""


def key(number: int) -> bytes:
    """Returns a key of the maximum size."""
    return (b"k%07d" % number).ljust(limits.KEY_BYTES_MAX, b"x")


def small_puts(count: int, lease_id: int) -> Iterator[Fields]:
    """Yields the commands that write small values."""
    for first in range(0, count, limits.BATCH_OPERATIONS_MAX):
        numbers = range(first, min(count, first + limits.BATCH_OPERATIONS_MAX))
        puts = [{"put": {"key": key(number), "value": b"v", "lease_id": lease_id}} for number in numbers]
        yield {"batch_write": {"operations": puts}}


def _operations(kind: str, count: int, **fields: object) -> list[Fields]:
    return [{kind: {"key": key(number), **fields}} for number in range(count)]


@State.of(gate_scale=0.3)
async def large_values(cell: Cell) -> None:
    await cell.call("GrantLease", lease_id=LEASE, ttl_ms=limits.LEASE_TTL_MS_MAX)
    await cell.write(_operations("put", cell.scaled(LARGE_VALUES), value=VALUE, lease_id=LEASE))


large_values.call("Get", key=key(0))
large_values.call("Put", key=key(0), value=VALUE, lease_id=LEASE, return_previous=True)
large_values.call("Range", range=ALL, page_size=1_000)
large_values.call("StreamRange", range=ALL)
large_values.call("GetLease", lease_id=LEASE, keys=True)
large_values.call("Backup")
large_values.call("HashLog")
large_values.call("CompactRevisions", MAY_EXCEED, range=ALL, revision=1)


@large_values.case("Range")
async def keys_only(cell: Cell) -> None:
    await cell.pages("Range", range=ALL, page_size=1_000, keys_only=True)
    await cell.call("Range", range=ALL, count_only=True)
    await cell.call("StreamRange", range=ALL, keys_only=True)


@large_values.case("CompareAndSet")
async def replace(cell: Cell) -> None:
    revision = (await cell.call("Get", key=key(0))).kv.mod_revision
    await cell.call("CompareAndSet", key=key(0), expected_revision=revision, value=VALUE, lease_id=LEASE)


@large_values.case("Touch")
async def renew(cell: Cell) -> None:
    await cell.call("Put", key=b"other", value=VALUE)
    await cell.call("Touch", key=b"other", ttl={"seconds": 3_600})
    await cell.call("Delete", key=b"other")


@large_values.case("Increment")
async def new_counter(cell: Cell) -> None:
    await cell.call("Increment", key=b"c" * limits.KEY_BYTES_MAX, ttl={"seconds": 3_600})


@large_values.case("Delete")
async def with_previous(cell: Cell) -> None:
    await cell.call("Put", key=b"other", value=VALUE)
    await cell.call("Delete", key=b"other", return_previous=True)


@large_values.case("Pipeline")
async def reads(cell: Cell) -> None:
    await cell.call("Pipeline", reads={"keys": [key(number) for number in range(limits.BATCH_KEYS_MAX)]})


@large_values.case("BatchCall")
async def gets(cell: Cell) -> None:
    await cell.batch_call("Get", [{"key": key(0)}] * limits.BATCH_CALL_MAX)


@large_values.case("Get")
async def concurrent(cell: Cell) -> None:
    await asyncio.gather(*(cell.call("Get", key=key(0)) for _ in range(_CONCURRENT_GETS)))


@large_values.case("BatchCall")
async def ranges(cell: Cell) -> None:
    await cell.batch_call("Range", [{"range": ALL, "page_size": 1_000}] * limits.BATCH_CALL_MAX)


@large_values.case("Txn", MAY_EXCEED)
async def compares(cell: Cell) -> None:
    compare = {"range": ALL, "relation": "RELATION_GREATER", "version": 0}
    await cell.call(
        "Txn", compares=[compare] * (limits.TXN_OPERATIONS_MAX - 1), success=_operations("get", 1)
    )


@large_values.case("Txn", MAY_EXCEED)
async def key_ranges(cell: Cell) -> None:
    read = {"range": {"range": ALL, "keys_only": True, "page_size": 1_000}}
    await cell.call("Txn", success=[read] * limits.TXN_OPERATIONS_MAX)


@large_values.case("Txn", DESTROYS | MAY_EXCEED)
async def replace_all(cell: Cell) -> None:
    await cell.call("Txn", success=_operations("put", limits.TXN_OPERATIONS_MAX, value=b"v"))


@large_values.case("BatchWrite", DESTROYS | MAY_EXCEED)
async def puts(cell: Cell) -> None:
    await cell.call("BatchWrite", operations=_operations("put", limits.BATCH_OPERATIONS_MAX, value=b"v"))


@large_values.case("BatchWrite", DESTROYS | MAY_EXCEED)
async def deletes(cell: Cell) -> None:
    await cell.call("BatchWrite", operations=_operations("delete", limits.BATCH_OPERATIONS_MAX))


@large_values.case("Pipeline", DESTROYS)
async def small_values(cell: Cell) -> None:
    await cell.write(_operations("put", limits.BATCH_COMMANDS_MAX, value=b"v"))


@large_values.case("DeleteRange", DESTROYS)
async def everything(cell: Cell) -> None:
    while (await cell.call("DeleteRange", range=ALL)).more:
        pass


large_values.call("RevokeLease", DESTROYS, lease_id=LEASE)


@State.of(gate_scale=0.22)
async def many_keys(cell: Cell) -> None:
    await cell.call("GrantLease", lease_id=LEASE, ttl_ms=limits.LEASE_TTL_MS_MAX)
    await cell.write(small_puts(cell.scaled(SMALL_KEYS), LEASE))


many_keys.listing("Range", range=ALL)
many_keys.call("StreamRange", PAGES, range=ALL)
many_keys.call("GetLease", lease_id=LEASE, keys=True)
many_keys.call("Backup", PAGES)
many_keys.call("ScanState")
many_keys.call("CompactRevisions", MAY_EXCEED, range=ALL, revision=1)


@many_keys.case("Range")
async def count(cell: Cell) -> None:
    await cell.call("Range", range=ALL, count_only=True)


@many_keys.case("BatchCall")
async def pages(cell: Cell) -> None:
    await cell.batch_call("Range", [{"range": ALL, "page_size": 1_000}] * limits.BATCH_CALL_MAX)


@many_keys.case("Txn", MAY_EXCEED)
async def counts(cell: Cell) -> None:
    await cell.call(
        "Txn", success=[{"range": {"range": ALL, "count_only": True}}] * limits.TXN_OPERATIONS_MAX
    )


@many_keys.case("BatchWrite")
async def largest(cell: Cell) -> None:
    puts = _operations("put", limits.BATCH_OPERATIONS_MAX, value=bytes(3_500), lease_id=LEASE)
    await cell.call("BatchWrite", operations=puts)


@many_keys.case("Pipeline")
async def batch_writes(cell: Cell) -> None:
    puts = [{"put": {"key": b"%03d" % number}} for number in range(limits.BATCH_OPERATIONS_MAX)]
    await cell.write([{"batch_write": {"operations": puts}}] * cell.scaled(_BATCH_WRITES))


@many_keys.case("Watch", DESTROYS)
async def delete_range(cell: Cell) -> None:
    """The deletion and the first events. The stream has too many to read them all."""
    async with cell.stream("Watch") as stream:
        for number in range(1, limits.STREAM_WATCHES_MAX + 1):
            await stream.send(create={"watch_id": number, "range": ALL, "previous": True})
            await stream.read()
        await cell.call("DeleteRange", range=ALL)
        for _ in range(10):
            await stream.read()


@many_keys.case("Pipeline", DESTROYS)
async def delete_ranges(cell: Cell) -> None:
    await cell.write([{"delete_range": {"range": ALL}}] * limits.BATCH_COMMANDS_MAX)


@many_keys.case("ListOwnedKeys")
async def owned_keys(cell: Cell) -> None:
    """A full page in which each key has another owner, and so needs its own seek."""
    await cell.write(
        [{"put": {"key": b"k", "owner": f"owner{each}"}} for each in range(limits.PAGE_SIZE_MAX)]
    )
    await cell.call("ListOwnedKeys")


many_keys.call("DeleteRange", DESTROYS, range=ALL)
many_keys.call("CompactState", DESTROYS)
many_keys.call("ForceRewrite", DESTROYS)
many_keys.call("RevokeLease", DESTROYS, lease_id=LEASE)
