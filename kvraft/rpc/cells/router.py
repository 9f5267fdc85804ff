"""Runs a handler in the cell that owns its data."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import nullcontext
from typing import Any

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.machine.shards import HOME
from kvraft.node.cells.retry import Retries, for_client
from kvraft.node.serving import Serving
from kvraft.process.tasks import cancel_and_wait
from kvraft.rpc.admission.redaction import is_leader_lookup
from kvraft.rpc.admission.sending import send
from kvraft.rpc.cells.proxy import Forwarded, Proxy
from kvraft.rpc.cells.routes import Route, route_of
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.freshness import SHARD
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.meters import idle
from kvraft.v1 import admin_pb2, common_pb2, contact_pb2, message_pb2

Behavior = Callable[[Any, Context], Awaitable[Any]]
_LONG_POLLS = (message_pb2.PullMessagesRequest, message_pb2.LeaseMessagesRequest)
_UNARY_WRITES = (contact_pb2.UploadContactsRequest, message_pb2.LeaseMessagesRequest)


class Router:
    """Routes the calls of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self.node = node
        self.proxy = Proxy(node, headers)

    def wrap(self, method: MethodDescriptor, behavior: Behavior) -> Behavior:
        """Returns the handler of an RPC, following its route. Raises NotRoutedError."""
        route, cells = route_of(method), self.node.cells
        if route in (Route.HOME, Route.KEYS):

            def at_home_or_owner(request: Any, context: Context) -> Awaitable[Any]:
                if route is Route.KEYS and request.owner:
                    return self.run(method, shard_of(request.owner), behavior, request, context)
                if not cells.cell_id:
                    return behavior(request, context)
                if method.name == "GetLease" and is_leader_lookup(context):
                    return self._until_elected()
                return self.run(method, HOME, behavior, request, context)

            return at_home_or_owner
        if route is Route.OWNER:
            (field,) = operations()[message_factory.GetMessageClass(method.input_type)].owners

            def at_owner(request: Any, context: Context) -> Awaitable[Any]:
                return self.run(method, shard_of(getattr(request, field)), behavior, request, context)

            return at_owner
        return behavior

    async def run(
        self,
        method: MethodDescriptor,
        shard: int,
        behavior: Behavior,
        request: Any,
        context: Context,
        *,
        needs_leader: bool = False,
    ) -> Any:
        """Runs `behavior` if this cell serves a shard, and otherwise calls `method` in the cell that does.

        `behavior` may raise SHARD_MOVED until it has sent a response or read a further request;
        `until_fresh` does so. `needs_leader` applies to other cells only. Raises RequestError."""
        cells, retries, started_s = self.node.cells, Retries(self.node.cells), None

        async def attempt() -> Any:
            """Makes one attempt. It raises an error that may be retried, and returns one that may not."""
            nonlocal started_s
            if started_s is not None:
                _shorten_wait(request, cells.now_s() - started_s)
            forwarding, started_s = None, cells.now_s()
            try:
                if cells.serves_shard(shard) or await self._has_arrived(shard):
                    SHARD.set(shard)
                    return await behavior(request, context)
                cell_id = cells.owner_of_shard(shard)
                if cell_id == cells.cell_id or is_tunneled():
                    raise RequestError.of(Reason.SHARD_MOVED)
                forwarding = Forwarding(self, method, request, context)
                return await forwarding.run(cell_id, needs_leader)
            except RequestError as error:
                if is_tunneled() or (forwarding is None and error.reason is not Reason.SHARD_MOVED):
                    return error
                if forwarding is not None and (forwarding.has_begun or error.applied != "no"):
                    return for_client(error)
                if error.reason is Reason.SHARD_MOVED and cells.now_s() > started_s + 1:
                    retries.reset()  # a waiting pull may see several moves
                raise

        if isinstance(response := await retries.run(attempt), RequestError):  # one that must not be retried
            raise response
        return response

    async def _until_elected(self) -> None:
        """Serves a client that reads a lease only to wait for this cell's leader. Cell 0 may be down."""
        await self.node.fresh()
        raise RequestError.of(Reason.LEASE_NOT_FOUND, "leases are kept in cell 0")

    async def _has_arrived(self, shard: int) -> bool:
        """Returns whether this node has only lagged behind the move of a shard to its cell."""
        cells = self.node.cells
        if not is_tunneled() and cells.owner_of_shard(shard) != cells.cell_id:
            return False
        await self.node.fresh()
        return cells.serves_shard(shard)


def _shorten_wait(request: Any, waited_s: float) -> None:
    """Deducts the time already spent from a long poll, so that a retry does not wait in full again."""
    if isinstance(request, _LONG_POLLS) and request.HasField("wait"):
        request.wait.FromMilliseconds(max(0, request.wait.ToMilliseconds() - int(waited_s * 1_000)))


class Forwarding:
    """One attempt to have another node serve a call."""

    def __init__(self, router: Router, method: MethodDescriptor, request: Any, context: Context) -> None:
        self._router = router
        self._method = method
        self._context = context
        self._requests: AsyncIterator[Any] | None = None
        self._request = request
        if method.client_streaming and method.server_streaming:
            self._requests, self._request = request, None
        self.has_begun = False
        """Whether requests were consumed or responses sent, so that the call cannot be repeated."""

    async def run(self, cell_id: int | None, needs_leader: bool) -> Any:
        """Forwards the call to a cell, as `Proxy.open` does. Returns the response of a unary call; those of a
        stream are sent on."""
        if isinstance(self._request, admin_pb2.GetUserStatusRequest):  # the leader counts the daily writes
            needs_leader = self._request.consistency != common_pb2.CONSISTENCY_STALE
        opening = self._router.proxy.open(cell_id, self._method, self._request, needs_leader=needs_leader)
        async with opening as forwarded:
            # A long poll's wait is requested by the client, so it is not counted as latency.
            with idle() if isinstance(self._request, _LONG_POLLS) else nullcontext():
                if isinstance(self._request, _UNARY_WRITES):
                    return await self._receive_outcome(forwarded)
                if not self._method.client_streaming:
                    return await self._receive(forwarded, None)
                return await self._exchange(forwarded)

    async def _receive_outcome(self, forwarded: Forwarded) -> Any:
        """Returns the response of a write. If the cell is lost first, the outcome is unknown."""
        try:
            return await self._receive(forwarded, None)
        except RequestError as error:
            raise (error.in_doubt() if error.reason is Reason.NO_LEADER else error) from None

    async def _exchange(self, forwarded: Forwarded) -> Any:
        """Relays both directions of a bidirectional stream. If the cell is lost after requests were consumed,
        the outcome of a call that changes state is unknown."""
        is_wanted = asyncio.Event()
        receiver = asyncio.create_task(self._receive(forwarded, is_wanted))
        sender = asyncio.create_task(self._send(forwarded, is_wanted))
        try:
            await asyncio.wait((receiver, sender), return_when=asyncio.FIRST_COMPLETED)
            if not receiver.done():
                sender.result()
            return await receiver
        except RequestError as error:
            changes_state = operations()[
                message_factory.GetMessageClass(self._method.input_type)
            ].changes_state
            is_in_doubt = changes_state and self.has_begun and error.reason is Reason.NO_LEADER
            raise (error.in_doubt() if is_in_doubt else error) from None
        finally:
            await cancel_and_wait(receiver, sender)

    async def _receive(self, forwarded: Forwarded, is_wanted: asyncio.Event | None) -> Any:
        """Sends a stream's responses on, or returns the single response. Sets `is_wanted` when the other cell
        asks for requests."""
        only = None
        async for response in forwarded.responses():
            if response is None:
                assert is_wanted is not None, "only a client stream has further requests"
                self.has_begun = True
                is_wanted.set()
            elif self._method.server_streaming:
                self.has_begun = True
                await send(self._context, response)
            else:
                only = response
        return only

    async def _send(self, forwarded: Forwarded, is_wanted: asyncio.Event) -> None:
        """Forwards the client's requests, but only once the other cell asks for them: until one is consumed,
        the call can be retried elsewhere."""
        await is_wanted.wait()
        assert self._requests is not None, "uploads are not forwarded"
        async for request in self._requests:
            await forwarded.send(request.SerializeToString())
        await forwarded.send(None)
