"""One device's connection at the leader of its cell.

Each device has a delivery stream of its own, so a shard move or a full window affects no other. When a
connection ends, its writes finish first: a call that has no result by then was not executed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from contextvars import Context
from functools import partial
from typing import Any, Protocol

from google.protobuf.timestamp_pb2 import Timestamp

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.limits import WINDOW_MESSAGES_MAX
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import sessions as session_rows
from kvraft.machine.users.core import calendar_time, keys
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.node.connection_limits import CONNECTION
from kvraft.node.deliveries.attachment import AttachOrder
from kvraft.node.deliveries.delivery_stream import DeliveryStream
from kvraft.node.deliveries.events import Attached, Closed, Delivered, QueueEmpty
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.redaction import visible_error
from kvraft.rpc.auth.end_users import DEVICE_LOGGED_OUT, EndUser
from kvraft.rpc.core.failures import request_error_of
from kvraft.rpc.core.rules import check_most, invalid
from kvraft.rpc.devices import sessions
from kvraft.rpc.devices.credentials import DeviceCall, DeviceContext
from kvraft.rpc.devices.host import DeviceHost
from kvraft.rpc.devices.output import Event, Output
from kvraft.rpc.devices.reachability import Reachability
from kvraft.rpc.users.messages.receive_requests import WINDOW_MESSAGES_DEFAULT
from kvraft.rpc.validation.checks import check_device_id, check_user_id
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2, session_pb2
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from kvraft.v1.gateway_pb2 import MultiplexRequest
from kvraft.wire.status import encode_status

WINDOW_BYTES = 256 << 10
"""Unacknowledged bytes, which the gateway may have to buffer."""

_ATTACHMENT = 1
_JUMP = 1_000_000
"""Restores take their sequence numbers from the clock, in microseconds, so any two are further apart."""
_ACKNOWLEDGE = operations()[message_pb2.ReceiveCommand.Acknowledge]
_ANY_ACKNOWLEDGEMENT = message_pb2.ReceiveCommand.Acknowledge()
_QUEUE_EMPTY = ConnectDeviceResponse(queue_empty=True).SerializeToString()
_RESUMED = (Reason.NOT_LEADER, Reason.SESSION_EXPIRED, Reason.OVERLOADED)
"""After these and the code UNAVAILABLE, the gateway opens the handle again, so the session stays."""


class Carrier(Protocol):
    """The Multiplex stream, as its devices see it."""

    host: DeviceHost
    output: Output
    connection: str

    @property
    def lease_id(self) -> int: ...

    def mark(self, device: Device) -> None:
        """Has `Device.drain` called when the output has room."""
        ...

    def depose(self) -> None:
        """Refuses further handles, and ends the stream soon."""
        ...

    def forget(self, device: Device, *, closes_session: bool) -> None:
        """Drops a device whose connection has ended."""
        ...


def address_of(handle: int) -> str:
    """Returns the `gateway_address` of a connection's session. It lets a resumed handle recognize its
    session."""
    return f"kvraft:device/{handle:x}"


class Device:
    """The state of one device's connection, which a handle identifies on a Multiplex stream."""

    __slots__ = (
        "_acknowledged_seq",
        "_closes_session",
        "_delivered_seq",
        "_deliveries",
        "_ending",
        "_reachability",
        "_received_seq",
        "_reported_seq",
        "_taken_seq",
        "_tasks",
        "call",
        "carrier",
        "device_id",
        "epoch",
        "handle",
        "is_abandoned",
        "is_open",
        "own_writes",
        "unfinished",
        "user_id",
    )

    def __init__(self, carrier: Carrier, handle: int, token: str) -> None:
        self.carrier = carrier
        self.handle = handle
        self.call = DeviceCall(carrier.host, DeviceContext(carrier.connection, token), self.end)
        self.user_id = self.device_id = ""
        self.epoch = 0
        self.is_open = self.is_abandoned = False
        self.unfinished = 0
        """The number of operations that must end before the connection closes. Each calls `finish`."""
        self.own_writes: list[object] = []
        self._tasks: dict[object, asyncio.Task[None]] = {}
        """Work that the end of the connection cancels."""
        self._deliveries: DeliveryStream | None = None
        self._delivered_seq = 0
        """The last sequence number that the device had at attachment, possibly from another leader.
        Deliveries up to it are not sent again."""
        self._acknowledged_seq = 0
        """The last sequence number that the device has acknowledged and that is not held back."""
        self._received_seq = 0
        """The last sequence number acknowledged while the device was unreachable. It may be held back."""
        self._reachability: Reachability | None = None
        self._taken_seq = 0
        """The last sequence number taken from this attachment. The hub accepts acknowledgements only up to
        it."""
        self._reported_seq = 0
        """The last sequence number whose acknowledgement was passed to the delivery hub."""
        self._ending: RequestError | None = None
        self._closes_session = False

    # --- tasks ----------------------------------------------------------------------------------

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs work in a task that acts for the device. It inherits no context from the gateway's stream."""
        variables = Context()
        variables.run(CALL.set, self.call)
        variables.run(CONNECTION.set, self.carrier.connection)
        return asyncio.get_running_loop().create_task(work, context=variables)

    def run_while_open(self, key: object, work: Coroutine[Any, Any, None] | None) -> None:
        """Replaces the work under a key. It is cancelled when the connection ends."""

        def on_done(done: asyncio.Task[None]) -> None:
            if self._tasks.get(key) is done:
                del self._tasks[key]

        if (earlier := self._tasks.pop(key, None)) is not None:
            earlier.cancel()
        if work is not None:
            self._tasks[key] = task = self.spawn(work)
            task.add_done_callback(on_done)

    def finish(self) -> None:
        """Ends one piece of `unfinished` work."""
        self.unfinished -= 1
        if self._ending is not None:
            self._close_if_finished()

    def error_of(self, error: Exception) -> RequestError:
        """Converts an exception to an error, redacted if the device belongs to an end user."""
        failure = request_error_of(error, self.carrier.host.node.fail, "ConnectDevice")
        # The frames would keep the request in memory until the next, rare, garbage collection.
        error.__traceback__ = error.__context__ = None
        return visible_error(failure, self.call)

    # --- opening --------------------------------------------------------------------------------

    def open(self, request: MultiplexRequest.Open) -> asyncio.Task[None]:
        """Authenticates the device, opens or finds its session, and attaches it."""
        self.unfinished += 1
        return self.spawn(self._open(request))

    async def _open(self, request: MultiplexRequest.Open) -> None:
        host, hello = self.carrier.host, request.hello
        try:
            request_limits.check(request)
            self.user_id, self.device_id = await self.call.authenticate(hello.user_id, hello.device_id)
            check_user_id("hello.user_id", self.user_id)
            check_device_id("hello.device_id", self.device_id)
            check_most("hello.window_messages", hello.window_messages, WINDOW_MESSAGES_MAX)
            _check_options(hello)
            await self._start(request)
        except Exception as error:  # noqa: BLE001 - closes this connection only
            self.end(self.error_of(error))
        finally:
            self.finish()
        if self.is_open:
            # From here on, `Authority.poll` ends the connection if its credentials lapse while it is idle.
            host.gate.calls.streams.add(self.call)

    async def _start(self, request: MultiplexRequest.Open) -> None:
        """Opens the session and attaches the queue. The credentials may lapse, or the device leave, in
        between."""
        self.epoch = await self._session_epoch(request)
        self.call.verify()
        if self._ending is None:
            self._attach(request)

    async def _find_session(self, *, is_fresh: bool) -> session_pb2.Session | None:
        """Returns the device's session. Raises RequestError unless this cell serves it."""
        node = self.carrier.host.node
        # This node may only be lagging behind a move of the shard to its cell.
        if is_fresh or not node.cells.serves(self.user_id):
            await node.fresh()
        if not node.cells.serves(self.user_id):
            # A gateway can only guess the user of a token.
            raise RequestError.of(Reason.SHARD_MOVED, metadata={"user_id": self.user_id})
        return session_rows.find(node.state, self.user_id, self.device_id)

    async def _session_epoch(self, request: MultiplexRequest.Open) -> int:
        """Returns the epoch of the connection's session, and opens one unless this handle already has it.

        A resumed handle neither registers the device nor takes over a session: the device may have been
        removed or have connected elsewhere in the meantime."""
        node, lease_id, address = self.carrier.host.node, self.carrier.lease_id, address_of(self.handle)
        found = await self._find_session(is_fresh=request.is_resumed)
        if found is not None and (found.lease_id, found.gateway_address) == (lease_id, address):
            return found.epoch
        hello = request.hello
        # With `previous_epoch`, a delayed hello cannot replace the session of a newer connection.
        is_fenced = hello.HasField("previous_epoch") and not request.is_resumed
        if is_fenced and found is not None and found.epoch != hello.previous_epoch:
            raise _fenced(found)
        self.call.verify()
        try:
            session = await sessions.connect(
                node,
                user_id=self.user_id,
                device_id=self.device_id,
                label=hello.label,
                info=hello.info,
                lease_id=lease_id,
                gateway_address=address,
                may_register=request.may_register and not request.is_resumed,
                take_over=not request.is_resumed,
                ephemeral_read_receipts=hello.ephemeral_read_receipts,
                receipt_markers=hello.receipt_markers,
                receipt_times=hello.receipt_times,
                previous_epoch=hello.previous_epoch if is_fenced else None,
                may_replace=hello.replace_idle_device,
                is_unreachable=hello.background,
                user=self.call.permissions if isinstance(self.call.permissions, EndUser) else None,
                registration_id=hello.registration_id,
            )
        except RequestError as error:
            if error.reason is not Reason.SESSION_OPEN:
                raise
            raise (
                _fenced(await self._find_session(is_fresh=False)) if is_fenced else _superseded()
            ) from None
        return session.epoch

    def _attach(self, request: MultiplexRequest.Open) -> None:
        """Attaches the device's queue, applies the cursor of its hello, and reports the handle as open."""
        node, hello = self.carrier.host.node, request.hello
        if not node.cells.serves(self.user_id):
            raise RequestError.of(Reason.SHARD_MOVED)
        self._deliveries = deliveries = node.deliveries.open_stream(partial(self.carrier.mark, self))
        order = AttachOrder(
            attachment_id=_ATTACHMENT,
            user_id=self.user_id,
            device_id=self.device_id,
            epoch=self.epoch,
            window_messages=hello.window_messages or WINDOW_MESSAGES_DEFAULT,
            window_bytes=WINDOW_BYTES,
            wants_confirmations=False,
            wants_reactions=hello.ephemeral_read_receipts,
            own_writes=self.own_writes if hello.ephemeral_read_receipts else None,
            may_advance=hello.advance_cursor,
        )
        node.deliveries.attach(deliveries, order)
        first = deliveries.take()
        if not isinstance(first, Attached):
            assert isinstance(first, Closed), first
            self._on_closed(first)
            return
        registration_id = self._registration_id()
        is_same_registration = hello.registration_id in (0, registration_id)
        # The gateway's sequence numbers belong to the old queue, and would skip messages of the new one.
        if request.is_resumed and (
            hello.device_revision != first.device_revision or not is_same_registration
        ):
            raise RequestError.of(Reason.SESSION_CLOSED, "the device's queue was replaced; reconnect")
        self._acknowledged_seq = self._reported_seq = first.ack_floor
        if is_same_registration:
            queue_key = keys.queue_key(self.user_id, self.device_id)
            self.acknowledge(_processed_seq(node.state, queue_key, hello, first))
        self._delivered_seq = max(self._acknowledged_seq, request.delivered_through_seq)
        if hello.push_when_unreachable:
            self._reachability = Reachability(
                node, self.user_id, self.device_id, self.epoch, is_background=hello.background
            )
        self.is_open = True
        ready = ConnectDeviceResponse.Ready(
            user_id=self.user_id,
            device_id=self.device_id,
            device_revision=first.device_revision,
            processed_through_seq=self._acknowledged_seq,
            expire_time=self._expire_time(),
            epoch=self.epoch,
            registration_id=registration_id,
        )
        time_ms = calendar_time.for_devices(node.state, node.time_ms(), node.cells.is_sharded)
        self.carrier.output.event(Event(handle=self.handle, opened=ready, time_ms=time_ms))

    def _registration_id(self) -> int:
        """Returns the device's creation time. Its revision would not do: a cluster that is created again
        repeats its ID and revisions, but not its times."""
        found = find_user(self.carrier.host.node.state, self.user_id)
        device = None if found is None else find_device(found[0], self.device_id)
        return 0 if device is None else device.create_time.ToMilliseconds()

    def _expire_time(self) -> Timestamp | None:
        expire_ms = 0 if self.call.permissions is None else self.call.permissions.expire_ms
        return Timestamp(seconds=expire_ms // 1_000, nanos=expire_ms % 1_000 * 10**6) if expire_ms else None

    def refresh(self, token: str) -> None:
        """Replaces the token, or ends the connection."""
        self.run_while_open("refresh", self._refresh(token))

    async def _refresh(self, token: str) -> None:
        try:
            await self.call.refresh(token, self.user_id, self.device_id)
        except Exception as error:  # noqa: BLE001 - closes this connection only
            self.end(self.error_of(error))
        else:
            refreshed = ConnectDeviceResponse.Refreshed(expire_time=self._expire_time())
            self.carrier.output.event(Event(handle=self.handle, refreshed=refreshed))

    # --- deliveries -----------------------------------------------------------------------------

    def drain(self, validity: tuple[int, int]) -> None:
        """Moves the events of the delivery stream to the output. Raises StorageError."""
        deliveries, output = self._deliveries, self.carrier.output
        if deliveries is None:
            return
        if self.call.is_lapsed_at(validity):
            self.end(self.call.lapse_error())
        # Events are taken even if the device must not get them, because a `Closed` event completes the
        # ending.
        while (event := deliveries.take()) is not None:
            if type(event) is Delivered:
                seq = event.seq
                # An ephemeral message has the sequence number 0.
                self._taken_seq = seq or self._taken_seq
                if self.is_open and (seq > self._delivered_seq or not seq):
                    output.delivery(self.handle, seq, event.encoded)
            elif type(event) is QueueEmpty and self.is_open:
                output.event(Event(handle=self.handle, frame=_QUEUE_EMPTY))
            elif type(event) is Closed:
                self._on_closed(event)
                return
        # An acknowledgement from before a failover can apply only after its messages have been taken here.
        if self._acknowledged_seq > self._reported_seq:
            self._submit_acknowledgement()

    def on_acknowledgement(self, through_seq: int) -> None:
        """Handles an acknowledgement from the device. While the device is unreachable it may be held back,
        because emptying the queue would delete the push entry. Raises RequestError."""
        policy.admit(_ACKNOWLEDGE, _ANY_ACKNOWLEDGEMENT, self.call)
        if (reachability := self._reachability) is not None and reachability.is_unreachable:
            self._received_seq = through_seq
            reachability.on_progress()
            self._release_acknowledgements(reachability)
        else:
            self.acknowledge(through_seq)

    def set_background(self, is_background: bool) -> None:
        """Handles the app's report that it has entered the background or the foreground."""
        if (reachability := self._reachability) is not None:
            reachability.set_background(is_background)
            self._release_acknowledgements(reachability)

    def check_reachability(self) -> None:
        """Updates the reachability, and applies held acknowledgements that need wait no longer. Called every
        `reachability.CHECK_S`. Raises StorageError."""
        if (reachability := self._reachability) is not None and self.is_open:
            is_holding = self._received_seq > self._acknowledged_seq
            received_seq = self._received_seq if is_holding else self._acknowledged_seq
            reachability.check(self._taken_seq, received_seq, is_holding=is_holding)
            if is_holding:
                self._release_acknowledgements(reachability)

    def _release_acknowledgements(self, reachability: Reachability) -> None:
        if not reachability.holds_acknowledgements():
            self.acknowledge(self._received_seq)

    def acknowledge(self, through_seq: int) -> None:
        """Acknowledges messages, including those that another leader delivered and this one has yet to."""
        if through_seq > self._acknowledged_seq:
            self._acknowledged_seq = through_seq
            self._submit_acknowledgement()

    def _submit_acknowledgement(self) -> None:
        """Passes the acknowledgements to the delivery hub, as far as this attachment has produced the
        messages."""
        through_seq = min(self._acknowledged_seq, self._taken_seq)
        if through_seq > self._reported_seq and self._deliveries is not None:
            self._reported_seq = through_seq
            node = self.carrier.host.node
            due_ms = node.deliveries.deadline_ms
            node.deliveries.acknowledge(
                self._deliveries, _ATTACHMENT, through_seq=through_seq, seqs=(), refusals=()
            )
            # The node sleeps until the hub's earlier deadline, so it must learn of a new one.
            if node.deliveries.deadline_ms < due_ms:
                node.wake()

    # --- ending ---------------------------------------------------------------------------------

    def _on_closed(self, closed: Closed) -> None:
        """Ends the connection because the hub has closed its attachment."""
        self._release_deliveries()
        if closed.reason is not None:
            reason = closed.reason
            # If this node still leads, only a shard move explains it, and the gateway must look for another
            # cell.
            if reason is Reason.NOT_LEADER and self.carrier.host.node.knows_all_committed:
                reason = Reason.SHARD_MOVED
            self.end(
                _superseded() if reason is Reason.SESSION_SUPERSEDED else RequestError(reason, closed.message)
            )
        self._close_if_finished()

    def _release_deliveries(self) -> None:
        if self._deliveries is not None:
            deliveries, self._deliveries = self._deliveries, None
            deliveries.close()

    def end(self, error: RequestError, *, is_broken: bool = False) -> None:
        """Begins to end the connection. Pending acknowledgements are applied before its session is closed."""
        if self._ending is not None:
            return
        node = self.carrier.host.node
        # The gateway then resumes the handle at the next leader, instead of disconnecting the device.
        if error.reason.action == "repeat elsewhere" and (node.is_stopping or not node.knows_all_committed):
            error = RequestError.of(Reason.NOT_LEADER)
        needs_refresh = self.call.lapse is not None and self.call.lapse.cause == DEVICE_LOGGED_OUT
        if self.is_open and (needs_refresh or error.reason is Reason.SESSION_REVOKED):
            error = self._logout() or error
        self._ending, self.is_open = error, False
        self._closes_session = error.reason not in _RESUMED and error.reason.code != "UNAVAILABLE"
        self.carrier.host.gate.calls.streams.discard(self.call)
        for task in self._tasks.values():
            task.cancel()
        if self._deliveries is not None:
            # Closing without a detach counts as a failed delivery. A detach waits for pending
            # acknowledgements.
            attachment = self._deliveries.attachments.get(_ATTACHMENT)
            if is_broken and attachment is not None and not attachment.unconfirmed:
                self._release_deliveries()
            else:
                node.deliveries.detach(self._deliveries, _ATTACHMENT)
        self._close_if_finished()

    def _logout(self) -> RequestError | None:
        """Returns the removal or logout of this device. It takes precedence over the refusal of the token,
        after which the device would refresh it and connect again."""
        node, user = self.carrier.host.node, self.call.permissions
        if not node.cells.serves(self.user_id):
            return None
        found = find_user(node.state, self.user_id)
        device = None if found is None else find_device(found[0], self.device_id)
        if device is None:
            return RequestError(Reason.DEVICE_NOT_FOUND, "the device was removed")
        is_logged_out = isinstance(user, EndUser) and user.issue_ms <= device.revoke_time.ToMilliseconds()
        return RequestError.of(Reason.SESSION_REVOKED) if is_logged_out else None

    def _close_if_finished(self) -> None:
        """Reports the handle as closed once its writes have results and its attachment has ended."""
        if self._ending is not None and not self.unfinished and self._deliveries is None:
            self.unfinished = 1  # closed only once
            if self._ending.reason is Reason.NOT_LEADER:
                self.carrier.depose()  # the gateway awaits the stream's end, even if this node leads again
            self.carrier.output.event(Event(handle=self.handle, closed_status=encode_status(self._ending)))
            self._forget(closes_session=self._closes_session)

    def abandon(self) -> None:
        """Drops the connection because its stream has ended or was replaced. The session stays."""
        if self._deliveries is not None:
            self.carrier.host.node.deliveries.interrupt(self._deliveries)  # counts no failed delivery
            self._release_deliveries()
        self.unfinished += 1  # never closed
        self.is_abandoned = True  # a write that is still held would overtake those of its next connection
        self.end(RequestError.of(Reason.NOT_LEADER))
        self._forget(closes_session=False)

    def _forget(self, *, closes_session: bool) -> None:
        self.call.on_end = _ignore  # breaks the reference cycle, because nodes rarely collect garbage
        self.carrier.forget(self, closes_session=closes_session and self.epoch > 0)


def _check_options(hello: ConnectDeviceRequest.Hello) -> None:
    for option, needed in (
        ("receipt_markers", "ephemeral_read_receipts"),
        ("receipt_times", "receipt_markers"),
        ("advance_cursor", "ephemeral_read_receipts"),
    ):
        if getattr(hello, option) and not getattr(hello, needed):
            raise invalid(f"hello.{option}", f"needs `{needed}`")


def _superseded() -> RequestError:
    return RequestError(Reason.SESSION_SUPERSEDED, "the device has connected elsewhere")


def _fenced(session: session_pb2.Session | None) -> RequestError:
    """Returns the refusal of a hello with an outdated `previous_epoch`. It carries the current epoch, which
    only a device that still waits for that hello receives and can retry with."""
    return RequestError.of(Reason.SESSION_OPEN, metadata={"epoch": str(session.epoch if session else 0)})


def _ignore(_: RequestError) -> None: ...


def _processed_seq(
    state: StateReader, queue_key: bytes, hello: ConnectDeviceRequest.Hello, attached: Attached
) -> int:
    """Returns the number through which the device has processed this queue, or 0 if its cursor belongs to a
    queue that was replaced."""
    seq = hello.processed_through_seq
    if seq >= attached.next_seq:
        return 0
    if hello.device_revision == attached.device_revision:
        return seq
    # A restore changes the device's revision, but the numbers that it skips may have been delivered before.
    if seq > attached.skipped_through_seq:
        return 0
    return _before_missed(state, queue_key, seq, hello.earlier_seqs) if hello.earlier_seqs else seq


def _before_missed(state: StateReader, queue_key: bytes, seq: int, earlier_seqs: Sequence[int]) -> int:
    """Returns the number before the first queued message that the cursor has jumped over, or else `seq`.
    A device that has followed a restore has jumped over what that lost, and a later one can bring it back."""
    cursors, covered = [*earlier_seqs, seq], 0
    while covered < seq and (
        row := next(state.scan(*keys.entry_range(queue_key, covered + 1, seq + 1)), None)
    ):
        first = keys.seq_of_row(row[0])
        covered = max((each for each in cursors if first <= each < first + _JUMP), default=0)
        if not covered:
            return first - 1
    return seq
