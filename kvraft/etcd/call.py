"""An etcd client's call, which queries the cluster with the client's permissions and deadline."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, TypeVar

import grpc.aio
from google.protobuf.message import Message

from kvraft.client.wire.endpoint import Endpoint, answer
from kvraft.client.wire.method import Method, rpc
from kvraft.client.wire.status import error_of_attempt
from kvraft.proxy.backend import Backend, Caller
from kvraft.v1 import kv_pb2, lease_pb2

ResponseT = TypeVar("ResponseT", bound=Message)

_STREAM_RANGE = rpc(kv_pb2.StreamRangeResponse)
_KEEP_ALIVE = rpc(lease_pb2.KeepAliveLeasesResponse)

_Stream = grpc.aio.UnaryStreamCall[Message, ResponseT] | grpc.aio.StreamStreamCall[Message, ResponseT]


@dataclass(slots=True)
class Shared:
    """What the calls of one proxy share. A restart loses nothing that a client relies on."""

    snapshots: OrderedDict[Any, Caller] = field(default_factory=OrderedDict)
    """The `Snapshot` of each truncated range, least recently used first."""
    queues: dict[tuple[Caller, bytes], Any] = field(default_factory=dict)
    """Each `WaitQueue`, by the name of its lock or election."""
    renewals: dict[Caller, Any] = field(default_factory=dict)
    """The `_Renewal` that is still gathering each caller's leases."""
    watches: int = 0


@dataclass(frozen=True, slots=True)
class EtcdCall:
    """A call in flight."""

    backend: Backend
    shared: Shared
    caller: Caller
    timeout_s: float | None = None
    """The time that remained until the client's deadline when the call arrived; None for the default."""
    requires_leader: bool = False
    """Whether the client prefers an error to waiting for a leader (etcd's `WithRequireLeader`)."""
    advertised: Sequence[str] = ()
    """The client URLs to report in the member list."""

    async def invoke(self, request: Message, response_type: type[ResponseT]) -> ResponseT:
        """Calls the unary kvraft RPC that takes this type of request. Raises KvraftError."""
        response = await self.caller.call(request, self.timeout_s)
        assert isinstance(response, response_type), response
        return response

    def read(
        self, request: Callable[[], kv_pb2.StreamRangeRequest]
    ) -> AsyncGenerator[kv_pb2.StreamRangeResponse, None]:
        """Yields the pages of a range, at least one. After a failover, `request` is called again, and the
        pages may have another revision. Raises KvraftError."""
        return self._stream(_STREAM_RANGE, lambda node: node.stream(_STREAM_RANGE, request()))

    async def renew(self, lease_ids: Sequence[int]) -> lease_pb2.KeepAliveLeasesResponse:
        """Renews up to 1,000 leases. Raises KvraftError."""

        async def once() -> AsyncIterator[Message]:
            yield lease_pb2.KeepAliveLeasesRequest(lease_ids=lease_ids)

        responses = self._stream(_KEEP_ALIVE, lambda node: node.bidirectional(_KEEP_ALIVE, once()))
        async with aclosing(responses):
            return await anext(responses)

    async def _stream(
        self, method: Method[ResponseT], open_stream: Callable[[Endpoint], _Stream[ResponseT]]
    ) -> AsyncGenerator[ResponseT, None]:
        failover = self.caller.failover
        if self.timeout_s is not None:
            failover = failover.with_timeout(self.timeout_s)
        attempts = failover.attempts()
        with self.caller.busy():
            while True:
                endpoint = await attempts.next()
                stream = open_stream(endpoint)
                try:
                    while isinstance(part := await answer(stream.read(), attempts.time_s), Message):
                        yield part  # type: ignore[misc]
                        attempts.succeeded()
                    return
                except grpc.aio.AioRpcError as status:
                    attempts.failed(error_of_attempt(status, method, endpoint.address))
                finally:
                    stream.cancel()
