"""An etcd client's call, which queries the cluster with the client's permissions and deadline."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import TypeVar

import grpc.aio
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from kvraft.api.operations import contract
from kvraft.client.wire.endpoint import Endpoint, answer
from kvraft.client.wire.method import Method
from kvraft.client.wire.status import error_of_attempt
from kvraft.proxy.backend import Backend, Caller
from kvraft.v1 import kv_pb2, lease_pb2

ResponseT = TypeVar("ResponseT", bound=Message)
T = TypeVar("T")

_STREAM_RANGE = Method("/kvraft.v1.KvService/StreamRange", kv_pb2.StreamRangeResponse.FromString)
_KEEP_ALIVE = Method("/kvraft.v1.LeaseService/KeepAliveLeases", lease_pb2.KeepAliveLeasesResponse.FromString)

Pages = AsyncIterator[kv_pb2.StreamRangeResponse]
_Stream = grpc.aio.UnaryStreamCall[Message, ResponseT] | grpc.aio.StreamStreamCall[Message, ResponseT]


@dataclass(frozen=True, slots=True)
class EtcdCall:
    """A call in flight."""

    backend: Backend
    caller: Caller
    timeout_s: float | None = None
    """What its client gives it; None: as long as the cluster may take."""
    requires_leader: bool = False
    """Whether its client would rather hear that there is none than wait."""
    advertised: Sequence[str] = ()
    """Where clients reach the cluster by etcd's protocol."""

    async def ask(self, request: Message, response: type[ResponseT]) -> ResponseT:
        """Asks the cluster for one thing, which answers with `response`. Raises KvraftError."""
        told = await self.caller.call(_methods()[type(request)], request, self.timeout_s)
        assert isinstance(told, response), told
        return told

    async def read(self, request: kv_pb2.StreamRangeRequest, take: Callable[[Pages], Awaitable[T]]) -> T:
        """Returns what `take` makes of the pages of a range. There is always a first one, and all are of one
        revision: if a node fails amid them, another is asked from the beginning. Raises KvraftError."""
        return await self._take(_STREAM_RANGE, lambda node: node.stream(_STREAM_RANGE, request), take)

    async def renew(self, lease_ids: Sequence[int]) -> lease_pb2.KeepAliveLeasesResponse:
        """Renews up to 1,000 leases. Raises KvraftError."""

        async def once() -> AsyncIterator[Message]:
            yield lease_pb2.KeepAliveLeasesRequest(lease_ids=lease_ids)

        async def take(
            answers: AsyncIterator[lease_pb2.KeepAliveLeasesResponse],
        ) -> lease_pb2.KeepAliveLeasesResponse:
            return await anext(answers)

        return await self._take(_KEEP_ALIVE, lambda node: node.bidirectional(_KEEP_ALIVE, once()), take)

    async def _take(
        self,
        method: Method[ResponseT],
        begin: Callable[[Endpoint], _Stream[ResponseT]],
        take: Callable[[AsyncIterator[ResponseT]], Awaitable[T]],
    ) -> T:
        failover = self.caller.failover
        if self.timeout_s is not None:
            failover = failover.with_timeout(self.timeout_s)
        attempts = failover.attempts()
        with self.caller.busy():
            while True:
                endpoint = await attempts.next()
                stream = begin(endpoint)
                try:
                    return await take(_parts(stream, attempts.time_s))
                except grpc.aio.AioRpcError as status:
                    attempts.failed(error_of_attempt(status, method, endpoint.address))
                finally:
                    stream.cancel()


async def _parts(stream: _Stream[ResponseT], patience_s: float) -> AsyncIterator[ResponseT]:
    while isinstance(part := await answer(stream.read(), patience_s), Message):
        yield part  # type: ignore[misc]


@cache
def _methods() -> Mapping[type[Message], MethodDescriptor]:
    """Returns the RPCs of kvraft by what they are asked with."""
    return {
        message_factory.GetMessageClass(method.input_type): method
        for file in contract()
        for service in file.services_by_name.values()
        for method in service.methods
    }
