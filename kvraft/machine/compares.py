"""The comparisons of transactions: of a key, or of every key of a range, with an operand."""

from __future__ import annotations

import operator
from collections.abc import Callable, Generator
from typing import Any

from kvraft.internal.v1 import command_pb2
from kvraft.machine import kv
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.records import KvRecord
from kvraft.machine.space import KvSpace
from kvraft.machine.work import of_row
from kvraft.v1 import kv_pb2

COMPARED_KEYS_MAX = 1_000
"""The most keys that the range of one comparison may contain."""

_RELATIONS: dict[int, Callable[[Any, Any], bool]] = {
    kv_pb2.Compare.RELATION_EQUAL: operator.eq,
    kv_pb2.Compare.RELATION_NOT_EQUAL: operator.ne,
    kv_pb2.Compare.RELATION_LESS: operator.lt,
    kv_pb2.Compare.RELATION_GREATER: operator.gt,
}
_ABSENT = KvRecord(b"", create_revision=0, mod_revision=0, version=0)
"""A missing key has version and revisions 0, as in etcd, so `version == 0` tests for absence."""


class TooManyKeysError(Exception):
    """A comparison is over more than `COMPARED_KEYS_MAX` keys."""


def holds(space: KvSpace, compare: command_pb2.TxnCommand.Compare) -> bool:
    """Returns whether a comparison is true for its key. Raises TooMuchWorkError, UnknownCommandError."""
    record = kv.get(space.state, compare.start, space.clock_ms)
    space.spend(of_row(None if record is None else record.value))
    return _condition(compare)(record)


def holds_in_range(space: KvSpace, compare: command_pb2.TxnCommand.Compare) -> Generator[int, None, bool]:
    """Like `holds` for every key of a range, in steps. An empty range satisfies any comparison. It also
    raises TooManyKeysError."""
    every, condition, count = True, None, 0
    # Counted to the end even when one does not hold: whether a range is too large must depend on its keys
    # alone.
    for found, skipped_work in kv.scan_in_steps(space, compare.start, compare.end, COMPARED_KEYS_MAX + 1):
        before = space.work
        if skipped_work:
            space.spend(skipped_work)
        for _, record in found:
            count += 1
            if count > COMPARED_KEYS_MAX:
                raise TooManyKeysError
            space.spend(of_row(record.value))
            condition = condition or _condition(compare)
            every = every and condition(record)
        yield space.work - before
    return every


def _condition(compare: command_pb2.TxnCommand.Compare) -> Callable[[KvRecord | None], bool]:
    """Returns the predicate for one key's record, which is None if the key is missing. A missing key fails
    every comparison of values."""
    relates, kind = _RELATIONS.get(compare.relation), compare.WhichOneof("operand")
    if relates is None:
        raise UnknownCommandError(f"a comparison has the unknown relation {compare.relation}")
    match kind:
        case "value":
            value = compare.value
            return lambda record: record is not None and relates(record.value, value)
        case "version" | "create_revision" | "mod_revision" | "lease_id":
            name, number = kind, getattr(compare, kind)
            return lambda record: relates(getattr(record or _ABSENT, name), number)
        case "exists":
            exists = compare.exists
            return lambda record: relates(record is not None, exists)
        case _:
            raise UnknownCommandError(f"a comparison has the unknown target {kind}")
