"""Executes the calls of devices.

A write that is one command, and a `Synchronize` that only advances its cursor, are served without a task,
with the permissions that their device already has. Every other call enters the gate as if gRPC had sent it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextvars import Context
from typing import Any, NamedTuple, cast

from google.protobuf import message_factory

from kvraft.api.errors import RequestError, overloaded
from kvraft.api.operations import Operation, operations
from kvraft.api.reasons import Reason
from kvraft.api.request_limits import parser
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import receipt_options
from kvraft.node.admission.submissions import NEXT_TURN, Stages
from kvraft.node.cells.parts import ListOptions, Order, Outcome
from kvraft.node.connection_limits import CONNECTION
from kvraft.node.writes.overload import Cause
from kvraft.node.writes.stages import STAGES, TRACES
from kvraft.node.writes.waiter import NO_DEADLINE_MS
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import set_deadline
from kvraft.rpc.admission.embedded_call import EmbeddedCall
from kvraft.rpc.commands.direct_writes import DirectWrite
from kvraft.rpc.commands.writes import needs_no_task
from kvraft.rpc.core.meters import CANCELLED, SUCCEEDED, CallMeter, Running
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.devices import own_writes
from kvraft.rpc.devices.device import Device
from kvraft.rpc.devices.host import DeviceHost
from kvraft.rpc.devices.output import Event
from kvraft.rpc.registry import client_services
from kvraft.rpc.users.history.history_service import HistoryServicer
from kvraft.v1 import history_pb2, message_pb2
from kvraft.v1.device_pb2 import ConnectDeviceRequest
from kvraft.wire.status import encode_status, from_status

_SYNCHRONIZE = operations()[history_pb2.SynchronizeRequest]


class _Method(NamedTuple):
    path: str
    operation: Operation
    meter: CallMeter
    decode: Callable[[bytes], Any]
    is_direct: bool
    """Whether it is one log command that is proposed in callbacks, without a task."""


class _Writes:
    """The writes that one device has in flight."""

    __slots__ = ("count", "is_interrupted", "options")

    def __init__(self) -> None:
        self.count = 0
        self.is_interrupted = False
        """Whether the gateway may retry one of them, which those not yet proposed must not overtake."""
        self.options = ListOptions(Order())


class _Write(DirectWrite):
    __slots__ = ("_meter", "_running", "_variables", "call_id", "device", "siblings")

    def begin(self, device: Device, call_id: int, meter: CallMeter) -> None:
        """Starts the call's metrics. A `Context` is costly, so only a call that may be traced gets one
        here."""
        self.device, self.call_id, self._meter = device, call_id, meter
        self._variables = None if device.call.meters.tracer is None else Context()
        if self._variables is None:
            # `tuple` supplies the trace parents: a device's call has none.
            self._running = meter.begin(tuple)
        else:
            self._running = self._variables.run(meter.begin, tuple)
            self.traces = self._variables.get(TRACES, ())

    def join(self, siblings: _Writes) -> None:
        """Orders it behind its device's other writes."""
        self.siblings, self.options = siblings, siblings.options
        siblings.count += 1

    def is_cancelled(self) -> bool:
        return self.siblings.is_interrupted or self.device.is_abandoned

    def end(self, outcome: str, stages: Stages) -> None:
        """Records the call's metrics. The slow call log and traces read context variables, which are set only
        if one of them needs them."""
        took_s = time.perf_counter() - (self._running.began_s or 0)
        if self._variables is None and took_s < self.device.call.meters.slow_s:
            self._meter.end(outcome, self._running)
            return
        variables = Context() if self._variables is None else self._variables
        variables.run(STAGES.set, stages)
        variables.run(CONNECTION.set, self.connection)
        variables.run(self._meter.end, outcome, self._running)


class DeviceCalls:
    """Serves all devices of one node."""

    def __init__(self, host: DeviceHost) -> None:
        self._host = host
        self._node = host.node
        self._history = cast(HistoryServicer, host.servicers["HistoryService"])
        self._methods: dict[str, _Method] = {}
        self._writes: dict[Device, _Writes] = {}
        for service in client_services():
            for method in service.methods:
                if method.client_streaming or method.server_streaming:
                    continue
                request = message_factory.GetMessageClass(method.input_type)
                has_handler = hasattr(host.servicers.get(service.name), method.name)
                self._methods[method.name] = _Method(
                    f"/{service.full_name}/{method.name}",
                    operations()[request],
                    host.gate.calls.meters.calls[method.name],
                    parser(request),
                    needs_no_task(request, has_handler=has_handler),
                )

    def execute(self, device: Device, call: ConnectDeviceRequest.Call, sent_ms: int, timeout_ms: int) -> None:
        """Starts a call of an open device. `submit` must follow."""
        method, call_id, encoded = self._methods.get(call.method), call.id, call.request
        if method is None or not call_id:
            self._fail(device, call_id, invalid("method", "is not a unary RPC, or the call has no ID"))
            return
        now_ms = self._node.now_ms()
        deadline_ms = min(sent_ms or now_ms, now_ms) + timeout_ms if timeout_ms else NO_DEADLINE_MS
        if deadline_ms <= now_ms:
            self._node.overload.count(Cause.DEADLINE, method.operation.changes_state)
            self._fail(device, call_id, overloaded("the call timed out before the node read it"))
            return
        if method.operation is _SYNCHRONIZE and self._advance(device, call_id, method, encoded):
            return
        try:
            request = method.decode(encoded) if method.is_direct else None
        except RequestError:  # the gate reports it
            request = None
        if type(request) is message_pb2.SendMessageRequest:
            _name_sender(request.message, device)
            if request.message.group_id and request.message.request_receipt and request.keep_history:
                user = self._node.state.get(keys.user_key(request.message.sender_id))
                request.first_receipt_only |= user is not None and receipt_options(user)[2]
            if request.ephemeral:
                # An ephemeral message is no log command, so its handler serves it, with the sender filled in.
                encoded = request.SerializeToString()
                request = None
        if request is not None:
            self._accept(device, call_id, method, request, deadline_ms)
            return
        work = self._in_task(
            device, call_id, method.path, EmbeddedCall(device.call.context, encoded), deadline_ms
        )
        # A write must finish, so that the gateway learns its outcome. A read can be cancelled and repeated.
        if method.operation.changes_state:
            device.unfinished += 1
            device.spawn(work).add_done_callback(lambda _: device.finish())
        else:
            device.run_while_open(call_id, work)

    def submit(self) -> None:
        """Has the accepted writes proposed in the node's next turn."""
        self._node.submissions.schedule(len(self._writes))

    def _advance(self, device: Device, call_id: int, method: _Method, encoded: bytes) -> bool:
        """Serves a `Synchronize` that only advances the device's cursor. Returns False, without any effect,
        for another one. A trace needs the context of a task."""
        if device.call.meters.tracer is not None or not self._node.cells.serves(device.user_id):
            return False
        began_s = time.perf_counter()
        try:
            request = method.decode(encoded)
            is_own = request.user_id == device.user_id and request.watching_device_id == device.device_id
            response = self._history.advance_now(request) if is_own else None
        except RequestError:  # the gate reports it
            return False
        if response is None:
            return False
        outcome = SUCCEEDED
        method.meter.begin(None)
        try:
            policy.admit(method.operation, request, device.call)
            device.carrier.output.response(device.handle, call_id, response.SerializeToString())
        except RequestError as error:
            outcome = self._fail(device, call_id, error)
        method.meter.end(outcome, Running(began_s, None))
        return True

    async def _in_task(
        self, device: Device, call_id: int, path: str, context: EmbeddedCall, deadline_ms: int
    ) -> None:
        """Serves a call through the gate, and queues its response or error for the device."""
        output = device.carrier.output
        if deadline_ms < NO_DEADLINE_MS:
            set_deadline((deadline_ms - self._node.now_ms()) / 1000)
        await context.run(self._host.gate.unary(path))
        if context.has_failed:
            self._fail(device, call_id, from_status(context.result))
        else:
            output.response(device.handle, call_id, context.result)
            await output.until_room()  # the gate accounts for the response until this task ends

    def _accept(self, device: Device, call_id: int, method: _Method, request: Any, deadline_ms: int) -> None:
        """Admits and proposes a write without a task. `_on_ended` receives its outcome."""
        call = device.call
        write = _Write(call.connection, call.caller, (), self._on_ended)
        write.begin(device, call_id, method.meter)
        write.deadline_ms = deadline_ms
        try:
            write.submit(self._node, method.operation, request, call, NEXT_TURN)
        except Exception as error:  # noqa: BLE001 - becomes the result of this call
            write.end(self._fail(device, call_id, error), {})
            return
        writes = self._writes.get(device)
        if writes is None:
            writes = self._writes[device] = _Writes()
        write.join(writes)
        device.unfinished += 1
        own_writes.add(device.own_writes, request)

    def _on_ended(self, ended: list[_Write], outcomes: Sequence[Outcome | None], stages: Stages) -> None:
        """Queues the result of a write. A device's writes are never merged, so each ends alone."""
        (write,), (outcome,) = ended, outcomes
        device, writes = write.device, write.siblings
        writes.count -= 1
        if not writes.count:
            del self._writes[device]
        response = None if outcome is None else write.response(outcome, self._host.headers.encoded())
        own_writes.end(device.own_writes, write.request, isinstance(response, bytes))
        if response is None:  # without a result, the gateway knows that it was not executed
            write.end(CANCELLED, stages)
        elif isinstance(response, bytes):
            device.carrier.output.response(device.handle, write.call_id, response)
            write.end(SUCCEEDED, stages)
        else:
            write.end(self._fail(device, write.call_id, response), stages)
            if isinstance(outcome, RequestError) and not device.is_open:
                writes.is_interrupted = True
        device.finish()

    def _fail(self, device: Device, call_id: int, error: Exception) -> str:
        """Reports a failed call. Returns the name of its reason."""
        node, failure = self._node, device.error_of(error)
        if failure.applied == "no" and device.call.is_lapsed():  # an error may disclose state too
            device.end(device.call.lapse_error())
            return failure.reason.name
        # After a loss of leadership the gateway retries the call at the next leader, so the handle must
        # close.
        is_deposed = node.is_stopping or not node.knows_all_committed
        is_interrupted = is_deposed and failure.reason.action in ("repeat", "repeat elsewhere")
        failed = {"id": call_id, "status": encode_status(failure), "is_interrupted": is_interrupted}
        device.carrier.output.event(Event(handle=device.handle, failed=failed))
        if is_interrupted:
            device.end(RequestError.of(Reason.NOT_LEADER))
        return failure.reason.name


def _name_sender(message: message_pb2.Message, device: Device) -> None:
    """Makes the connection's device the sending one, which receives no copy of its own message."""
    if not message.sender_device_id and message.sender_id in ("", device.user_id):
        message.sender_id, message.sender_device_id = device.user_id, device.device_id
