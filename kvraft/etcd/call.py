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

from kvraft.api.operations import rpcs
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
    """The time that remained until the client's deadline when the call arrived; None for the default."""
    requires_leader: bool = False
    """Whether the client prefers an error to waiting for a leader (etcd's `WithRequireLeader`)."""
    advertised: Sequence[str] = ()
    """The client URLs to report in the member list."""

    async def invoke(self, request: Message, response_type: type[ResponseT]) -> ResponseT:
        """Calls the unary kvraft RPC that takes this type of request. Raises KvraftError."""
        response = await self.caller.call(_methods()[type(request)], request, self.timeout_s)
        assert isinstance(response, response_type), response
        return response

    async def read(self, request: kv_pb2.StreamRangeRequest, consume: Callable[[Pages], Awaitable[T]]) -> T:
        """Passes the pages of a range to `consume`, and returns its result. Raises KvraftError.

        There is at least one page, and all have the same revision. After a failover, `consume` is therefore
        called again from the first page.
        """
        return await self._stream(_STREAM_RANGE, lambda node: node.stream(_STREAM_RANGE, request), consume)

    async def renew(self, lease_ids: Sequence[int]) -> lease_pb2.KeepAliveLeasesResponse:
        """Renews up to 1,000 leases. Raises KvraftError."""

        async def once() -> AsyncIterator[Message]:
            yield lease_pb2.KeepAliveLeasesRequest(lease_ids=lease_ids)

        async def consume(
            responses: AsyncIterator[lease_pb2.KeepAliveLeasesResponse],
        ) -> lease_pb2.KeepAliveLeasesResponse:
            return await anext(responses)

        return await self._stream(_KEEP_ALIVE, lambda node: node.bidirectional(_KEEP_ALIVE, once()), consume)

    async def _stream(
        self,
        method: Method[ResponseT],
        open_stream: Callable[[Endpoint], _Stream[ResponseT]],
        consume: Callable[[AsyncIterator[ResponseT]], Awaitable[T]],
    ) -> T:
        failover = self.caller.failover
        if self.timeout_s is not None:
            failover = failover.with_timeout(self.timeout_s)
        attempts = failover.attempts()
        with self.caller.busy():
            while True:
                endpoint = await attempts.next()
                stream = open_stream(endpoint)
                try:
                    return await consume(_responses(stream, attempts.time_s))
                except grpc.aio.AioRpcError as status:
                    attempts.failed(error_of_attempt(status, method, endpoint.address))
                finally:
                    stream.cancel()


async def _responses(stream: _Stream[ResponseT], timeout_s: float) -> AsyncIterator[ResponseT]:
    while isinstance(part := await answer(stream.read(), timeout_s), Message):
        yield part  # type: ignore[misc]


@cache
def _methods() -> Mapping[type[Message], MethodDescriptor]:
    """Returns kvraft's RPCs by request type."""
    return {message_factory.GetMessageClass(method.input_type): method for method in rpcs().values()}
