"""The stream to one cell's leader, shared by all devices of that cell.

It opens each connection's handle at whichever node leads. The gateway has no permissions, so it finds that
node with the token of one of its devices. While the leader is unreachable, a follower relays the stream.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import OrderedDict
from collections.abc import Callable, Container
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

import grpc.aio

from kvraft.api.errors import RequestError
from kvraft.api.limits import MULTIPLEX_OPENING_MAX
from kvraft.api.protowire import Reader
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, Unavailable
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.leader import is_rejection
from kvraft.client.wire.status import error_from_status
from kvraft.gateway.multiplexing import failures
from kvraft.gateway.multiplexing.handle import METHOD, Handle, PendingCall
from kvraft.gateway.multiplexing.requests import Requests
from kvraft.gateway.slots import kind_of
from kvraft.proxy.admission import Admission, Kind
from kvraft.proxy.leader import Target
from kvraft.proxy.pool import headers_for
from kvraft.proxy.problems import Problem, as_node
from kvraft.proxy.routing import Nodes
from kvraft.v1.gateway_pb2 import MultiplexRequest, MultiplexResponse
from kvraft.wire.status import from_status

HEARTBEAT_S = 0.5
SUSPECT_S = 1.5
"""After this much silence, the other nodes are asked for a route to the leader."""
SILENCE_S = 10.0
SLOT_S = 1.0
"""A call that takes longer, such as one for a cell that is down, stops counting against the others."""
DRAIN_S = 2.0
"""How long a relayed stream waits for its calls in flight, before it moves to the leader."""
RETRY_S = (0.02, 0.5)
LOOKUP_CONNECTIONS_MAX = 10
"""Established devices whose tokens one lookup of the leader tries."""
_TIMEOUT_MS_MAX = (1 << 32) - 1
_PATH = "/kvraft.v1.GatewayService/Multiplex"
_REPORTED = (Reason.JWKS_UNAVAILABLE.name, Reason.AUTH_DISABLED.name)
"""Retryable refusals of a hello that another leader would repeat."""
_PERMANENT = (Reason.FEATURE_LEVEL.name, Reason.UNIMPLEMENTED.name)
_RESUMED = (Reason.NOT_LEADER.name, Reason.SESSION_EXPIRED.name)
"""After these, the handle is opened again in the same cell."""

_EVENTS = MultiplexResponse.EVENTS_FIELD_NUMBER
_CLOCK_MS = MultiplexResponse.CLOCK_MS_FIELD_NUMBER
_HANDLE = MultiplexResponse.Event.HANDLE_FIELD_NUMBER
_FRAME = MultiplexResponse.Event.FRAME_FIELD_NUMBER
_DELIVERED_THROUGH_SEQ = MultiplexResponse.Event.DELIVERED_THROUGH_SEQ_FIELD_NUMBER
_RESPONDED_ID = MultiplexResponse.Event.RESPONDED_ID_FIELD_NUMBER
_IS_EPHEMERAL = MultiplexResponse.Event.IS_EPHEMERAL_FIELD_NUMBER

_Call = grpc.aio.StreamStreamCall[bytes, bytes]


class Owner(Protocol):
    """The streams of all cells (`multiplexer`)."""

    key: bytes
    detached: dict[Handle, float]

    @property
    def wait_s(self) -> float: ...

    def relocate(self, connection: Handle) -> None: ...

    def refuse(self, token: str, retry_after_s: float, fail: Callable[[Exception], None]) -> None: ...

    async def reconsider(self, cell: CellStream) -> None: ...


class CellStream:
    """Runs for as long as it has connections."""

    def __init__(self, owner: Owner, nodes: Nodes) -> None:
        self._owner = owner
        self.nodes = nodes
        self.admission = Admission()
        self.connections: dict[int, Handle] = {}
        self._waiting = OrderedDict[Handle, None]()
        """Those whose handle has yet to be opened. Those with calls come first."""
        self._opening: set[Handle] = set()
        self._slots: dict[PendingCall | Handle, float] = {}
        """Who has a slot of `admission`, and since when, oldest first."""
        self._requests = Requests()
        self._is_serving = False
        """Whether there is a stream to a node that leads, as far as is known."""
        self._is_draining = False
        """Whether calls wait for the next stream."""
        self._silent_s = 0.0
        self._clock_ms, self._clock_read_s = 0, 0.0
        """The node's clock in its last response, and when that was read. A delay only shortens timeouts."""
        self.task: asyncio.Task[None] | None = None

    # --- connections ----------------------------------------------------------------------------

    def add(self, connection: Handle) -> None:
        """Takes a connection that has no cell. A new one must pass admission control."""
        connection.cell, self.connections[connection.handle] = self, connection
        if self.task is None:
            self.task = asyncio.create_task(self._run())
        if connection.is_new:
            self.admission.submit(
                partial(self._admit, connection), partial(self._refuse, connection), kind=Kind.SET_UP
            )
        else:
            self._wait(connection)

    def _admit(self, connection: Handle) -> None:
        if connection.cell is self and connection not in self._slots:
            self._slots[connection] = time.monotonic()
            self._wait(connection)
        else:
            self.admission.release(is_completed=False)

    def _refuse(self, connection: Handle, retry_after_s: float) -> None:
        if connection.cell is self:
            self._owner.refuse(connection.token, retry_after_s, connection.end)

    def _wait(self, connection: Handle) -> None:
        self._waiting[connection] = None
        if connection.calls:
            self._waiting.move_to_end(connection, last=False)
        self._open_waiting()

    def _open_waiting(self) -> None:
        while self._is_serving and self._waiting and len(self._opening) < MULTIPLEX_OPENING_MAX:
            connection, _ = self._waiting.popitem(last=False)
            if not connection.has_ended:
                self._opening.add(connection)
                self.command(connection.handle, open=connection.open_command())

    def remove(self, connection: Handle, *, is_broken: bool = False, closes: bool = True) -> None:
        """Drops a connection. `closes`: whether its session ends now, instead of with the lease."""
        if closes and (connection.is_open or connection in self._opening):
            self.command(connection.handle, close={"is_broken": is_broken})
        del self.connections[connection.handle]
        self._waiting.pop(connection, None)
        self._opening.discard(connection)
        connection.cell, connection.is_open = None, False
        self.release(connection, is_completed=False)
        for call in list(connection.calls.values()):
            self.release(call, is_completed=False)
        self._open_waiting()

    def _detach(self, connection: Handle) -> None:
        """Notes that no node has its handle open, and fails the calls that must not be repeated."""
        connection.is_open = False
        self._opening.discard(connection)
        self._owner.detached.setdefault(connection, time.monotonic())
        for call in list(connection.calls.values()):
            call.is_sent = False
            self.release(call, is_completed=False)
            if call.is_in_doubt and not call.is_repeatable:
                call.fail(RequestError.of(Reason.CONNECTION_LOST))

    # --- calls and commands ---------------------------------------------------------------------

    def submit(self, call: PendingCall) -> None:
        """Sends a call once its connection is open and it is admitted."""
        connection = call.connection
        if call.is_held or connection.has_ended:  # its `close` may have said that nothing was applied
            return
        if not connection.is_open or self._is_draining:
            if connection in self._waiting:
                self._waiting.move_to_end(connection, last=False)
        elif self.admission.try_acquire():
            self._send(call)
        else:
            call.slot = ticket = object()
            start, reject = partial(self._start, call, ticket), partial(self._reject, call, ticket)
            self.admission.submit(start, reject, kind=kind_of(call.method.name), wait_s=self._owner.wait_s)

    def _start(self, call: PendingCall, ticket: object) -> None:
        is_open = call.connection.is_open and not call.connection.has_ended
        if call.slot is ticket and is_open and not self._is_draining:
            self._send(call)
        else:
            self.admission.release(is_completed=False)

    def _reject(self, call: PendingCall, ticket: object, retry_after_s: float) -> None:
        if call.slot is ticket:
            call.is_held = True
            self._owner.refuse(call.connection.token, retry_after_s, call.fail)

    def _send(self, call: PendingCall) -> None:
        """Sends a call that has a slot, unless it has expired. The multiplexer then fails it."""
        now_s = time.monotonic()
        left_ms = 1000 * (call.deadline_s - now_s)
        if left_ms < 1:
            self.admission.release(is_completed=False)
            return
        call.slot, call.is_sent, self._slots[call] = self, True, now_s
        sent_ms = self._clock_ms and self._clock_ms + int(1000 * (now_s - self._clock_read_s))
        self._requests.add_call(call, sent_ms, int(min(left_ms, _TIMEOUT_MS_MAX)))

    def release(self, holder: PendingCall | Handle, is_completed: bool = True) -> None:
        """Gives up a slot, or the place in the queue for one."""
        if type(holder) is PendingCall:
            holder.slot = None
        if self._slots.pop(holder, None) is not None:
            self.admission.release(is_completed)

    def release_slow(self, now_s: float) -> None:
        """Frees the slots that were held for `SLOT_S`."""
        for holder in [each for each, since_s in self._slots.items() if now_s - since_s >= SLOT_S]:
            self.release(holder, is_completed=False)

    def acknowledge(self, handle: int, through_seq: int) -> None:
        """Adds an acknowledgement to the next request."""
        self._requests.add_acknowledgement(handle, through_seq)

    def command(self, handle: int, **command: Any) -> None:
        """Adds any other command to the next request."""
        self._requests.add(MultiplexRequest.Command(handle=handle, **command))

    # --- events ---------------------------------------------------------------------------------

    def _on_events(self, encoded: bytes) -> None:
        """Handles a MultiplexResponse."""
        reader = Reader(encoded)
        while event := reader.data(_EVENTS):
            if not self._relay(event):
                self._on_event(MultiplexResponse.Event.FromString(event))
        self._clock_ms, self._clock_read_s = reader.integer(_CLOCK_MS), time.monotonic()
        if reader.at < reader.end:
            for parsed in MultiplexResponse.FromString(encoded[reader.at :]).events:
                self._on_event(parsed)

    def _relay(self, event: bytes) -> bool:
        """Passes on a response or a delivery without a protobuf object. Returns False for other events."""
        reader = Reader(event)
        handle = reader.integer(_HANDLE)
        frame = reader.data(_FRAME)
        seq = reader.integer(_DELIVERED_THROUGH_SEQ)
        call_id = reader.integer(_RESPONDED_ID)
        is_ephemeral = reader.integer(_IS_EPHEMERAL)
        if reader.at < reader.end or not (seq or call_id or is_ephemeral):
            return False
        connection = self.connections.get(handle)
        if connection is not None:
            if call_id:
                connection.on_response(call_id, frame)
            else:
                connection.on_delivery(seq, frame)
        return True

    def _on_event(self, event: MultiplexResponse.Event) -> None:
        connection = self.connections.get(event.handle)
        if connection is None:
            return
        kind = event.WhichOneof("kind")
        if kind == "opened":
            self._opening.discard(connection)
            self._owner.detached.pop(connection, None)
            self.release(connection)
            connection.is_open, connection.is_misplaced = True, False
            connection.on_opened(event.opened, event.time_ms)
            connection.is_new = False
            for call in list(connection.calls.values()):
                self.submit(call)
            self._open_waiting()
        elif kind == "closed_status":
            self._on_closed(connection, event.closed_status)
        elif kind == "responded_id":
            connection.on_response(event.responded_id, event.frame)
        elif kind in ("delivered_through_seq", "is_ephemeral"):
            connection.on_delivery(event.delivered_through_seq, event.frame)
        else:
            connection.on_event(kind, event)

    def _on_closed(self, connection: Handle, status: bytes) -> None:
        error = failures.from_node(status, METHOD, writes=False)
        metadata = from_status(status).metadata
        self._detach(connection)
        connection.is_misplaced = error.reason == Reason.SHARD_MOVED.name
        if connection.is_misplaced:
            connection.user_id = metadata.get("user_id") or connection.user_id
        if error.reason == Reason.NOT_LEADER.name:
            self._is_serving = False  # the node ends the stream when its writes have finished
        if error.reason in _RESUMED:
            self._wait(connection)
        elif epoch := metadata.get("epoch"):
            message = "the device has another session; connect again with its epoch as hello.previous_epoch"
            connection.end(Problem(409, error.reason, message, metadata={"epoch": epoch}))
        elif connection.is_new and error.reason in _REPORTED:
            connection.end(error)
        elif is_retried(error) or (error.reason == Reason.OVERLOADED.name and not connection.is_new):
            self._owner.relocate(connection)
        else:
            connection.end(error)
        self._open_waiting()

    # --- the stream -----------------------------------------------------------------------------

    async def _run(self) -> None:
        delay_s = RETRY_S[0]
        try:
            while self.connections:
                began_s = time.monotonic()
                try:
                    await self._serve(await self._find_leader())
                except KvraftError as error:
                    if error.reason in _PERMANENT:
                        for connection in list(self.connections.values()):
                            connection.end(error)
                delay_s = (
                    RETRY_S[0] if time.monotonic() - began_s > SILENCE_S else min(2 * delay_s, RETRY_S[1])
                )
                await asyncio.sleep(delay_s * random.uniform(0.5, 1.0))
                if delay_s == RETRY_S[1]:
                    await self._owner.reconsider(self)
        except Exception as error:  # noqa: BLE001 - a bug; the devices reconnect
            failure = as_node(error)
            for connection in list(self.connections.values()):
                connection.end(failure)
        finally:
            self.task = None

    def lookup_connection(self, excluded: Container[Handle] = ()) -> Handle | None:
        """Returns the connection whose token is used for lookups. Anybody can connect with an invalid one, so
        it is the newest that a node has accepted, and otherwise the one that has waited longest."""
        alive = [each for each in self.connections.values() if not (each.has_ended or each in excluded)]
        return next((each for each in reversed(alive) if not each.is_new), alive[0] if alive else None)

    async def _find_leader(self) -> Target:
        """Returns the leader, or a relay to it. Raises KvraftError."""
        refused: set[Handle] = set()
        while True:
            connection = self.lookup_connection(refused)
            if connection is None:
                raise Unavailable("no device is left", reason=Reason.CONNECT_FAILED.name)
            try:
                return await self.nodes.leader.find(headers_for(connection.token))
            except KvraftError as error:
                if not is_rejection(error):
                    raise
                if connection.is_new or error.reason not in _REPORTED:
                    connection.end(error)
                else:  # it stays open, but must not delay the others
                    refused.add(connection)
                    if len(refused) == LOOKUP_CONNECTIONS_MAX:
                        raise

    async def _serve(self, target: Target) -> None:
        """Serves until the stream fails or has no connections. Raises KvraftError."""
        address = target.address
        call = self.nodes.calls.endpoint(address, headers_for(""), is_relay=target.is_relay).relay(
            _PATH, (), None
        )
        self._requests.append(MultiplexRequest(gateway_key=self._owner.key))
        self._silent_s = 0.0
        parts = (
            self._read(call),
            self._write(call),
            self._send_heartbeats(),
            self._await_better_route(target),
        )
        tasks = [asyncio.create_task(each) for each in parts]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        except grpc.aio.AioRpcError as status:
            raise error_from_status(status, call=METHOD, writes=False, endpoint=address) from None
        finally:
            self.nodes.leader.forget(address)
            call.cancel()
            for task in tasks:
                task.cancel()
            self._on_lost()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _on_lost(self) -> None:
        self._is_serving = self._is_draining = False
        lost = [each for each in self.connections.values() if each.is_open or each in self._opening]
        for connection in lost:
            connection.is_open = False
            for call in connection.calls.values():
                call.is_in_doubt, call.slot = call.may_be_applied, None
        for connection in lost:
            self._detach(connection)
            self._wait(connection)
        self._requests.clear()

    async def _read(self, call: _Call) -> None:
        is_first = True
        while isinstance(encoded := await call.read(), bytes):
            self._silent_s = 0.0
            if is_first:  # only a leader responds
                is_first, self._is_serving = False, True
                self._open_waiting()
            self._on_events(encoded)

    async def _write(self, call: _Call) -> None:
        # If the stream has ended, `_read` reports why.
        with suppress(grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
            while True:
                await call.write(await self._requests.take())
        await asyncio.sleep(SILENCE_S)

    async def _drain(self) -> None:
        """Holds new calls and waits for those in flight, some of which could not be retried."""
        self._is_draining = True
        sent = [call for each in self.connections.values() for call in each.calls.values() if call.is_sent]
        for _ in range(round(DRAIN_S / RETRY_S[0])):
            if all(call.is_repeatable or call.call_id not in call.connection.calls for call in sent):
                return
            await asyncio.sleep(RETRY_S[0])

    async def _send_heartbeats(self) -> None:
        """Returns if the node has hung, or no connection is left."""
        while self._silent_s < SILENCE_S:
            await asyncio.sleep(HEARTBEAT_S)
            self._silent_s += HEARTBEAT_S  # counted, so that a pause of this process is no silence
            if self._requests.is_empty():
                if not self.connections:
                    return
                self._requests.append(MultiplexRequest())

    async def _await_better_route(self, target: Target) -> None:
        """Returns once a silent node has a successor, or the leader no longer needs a relay."""
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            if self._silent_s >= SUSPECT_S:
                self.nodes.leader.forget(target.address)
            elif not target.is_relay:
                continue
            with suppress(KvraftError):
                found = await self._find_leader()
                if found != target and self._silent_s >= SUSPECT_S:
                    return
                if target.is_relay and not found.is_relay:
                    await self._drain()
                    return
