"""Calls any method of the gRPC API by its name, with the fields of its request as keyword arguments."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Any

import grpc.aio
from google.protobuf import message_factory

from kvraft.api.limits import BATCH_COMMANDS_MAX, CLIENT_MESSAGE_BYTES_MAX
from kvraft.api.operations import rpcs
from kvraft.v1.pipeline_pb2 import WriteCommand
from kvraft.wire.status import from_status

Fields = dict[str, Any]

METHODS = {method.name: method for method in rpcs().values()}
assert len(METHODS) == len(rpcs()), "two services have a method of the same name"
_OPTIONS = (("grpc.max_receive_message_length", CLIENT_MESSAGE_BYTES_MAX), ("grpc.enable_http_proxy", 0))
_BATCH_BYTES = 2 << 20
_LEAD_S = 30


class RefusedError(Exception):
    """A call or a command has failed."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(f"{reason}: {message}")
        self.reason = reason
        self.is_invalid = reason == "INVALID_ARGUMENT"

    @classmethod
    def of_status(cls, status: bytes) -> RefusedError:
        """Converts an encoded `google.rpc.Status`."""
        error = from_status(status)
        return cls(error.reason.name, str(error))


def request_of(method: str, fields: Fields) -> Any:
    """Returns the request of a method."""
    return message_factory.GetMessageClass(METHODS[method].input_type)(**fields)


def user_data(kind: str, **request: Any) -> Fields:
    """Returns a command for `Cell.write`."""
    return {"user_data": {kind: request}}


def timestamp(time_ms: int) -> Fields:
    """Returns the fields of a Timestamp."""
    return {"seconds": time_ms // 1_000, "nanos": time_ms % 1_000 * 1_000_000}


class Stream:
    """An open call."""

    def __init__(self, method: str, call: grpc.aio.StreamStreamCall[bytes, bytes]) -> None:
        self._method, self._call = method, call
        self._response: Any = message_factory.GetMessageClass(METHODS[method].output_type)

    async def send(self, **request: Any) -> None:
        """Sends a request."""
        await self.send_encoded(request_of(self._method, request).SerializeToString())

    async def send_encoded(self, request: bytes) -> None:
        """Sends a request. If the call has failed, the next read reports it."""
        with contextlib.suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):
            await self._call.write(request)

    async def end(self) -> None:
        """Sends no further request."""
        await self._call.done_writing()

    async def read(self) -> Any:
        """Returns the next response, or None at the end. Raises RefusedError."""
        try:
            response = await self._call.read()
        except grpc.aio.AioRpcError as error:
            status = (error.trailing_metadata() or grpc.aio.Metadata()).get("grpc-status-details-bin")
            if isinstance(status, bytes):
                raise RefusedError.of_status(status) from None
            raise RefusedError(error.code().name, error.details() or "") from None
        return self._response.FromString(response) if isinstance(response, bytes) else None


class Cell:
    """A connection to a leader. `scale` is the fraction of the full size that states and cases use."""

    def __init__(self, address: str, scale: float) -> None:
        self.address = address
        self._channel = grpc.aio.insecure_channel(address, options=_OPTIONS)
        self._scale = scale
        self.called: set[str] = set()
        self.notes: Fields = {}
        """What the builder of a state passes to its cases."""
        self.call_s = 0.0
        """The duration of the last call."""

    async def close(self) -> None:
        """Closes the connection."""
        await self._channel.close()

    @contextlib.asynccontextmanager
    async def redirected(self, address: str) -> AsyncIterator[None]:
        """Sends the calls to another address meanwhile."""
        own = self._channel
        async with grpc.aio.insecure_channel(address, options=_OPTIONS) as other:
            self._channel = other
            try:
                yield
            finally:
                self._channel = own

    def scaled(self, count: int) -> int:
        """Returns the number that stands for `count` at this scale."""
        return max(2, round(count * self._scale))

    # --- what a runner overrides ---------------------------------------------------------------

    def now_ms(self) -> int:
        """Returns the cell's Unix time."""
        return time.time_ns() // 1_000_000

    async def sleep_until(self, time_ms: int) -> None:
        """Returns once the cell's clock has passed a time."""
        await asyncio.sleep((time_ms - self.now_ms()) / 1_000)

    async def begin(self) -> None:
        """Starts the measurement again, so that it omits what a case has prepared."""

    # --- calls ---------------------------------------------------------------------------------

    def deadline_ms(self) -> int:
        """Returns a time before which a case can prepare the data that falls due then."""
        return self.now_ms() + 1_000 * (2 + self.scaled(_LEAD_S))

    async def await_deadline(self, deadline_ms: int) -> None:
        """Ends a preparation, and lets its data fall due."""
        await self.begin()
        assert self.now_ms() < deadline_ms, "the preparation took too long"
        await self.sleep_until(deadline_ms)

    @contextlib.asynccontextmanager
    async def stream(self, method: str, *, service: str = "", headers: int = 0) -> AsyncIterator[Stream]:
        """Opens a call of any kind, and cancels it at the end. `service` replaces the method's own, and
        `headers` is a number of further headers."""
        self.called.add(method)
        metadata, began_s = [(f"h{each}", "v") for each in range(headers)], time.monotonic()
        call: grpc.aio.StreamStreamCall[bytes, bytes] = self._channel.stream_stream(_path(method, service))(
            metadata=metadata
        )
        try:
            yield Stream(method, call)
        finally:
            call.cancel()
            self.call_s = time.monotonic() - began_s

    async def call(self, method: str, /, **request: Any) -> Any:
        """Sends one request, and returns the last response. Raises RefusedError."""
        return await self.call_encoded(method, request_of(method, request).SerializeToString())

    async def call_encoded(self, method: str, request: bytes, **options: Any) -> Any:
        """Like `call`, with the options of `stream`."""
        async with self.stream(method, **options) as stream:
            await stream.send_encoded(request)
            await stream.end()
            last = None
            while (response := await stream.read()) is not None:
                last = response
            return last

    async def pages(self, method: str, /, **request: Any) -> None:
        """Reads all pages of a list."""
        token = (await self.call(method, **request)).next_page_token
        while token:
            token = (await self.call(method, **request, page_token=token)).next_page_token

    async def batch_call(self, method: str, requests: Iterable[Fields]) -> None:
        """Makes calls in one BatchCall. The node may refuse those whose responses it cannot hold."""
        path = _path(method)
        calls = [
            {"method": path, "request": request_of(method, each).SerializeToString()} for each in requests
        ]
        async with self.stream("BatchCall") as stream:
            await stream.send(calls=calls)
            await stream.end()
            while (response := await stream.read()) is not None:
                for refusal in (
                    RefusedError.of_status(each.status) for each in response.answers if each.status
                ):
                    if refusal.reason not in ("OVERLOADED", "ANSWER_TOO_LARGE"):
                        raise refusal

    async def write(self, commands: Iterable[Fields]) -> list[int]:
        """Applies Pipeline commands in order, and returns their revisions. Raises RefusedError."""
        revisions: list[int] = []
        async with self.stream("Pipeline") as stream:
            for batch in _batches(commands):
                while batch:
                    await stream.send(writes={"commands": batch, "allow_partial": True})
                    applied = _revisions(await stream.read())
                    revisions += applied
                    del batch[: len(applied)]
        return revisions


def _path(method: str, service: str = "") -> str:
    return f"/{service or METHODS[method].containing_service.full_name}/{method}"


def _batches(commands: Iterable[Fields]) -> Iterator[list[WriteCommand]]:
    batch: list[WriteCommand] = []
    size_bytes = 0
    for fields in commands:
        batch.append(WriteCommand(**fields))
        size_bytes += batch[-1].ByteSize()
        if len(batch) == BATCH_COMMANDS_MAX or size_bytes >= _BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    yield batch


def _revisions(response: Any) -> list[int]:
    """Returns the revisions of a batch's commands, up to the first that needs another log entry."""
    if response.HasField("error"):
        raise RefusedError(response.error.reason, response.error.message)
    revisions: list[int] = []
    for result in response.results:
        if result.error.reason == "TOO_MUCH_WORK" and revisions:
            break
        if result.HasField("error"):
            raise RefusedError(result.error.reason, result.error.message)
        revisions.append(result.revision)
    return revisions
