"""Batches concurrent calls: every write, and every read of a single key.

    write(), read()      a call waits in a queue
      -> Batch           as many as wait, at most two batches of writes and two of reads in flight
      -> the stream      one at a time, to the leader if that is one of the endpoints (`batch_stream`)
      -> response        each call gets its part

A write batch has a request ID (`registration`), so it can be retried. When the stream breaks, a batch that
may have been applied is resent unchanged on the next one, until it has a response or its callers time out.
A batch that was certainly not applied is dissolved, and its remaining calls are queued again. Each call ends
at its timeout at the latest (`deadlines`). A batch without waiting callers is dropped with its request ID,
and no node applies it afterwards.
"""

from __future__ import annotations

from copy import copy

from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.client.errors import ResourceExhausted
from kvraft.client.header import Header
from kvraft.client.wire.batch_stream import BatchStream
from kvraft.client.wire.batches import ReadCall, WriteCall
from kvraft.client.wire.cell_router import CellRouter
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.level import LevelCheck
from kvraft.v1 import common_pb2, pipeline_pb2


class Pipeline:
    """Writes and reads with one default timeout. Arguments must be messages or already validated, so that a
    call cannot fail the others in its batch."""

    __slots__ = ("_binding", "_stream", "_timeout_s", "leader", "level", "router")

    def __init__(
        self,
        failover: Failover,
        leader: LeaderTracker,
        *,
        registers: bool = True,
        keyed: bool = False,
        routes: bool = False,
    ) -> None:
        """`routes` enables direct routing to cells, also for the other calls of `failover`."""
        self._binding = failover.binding
        self._stream = BatchStream(failover, leader, registers=registers, keyed=keyed)
        self._timeout_s = failover.timeout_s
        self.leader = leader
        self.level = LevelCheck()
        self.router = failover.router = CellRouter(failover, self._stream) if routes else None

    def with_timeout(self, timeout_s: float) -> Pipeline:
        """Returns the same pipeline with another timeout."""
        other = copy(self)
        other._timeout_s = timeout_s
        return other

    async def write(
        self, command: pipeline_pb2.WriteCommand, name: str, timeout_s: float | None = None
    ) -> tuple[Header, pipeline_pb2.WriteResult]:
        """Applies one command, once. `timeout_s` replaces the pipeline's. Raises KvraftError."""
        stream = self._stream
        loop = self._binding.check()
        now_s = loop.time()
        call = WriteCall(command, name, loop, now_s, timeout_s or self._timeout_s)
        if call.size_bytes > REQUEST_BYTES_MAX:
            raise _too_large(name, call.size_bytes, " It was not applied.")
        if self.router is None:
            stream.add(stream.writes, call, now_s)
        else:
            stream = self.router.add_write(call, now_s)
        try:
            return await (call.done if call.span is None else call.span.around(call.done))
        finally:
            stream.waiting.discard(call)

    async def read(
        self, key: bytes, consistency: common_pb2.Consistency, timeout_s: float | None = None
    ) -> tuple[Header, pipeline_pb2.ReadResult]:
        """Reads one key. `timeout_s` replaces the pipeline's. Raises KvraftError."""
        stream = self._stream
        loop = self._binding.check()
        now_s = loop.time()
        call = ReadCall(key, consistency, loop, now_s, timeout_s or self._timeout_s)
        if len(key) > REQUEST_BYTES_MAX:
            raise _too_large("Get", len(key), "")
        stream.add(stream.reads, call, now_s)
        try:
            return await (call.done if call.span is None else call.span.around(call.done))
        finally:
            stream.waiting.discard(call)

    async def close(self) -> None:
        """Ends the calls in flight, and releases the client ID."""
        if self.router is not None:
            await self.router.close()
        await self._stream.close()


def _too_large(name: str, size_bytes: int, outcome: str) -> ResourceExhausted:
    return ResourceExhausted(
        f"{name} has {size_bytes:,} bytes; at most {REQUEST_BYTES_MAX:,} are allowed "
        f"[MESSAGE_TOO_LARGE].{outcome}",
        reason="MESSAGE_TOO_LARGE",
        retry_after_s=None,
    )
