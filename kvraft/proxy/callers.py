"""Calls the cluster with one caller's token.

Services are few and busy: each has a pipeline, batches its other calls (`batch_calls`) and may have a cache.
End users are many and mostly idle: they make plain unary calls and hold nothing between them.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager, suppress
from functools import cache, partial
from typing import Any

import grpc.aio
from google.protobuf import message_factory
from google.protobuf.message import Message

from kvraft.api.authorization import LEADER_PROBE_KEY
from kvraft.api.key_requests import key_owner, needs_level
from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.api.operations import carried, operations, rpcs
from kvraft.client.errors import Unavailable
from kvraft.client.header import Header
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.endpoint import Endpoint, answer, failed
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.method import Method
from kvraft.client.wire.owners import owners_of
from kvraft.client.wire.pipeline import Pipeline
from kvraft.client.wire.stalls import on_stall
from kvraft.client.wire.status import error_of_attempt
from kvraft.client.wire.token import Headers
from kvraft.proxy.batch_calls import BatchCalls
from kvraft.proxy.cache import Cache
from kvraft.proxy.cells import CellDirectory, claimed_user, needs_home
from kvraft.proxy.policy import Allowance
from kvraft.proxy.pool import PooledFailover
from kvraft.proxy.routing import WAIT_SHARE, AnyCell, NodeRoute, Nodes, attempts_on
from kvraft.v1 import (
    change_pb2,
    cluster_pb2,
    common_pb2,
    kv_pb2,
    lease_pb2,
    message_pb2,
    pipeline_pb2,
    push_pb2,
    session_pb2,
    user_data_pb2,
)

STATUS = Method("/kvraft.v1.ClusterService/Status", cluster_pb2.StatusResponse.FromString)
STATUS_S = 1.0
"""The timeout for the leader's status."""
BATCHED_BYTES_MAX = REQUEST_BYTES_MAX - 64
"""The largest write in a pipeline, whose envelope counts toward the nodes' limit."""
_WAIT_S_MAX = 3_600.0
_WAIT_PRECISION_S = 0.1
_LONG_POLLS = (
    message_pb2.PullMessagesRequest,
    message_pb2.LeaseMessagesRequest,
    push_pb2.LeasePushEntriesRequest,
    change_pb2.LeaseChangesRequest,
)
_PUSH_FEED = (push_pb2.LeasePushEntriesRequest, push_pb2.AcknowledgePushEntriesRequest)
_LOGOUTS = (session_pb2.RevokeSessionsRequest, session_pb2.RemoveDeviceRequest)
"""Their responses are delayed by up to a second."""
_AUTH = "/kvraft.v1.AuthService/"
"""Only cell 0 applies its writes."""
_OF_MANY_USERS = (session_pb2.GetPresenceRequest, message_pb2.BatchSendMessagesRequest)


class Caller:
    """The holder of one token."""

    __slots__ = (
        "__weakref__",
        "_cells",
        "_devices",
        "_headers",
        "_nodes",
        "_streams",
        "_token",
        "_user_id",
        "allowance",
        "in_flight",
    )

    def __init__(
        self,
        nodes: Nodes,
        headers: Headers,
        allowance: Allowance,
        cells: CellDirectory | None = None,
        token: str = "",
    ) -> None:
        """Without `cells`, every request goes to `nodes`. `token` is an end user's."""
        self._token, self._user_id = token, ""
        self._nodes = nodes
        self._cells = cells
        self._headers = headers
        self._streams = 0
        self._devices: dict[Hashable, int] = {}
        """The number of connections of each."""
        self.allowance = allowance
        self.in_flight = 0

    @property
    def failover(self) -> Failover:
        """The endpoints, with this caller's credentials."""
        return PooledFailover(self._nodes.calls, self._headers, self._nodes.current)

    async def call(self, request: Any, timeout_s: float | None = None) -> Message:
        """Makes a unary call. `timeout_s` replaces the gateway's timeout. Raises KvraftError."""
        if (direct := self._at_owner(request)) is not None:
            return await direct.call(request, timeout_s)
        if needs_level(request):
            await self._nodes.level.admit(self.failover, request)
        return await self._call_here(request, timeout_s)

    def _at_owner(self, request: Message) -> Caller | None:
        """Returns this caller at the cell that should get the request, unless that is its own."""
        cells = self._cells
        if cells is None or cells.is_idle:
            return None
        method = rpc_methods()[type(request)]
        if owner_id := key_owner(request):
            nodes = self._nodes_of(owner_id)
        elif needs_home(method.path) or (method.path.startswith(_AUTH) and type(request) in _command_paths()):
            nodes = cells.home
        elif (owners := owners_of(method, request)) and not isinstance(request, _OF_MANY_USERS):
            nodes = self._nodes_of(owners[0])
        elif cells.is_sharded:
            choose = partial(self._nodes_of, self._own_user() or (owners[0] if owners else ""))
            return _InAnyCell(choose, self._headers, self.allowance)
        else:
            nodes = self._nodes_of("")
        return None if nodes is self._nodes else self._at(nodes)

    def _own_user(self) -> str:
        """Returns the end user, whose cell gets the requests that name no owner."""
        if self._token and self._cells is not None and self._cells.is_sharded:
            self._token, self._user_id = "", claimed_user(self._token)
        return self._user_id

    def _nodes_of(self, owner_id: str) -> Nodes:
        if self._cells is None:
            return self._nodes
        return self._cells.nodes_of(owner_id or self._own_user(), self._headers)

    def _at(self, nodes: Nodes) -> Caller:
        return Caller(nodes, self._headers, self.allowance)

    async def _call_here(self, request: Any, timeout_s: float | None) -> Message:
        method: Method[Message] = rpc_methods()[type(request)]
        failover = self.failover if timeout_s is None else self.failover.with_timeout(timeout_s)
        if _is_ephemeral(request):
            return await attempts_on(self._nodes.to_leader(self._headers), failover).call(method, request)
        if isinstance(request, cluster_pb2.StatusRequest):
            return await self._status(failover, request)
        if is_long_poll(request):
            return await _long_poll(failover, method, request, timeout_s)
        has_key = bool(getattr(request, "request_id", None) and request.request_id.idempotency_key)
        attempts = failover.attempts(repeatable=has_key or method.is_repeatable)
        return await self._send(attempts, method, request)

    async def _send(self, attempts: Attempts, method: Method[Message], request: Message) -> Message:
        response = await attempts.call(method, request)
        if (header := getattr(response, "header", None)) is not None:
            self._nodes.follow_leader(header, self._headers)
        return response

    async def _status(self, failover: Failover, request: cluster_pb2.StatusRequest) -> Message:
        """Returns the leader's status, if there is a leader. Clients then take the gateway for the leader,
        and open their receive streams here."""
        pacing = failover.pacing()
        status = await failover.call(STATUS, request)
        if status.header.leader_id not in (0, status.header.member_id):
            route = self._nodes.to_leader(self._headers)
            with suppress(Unavailable, grpc.aio.AioRpcError):
                leader = await route.find(pacing.left_s * WAIT_SHARE)
                timeout_s = min(STATUS_S, pacing.left_s * WAIT_SHARE)
                leader_status = await leader.unary(STATUS, request, timeout_s)
                if leader_status.header.leader_id == leader_status.header.member_id:
                    return leader_status
                route.leave(leader)
        return status

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Protects this caller from eviction."""
        self.in_flight += 1
        try:
            yield
        finally:
            self.in_flight -= 1

    def route(self, user_id: str = "", current: NodeRoute | None = None, path: str = "") -> NodeRoute:
        """Returns the route for a stream of the RPC `path` that does not count against the policy. It leads
        to the cell of `user_id`, by default the end user's. `current` is returned if it still does."""
        if self._cells is not None and needs_home(path):
            return NodeRoute(self._cells.home, self._cells.home.streams, self._headers)
        nodes = self._nodes_of(user_id)
        if current is not None and current.pool is nodes.streams:
            return current
        return NodeRoute(nodes, nodes.streams, self._headers, partial(self._nodes_of, user_id))

    @contextmanager
    def waiting(self, user_id: str = "", path: str = "") -> Iterator[NodeRoute]:
        """Counts a stream against the policy and yields its route. Raises ResourceExhausted."""
        self.allowance.check_streams(self._streams)
        self._streams += 1
        self.in_flight += 1
        try:
            yield self.route(user_id, path=path)
        finally:
            self._streams -= 1
            self.in_flight -= 1

    @contextmanager
    def connected(self, device: Hashable) -> Iterator[None]:
        """Counts a device's connection as a stream. Its second one is free, because it replaces the first,
        which may be dead. Raises ResourceExhausted."""
        others = self._devices.get(device, 0)
        if others != 1:
            self.allowance.check_streams(self._streams)
            self._streams += 1
        self._devices[device] = others + 1
        self.in_flight += 1
        try:
            yield
        finally:
            self.in_flight -= 1
            if others := self._devices.pop(device) - 1:
                self._devices[device] = others
            if others != 1:
                self._streams -= 1

    async def stream(self, request: Message, timeout_s: float | None = None) -> AsyncGenerator[Message, None]:
        """Yields the responses of a server stream. The first must arrive within `timeout_s`, by default the
        gateway's timeout. Raises KvraftError."""
        method = rpc_methods()[type(request)]
        route = self.route(owner_id) if (owner_id := key_owner(request)) else self.route(path=method.path)
        pacing = route.failover.with_timeout(timeout_s or route.pool.timeout_s).pacing()
        address = await route.find_address(pacing.left_s * WAIT_SHARE, fails_fast=True)
        endpoint = route.pool.endpoint(address, route.headers)
        call = endpoint.stream(method, request)
        try:
            with self.busy():
                part = await answer(call.read(), pacing.left_s)
                while isinstance(part, Message):
                    yield part
                    part = await call.read()
        except grpc.aio.AioRpcError as status:
            raise error_of_attempt(status, method, endpoint.address) from None
        finally:
            call.cancel()


class _InAnyCell(Caller):
    """Makes one call that does not depend on the cell that receives it."""

    __slots__ = ("_choose",)

    def __init__(self, choose: Callable[[], Nodes], headers: Headers, allowance: Allowance) -> None:
        super().__init__(choose(), headers, allowance)
        self._choose = choose

    @property
    def failover(self) -> Failover:
        return AnyCell(self._choose, self._headers)

    async def call(self, request: Any, timeout_s: float | None = None) -> Message:
        if isinstance(request, _PUSH_FEED) and not (request.HasField("request_id") or is_long_poll(request)):
            request.request_id.idempotency_key = secrets.token_bytes(16)  # makes it safe to retry
        return await self._call_here(request, timeout_s)


class Service(Caller):
    """A principal, or all callers without a token. Its writes carry request IDs, so the gateway can retry
    them and the cluster applies them once."""

    __slots__ = ("_batch_calls", "_cache", "_direct", "_failover", "_leader", "_new_cache", "_pipeline")

    def __init__(
        self,
        nodes: Nodes,
        headers: Headers,
        allowance: Allowance,
        cached: Callable[[Failover], Cache],
        cells: CellDirectory | None = None,
    ) -> None:
        super().__init__(nodes, headers, allowance, cells)
        self._new_cache = cached
        self._direct: dict[Nodes, Service] = {}
        """This service at other cells. Each has its own pipeline, so a slow cell delays no other."""
        self._failover = failover = PooledFailover(nodes.calls, headers)
        self._cache = cached(failover)
        self._leader = LeaderTracker(failover)
        self._pipeline = Pipeline(failover, self._leader)
        self._batch_calls: dict[Endpoint, BatchCalls] = {}

    @property
    def failover(self) -> Failover:
        """The endpoints, with this caller's credentials."""
        return self._failover

    async def call(self, request: Any, timeout_s: float | None = None) -> Message:
        """Makes a unary call. `timeout_s` replaces the gateway's timeout. Raises KvraftError."""
        self.in_flight += 1  # as `busy`, which costs a tenth of a call
        try:
            if (direct := self._at_owner(request)) is not None:
                return await direct.call(request, timeout_s)
            await self._nodes.level.admit(self._failover, request)
            if type(request) is kv_pb2.GetRequest and not request.HasField("owner"):
                if (cached := self._cache.answer(request)) is not None:
                    return cached
                if not request.min_revision and request.key != LEADER_PROBE_KEY:  # it needs no permission
                    return await self._get(request, timeout_s)
            path = _command_paths().get(type(request))
            if path is not None and _fits_pipeline(request):
                return await self._write(path, request, timeout_s)
            return await self._call_here(request, timeout_s)
        finally:
            self.in_flight -= 1

    async def stream(self, request: Message, timeout_s: float | None = None) -> AsyncGenerator[Message, None]:
        await self._nodes.level.admit(self._failover, request)
        async with aclosing(super().stream(request, timeout_s)) as parts:
            async for part in parts:
                yield part

    def _at(self, nodes: Nodes) -> Caller:
        if nodes not in self._direct:
            self._direct[nodes] = Service(nodes, self._headers, self.allowance, self._new_cache)
        return self._direct[nodes]

    async def _get(self, request: kv_pb2.GetRequest, timeout_s: float | None) -> Message:
        header, result = await self._pipeline.read(request.key, request.consistency, timeout_s)
        response = kv_pb2.GetResponse()
        _fill_header(header, header.revision, response.header)
        if result.HasField("kv"):
            response.kv.CopyFrom(result.kv)
        return response

    async def _write(self, path: Sequence[str], request: Message, timeout_s: float | None) -> Message:
        command: Any = pipeline_pb2.WriteCommand()
        target = command
        for name in path:
            target = getattr(target, name)
        target.CopyFrom(request)
        header, result = await self._pipeline.write(command, rpc_methods()[type(request)].name, timeout_s)
        response: Any = result
        for name in path:
            response = getattr(response, name)
        _fill_header(header, result.revision, response.header)
        if isinstance(response, lease_pb2.GrantLeaseResponse):  # a node of 0.9.0 leaves it out
            response.lease.create_revision = result.revision
        return response  # type: ignore[no-any-return]

    async def _send(self, attempts: Attempts, method: Method[Message], request: Message) -> Message:
        if operations()[type(request)].resource:  # may be slow, and a call in a batch cannot be cancelled
            return await attempts.call(method, request)
        return await attempts.call(method, request, self._batch_calls_to)

    def _batch_calls_to(self, endpoint: Endpoint) -> BatchCalls:
        if endpoint not in self._batch_calls:
            self._batch_calls[endpoint] = BatchCalls(endpoint)
        return self._batch_calls[endpoint]

    async def close(self) -> None:
        """Ends the calls in flight."""
        for direct in list(self._direct.values()):
            await direct.close()
        await self._cache.close()
        await self._pipeline.close()
        for batch_calls in list(self._batch_calls.values()):
            await batch_calls.close()
        await self._leader.close()
        await self.failover.close()


async def _long_poll(
    failover: Failover,
    method: Method[Message],
    request: message_pb2.PullMessagesRequest
    | message_pb2.LeaseMessagesRequest
    | push_pb2.LeasePushEntriesRequest
    | change_pb2.LeaseChangesRequest,
    deadline_s: float | None,
) -> Message:
    """Pulls or leases messages, or leases from a feed. The wait adds to the gateway's timeout, but not to
    `deadline_s`, which a caller has set. After a failover only the rest of the wait remains. Entries that a
    lost attempt has leased return to the feed automatically. Raises KvraftError."""
    is_deduplicated = isinstance(request, push_pb2.LeasePushEntriesRequest) and request.HasField("request_id")
    clock = asyncio.get_running_loop().time
    # The node rejects a wait that is out of range.
    wait_s = min(max(0.0, request.wait.seconds + request.wait.nanos / 1e9), _WAIT_S_MAX)
    timeout_s = deadline_s or failover.timeout_s + wait_s
    wait_ends_s, call_ends_s = clock() + wait_s, clock() + timeout_s
    attempts = failover.with_timeout(timeout_s).attempts()
    while True:
        endpoint = await attempts.next()
        left_s = max(0.0, wait_ends_s - clock())
        if is_deduplicated:  # a retry must be the same request
            left_s = wait_s
        elif wait_s - left_s > _WAIT_PRECISION_S:
            request.wait.FromMilliseconds(round(left_s * 1_000))
        try:
            async with asyncio.timeout(None) as stall:
                with on_stall(endpoint, failover.endpoints, partial(stall.reschedule, 0)):
                    return await endpoint.unary(
                        method, request, min(call_ends_s - clock(), left_s + failover.timeout_s / 2)
                    )
        except TimeoutError:
            stalled = failed(grpc.StatusCode.DEADLINE_EXCEEDED, "the node has stalled")
            attempts.failed(error_of_attempt(stalled, method, endpoint.address))
        except grpc.aio.AioRpcError as status:
            attempts.failed(error_of_attempt(status, method, endpoint.address))


def _fits_pipeline(request: Any) -> bool:
    """Returns whether a write can join a batch under the gateway's request ID."""
    return (
        not request.HasField("request_id")
        and not _is_ephemeral(request)
        and not is_long_poll(request)
        and not isinstance(request, _LOGOUTS)
        and request.ByteSize() <= BATCHED_BYTES_MAX
    )


def is_long_poll(request: Any) -> bool:
    """Returns whether a request waits at the node for messages or the entries of a feed."""
    return type(request) in _LONG_POLLS and request.HasField("wait")


def _is_ephemeral(request: Any) -> bool:
    """Returns whether a request is a message that only connected devices get, and that is not stored."""
    return isinstance(request, message_pb2.SendMessageRequest) and request.ephemeral


@cache
def rpc_methods() -> Mapping[type[Message], Method[Any]]:
    """Returns the RPCs as the client library calls them, by the type of their request."""
    class_of = message_factory.GetMessageClass
    return {
        class_of(rpc.input_type): Method(path, class_of(rpc.output_type).FromString)
        for path, rpc in rpcs().items()
    }


@cache
def _command_paths() -> dict[type[Message], tuple[str, ...]]:
    """Returns the field path in `WriteCommand` of each request type that a pipeline carries."""
    paths: dict[type[Message], tuple[str, ...]] = {}
    for name, request in carried(pipeline_pb2.WriteCommand).items():
        if request is not user_data_pb2.UserDataCommand:
            paths[request] = (name,)
    for name, request in carried(user_data_pb2.UserDataCommand).items():
        paths[request] = ("user_data", name)
    return paths


def _fill_header(header: Header, revision: int, into: common_pb2.ResponseHeader) -> None:
    into.cluster_id, into.member_id, into.leader_id = header.cluster_id, header.member_id, header.leader_id
    into.term, into.revision = header.term, revision
