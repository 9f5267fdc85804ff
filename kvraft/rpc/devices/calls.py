"""Executes the calls of devices.

A write that is one command is proposed without a task, with the permissions that its device already has.
Every other call enters the gate as if gRPC had brought it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from google.protobuf import message_factory
from google.protobuf.message import DecodeError

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation, operations
from kvraft.api.reasons import Reason
from kvraft.machine.protowire import Writer
from kvraft.machine.results import Answer
from kvraft.node.cells.parts import ListOptions, Order
from kvraft.node.estimate import estimate
from kvraft.node.proposals import HEAVY_WORK_MIN
from kvraft.node.serving import COMMAND_OVERHEAD_BYTES
from kvraft.rpc import gate
from kvraft.rpc.batched_writes import encode_response
from kvraft.rpc.carried import CarriedCall
from kvraft.rpc.devices.device import Device
from kvraft.rpc.devices.host import DeviceHost
from kvraft.rpc.devices.output import Event
from kvraft.rpc.meters import SUCCEEDED, CallMeter, Running
from kvraft.rpc.registry import client_services
from kvraft.rpc.rules import Write, invalid
from kvraft.rpc.writes import TRANSLATIONS, needs_no_task
from kvraft.v1 import message_pb2
from kvraft.v1.device_pb2 import ConnectDeviceRequest
from kvraft.wire.status import encode_status, from_status


class _Method(NamedTuple):
    path: str
    operation: Operation
    meter: CallMeter
    decode: Callable[[bytes], Any]
    to_command: Callable[[Any], Write] | None
    """None if it needs a task."""


class _Writes:
    """The writes that one device has in flight."""

    __slots__ = ("count", "is_heavy", "options")

    def __init__(self) -> None:
        self.count = 0
        self.is_heavy = False
        """Expensive commands have a queue of their own, which later ones must join to stay behind them."""
        self.options = ListOptions(order=Order())


class _Write(NamedTuple):
    device: Device
    call_id: int
    method: _Method
    request: Any
    size_bytes: int
    running: Running


class DeviceCalls:
    """Serves all devices of one node."""

    def __init__(self, host: DeviceHost) -> None:
        self._host = host
        self._node = host.node
        self._methods: dict[str, _Method] = {}
        self._writes: dict[Device, _Writes] = {}
        self._accepted: list[Callable[[], None]] = []
        self._writer = Writer()
        for service in client_services():
            for method in service.methods:
                if method.client_streaming or method.server_streaming:
                    continue
                request = message_factory.GetMessageClass(method.input_type)
                has_handler = hasattr(host.servicers.get(service.name), method.name)
                is_direct = needs_no_task(request, has_handler=has_handler)
                self._methods[method.name] = _Method(
                    f"/{service.full_name}/{method.name}",
                    operations()[request],
                    host.gate.calls.meters.calls[method.name],
                    request.FromString,
                    TRANSLATIONS[request].to_command if is_direct else None,
                )

    def execute(self, device: Device, call: ConnectDeviceRequest.Call) -> None:
        """Starts a call of an open device. `submit` must follow."""
        method = self._methods.get(call.method)
        if method is None or not call.id:
            self._fail(device, call.id, invalid("method", "is not a unary RPC, or the call has no ID"))
            return
        encoded = call.request
        if method.to_command is not None:
            with suppress(DecodeError):  # the gate reports it
                request = method.decode(encoded)
                is_send = type(request) is message_pb2.SendMessageRequest
                if is_send and not request.message.sender_device_id:
                    _name_sender(request.message, device)
                if not (is_send and request.ephemeral):
                    self._accept(device, call.id, method, request)
                    return
                encoded = request.SerializeToString()
        work = self._in_task(device, call.id, method.path, CarriedCall(device.call.context, encoded))
        if method.operation.changes_state:
            device.unfinished += 1
            device.spawn(work).add_done_callback(lambda _: device.finish())
        else:
            device.run_while_open(call.id, work)

    def submit(self) -> None:
        """Has the accepted writes proposed in the node's next turn."""
        if self._accepted:
            self._node.collect(self._propose, arrived=len(self._accepted), callers=len(self._writes))

    async def _in_task(self, device: Device, call_id: int, path: str, context: CarriedCall) -> None:
        output = device.carrier.output
        await context.run(self._host.gate.unary(path))
        if context.has_failed:
            self._fail(device, call_id, from_status(context.result))
        else:
            output.response(device.handle, call_id, context.result)
            await output.until_room()  # the gate accounts for the response until this task ends

    def _accept(self, device: Device, call_id: int, method: _Method, request: Any) -> None:
        node, call, meter = self._node, device.call, method.meter
        meter.under_way += 1
        running = Running(time.perf_counter(), None)
        try:
            gate.admit(method.operation, request, call)
            assert method.to_command is not None
            command, grows_state, work = method.to_command(request)
            work = work or estimate(node.state, command)
            size_bytes = len(command) + COMMAND_OVERHEAD_BYTES
            if not node.pending_bytes.take(call.connection, size_bytes):
                raise errors.overloaded(
                    node.pending_bytes.refusal(call.connection, "bytes of pending commands")
                )
        except Exception as error:  # noqa: BLE001 - becomes the result of this call
            meter.end(self._fail(device, call_id, error), running)
            return
        if (writes := self._writes.get(device)) is None:
            writes = self._writes[device] = _Writes()
        writes.count += 1
        writes.is_heavy = writes.is_heavy or work >= HEAVY_WORK_MIN
        device.unfinished += 1
        write = _Write(device, call_id, method, request, size_bytes, running)
        self._accepted.append(
            partial(
                node.propose,
                command,
                caller=call.caller,
                grows_state=grows_state,
                work=max(work, HEAVY_WORK_MIN) if writes.is_heavy else work,
                traces=(),
                options=writes.options,
                on_outcome=partial(self._on_outcome, write),
            )
        )

    def _propose(self) -> None:
        accepted, self._accepted = self._accepted, []
        for propose in accepted:
            propose()

    def _on_outcome(self, write: _Write, outcome: Answer | RequestError, _stages: Mapping[str, int]) -> None:
        device, call_id, method, request, size_bytes, running = write
        self._node.pending_bytes.give_back(device.call.connection, size_bytes)
        writes = self._writes[device]
        writes.count -= 1
        if not writes.count:
            del self._writes[device]
        if isinstance(outcome, RequestError):
            ended = self._fail(device, call_id, outcome)
        else:
            try:
                response = encode_response(request, outcome, self._host.headers.encoded(), self._writer)
            except Exception as error:  # noqa: BLE001 - becomes the result of this call
                self._writer.take()
                ended = self._fail(device, call_id, error)
            else:
                device.carrier.output.response(device.handle, call_id, response)
                ended = SUCCEEDED
        method.meter.end(ended, running)
        device.finish()

    def _fail(self, device: Device, call_id: int, error: Exception) -> str:
        """Reports a failed call. Returns the name of its reason."""
        node, failure = self._node, device.error_of(error)
        if failure.applied == "no" and device.call.is_lapsed():  # an error may disclose state too
            device.end(device.call.lapse_error())
            return failure.reason.name
        is_deposed = node.is_stopping or not node.knows_all_committed
        is_interrupted = is_deposed and failure.reason.action in ("repeat", "repeat elsewhere")
        failed = {"id": call_id, "status": encode_status(failure), "is_interrupted": is_interrupted}
        device.carrier.output.event(Event(handle=device.handle, failed=failed))
        if is_interrupted:
            device.end(RequestError.of(Reason.NOT_LEADER))
        return failure.reason.name


def _name_sender(message: message_pb2.Message, device: Device) -> None:
    """Makes the connection's device the sending one, which receives no copy of its own message."""
    if message.sender_id in ("", device.user_id):
        message.sender_id, message.sender_device_id = device.user_id, device.device_id
