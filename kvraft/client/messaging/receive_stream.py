"""The one stream over which a client receives for all its devices.

    Receiver          one device: its delivered and acknowledged messages (`receiver`)
      -> commands     attach, acknowledge, detach: batched while the previous frame is in flight
      -> the stream   to the leader, wherever it is; opened again when it breaks or the leader changes
      -> events       each goes to the device it is for

Commands in flight when the stream breaks are not resent here: each device reattaches, and acknowledges the
redelivered messages again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Protocol

import grpc.aio
from google.protobuf.message import Message

from kvraft.client.errors import ClientClosed, KvraftError, Unavailable
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.method import rpc
from kvraft.client.wire.status import error_from_status, error_of_batch
from kvraft.v1 import message_pb2, pipeline_pb2

COMMANDS_MAX = 1_000
"""Of one frame."""
DETACH_S = 5.0
"""How long an orderly end waits for the node's word."""
SILENCE_S = 1.5
"""A stream that has received something more recently stays at its node, whatever a probe says."""
_MOVED = frozenset({"NOT_LEADER", "SHUTTING_DOWN", "SLOW_CONSUMER"})
"""Ends that meet all attachments of the stream, after which they attach again."""

Event = message_pb2.ReceiveEvent
Command = message_pb2.ReceiveCommand


class Attachable(Protocol):
    """A device that is to be attached for as long as it is open."""

    user_id: str
    _fail_on_disconnect: bool

    def continue_on(self, stream: ReceiveStream) -> None:
        """Attaches the device to another stream, after it was removed from this one."""
        ...

    def attach(self, attachment_id: int) -> Command:
        """Notes that the device reattaches: no earlier command is in flight any more."""
        ...

    def take_commands(self) -> list[Command]:
        """Returns the device's pending commands."""
        ...

    def take(self, event: Event) -> None:
        """Takes an event for the device, other than its end."""
        ...

    def leave(self, why: KvraftError) -> asyncio.Future[None]:
        """Sends the pending acknowledgements, then detaches. Returns a future for the completion."""
        ...

    def interrupted(self) -> None:
        """Records that the stream's task was canceled. A remaining waiter calls `resume`."""
        ...

    def detached(self) -> None:
        """Notes that receiving has ended in good order."""
        ...

    def fail(self, error: BaseException) -> None:
        """Ends receiving because of an error."""
        ...


class ReceiveStream:
    """Keeps the stream open as long as a device wants to be attached."""

    def __init__(self, failover: Failover, leader: LeaderTracker) -> None:
        self._failover = failover
        self.leader = leader
        self._devices: dict[int, Attachable] = {}
        self._next_id = 1
        self._due: dict[int, None] = {}
        """The devices with pending commands."""
        self._attach: deque[int] = deque()
        """Which are to be attached."""
        self._wake = asyncio.Event()
        self._runner: asyncio.Task[None] | None = None
        self._listening: _Listening | None = None
        self._is_closing = False

    async def for_user(self, user_id: str) -> ReceiveStream:  # noqa: ARG002
        """Returns the stream for a user's devices. Raises ClientClosed."""
        return self

    def add(self, device: Attachable) -> int:
        """Attaches a device from now on. Returns the number it has here. Raises ClientClosed."""
        self._failover.check_open()
        if self._is_closing:
            raise ClientClosed
        attachment_id = self._next_id
        self._next_id += 1
        self._devices[attachment_id] = device
        self._attach.append(attachment_id)
        self._wake.set()
        self.resume()
        return attachment_id

    def resume(self) -> None:
        """Starts the stream's task, unless it is running or no device needs it."""
        if self._runner is None and self._devices:
            self._runner = asyncio.create_task(self._run(), name="kvraft-receive")
            self._runner.add_done_callback(self._ran)

    def schedule_send(self, attachment_id: int) -> None:
        """Records that the device has pending commands."""
        if attachment_id in self._devices:
            self._due[attachment_id] = None
            self._wake.set()
            self.resume()

    def is_attached(self, attachment_id: int) -> bool:
        """Returns whether it has not ended."""
        return attachment_id in self._devices

    def remove(self, attachment_id: int) -> None:
        """Detaches a device, which wants nothing more."""
        self._devices.pop(attachment_id, None)
        if not self._devices and self._runner is not None:
            if self._listening is not None:
                self._listening.is_over = True
            self._runner.cancel()
            self._runner = None

    async def close(self) -> None:
        """Ends every attachment: in good order, if the leader answers within the time of a call."""
        self._is_closing = True
        await self.detach_all()

    async def detach_all(self) -> None:
        """Ends the current attachments as `close` does, but allows new ones."""
        runner, devices = self._runner, list(self._devices.values())
        closed = Unavailable(
            "The client was closed while receiving messages [CANCELLED].", reason="CANCELLED"
        )
        if devices:
            patience_s = min(DETACH_S, self._failover.timeout_s)
            await asyncio.wait([each.leave(closed) for each in devices], timeout=patience_s)
        for attachment_id, device in list(self._devices.items()):
            self.remove(attachment_id)
            device.fail(closed)
        if runner is not None:
            await asyncio.wait((runner,))

    def _ran(self, runner: asyncio.Task[None]) -> None:
        """Notes that the task has ended. Devices that are left hear of its failure or cancellation."""
        if self._runner is runner:
            self._runner = None
        failure = None if runner.cancelled() else runner.exception()
        if failure is not None:
            self._fail_all(failure)
        elif self._runner is None:
            # Not restarted here: if the event loop is shutting down, nobody would end the new task.
            for device in list(self._devices.values()):
                device.interrupted()

    # --- the stream ---------------------------------------------------------------------------

    async def _run(self) -> None:
        attempts = Attempts(self.leader, self._failover.pacing)
        while self._devices:
            try:
                endpoint = await attempts.next()
            except KvraftError as final:
                self._fail_all(final)
                attempts = Attempts(self.leader, self._failover.pacing)
                continue
            listening = self._listening = _Listening(self, self.leader, endpoint)
            try:
                error = await listening.run()
            except grpc.aio.AioRpcError as status:
                error = error_from_status(
                    status, call="ReceiveMessages", writes=False, endpoint=endpoint.address
                )
            if listening.has_served:  # however long ago that was: it may have been at rest since
                attempts.succeeded()
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise asyncio.CancelledError  # gRPC reported the cancellation as the end of its call
            attempts.failed(error)

    def _fail_all(self, error: BaseException) -> None:
        devices, self._devices = self._devices, {}
        for device in devices.values():
            device.fail(error)

    def begin(self) -> None:
        """Begins a new stream: all devices are to be attached."""
        self._attach = deque(self._devices)
        self._due.clear()
        self._wake.set()

    async def next_frame(self, listening: _Listening) -> message_pb2.ReceiveMessagesRequest:
        """Waits for the next frame to send. Raises StopAsyncIteration once this stream is abandoned, so that
        its writer cannot take a frame from the next one."""
        while not listening.is_over:
            commands: list[Command] = []
            while self._attach and len(commands) < COMMANDS_MAX:
                attachment_id = self._attach.popleft()
                commands.extend(self._collect(attachment_id, lambda device, number: [device.attach(number)]))
            while self._due and len(commands) < COMMANDS_MAX:
                attachment_id = next(iter(self._due))
                del self._due[attachment_id]
                commands.extend(self._collect(attachment_id, lambda device, _: device.take_commands()))
            if commands:
                return message_pb2.ReceiveMessagesRequest(commands=commands)
            self._wake.clear()
            await self._wake.wait()
        raise StopAsyncIteration

    def _collect(
        self, attachment_id: int, build: Callable[[Attachable, int], list[Command]]
    ) -> list[Command]:
        """Returns a device's pending commands. If they cannot be encoded, only that device fails."""
        device = self._devices.get(attachment_id)
        if device is None:
            return []
        try:
            return build(device, attachment_id)
        except (TypeError, ValueError) as error:
            del self._devices[attachment_id]
            device.fail(error)
            return []

    def left(self) -> None:
        """Notes that a stream is left: who waits for its next frame looks again."""
        self._wake.set()

    def take(self, event: Event, address: str) -> KvraftError | None:
        """Gives an event to its device. Returns an error if this node does not serve any more."""
        device = self._devices.get(event.attachment_id)
        if device is None:
            return None
        if not event.HasField("closed"):
            device.take(event)
            return None
        closed = event.closed
        if closed.reason in _MOVED:
            return Unavailable(
                f"ReceiveMessages at {address} failed: {closed.message} [{closed.reason}].",
                reason=closed.reason,
            )
        del self._devices[event.attachment_id]
        if closed.code == 0:
            device.detached()
        else:
            failure = pipeline_pb2.PipelineError(
                code=closed.code, reason=closed.reason, message=closed.message
            )
            device.fail(error_of_batch(failure, call="ReceiveMessages", writes=False, endpoint=address))
        return None

    @property
    def has_devices(self) -> bool:
        return bool(self._devices)

    @property
    def has_workers(self) -> bool:
        """Whether leaving the stream would count as a failed delivery."""
        return any(device._fail_on_disconnect for device in self._devices.values())


class _Listening:
    """One stream at one node."""

    __slots__ = ("_endpoint", "_heard_at_s", "_is_leaving", "_leader", "_stream", "has_served", "is_over")

    def __init__(self, stream: ReceiveStream, leader: LeaderTracker, endpoint: Endpoint) -> None:
        self._stream = stream
        self._leader = leader
        self._endpoint = endpoint
        self._heard_at_s = 0.0
        self._is_leaving = False
        self.is_over = False
        self.has_served = False
        """Whether a device was attached."""

    async def run(self) -> KvraftError:
        """Serves the stream until it ends. Returns why it did. Raises AioRpcError."""
        self._stream.begin()
        call = self._endpoint.bidirectional(rpc(message_pb2.ReceiveMessagesResponse), self)
        watchdog = asyncio.create_task(self._run_watchdog(call), name="kvraft-receive-watchdog")
        try:
            while self._stream.has_devices:
                response = await call.read()
                self._heard_at_s = asyncio.get_running_loop().time()
                # The stubs have no common base for the two.
                if not isinstance(response, message_pb2.ReceiveMessagesResponse):
                    break
                moved: KvraftError | None = None
                for event in response.events:
                    self.has_served = self.has_served or event.HasField("attached")
                    moved = self._stream.take(event, self._endpoint.address) or moved
                if moved is not None:
                    return moved
        except asyncio.CancelledError:
            if self.is_over or not self._is_leaving:
                raise
            return Unavailable(
                f"ReceiveMessages at {self._endpoint.address} failed: the node has stalled, or there is a "
                "better route to the leader [NOT_LEADER].",
                reason="NOT_LEADER",
            )
        finally:
            self.is_over = True
            self._stream.left()
            watchdog.cancel()
            call.cancel()
        return Unavailable(
            f"ReceiveMessages at {self._endpoint.address} failed: the stream ended [CONNECTION_LOST].",
            reason="CONNECTION_LOST",
        )

    async def _run_watchdog(
        self, call: grpc.aio.StreamStreamCall[Message, message_pb2.ReceiveMessagesResponse]
    ) -> None:
        """Leaves a node that has stalled, and a relay once the leader is reachable."""
        clock, leader = asyncio.get_running_loop().time, self._leader

        def leave(*, silence_s: float = SILENCE_S) -> None:
            if clock() - self._heard_at_s >= silence_s:
                self._is_leaving = True
                call.cancel()

        self._heard_at_s = clock()
        with suppress(ClientClosed), leader.on_stall(self._endpoint, leave):
            while True:
                await asyncio.sleep(SILENCE_S)
                if self._endpoint.is_relay and leader.is_direct() and not self._stream.has_workers:
                    leave(silence_s=0)
                elif leader.is_outdated():
                    leave()

    # The requests. (Not a generator: gRPC lets go of it at any moment.)

    def __aiter__(self) -> AsyncIterator[Message]:
        return self

    async def __anext__(self) -> Message:
        return await self._stream.next_frame(self)
