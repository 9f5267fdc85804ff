"""The cluster behind the gateway, for each caller apart: a call shows what its caller has shown.

Writes and reads of single keys travel together with others of the same caller, as those of the library do.
All else about data is gathered too (`batch_calls`). gRPC shares the connections of all.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import Any

import grpc.aio
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2

from kvraft.authorization import ANONYMOUS
from kvraft.client.errors import Unauthenticated, Unavailable
from kvraft.client.results import Header
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import Leader
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.client.wire.status import error_of_attempt
from kvraft.gateway.batch_calls import BatchCalls
from kvraft.gateway.cache import Cache, Totals
from kvraft.gateway.policy import Allowance, Policy
from kvraft.limits import REQUEST_BYTES_MAX
from kvraft.operations import carried, operations
from kvraft.reasons import Reason
from kvraft.tls.files import TlsFiles
from kvraft.v1 import cluster_pb2, common_pb2, kv_pb2, lease_pb2, message_pb2, pipeline_pb2, user_data_pb2

LEADER_S = 1.0
"""So long it is believed who leads."""
FOLLOW_S = 3.0
"""How often those who wait at the leader see who leads."""
STATUS_S = 1.0
"""For the leader to tell its status."""
NODE_S = 1.0
"""So long it is believed that a node answers."""
HEALTH_S = 0.5
"""For a node to say whether it serves."""
WAITS_PER_CONNECTION = 500
TOGETHER_BYTES_MAX = REQUEST_BYTES_MAX - 64
"""Of a write that travels with others: what it is wrapped in counts, too."""
CALLERS_MAX = 1_000
"""Whose connections are kept. Beyond it the one goes that was idle longest."""

_HEALTH = "/grpc.health.v1.Health/Check"


class Way:
    """Connections to the cluster, for those who wait long."""

    def __init__(self, failover: Failover) -> None:
        self.failover = failover
        self.leader = KnownLeader(failover)
        self.node = KnownNode(failover)
        self.count = 0
        """Who waits."""

    async def close(self) -> None:
        """Ends what is under way."""
        await self.leader.close()
        await self.failover.close()


class KnownLeader:
    """The way to the node that led a moment ago. Whether it still does is for its callers to hear, who then
    come again."""

    def __init__(self, failover: Failover) -> None:
        self._leader = Leader(failover)
        self._endpoint: Endpoint | None = None
        self._found_s = 0.0

    async def find(self) -> Endpoint:
        """Returns it. Raises Unavailable if nobody leads."""
        clock = asyncio.get_running_loop().time
        if self._endpoint is not None and clock() - self._found_s < LEADER_S:
            return self._endpoint
        if self._endpoint is not None:
            self._leader.leave(self._endpoint)
        self._endpoint = await self._leader.find()
        self._found_s = clock()
        return self._endpoint

    async def is_another_than(self, endpoint: Endpoint) -> None:
        """Waits until another node leads. The one before may hang, and never say so."""
        while True:
            await asyncio.sleep(FOLLOW_S)
            with suppress(Unavailable):  # nobody leads just now
                if await self.find() is not endpoint:
                    return

    def leave(self, endpoint: Endpoint) -> None:
        """It does not work."""
        self._leader.leave(endpoint)
        self._endpoint = None

    async def close(self) -> None:
        """Looks for nobody any more."""
        await self._leader.close()


class KnownNode:
    """The way to a node that answered a moment ago. One that hangs keeps its connections, and whoever waits
    there learns nothing."""

    def __init__(self, failover: Failover) -> None:
        self._failover = failover
        self._answered_s = -math.inf
        self._asking = asyncio.Lock()

    async def find(self) -> Endpoint:
        """Returns it. Raises Unavailable if there is none."""
        clock = asyncio.get_running_loop().time
        async with self._asking:
            if clock() - self._answered_s >= NODE_S:
                if not await find_serving(self._failover):
                    raise Unavailable("no node answers", reason=Reason.CONNECT_FAILED.name)
                self._answered_s = clock()
        return self._failover.endpoint

    def leave(self, endpoint: Endpoint) -> None:
        """It does not work."""
        self._failover.leave(endpoint)
        self._answered_s = -math.inf


class Caller:
    """Somebody who calls, and their way to the cluster."""

    def __init__(
        self,
        connect: Callable[[int], Failover],
        allowance: Allowance,
        cached: Callable[[Failover], Cache],
        *,
        registers: bool,
    ) -> None:
        """`connect` makes connections, others for each number. `registers`: the writes have numbers, so that
        one whose answer is lost is sent again, and applied once. The cluster remembers each who has them, so
        they are not for every end user."""
        self.failover = failover = connect(0)
        self._connect = connect
        self.allowance = allowance
        self._cache = cached(failover)
        self._ways: list[Way] = []
        self._leader = Leader(failover)
        self._pipeline = Pipeline(failover, self._leader, registers=registers)
        self._batch_calls: dict[Endpoint, BatchCalls] = {}
        self.under_way = 0

    async def call(self, method: MethodDescriptor, request: Any, timeout_s: float | None = None) -> Message:
        """Asks for one thing, which may take `timeout_s`, if that is given. Raises KvraftError."""
        self.under_way += 1  # as `busy`, which costs a tenth of a call
        try:
            if type(request) is kv_pb2.GetRequest:
                if (cached := self._cache.answer(request)) is not None:
                    return cached
                if not request.min_revision:
                    return await self._get(request, timeout_s)
            place = _places().get(type(request))
            if place is not None and _fits_pipeline(request):
                return await self._write(method, place, request, timeout_s)
            return await self._attempt(method, request, timeout_s)
        finally:
            self.under_way -= 1

    async def _get(self, request: kv_pb2.GetRequest, timeout_s: float | None) -> Message:
        header, result = await self._pipeline.read(request.key, request.consistency, timeout_s)
        response = kv_pb2.GetResponse()
        _tell(header, header.revision, response.header)
        if result.HasField("kv"):
            response.kv.CopyFrom(result.kv)
        return response

    async def _write(
        self, method: MethodDescriptor, place: Sequence[str], request: Message, timeout_s: float | None
    ) -> Message:
        command: Any = pipeline_pb2.WriteCommand()
        target = command
        for name in place:
            target = getattr(target, name)
        target.CopyFrom(request)
        header, result = await self._pipeline.write(command, method.name, timeout_s)
        response: Any = result
        for name in place:
            response = getattr(response, name)
        # What was sent before has the revision of the first time.
        revision = response.header.revision or header.revision
        _tell(header, revision, response.header)
        if isinstance(response, lease_pb2.GrantLeaseResponse):
            response.lease.create_revision = revision
        return response  # type: ignore[no-any-return]

    async def _attempt(self, method: MethodDescriptor, request: Any, timeout_s: float | None) -> Message:
        """Asks for what no pipeline carries."""
        known: Method[Message] = method_of(method)
        if _is_ephemeral(request):
            return await self._leader.call(known, request)
        if isinstance(request, cluster_pb2.StatusRequest):
            return await self._status(method_of(method), request)
        has_key = bool(getattr(request, "request_id", None) and request.request_id.idempotency_key)
        failover = self.failover if timeout_s is None else self.failover.with_timeout(timeout_s)
        attempts = failover.attempts(repeatable=has_key or known.is_repeatable)
        if _is_gathered(request):
            return await attempts.call(known, request, self._batch_calls_to)
        return await attempts.call(known, request)

    def _batch_calls_to(self, endpoint: Endpoint) -> BatchCalls:
        if endpoint not in self._batch_calls:
            self._batch_calls[endpoint] = BatchCalls(endpoint)
        return self._batch_calls[endpoint]

    async def _status(
        self, method: Method[cluster_pb2.StatusResponse], request: cluster_pb2.StatusRequest
    ) -> Message:
        """Returns the status of the leader, if there is one: receivers, whom only it serves, see that they
        are where they have to be."""
        status = await self.failover.call(method, request)
        if status.header.leader_id not in (0, status.header.member_id):
            with suppress(Unavailable, grpc.aio.AioRpcError):
                leader = await self._leader.find()
                its_own: cluster_pb2.StatusResponse = await leader.unary(method, request, STATUS_S)
                if its_own.header.leader_id == its_own.header.member_id:
                    return its_own
                self._leader.leave(leader)
        return status

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Keeps the connections while others come."""
        self.under_way += 1
        try:
            yield
        finally:
            self.under_way -= 1

    @contextmanager
    def waiting(self) -> Iterator[Way]:
        """Lends a way to the cluster to somebody who waits long: a node takes a thousand calls over one
        connection, and the next would wait for theirs to end. Raises ResourceExhausted."""
        self.allowance.check_streams(sum(each.count for each in self._ways))
        way = next((each for each in self._ways if each.count < WAITS_PER_CONNECTION), None)
        if way is None:
            way = Way(self._connect(1 + len(self._ways)))
            self._ways.append(way)
        way.count += 1
        try:
            with self.busy():
                yield way
        finally:
            way.count -= 1

    async def stream(self, method: MethodDescriptor, request: Message) -> AsyncIterator[Message]:
        """Yields the parts of a long answer. Raises KvraftError."""
        endpoint, known = self.failover.endpoint, method_of(method)
        call = endpoint.stream(known, request)
        try:
            with self.busy():
                async for part in call:
                    yield part
        except grpc.aio.AioRpcError as status:
            raise error_of_attempt(status, known, endpoint.address) from None
        finally:
            call.cancel()

    async def close(self) -> None:
        """Ends what is under way."""
        await self._cache.close()
        await self._pipeline.close()
        for batch_calls in list(self._batch_calls.values()):
            await batch_calls.close()
        await self._leader.close()
        await self.failover.close()
        for way in self._ways:
            await way.close()


class Backend:
    """All callers of one gateway."""

    def __init__(
        self,
        endpoints: str,
        tls: TlsFiles | None,
        timeout_s: float,
        policy: Policy | None = None,
        cached: Sequence[bytes] = (),
    ) -> None:
        """`cached`: prefixes of keys that are kept in memory. Raises ValueError, TlsError."""
        self._endpoints, self._tls, self._timeout_s = endpoints, tls, timeout_s
        self._callers: OrderedDict[str, Caller] = OrderedDict()
        self.policy = policy or Policy()
        self.cached = Totals()
        self._cache = partial(Cache, prefixes=cached, totals=self.cached)
        self._callers[""] = self._new(ANONYMOUS, registers=True)

    async def caller(self, token: str, method: str = "") -> Caller:
        """Returns whoever shows this token; an empty one: nobody in particular. `method`: what they ask
        for. Raises Unauthenticated, and what `Allowance` raises."""
        caller = self._callers.get(token) or await self._welcome(token)
        self._callers.move_to_end(token)
        caller.allowance.take(method)
        return caller

    async def _welcome(self, token: str) -> Caller:
        is_end_user = token.count(".") == 2  # signed (RFC 7519)
        try:
            caller = self._new(token, registers=not is_end_user)
        except ValueError as error:
            raise Unauthenticated(str(error), reason="CREDENTIALS_INVALID") from None
        idle = self._longest_idle() if len(self._callers) > CALLERS_MAX else None
        self._callers[token] = caller
        if idle is not None:
            with caller.busy():
                # Who asks may go meanwhile, which cancels this.
                await asyncio.shield(self._callers.pop(idle).close())
        return caller

    def follow(self, policy: Policy) -> None:
        """Holds every request to another policy from now on."""
        self.policy = policy
        for caller in self._callers.values():
            caller.allowance = policy.allowance()

    @property
    def callers(self) -> int:
        """How many have connections that are kept."""
        return len(self._callers)

    async def is_connected(self) -> bool:
        """Returns whether a node answers."""
        return await find_serving(self._callers[""].failover)

    def _new(self, token: str, *, registers: bool) -> Caller:
        connect = partial(self._connect, token)
        return Caller(connect, self.policy.allowance(), self._cache, registers=registers)

    def _connect(self, token: str, number: int) -> Failover:
        return Failover(self._endpoints, self._timeout_s, self._tls, token, number=number)

    def _longest_idle(self) -> str | None:
        return next((token for token, each in self._callers.items() if token and not each.under_way), None)

    async def close(self) -> None:
        """Ends all connections."""
        for caller in self._callers.values():
            await caller.close()


async def find_serving(failover: Failover) -> bool:
    """Goes on to a node that serves, if there is one. Returns whether any answers."""
    answers = False
    for _ in failover.addresses:
        endpoint = failover.endpoint
        call = endpoint.relay(_HEALTH, (), HEALTH_S)
        with suppress(grpc.aio.AioRpcError):
            await call.write(health_pb2.HealthCheckRequest().SerializeToString())
            await call.done_writing()
            if isinstance(answer := await call.read(), bytes):
                health = health_pb2.HealthCheckResponse.FromString(answer)
                if health.status == health_pb2.HealthCheckResponse.SERVING:
                    return True
                answers = True
        failover.leave(endpoint)
    return answers


def _fits_pipeline(request: Any) -> bool:
    """Returns whether a write can be one of a batch that has the gateway's number."""
    return (
        not request.HasField("request_id")
        and not _is_ephemeral(request)
        and request.ByteSize() <= TOGETHER_BYTES_MAX
    )


def _is_gathered(request: Message) -> bool:
    """Returns whether it is about data, and answered soon: nobody can take back a single call of a batch."""
    waits = isinstance(request, message_pb2.PullMessagesRequest) and request.HasField("wait")
    return not waits and not operations()[type(request)].resource


def _is_ephemeral(request: Any) -> bool:
    """Returns whether it is for those who listen now, and is written nowhere."""
    return isinstance(request, message_pb2.SendMessageRequest) and request.ephemeral


@cache
def method_of(method: MethodDescriptor) -> Method[Any]:
    """Returns an RPC as the client library calls it."""
    response = message_factory.GetMessageClass(method.output_type)
    return Method(f"/{method.containing_service.full_name}/{method.name}", response.FromString)


@cache
def _places() -> dict[type[Message], tuple[str, ...]]:
    """Returns where a command of a pipeline has a request that can travel in one."""
    places: dict[type[Message], tuple[str, ...]] = {}
    for name, request in carried(pipeline_pb2.WriteCommand).items():
        if request is not user_data_pb2.UserDataCommand:
            places[request] = (name,)
    for name, request in carried(user_data_pb2.UserDataCommand).items():
        places[request] = ("user_data", name)
    return places


def _tell(header: Header, revision: int, told: common_pb2.ResponseHeader) -> None:
    told.cluster_id, told.member_id, told.leader_id = header.cluster_id, header.member_id, header.leader_id
    told.term, told.revision = header.term, revision
