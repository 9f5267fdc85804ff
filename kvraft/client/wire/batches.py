"""Batched calls, and the batches that carry them."""

from __future__ import annotations

import asyncio
import os
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, Generic, TypeVar

from kvraft.client.errors import KvraftError
from kvraft.client.header import Header
from kvraft.client.wire import tracing
from kvraft.client.wire.status import error_of_batch, in_doubt, is_stored
from kvraft.v1 import common_pb2, pipeline_pb2

ResultT = TypeVar("ResultT")
_TIMEOUT_MS_MAX = (1 << 32) - 1


class BatchedCall(Generic[ResultT]):
    """A call of a batch, with the future that its caller awaits."""

    __slots__ = ("batch", "done", "ends_at_s", "name", "span", "timeout_s")

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop, now_s: float, timeout_s: float) -> None:
        self.name = name
        """The name of the equivalent unbatched RPC."""
        self.timeout_s = timeout_s
        self.ends_at_s = now_s + timeout_s
        self.batch: Batch | None = None
        """The batch in which it is in flight."""
        self.done: asyncio.Future[tuple[Header, ResultT]] = loop.create_future()
        self.span = tracing.begin(name)

    def answer(self, header: Header, result: ResultT) -> None:
        self.batch = None
        if not self.done.done():
            self.done.set_result((header, result))

    def fail(self, error: KvraftError) -> None:
        self.batch = None
        if not self.done.done():
            self.done.set_exception(error)


class WriteCall(BatchedCall[pipeline_pb2.WriteResult]):
    """A command whose caller is waiting."""

    __slots__ = ("command", "is_in_doubt", "size_bytes")

    def __init__(
        self,
        command: pipeline_pb2.WriteCommand,
        name: str,
        loop: asyncio.AbstractEventLoop,
        now_s: float,
        timeout_s: float,
    ) -> None:
        super().__init__(name, loop, now_s, timeout_s)
        self.command = command
        self.size_bytes = command.ByteSize()
        self.is_in_doubt = False
        """Whether its batch has ended without settling an attempt that may have been applied."""

    def fail(self, error: KvraftError) -> None:
        super().fail(in_doubt(error, maybe_applied=self.is_in_doubt))


class ReadCall(BatchedCall[pipeline_pb2.ReadResult]):
    """A read of one key."""

    __slots__ = ("consistency", "key")

    def __init__(
        self,
        key: bytes,
        consistency: common_pb2.Consistency,
        loop: asyncio.AbstractEventLoop,
        now_s: float,
        timeout_s: float,
    ) -> None:
        super().__init__("Get", loop, now_s, timeout_s)
        self.key = key
        self.consistency = consistency


class Batch(ABC):
    """Calls that are sent together."""

    writes: bool

    def __init__(self, tag: int, calls: Sequence[Any]) -> None:
        self.tag = tag
        self.calls = calls
        self.spans: list[tracing.Span] = [call.span for call in calls if call.span is not None]
        self.sent_s = 0.0
        self.maybe_applied = False
        """Whether some attempt may have been applied, or may still be."""
        self.is_stalled = False
        """Whether it waits for an unavailable cell. It then does not hold back further batches."""

    def sent(self, now_s: float = 0.0) -> None:
        """Notes that the batch is being sent."""
        self.maybe_applied, self.sent_s = self.writes, now_s

    @property
    def ends_in_doubt(self) -> bool:
        """Whether it may have been applied and cannot be sent again."""
        return False

    @abstractmethod
    def lost(self) -> None:
        """Notes that the stream broke before the response arrived."""

    @abstractmethod
    def refused(self, *, maybe_applied: bool) -> bool:
        """Notes that the latest attempt failed. Returns whether an earlier one may have been applied."""

    @abstractmethod
    def request(self, first_unacknowledged: int) -> pipeline_pb2.PipelineRequest:
        """Returns the request that carries the batch."""

    @abstractmethod
    def answered(self, response: pipeline_pb2.PipelineResponse, endpoint: str) -> Sequence[Any]:
        """Gives each call its result, and returns the calls that must be retried."""

    @abstractmethod
    def rejected_calls(self, error: pipeline_pb2.PipelineError) -> Sequence[Any]:
        """Returns the calls because of which the whole batch was refused."""


class WriteBatch(Batch):
    """Commands under one request ID or idempotency key. With neither, they are sent again only if they were
    certainly not applied."""

    writes = True

    def __init__(
        self, tag: int, calls: Sequence[WriteCall], number: tuple[int, int] | None, *, keyed: bool = False
    ) -> None:
        super().__init__(tag, calls)
        self.number = number
        """The request ID: client ID and sequence number."""
        self._earlier_maybe_applied = False
        self._request = pipeline_pb2.PipelineRequest(tag=tag)
        if number is not None:
            self._request.writes.request_id.client_id, self._request.writes.request_id.sequence = number
        elif keyed:
            self._request.writes.request_id.idempotency_key = os.urandom(16)
        self._has_request_id = number is not None or keyed
        self._request.writes.allow_partial = self._request.writes.allow_interim = True
        self._request.writes.tracks_attempts = True
        self._request.writes.commands.extend([call.command for call in calls])
        if self.spans:
            self._request.trace_parents.extend(tracing.parents_of(self.spans))

    @property
    def ends_in_doubt(self) -> bool:
        return not self._has_request_id and self.maybe_applied

    def lost(self) -> None:
        self._earlier_maybe_applied = self.maybe_applied

    def refused(self, *, maybe_applied: bool) -> bool:
        is_open = self._earlier_maybe_applied
        self.maybe_applied = self._earlier_maybe_applied = is_open or maybe_applied
        return is_open

    def request(self, first_unacknowledged: int) -> pipeline_pb2.PipelineRequest:
        if self.number is not None:
            self._request.writes.request_id.first_unacknowledged = first_unacknowledged
        left_s = max([call.ends_at_s for call in self.calls]) - self.sent_s
        self._request.timeout_ms = int(min(max(1, 1000 * left_s), _TIMEOUT_MS_MAX))
        return self._request

    def answered(self, response: pipeline_pb2.PipelineResponse, endpoint: str) -> Sequence[Any]:
        header = Header.of(response.header)
        left: list[WriteCall] = []
        calls = [self.calls[at] for at in response.positions] if response.interim else self.calls
        for call, result in zip(calls, response.results, strict=True):
            if result.HasField("error"):
                call.is_in_doubt |= self._earlier_maybe_applied and not is_stored(result.error)
                if result.error.reason == "TOO_MUCH_WORK":
                    left.append(call)
                else:
                    call.fail(error_of_batch(result.error, call=call.name, writes=True, endpoint=endpoint))
            else:
                call.answer(header.at(result.revision), result)
        return left

    def rejected_calls(self, error: pipeline_pb2.PipelineError) -> Sequence[WriteCall]:
        if error.refused_positions:
            # A position that is out of range must not stop this client.
            return [
                self.calls[position] for position in error.refused_positions if position < len(self.calls)
            ]
        position = _position(error.field, "writes.commands[")
        return self.calls if position is None else self.calls[position : position + 1]


class ReadBatch(Batch):
    """Keys that are read together."""

    writes = False

    def __init__(self, tag: int, calls: Sequence[ReadCall]) -> None:
        super().__init__(tag, calls)
        self._request = pipeline_pb2.PipelineRequest(tag=tag)
        self._request.reads.consistency = calls[0].consistency
        self._request.reads.keys.extend([call.key for call in calls])
        if self.spans:
            self._request.trace_parents.extend(tracing.parents_of(self.spans))

    def lost(self) -> None:
        """Notes nothing: a read can always be repeated."""

    def refused(self, *, maybe_applied: bool) -> bool:  # noqa: ARG002
        return False

    def request(self, first_unacknowledged: int) -> pipeline_pb2.PipelineRequest:  # noqa: ARG002
        return self._request

    def answered(self, response: pipeline_pb2.PipelineResponse, endpoint: str) -> Sequence[Any]:  # noqa: ARG002
        header = Header.of(response.header)
        omitted: list[ReadCall] = []
        for call, result in zip(self.calls, response.values, strict=True):
            if result.omitted:
                omitted.append(call)
            else:
                call.answer(header, result)
        return omitted

    def rejected_calls(self, error: pipeline_pb2.PipelineError) -> Sequence[ReadCall]:
        position = _position(error.field, "reads.keys[")
        return self.calls if position is None else self.calls[position : position + 1]


def _position(field: str, prefix: str) -> int | None:
    """Returns the 3 of "writes.commands[3].put.key"."""
    if not field.startswith(prefix):
        return None
    number, _, _ = field.removeprefix(prefix).partition("]")
    return int(number) if number.isdecimal() else None
