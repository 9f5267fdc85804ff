"""python -m tests.unit.property.rights_oracle SEED [COMMANDS]    random commands under random roles

Each passes the door of the client port, and is applied if it is let in, to a state that writes down which
keys are looked at and changed. Two things must hold: no key is touched that no role grants; and what is
refused needed something that none does, by a reckoning of its own.
"""

from __future__ import annotations

import logging
import random
import sys
import time
from collections.abc import Iterator, Sequence
from contextvars import Context
from typing import Any, NamedTuple

import structlog
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.keys import KV, prefix_end
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.auth.permissions import Rights
from kvraft.rpc.commands import writes
from kvraft.v1 import auth_pb2, kv_pb2, operation_pb2
from tests.unit.machine.plain_state import PlainState

COMMANDS = 200_000
KEYS = (b"a", b"aa", b"ab", b"b", b"ba", b"c")
BOUNDS = (b"", *KEYS, b"d")
READ, WRITE = operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE


class Span(NamedTuple):
    """Keys from `start` up to and without `end` (empty: all), and what is done with them."""

    access: int
    start: bytes
    end: bytes

    def holds(self, start: bytes, end: bytes) -> bool:
        return self.start <= start and (not self.end or b"" < end <= self.end)


class WatchedState(PlainState):
    """Writes down what is touched of the key-value space."""

    def __init__(self) -> None:
        super().__init__()
        self.touched: set[tuple[int, bytes]] = set()

    def get(self, key: bytes) -> bytes | None:
        self._touch(READ, key)
        return super().get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for key, row in super().scan(start, end, reverse=reverse):
            self._touch(READ, key)
            yield key, row

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._touch(WRITE, key)
        super().put(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._touch(WRITE, key)
        super().delete(key, previous)

    def _touch(self, access: int, key: bytes) -> None:
        if key.startswith(KV):
            self.touched.add((access, key.removeprefix(KV)))


# --- what is asked, and under which role -----------------------------------------------------------


class Chance(random.Random):
    """Draws grants and requests."""

    def key_range(self) -> kv_pb2.KeyRange:
        if self.random() < 0.4:
            return kv_pb2.KeyRange(prefix=self.choice(KEYS))
        start, end = sorted(self.choices(BOUNDS, k=2))
        return kv_pb2.KeyRange(start=start, end=end if start < end else b"")

    def grants(self) -> list[auth_pb2.Grant]:
        return [
            auth_pb2.Grant(access=self.choice((READ, WRITE)), keys=self.key_range())
            for _ in range(self.randrange(5))
        ]

    def request(self) -> Message:
        match self.randrange(6):
            case 0:
                return self._put()
            case 1:
                return self._delete()
            case 2:
                return kv_pb2.DeleteRangeRequest(range=self.key_range(), limit=self.randrange(5))
            case 3:
                return kv_pb2.CompareAndSetRequest(key=self.choice(KEYS), value=b"set")
            case 4:
                parts = [
                    {self.choice(("put", "delete")): {"key": self.choice(KEYS)}}
                    for _ in range(self.randrange(1, 4))
                ]
                return kv_pb2.BatchWriteRequest(operations=parts)
            case _:
                return self._txn(depth=1)

    def _put(self) -> kv_pb2.PutRequest:
        return kv_pb2.PutRequest(key=self.choice(KEYS), value=b"put", return_previous=self.random() < 0.5)

    def _delete(self) -> kv_pb2.DeleteRequest:
        return kv_pb2.DeleteRequest(key=self.choice(KEYS), return_previous=self.random() < 0.5)

    def _txn(self, depth: int) -> kv_pb2.TxnRequest:
        txn = kv_pb2.TxnRequest()
        for _ in range(self.randrange(3)):
            compare = txn.compares.add(version=self.randrange(3), relation=self.randrange(5))
            if self.random() < 0.5:
                compare.key = self.choice(KEYS)
            else:
                compare.range.CopyFrom(self.key_range())
        for branch in (txn.success, txn.failure):
            for _ in range(self.randrange(3)):
                self._fill(branch.add(), depth)
        return txn

    def _fill(self, operation: kv_pb2.TxnOperation, depth: int) -> None:
        match self.randrange(6 if depth < 4 else 5):
            case 0:
                operation.put.CopyFrom(self._put())
            case 1:
                operation.delete.CopyFrom(self._delete())
            case 2:
                operation.delete_range.range.CopyFrom(self.key_range())
            case 3:
                operation.get.key = self.choice(KEYS)
            case 4:
                operation.range.range.CopyFrom(self.key_range())
            case _:
                operation.txn.CopyFrom(self._txn(depth + 1))


# --- what it needs ---------------------------------------------------------------------------------


def needs(request: Any) -> Iterator[Span]:
    """What a request asks for, in whichever branch."""
    match request:
        case kv_pb2.TxnRequest():
            for compare in request.compares:
                yield _span(READ, compare)
            for operation in (*request.success, *request.failure):
                yield from needs(getattr(operation, operation.WhichOneof("operation")))
        case kv_pb2.BatchWriteRequest():
            for operation in request.operations:
                yield _span(WRITE, getattr(operation, operation.WhichOneof("operation")))
        case kv_pb2.GetRequest() | kv_pb2.RangeRequest():
            yield _span(READ, request)
        case _:
            yield _span(WRITE, request)


def _span(access: int, of: Any) -> Span:
    if getattr(of, "key", b""):
        return Span(access, of.key, of.key + b"\0")
    return _range_span(access, of.range)


def _range_span(access: int, key_range: kv_pb2.KeyRange) -> Span:
    if key_range.prefix:
        return Span(access, key_range.prefix, prefix_end(key_range.prefix))
    return Span(access, key_range.start, key_range.end)


def is_granted(need: Span, granted: Sequence[Span]) -> bool:
    """Whether each piece of what is needed lies in something that is granted."""
    able = [span for span in granted if span.access >= need.access]
    points = sorted({need.start, *(point for span in able for point in span[1:] if point > need.start)})
    points = [point for point in points if not need.end or point < need.end]
    pieces = zip(points, [*points[1:], need.end], strict=True)
    return all(any(span.holds(*piece) for span in able) for piece in pieces)


# --- the run ---------------------------------------------------------------------------------------


class Oracle:
    """One state, and one command after the other."""

    def __init__(self, seed: int) -> None:
        self._chance = Chance(seed)
        self._state = WatchedState()
        self._machine = Machine(self._state)
        self._call = Call(Calls(), "oracle")
        self.refused = 0

    def ask(self) -> None:
        """Raises AssertionError."""
        grants, request = self._chance.grants(), self._chance.request()
        granted = [_range_span(grant.access, grant.keys) for grant in grants]
        self._call.permissions = Rights("ann", (), grants)
        CALL.set(self._call)
        is_wanting = not all(is_granted(need, granted) for need in needs(request))
        try:
            policy.admit(operations()[type(request)], request, self._call)
            command = writes.COMMANDS[type(request)](request).command
        except RequestError as error:
            if error.reason is not Reason.FORBIDDEN or not is_wanting:
                raise AssertionError(f"refused, though all is granted: {request} under {grants}") from error
            self.refused += 1
            return
        self._state.touched.clear()
        self._apply(command)
        for access, key in self._state.touched:
            allowed = any(span.access >= access and span.holds(key, key + b"\0") for span in granted)
            assert allowed, f"{key!r} was touched by {request} under {grants}"
        assert not is_wanting, f"let in, though not all is granted: {request} under {grants}"

    def _apply(self, command: bytes) -> None:
        group = command_pb2.CommandGroup(origin_id=1, group_id=1, commands=[command])
        batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=1, groups=[group])
        for _ in self._machine.apply(batch.SerializeToString(), 1):
            pass


def run(seed: int, commands: int) -> int:
    """Returns how many were refused. Raises AssertionError."""
    oracle = Oracle(seed)
    for _ in range(commands):
        Context().run(oracle.ask)  # it sets the current call
    return oracle.refused


def main(arguments: Sequence[str]) -> int:
    if not 1 <= len(arguments) <= 2:
        print(__doc__, file=sys.stderr)
        return 2
    commands = int(arguments[1]) if len(arguments) == 2 else COMMANDS
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    began_s = time.monotonic()
    refused = run(int(arguments[0]), commands)
    print(f"{commands:,} commands, {refused:,} refused, in {time.monotonic() - began_s:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
