"""GatewayService: the stream on which a gateway carries its devices to this cell's leader.

The gateway is not trusted. It acts only for the tokens that it presents, and a stream without devices is
closed. A stream ends when this node stops leading, after its writes have finished or `DRAIN_S`.
"""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from itertools import islice

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import MULTIPLEX_COMMANDS_MAX, MULTIPLEX_OPENING_MAX
from kvraft.api.reasons import Reason
from kvraft.node.connection_limits import CONNECTION
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.rpc.admission import sending
from kvraft.rpc.admission.calls import CALL, DRAIN_S
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.rules import STEP_BYTES_MAX, invalid
from kvraft.rpc.devices import presence, reachability, sessions
from kvraft.rpc.devices.calls import DeviceCalls
from kvraft.rpc.devices.device import Device
from kvraft.rpc.devices.gateways import Gateway
from kvraft.rpc.devices.host import DeviceHost
from kvraft.rpc.devices.output import Event, Output
from kvraft.rpc.devices.reader import Reader
from kvraft.v1.gateway_pb2 import MultiplexRequest
from kvraft.wire.status import encode_status

KEY_BYTES = 32
SILENCE_S = 10.0
"""A stream is closed if its gateway has sent nothing, or has had no open device, for this long."""
HEARTBEAT_S = 1.0
_TICK_S = 0.25
_END_WORK = 20
"""The cost of ending a connection (`kvraft.node.pacing`)."""


class DeviceServicer:
    """Refuses devices that connect to a node."""

    async def ConnectDevice(self, requests: AsyncIterator[object], _context: Context) -> None:
        await anext(requests, None)
        raise RequestError(Reason.UNIMPLEMENTED, "devices connect to `kvraft gateway`, not to a node")


class GatewayServicer:
    """Serves the gateways of one node."""

    def __init__(self, host: DeviceHost) -> None:
        self._host = host
        self._calls = DeviceCalls(host)
        self._turns = ReadTurns(host.node.cells.now_s)
        self._gateways: dict[int, Gateway] = {}
        """By lease ID."""

    async def Multiplex(self, requests: AsyncIterator[MultiplexRequest], context: Context) -> None:
        """Serves one gateway stream. Streams with the same key share a lease, which is renewed while one is
        open."""
        node = self._host.node
        try:
            async with asyncio.timeout(SILENCE_S):
                first = await anext(requests, None)
        except TimeoutError:
            first = None
        if first is None or len(first.gateway_key) != KEY_BYTES:
            raise invalid("gateway_key", f"must have {KEY_BYTES} bytes in the first request")
        if node.is_stopping or not node.knows_all_committed:
            raise RequestError.of(Reason.NOT_LEADER)
        lease_id = sessions.lease_of(first.gateway_key)
        gateway = self._gateways.setdefault(lease_id, Gateway(node, lease_id))
        gateway.streams += 1
        try:
            await _Stream(self._host, self._calls, gateway, self._turns).serve(first, requests, context)
        finally:
            gateway.streams -= 1
            if not gateway.streams:
                self._gateways.pop(lease_id).stop()


class _Stream:
    """One Multiplex call. Implements `device.Carrier`."""

    def __init__(self, host: DeviceHost, calls: DeviceCalls, gateway: Gateway, turns: ReadTurns) -> None:
        self.host = host
        self.output = Output()
        self.connection = CONNECTION.get()
        self.lease_id = gateway.lease_id
        self._calls = calls
        self._gateway = gateway
        self._turns = turns
        self._number = next(gateway.stream_numbers)
        self._devices: dict[int, Device] = {}
        self._due: dict[Device, None] = {}
        """The devices whose delivery streams have events."""
        self._opening: set[asyncio.Task[None]] = set()
        self._silent_ticks = self._unused_ticks = 0
        self._needs_heartbeat = True
        self._is_deposed = False

    async def serve(
        self, first: MultiplexRequest, requests: AsyncIterator[MultiplexRequest], context: Context
    ) -> None:
        """Serves until the gateway leaves. Raises RequestError."""
        tasks = [
            asyncio.create_task(each)
            for each in (self._read(first, requests), self._monitor(), self._check_devices())
        ]
        for task in tasks:
            task.add_done_callback(lambda _: self.output.is_due.set())
        try:
            while not any(task.done() for task in tasks):
                self.output.is_due.clear()
                await self._send(context)
                if self._is_deposed and not self._devices and not self.output.size_bytes:
                    raise RequestError.of(Reason.NOT_LEADER)
                await self.output.is_due.wait()
            for task in tasks:
                if task.done():
                    task.result()
        finally:
            for task in tasks:
                task.cancel()
            self.host.node.pacer.for_each(self._devices.values(), Device.abandon, _END_WORK)
            self.output.discard()
            await asyncio.gather(*tasks, return_exceptions=True)

    # --- events ---------------------------------------------------------------------------------

    def mark(self, device: Device) -> None:
        """Schedules a device whose delivery stream has events. `_due` is a dict to keep their order."""
        if not self._due:  # otherwise `_send` is due already, or will make itself due
            self.output.is_due.set()
        self._due[device] = None

    async def _send(self, context: Context) -> None:
        """Sends one response, and makes the next one due if there is more."""
        await self._turns.take()
        output, due, validity = self.output, self._due, self.host.authority.validity()
        for device in list(islice(due, MULTIPLEX_COMMANDS_MAX)):
            if output.is_full:
                break
            device.drain(validity)
            due.pop(device, None)
            if not self._turns.has_time():
                break
        # Draining has set the event, for output that is sent below.
        output.is_due.clear()
        if output.size_bytes or self._needs_heartbeat:
            self._needs_heartbeat = False
            await sending.write(context, output.take(self.host.node.now_ms()), sending.READER_TIMEOUT_S)
            output.note_sent()
        if due or output.size_bytes:
            output.is_due.set()

    # --- commands -------------------------------------------------------------------------------

    async def _read(
        self, request: MultiplexRequest | None, requests: AsyncIterator[MultiplexRequest]
    ) -> None:
        """Executes the gateway's commands, and proposes the writes of each request together. It stops reading
        while the output is full, which applies backpressure to the gateway."""
        while request is not None:
            self._silent_ticks = 0
            stream_call, validity = CALL.get(), self.host.authority.validity()
            is_large, step_bytes = request.ByteSize() > STEP_BYTES_MAX, 0
            for command in request.commands:
                self._execute(command, validity)
                if is_large and (step_bytes := step_bytes + command.ByteSize()) > STEP_BYTES_MAX:
                    CALL.set(stream_call)
                    self._calls.submit()
                    await asyncio.sleep(0)
                    validity, step_bytes = self.host.authority.validity(), 0
            # `_execute` has switched to each device's call.
            CALL.set(stream_call)
            self._calls.submit()
            # The request would otherwise stay in memory while the stream is idle.
            del request
            await asyncio.sleep(0)
            await self.output.until_room()
            request = await anext(requests, None)

    def _execute(self, command: MultiplexRequest.Command, validity: tuple[int, int]) -> None:
        """Executes one command with its device's permissions. An error ends only that device's connection."""
        kind, device = command.WhichOneof("command"), self._devices.get(command.handle)
        if kind == "open":
            self._open(command.handle, command.open)
        elif device is None:
            # The handle has closed while the command was in transit.
            return
        elif kind == "close":
            device.end(RequestError.of(Reason.SESSION_CLOSED), is_broken=command.close.is_broken)
        elif device.is_open:
            CALL.set(device.call)
            try:
                if device.call.is_lapsed_at(validity):
                    raise device.call.lapse_error()
                if kind == "call":
                    self._calls.execute(device, command.call, command.sent_ms, command.timeout_ms)
                elif kind == "acknowledge_through_seq":
                    device.on_acknowledgement(command.acknowledge_through_seq)
                elif kind == "refresh_token":
                    device.refresh(command.refresh_token)
                elif kind == "background":
                    device.set_background(command.background)
                elif kind == "watch_presence":
                    presence.watch(device, command.watch_presence.user_ids)
            except Exception as error:  # noqa: BLE001 - closes this connection only
                device.end(device.error_of(error))

    def _open(self, handle: int, request: MultiplexRequest.Open) -> None:
        """Opens a handle, unless this node has lost its leadership or too many handles are being opened."""
        if handle in self._devices:
            raise invalid("handle", "is already open")
        refusal = None
        earlier = self._gateway.devices.get(handle)
        if earlier is not None and isinstance(other := earlier.carrier, _Stream):
            # Of two streams with one handle, the gateway has left the older. After a partition, its delayed
            # commands must not take handles back. Streams that share no handle may both be in use.
            (self if self._number < other._number else other).depose()
        if self._is_deposed:
            refusal = RequestError.of(Reason.NOT_LEADER)
        elif len(self._opening) >= 2 * MULTIPLEX_OPENING_MAX:
            refusal = errors.overloaded("too many devices are connecting")
        if refusal is not None:
            self.output.event(Event(handle=handle, closed_status=encode_status(refusal)))
            return
        if earlier is not None:
            # The gateway has moved the handle here from a stream whose end this node has not noticed yet.
            earlier.abandon()
        device = (Reader if request.is_reader else Device)(self, handle, request.hello.token)
        self._devices[handle] = self._gateway.devices[handle] = device
        task = device.open(request)
        self._opening.add(task)
        task.add_done_callback(self._opening.discard)

    def depose(self) -> None:
        """Refuses further handles, and ends the stream soon."""
        self._is_deposed = True

    def forget(self, device: Device, *, closes_session: bool) -> None:
        """Drops a device whose connection has ended, unless a newer connection has taken its handle."""
        self._due.pop(device, None)
        if self._devices.get(device.handle) is device:
            del self._devices[device.handle], self._gateway.devices[device.handle]
            self._is_deposed = self._is_deposed or not self.host.node.knows_all_committed
            if closes_session:
                self._gateway.close_session(device.user_id, device.device_id, device.epoch)

    # --- time -----------------------------------------------------------------------------------

    async def _check_devices(self) -> None:
        """Checks the reachability of all devices periodically. With `Pacer.for_each`, a round could begin
        before the last has ended, and take a device for stalled after less than `CHECK_S`."""
        while True:
            await asyncio.sleep(reachability.CHECK_S)
            for position, device in enumerate(list(self._devices.values()), 1):
                try:
                    device.check_reachability()
                except Exception as error:  # noqa: BLE001 - closes this connection only
                    device.end(device.error_of(error))
                if not position % MULTIPLEX_COMMANDS_MAX:
                    await asyncio.sleep(0)

    async def _monitor(self) -> None:
        """Sends heartbeats, and raises RequestError when the stream is silent or unused, or leadership is
        lost. It counts ticks instead of reading a clock, so that a pause of this node is not taken for
        silence."""
        node, ticks = self.host.node, 0
        while not self._is_deposed and node.knows_all_committed and not node.is_stopping:
            await asyncio.sleep(_TICK_S)
            ticks += 1
            # While the output is full the stream is not read, so silence is not the gateway's fault.
            self._silent_ticks += not self.output.is_full
            self._unused_ticks += 1
            if any(device.is_open for device in self._devices.values()):
                self._unused_ticks = 0
                self._gateway.start()
            if max(self._silent_ticks, self._unused_ticks) * _TICK_S > SILENCE_S:
                raise RequestError.of(Reason.CONNECTION_LOST, "the stream was silent or had no devices")
            if not ticks % round(HEARTBEAT_S / _TICK_S / 2):
                self._needs_heartbeat = True
                self.output.is_due.set()
        self._is_deposed = True
        node.pacer.for_each(self._devices.values(), _end_as_deposed, _END_WORK)
        self.output.is_due.set()
        # Gives the writes in flight time to finish. `serve` ends the stream earlier if all devices have
        # closed.
        await asyncio.sleep(DRAIN_S)
        raise RequestError.of(Reason.NOT_LEADER)


def _end_as_deposed(device: Device) -> None:
    device.end(RequestError.of(Reason.NOT_LEADER))
