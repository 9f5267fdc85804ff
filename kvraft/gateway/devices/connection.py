"""One device's connection.

It keeps what the next leader needs in order to continue: the token, the sequence numbers that were delivered
and acknowledged, the presence subscription, and the calls without a result. A call is repeated only if that
cannot apply it twice.

A call's timeout starts when it arrives. It may wait for half of that behind the connection's other calls, so
that those that start in a flood still have time to finish.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import Any, NamedTuple, Protocol

from google.protobuf.message import Message
from starlette.requests import ClientDisconnect

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.limits import DEVICE_CALLS_MAX, DEVICE_READS_MAX, FRAME_BYTES_MAX
from kvraft.api.protowire import Reader
from kvraft.api.reasons import Reason
from kvraft.api.receipts import request_to_synchronize
from kvraft.client.errors import KvraftError, PermissionDenied
from kvraft.client.wire.status import doubt_results
from kvraft.gateway.calls import Shared
from kvraft.gateway.devices import json_frames
from kvraft.gateway.devices.call_queue import Call, CallQueue
from kvraft.gateway.devices.outbox import Outbox, Sink, Total
from kvraft.gateway.hook import refused_sends
from kvraft.gateway.hook.actions import CHECKED
from kvraft.gateway.hook.device_writes import DeviceWrites
from kvraft.gateway.metrics import Meters
from kvraft.gateway.multiplexing import failures
from kvraft.gateway.multiplexing.handle import METHOD, Handle, PendingCall
from kvraft.gateway.multiplexing.methods import Method, method_named, methods
from kvraft.proxy.backend import Caller
from kvraft.proxy.callers import is_long_poll
from kvraft.proxy.cells import claimed_user
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX, decode, invalid, is_cheap_json, off_loop
from kvraft.proxy.problems import stopping
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse, DeviceError
from kvraft.v1.gateway_pb2 import MultiplexRequest, MultiplexResponse

HELLO_S = 10.0
CLOSE_S = 2.0
"""For the last frames."""
CONTROL_INTERVAL_S = 0.05
"""Between the token refreshes, presence subscriptions and background reports of one connection."""
_FRAMES_PER_TURN = 16
_BRIEF_S = 0.02
"""Shorter work on a frame counts as a pause only in a flood. A busy device that waits for its results would
otherwise seem to fall ever further behind."""
_NO_HELLO = "the first frame must have `hello`"
_NO_BACKGROUND = "`background` needs hello.push_when_unreachable"

_ACKNOWLEDGE_THROUGH_SEQ = ConnectDeviceRequest.ACKNOWLEDGE_THROUGH_SEQ_FIELD_NUMBER
_CALLS = ConnectDeviceRequest.CALLS_FIELD_NUMBER
_CALL_ID = ConnectDeviceRequest.Call.ID_FIELD_NUMBER
_CALL_METHOD = ConnectDeviceRequest.Call.METHOD_FIELD_NUMBER
_CALL_REQUEST = ConnectDeviceRequest.Call.REQUEST_FIELD_NUMBER


class Transport(Sink, Protocol):
    """A WebSocket or a gRPC stream."""

    @property
    def is_binary(self) -> bool: ...

    def token(self) -> str:
        """Returns the token in the request's headers, or "". Raises KvraftError."""
        ...

    async def read(self) -> bytes | None:
        """Returns the next frame, or None if the device sends no more. Raises ClientDisconnect, whose
        argument is true after a clean close, or the error of an unacceptable frame."""
        ...

    def offer_to(self, take: Callable[[bytes], bool]) -> None:
        """Lets the transport offer protobuf frames while `read` waits. It skips those that are taken."""
        ...

    def expect(self, call_id: int, method: Method) -> None:
        """Announces that a frame will have the response of a call."""
        ...

    async def close(self, error: DeviceError | None) -> None: ...


class Devices(NamedTuple):
    """What the connections of a gateway share."""

    shared: Shared
    meters: Meters
    backlog: Total


class Connection(Handle):
    """Its transport's task runs `run`. The methods that its cell's stream calls do not wait."""

    __slots__ = (
        "_acknowledged_seq",
        "_caller",
        "_caught_up_s",
        "_cells",
        "_control_s",
        "_delivered_seq",
        "_error",
        "_has_ephemeral_receipts",
        "_hello",
        "_is_background_unsent",
        "_lacks_receipts",
        "_last_call_id",
        "_meters",
        "_outbox",
        "_reading",
        "_reads",
        "_refresh",
        "_room",
        "_running_reads",
        "_shared",
        "_starter",
        "_time_offset_s",
        "_timeout_s",
        "_transport",
        "_wait_s",
        "_waiting",
        "_watched",
        "_writes",
    )

    _caller: Caller
    _reading: asyncio.Timeout
    """Interrupts the transport's task."""

    def __init__(self, devices: Devices, transport: Transport) -> None:
        super().__init__()
        self._shared, self._meters = devices.shared, devices.meters
        self._cells = devices.shared.cells
        self._timeout_s, self._wait_s = self._cells.timeout_s, self._cells.wait_s
        self._transport = transport
        self._outbox = Outbox(transport, devices.backlog, self._on_progress)
        self._hello = b""
        self._has_ephemeral_receipts = False
        self._is_background_unsent = False
        self._time_offset_s: float | None = None
        """The cluster's time minus the monotonic clock."""
        self._lacks_receipts = False
        """Whether ephemeral messages were lost since the device was last asked to synchronize."""
        self._watched = b""
        """The encoded presence subscription."""
        self._refresh = ""
        """A token that no node has confirmed yet."""
        self._last_call_id = self._delivered_seq = self._acknowledged_seq = 0
        self._reads: list[PendingCall] = []
        """Those that wait for their turn."""
        self._running_reads = 0
        self._writes: DeviceWrites | None = None
        """Set if the authorization hook applies. The first token decides that, not an unverified refresh."""
        self._waiting: CallQueue | None = None
        """The calls that wait for room, while there are any."""
        self._starter: asyncio.Task[None] | None = None
        self._control_s = self._caught_up_s = 0.0
        self._room: asyncio.Future[None] | None = None
        self._error: DeviceError | None = None

    # --- from the device ------------------------------------------------------------------------

    async def run(self) -> None:
        """Serves the connection until one side ends it."""
        is_broken = is_gone = False
        with ExitStack() as held:
            held.enter_context(self._shared.streams.open("devices")).add_done_callback(self._on_stop)
            try:
                async with asyncio.timeout(HELLO_S) as self._reading:
                    await self._read(held)
            except TimeoutError:
                late = f"no hello arrived within {HELLO_S:.0f} s"  # the network may have delayed it
                self._end(RequestError(Reason.INVALID_ARGUMENT, late, retry_after_ms=1_000))
            except (ClientDisconnect, OSError) as gone:
                is_gone, is_broken = True, gone.args[:1] != (True,)
            except Exception as error:  # noqa: BLE001 - `as_node` hides and logs unexpected errors
                self._end(error)
            finally:
                self.has_ended = True
                if self._starter is not None:
                    self._starter.cancel()
                self._cells.remove(self, is_broken=is_broken or self._outbox.has_failed)
            await self._close(is_gone=is_gone or self._outbox.has_failed)

    async def _read(self, held: ExitStack) -> None:
        frames = 0
        while not self.has_ended and (data := await self._transport.read()) is not None:
            read_s, arrived_s = time.monotonic(), self._arrival_s()
            frame, errors = await self._decode(data)
            if not frames:
                await self._begin(frame, held)
            if not self.has_ended:
                await self._on_frame(frame, errors, arrived_s)
            del data, frame, errors  # an idle connection must not keep them
            if not (frames := frames + 1) % _FRAMES_PER_TURN:
                await asyncio.sleep(0)
            now_s = time.monotonic()
            is_flood = self._waiting is not None and 2 * self._waiting.size_bytes > FRAME_BYTES_MAX
            if is_flood or now_s - read_s > _BRIEF_S:
                self._caught_up_s = now_s + min(now_s - arrived_s, self._timeout_s)
        if not frames:
            raise invalid(_NO_HELLO)
        # A gRPC client has half-closed.
        while self.calls or self._waiting or (self.is_new and not self.has_ended):
            await self._progress()

    async def _begin(self, first: ConnectDeviceRequest, held: ExitStack) -> None:
        if not first.HasField("hello"):
            raise invalid(_NO_HELLO)
        hello = first.hello
        self.token = hello.token or self._transport.token()
        self._caller = await self._shared.backend.caller(self.token, METHOD)
        self._shared.backend.headers(self.token)  # refuses to forward it in plaintext
        if (hook := self._shared.hook_for(self.token)) is not None:
            self._writes = DeviceWrites(hook, self._shared.backend, self._start, lambda: self._last_call_id)
        held.enter_context(self._caller.connected((hello.user_id, hello.device_id)))
        if not self.has_ended:
            self._reading.reschedule(None)
            self._on_hello(hello)
            first.ClearField("hello")
            self._transport.offer_to(self._take)

    async def _decode(self, data: bytes) -> tuple[ConnectDeviceRequest, Mapping[int, Exception]]:
        """Returns a frame, and the errors of its malformed calls by ID."""
        if self._transport.is_binary:
            return decode(ConnectDeviceRequest, data), {}
        if is_cheap_json(data):
            return json_frames.read_frame(data)
        return await off_loop(json_frames.read_frame, data)

    def _arrival_s(self) -> float:
        """Returns the earliest time at which the frame that was just read can have arrived.

        Frames wait unseen in socket buffers while this connection or the whole process does not read. After
        such a pause they are taken to be as old as the pause, and that age falls with the time spent reading.
        It is 0 at `caught_up_s`."""
        now_s = time.monotonic()
        age_s = max(0.0, self._caught_up_s - now_s, self._cells.caught_up_s - now_s)
        return min(now_s - age_s, self._cells.tick_due_s)

    def _on_hello(self, hello: ConnectDeviceRequest.Hello) -> None:
        hello.DiscardUnknownFields()
        hello.ClearField("token")
        hello.silent_messages = True  # for nodes of 0.9.0
        if hello.background and not hello.push_when_unreachable:
            raise invalid(_NO_BACKGROUND)
        if hello.split_frames and not self._transport.is_binary:
            raise invalid("hello.split_frames needs protobuf frames")
        try:
            self._caller.allowance.check_method("RemoveDevice")
        except PermissionDenied:
            hello.replace_idle_device = False
        self._outbox.splits_frames = hello.split_frames
        self._has_ephemeral_receipts = hello.ephemeral_read_receipts
        self._hello = hello.SerializeToString()
        if len(self._hello) > TRIVIAL_BYTES_MAX:
            raise invalid("the fields of `hello` are too long")
        self.user_id = hello.user_id or claimed_user(self.token)
        self._cells.add(self)

    def _take(self, frame: bytes) -> bool:
        """Handles a small frame with no more than an acknowledgement and one call, if that need not wait.
        This saves waking the task. Returns False, without any effect, for other frames."""
        if self.has_ended or len(frame) > self._shared.backend.policy.bytes_max(TRIVIAL_BYTES_MAX):
            return False
        reader = Reader(frame)
        call_id, method, request, arrived_s = 0, None, b"", 0.0
        through_seq = reader.integer(_ACKNOWLEDGE_THROUGH_SEQ)
        if outer := reader.enter(_CALLS):
            call_id = reader.integer(_CALL_ID)
            method = methods().get(reader.data(_CALL_METHOD))
            request = reader.data(_CALL_REQUEST)
            if not reader.leave(outer) or method is None:
                return False
            arrived_s = self._arrival_s()
            if method.can_wait or self._is_checked(method) or not self._may_start(arrived_s):
                return False
        if reader.at < reader.end:
            return False
        try:
            self._on_acknowledgement(through_seq)
            if method is not None:
                self._on_call_id(call_id)
                self._admit_now(call_id, method, request, arrived_s)
        except Exception as error:  # noqa: BLE001 - `as_node` hides and logs unexpected errors
            self.end(error)
        return True

    async def _on_frame(
        self, frame: ConnectDeviceRequest, errors: Mapping[int, Exception], arrived_s: float
    ) -> None:
        for field, value in frame.ListFields():
            if field.name == "calls":
                for call in value:
                    await self._on_call(Call(call.id, call.method, call.request, arrived_s), errors)
            elif field.name == "acknowledge_through_seq":
                self._on_acknowledgement(value)
            elif field.name == "ping":
                while self._outbox.is_behind:
                    await self._progress()
                self._emit_with_time(ConnectDeviceResponse(pong=value))
            elif field.name == "hello":
                raise invalid("only the first frame may have `hello`")
            else:
                await asyncio.sleep(self._control_s - time.monotonic())
                self._control_s = time.monotonic() + CONTROL_INTERVAL_S
                if field.name == "background":
                    self._on_background(value)
                elif field.name == "refresh_token":
                    await self._on_refresh(value)
                else:
                    await self._on_watch(value)

    def _on_background(self, is_background: bool) -> None:
        hello = ConnectDeviceRequest.Hello.FromString(self._hello)
        if not hello.push_when_unreachable:
            raise invalid(_NO_BACKGROUND)
        hello.background = is_background
        self._hello = hello.SerializeToString()
        self._is_background_unsent = not self.is_open
        self._command(background=is_background)

    def _on_acknowledgement(self, through_seq: int) -> None:
        if through_seq > self._delivered_seq:
            raise invalid(
                f"acknowledge_through_seq is {through_seq}, which was not delivered on this connection"
            )
        if through_seq > self._acknowledged_seq:
            self._acknowledged_seq = through_seq
            if self.is_open and self.cell is not None:
                self.cell.acknowledge(self.handle, through_seq)

    def _on_call_id(self, call_id: int) -> None:
        if call_id <= self._last_call_id:
            raise invalid(f"the call ID {call_id} is not greater than {self._last_call_id}")
        self._last_call_id = call_id

    def _has_room(self) -> bool:
        return len(self.calls) < DEVICE_CALLS_MAX and not self._outbox.is_behind

    def _may_start(self, arrived_s: float) -> bool:
        """Returns whether a new call can bypass the queue, which also refuses those that are late."""
        return self._waiting is None and self._has_room() and time.monotonic() < arrived_s + self._wait_s

    async def _on_call(self, call: Call, errors: Mapping[int, Exception]) -> None:
        """Starts a call, or lets it wait so that pings and acknowledgements behind it are still read."""
        self._on_call_id(call.call_id)
        if call.call_id in errors:
            while self._outbox.is_behind:
                await self._progress()
            await self._admit(call, errors[call.call_id])
        elif self._may_start(call.arrived_s):
            await self._admit(call, None)
        else:
            await self._defer(call)

    async def _defer(self, call: Call) -> None:
        """Queues a call. A full queue pauses the reading, at the longest until its calls expire."""
        while self._waiting is not None and not self._waiting.has_room_for(call):
            await self._progress()
        if self._waiting is None:
            self._waiting = CallQueue()
            self._starter = asyncio.create_task(self._start_waiting(self._waiting))
        self._waiting.append(call)

    async def _start_waiting(self, waiting: CallQueue) -> None:
        try:
            while waiting.calls:
                late_s = time.monotonic() - self._wait_s
                if late := waiting.take_late(late_s):
                    self._refuse_late(late)
                    await asyncio.sleep(0)
                elif self._has_room():
                    await self._admit(waiting.pop(), None)
                else:
                    await asyncio.wait((self._progress(),), timeout=waiting.calls[0].arrived_s - late_s)
                    continue
                self._on_progress()
            self._waiting = self._starter = None
        except Exception as error:  # noqa: BLE001 - `as_node` hides and logs unexpected errors
            self.end(error)

    def _refuse_late(self, calls: list[Call]) -> None:
        """Refuses calls in one frame. A flood could outpace one refusal per turn."""
        frame, error = ConnectDeviceResponse(), failures.device_error(failures.waited_too_long())
        for call in calls:
            name = call.method if call.method.encode() in methods() else ""
            self._meters.note(name, Reason.OVERLOADED.code, None)
            frame.results.add(id=call.call_id, error=error)
        self._emit(frame)

    async def _admit(self, call: Call, fault: Exception | None) -> None:
        name = ""
        try:
            method = method_named(call.method)
            self._caller.allowance.take(name := method.name)
            if fault is not None:
                raise fault
            checked = None
            if self._is_checked(method):
                while self.is_new and not self.has_ended:  # until a node has verified `user_id`
                    await self._progress()
                checked = decode(method.request, call.request)
            # Decoding a large request bounds what it will cost the node.
            is_decoded = checked is None and (len(call.request) > TRIVIAL_BYTES_MAX or method.can_wait)
            if is_decoded and is_long_poll(decode(method.request, call.request)):
                raise invalid("`wait` is not supported on a device's connection")
        except KvraftError as error:
            self._emit_error(call.call_id, name, failures.device_error(error))
            await asyncio.sleep(0)  # no other limit slows such calls down
            return
        if not self.has_ended:
            self._accept(call.call_id, method, call.request, call.arrived_s, checked)

    def _admit_now(self, call_id: int, method: Method, request: bytes, arrived_s: float) -> None:
        """Like `_admit`, for a call whose request need not be decoded."""
        try:
            self._caller.allowance.take(method.name)
        except KvraftError as error:
            self._emit_error(call_id, method.name, failures.device_error(error))
        else:
            self._accept(call_id, method, request, arrived_s, None)

    def _is_checked(self, method: Method) -> bool:
        """Returns whether the authorization hook decides on a method's calls."""
        return self._writes is not None and method.request in CHECKED

    def _accept(
        self, call_id: int, method: Method, request: bytes, arrived_s: float, checked: Message | None
    ) -> None:
        pending = PendingCall(self, call_id, method, request, arrived_s)
        self.calls[call_id] = pending
        if not method.operation.changes_state:
            pending.is_held, pending.deadline_s = True, arrived_s + self._wait_s
            self._cells.calls[pending] = None
            self._reads.append(pending)
            self._start_reads()
        elif self._writes is not None:
            pending.deadline_s = arrived_s + self._timeout_s
            self._writes.submit(pending, checked)
        else:
            self._start(pending)

    def _start(self, call: PendingCall) -> None:
        if not self.has_ended:
            call.is_held, call.deadline_s = False, call.arrived_s + self._timeout_s
            self._cells.calls[call] = None
            if self.cell is not None:
                self.cell.submit(call)

    def _start_reads(self) -> None:
        """Sends the reads whose turn it is. Few run at a time, which bounds the backlog."""
        while self._reads and self._running_reads < DEVICE_READS_MAX and not self._outbox.is_behind:
            self._running_reads += 1
            self._start(self._reads.pop(0))

    async def _on_refresh(self, token: str) -> None:
        self._caller.allowance.take(METHOD)
        self._shared.backend.headers(token)  # validates it
        while (self._refresh or self.is_new) and not self.has_ended:
            await self._progress()
        self.token = self._refresh = token
        self._command(refresh_token=token)

    async def _on_watch(self, subscription: ConnectDeviceRequest.Subscription) -> None:
        subscription.DiscardUnknownFields()
        try:
            self._caller.allowance.take("WatchPresence")
            request_limits.check(subscription)
            if subscription.ByteSize() > 64 << 10:
                raise invalid("the user IDs of watch_presence may have at most 64 bytes each")
        except (KvraftError, RequestError) as error:
            subscription.Clear()
            self._emit(ConnectDeviceResponse(presence_error=failures.device_error(error)))
        self._watched = subscription.SerializeToString()
        self._command(watch_presence=subscription)

    def _command(self, **command: Any) -> None:
        """Sends a command if the handle is open. Otherwise `on_opened` catches up."""
        if self.is_open and self.cell is not None:
            self.cell.command(self.handle, **command)

    def _progress(self) -> asyncio.Future[None]:
        """Returns a future that completes at the next `_on_progress`."""
        if self._room is None:
            self._room = asyncio.get_running_loop().create_future()
        return self._room

    def _on_progress(self) -> None:
        if self._outbox.has_failed:
            self.end(RequestError.of(Reason.CONNECTION_LOST))
        self._start_reads()
        if self._lacks_receipts:
            self._note_ephemeral_loss()
        if self._room is not None:
            room, self._room = self._room, None
            if not room.done():
                room.set_result(None)

    def _note_ephemeral_loss(self) -> None:
        """Asks a device whose read receipts are ephemeral to synchronize, as soon as it keeps up."""
        if self._has_ephemeral_receipts:
            self._lacks_receipts = self._outbox.is_behind
            if not self._lacks_receipts:
                self._request_synchronization()

    def _request_synchronization(self) -> None:
        self._lacks_receipts = False
        self._emit(ConnectDeviceResponse(deliveries=[request_to_synchronize(self.user_id, account=True)]))

    # --- from its cell --------------------------------------------------------------------------

    def open_command(self) -> MultiplexRequest.Open:
        command = MultiplexRequest.Open(is_resumed=not self.is_new, delivered_through_seq=self._delivered_seq)
        command.hello.MergeFromString(self._hello)
        command.hello.token = self.token
        command.hello.stay_removed = True  # for nodes of 0.9.0
        if not self.is_new:
            command.hello.processed_through_seq = self._acknowledged_seq
        with suppress(PermissionDenied):
            self._caller.allowance.check_method("RegisterDevice")
            command.may_register = True
        return command

    def on_opened(self, ready: ConnectDeviceResponse.Ready, time_ms: int) -> None:
        self._time_offset_s = time_ms / 1_000 - time.monotonic() if time_ms else None
        if self.is_new:
            self.user_id = ready.user_id
            self._delivered_seq = self._acknowledged_seq = ready.processed_through_seq
            hello = ConnectDeviceRequest.Hello.FromString(self._hello)
            hello.user_id, hello.device_id = ready.user_id, ready.device_id
            hello.device_revision, hello.registration_id = ready.device_revision, ready.registration_id
            self._hello = hello.SerializeToString()
            self._emit_with_time(ConnectDeviceResponse(ready=ready))
            self._on_progress()
        else:
            self._note_ephemeral_loss()
        # What the device has sent since the open command was made:
        if self._acknowledged_seq > ready.processed_through_seq:
            self._command(acknowledge_through_seq=self._acknowledged_seq)
        if self._refresh:
            self._command(refresh_token=self._refresh)
        if self._is_background_unsent:
            self._on_background(ConnectDeviceRequest.Hello.FromString(self._hello).background)
        if self._watched:
            self._command(watch_presence=ConnectDeviceRequest.Subscription.FromString(self._watched))

    def on_response(self, call_id: int, frame: bytes) -> None:
        call = self.calls.get(call_id)
        if call is not None:
            if self._lacks_receipts and call.method.name == "Synchronize":
                self._request_synchronization()  # first, or the device would keep an advanced cursor
            self._transport.expect(call_id, call.method)
            self._meters.note(call.method.name, "OK", time.monotonic() - call.arrived_s)
            self._relay(_amended(call, frame) if call.refusals or call.is_in_doubt else frame)
            self._forget(call)

    def on_delivery(self, seq: int, frame: bytes) -> None:
        if seq:
            self._delivered_seq = seq
        if seq or not self._outbox.is_behind:
            self._relay(frame)
        else:
            self._note_ephemeral_loss()

    def on_event(self, kind: str | None, event: MultiplexResponse.Event) -> None:
        if kind == "failed":
            self._on_failed(event.failed)
        elif kind == "refreshed":
            self._refresh = ""
            self._emit(ConnectDeviceResponse(refreshed=event.refreshed))
            self._on_progress()
        elif kind == "presence_status":
            error = failures.from_node(event.presence_status, "WatchPresence", writes=False)
            self._emit(ConnectDeviceResponse(presence_error=failures.device_error(error)))
        elif event.frame:
            self._relay(event.frame)

    def _on_failed(self, failure: MultiplexResponse.Failure) -> None:
        if (call := self.calls.get(failure.id)) is not None:
            method, call.is_sent = call.method, False
            error = failures.from_node(failure.status, method.name, writes=method.operation.changes_state)
            if error.reason == Reason.OVERLOADED.name and self.cell is not None:
                self.cell.release(call, is_completed=False)  # a refusal must not raise the limit
            if failure.is_interrupted:
                call.is_in_doubt |= error.applied != "no"
            elif (
                call.refusals
                and (refusal := refused_sends.error_for(call.refusals.get(0), error)) is not error
            ):
                call.is_in_doubt = False  # every attempt was undeliverable
                self.on_failure(call, refusal)
            else:
                self.on_failure(call, error)

    def _relay(self, frame: bytes) -> None:
        if not self.has_ended and not self._outbox.put(frame):
            self._outbox.clear()
            self.end(RequestError(Reason.SLOW_READER, "the device did not read its frames; reconnect"), True)

    def on_failure(self, call: PendingCall, error: Exception) -> None:
        result = failures.device_error(error, is_in_doubt=call.may_be_applied)
        self._forget(call)
        self._emit_error(call.call_id, call.method.name, result)

    def _forget(self, call: PendingCall) -> None:
        del self.calls[call.call_id]
        self._cells.calls.pop(call, None)
        if call.slot is not None and self.cell is not None:
            self.cell.release(call)
        if call in self._reads:
            self._reads.remove(call)
        elif not call.method.operation.changes_state:
            self._running_reads -= 1
        if self._room is not None or self._reads:
            self._on_progress()

    def _emit_error(self, call_id: int, method: str, error: DeviceError) -> None:
        self._meters.note(method, Reason[error.reason].code, None)
        self._emit(ConnectDeviceResponse(results=[ConnectDeviceResponse.Result(id=call_id, error=error)]))

    def _emit_with_time(self, frame: ConnectDeviceResponse) -> None:
        if self._time_offset_s is not None:
            frame.server_time.FromMilliseconds(round((time.monotonic() + self._time_offset_s) * 1_000))
        self._emit(frame)

    def _emit(self, frame: ConnectDeviceResponse) -> None:
        self._relay(frame.SerializeToString())

    # --- ending ---------------------------------------------------------------------------------

    def _on_stop(self, _: object) -> None:
        self.end(stopping())

    def end(self, error: Exception, is_in_doubt: bool = False) -> None:
        """Closes the connection with an error. `is_in_doubt`: results were dropped."""
        if not self.has_ended:
            self._end(error, is_in_doubt)
            with suppress(RuntimeError):  # the hello's timeout is expiring
                self._reading.reschedule(0)

    def _end(self, error: Exception, is_in_doubt: bool = False) -> None:
        if not self.has_ended:
            self.has_ended = True
            is_in_doubt = is_in_doubt or any(call.may_be_applied for call in self.calls.values())
            self._error = failures.device_error(error, is_in_doubt=is_in_doubt)

    async def _close(self, *, is_gone: bool) -> None:
        outbox, error = self._outbox, self._error
        self._meters.note(METHOD, "OK" if error is None else Reason[error.reason].code, None)
        try:
            if not is_gone:
                if error is not None:
                    outbox.put(ConnectDeviceResponse(close=error).SerializeToString())
                async with asyncio.timeout(CLOSE_S):
                    await outbox.drain()
                    await self._transport.close(error)
        except (TimeoutError, OSError, RuntimeError):
            pass
        finally:
            outbox.close()


def _amended(call: PendingCall, encoded_frame: bytes) -> bytes:
    """Returns the frame of a call's response, with what only the gateway knows about the errors of a batch:
    an earlier attempt, and the hook's refusals."""
    frame = ConnectDeviceResponse.FromString(encoded_frame)
    (result,) = frame.results
    response = call.method.response.FromString(result.response)
    if call.is_in_doubt:
        doubt_results(response)
    refused_sends.report_in_batch(call.refusals or {}, response)
    result.response = response.SerializeToString()
    return frame.SerializeToString()
