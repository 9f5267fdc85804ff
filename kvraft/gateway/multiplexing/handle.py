"""A device and its calls, as the stream to its cell sees them."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Protocol

from google.protobuf.message import DecodeError

from kvraft.api.errors import RequestError
from kvraft.gateway.multiplexing.methods import Method
from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.v1.gateway_pb2 import MultiplexRequest, MultiplexResponse

METHOD = "ConnectDevice"


class Cell(Protocol):
    """The stream to the leader of a handle's cell (`cell_stream`)."""

    def submit(self, call: PendingCall) -> None: ...

    def release(self, holder: PendingCall, is_completed: bool = True) -> None: ...

    def acknowledge(self, handle: int, through_seq: int) -> None: ...

    def command(self, handle: int, **command: Any) -> None: ...

    def remove(self, connection: Handle, *, is_broken: bool = False, closes: bool = True) -> None: ...


class PendingCall:
    """A call without a result."""

    __slots__ = (
        "arrived_s",
        "call_id",
        "connection",
        "deadline_s",
        "is_held",
        "is_in_doubt",
        "is_sent",
        "method",
        "refusals",
        "request",
        "slot",
    )

    def __init__(
        self, connection: Handle, call_id: int, method: Method, request: bytes, arrived_s: float
    ) -> None:
        self.connection = connection
        self.call_id = call_id
        self.method = method
        self.request = request
        self.arrived_s = self.deadline_s = arrived_s
        """On the monotonic clock. Its connection sets the deadline, at which it fails."""
        self.is_sent = False
        """Whether the node that has the connection's handle open was given it."""
        self.is_in_doubt = False
        """Whether an earlier attempt may have been applied."""
        self.is_held = False
        """Whether it must not be sent: it waits for its turn or a decision, or its refusal is delayed."""
        self.slot: object = None
        """Its place in the admission control of its cell, while it has one."""
        self.refusals: Mapping[int, RequestError] | None = None
        """The sends in it that the authorization hook has refused, by position."""

    def fail(self, error: Exception) -> None:
        """Makes an error its result, unless it has one."""
        if self.call_id in self.connection.calls:
            self.connection.on_failure(self, error)

    @property
    def may_be_applied(self) -> bool:
        return self.is_in_doubt or (self.is_sent and self.method.operation.changes_state)

    @property
    def is_repeatable(self) -> bool:
        """Whether a second attempt cannot apply it twice."""
        if self.method.operation.is_repeatable:
            return True
        with suppress(DecodeError):
            request: Any = self.method.request.FromString(self.request)
            return bool(getattr(request, "request_id", None) and request.request_id.idempotency_key)
        return False


class Handle:
    """A device's connection, or the session of an SSE reader. Its methods do not wait."""

    __slots__ = (
        "calls",
        "cell",
        "handle",
        "has_ended",
        "is_misplaced",
        "is_new",
        "is_open",
        "token",
        "user_id",
    )

    def __init__(self) -> None:
        self.handle = secrets.randbits(63) + 1
        self.token = self.user_id = ""
        self.calls: dict[int, PendingCall] = {}
        self.cell: Cell | None = None
        self.is_new = True
        """Whether no leader has opened it yet."""
        self.is_open = False
        """Whether the leader of its cell has it open."""
        self.is_misplaced = False
        """Whether the last leader that was asked does not serve its user."""
        self.has_ended = False

    def open_command(self) -> MultiplexRequest.Open:
        """Returns the command that opens or resumes it."""
        raise NotImplementedError

    def on_opened(self, ready: ConnectDeviceResponse.Ready, time_ms: int) -> None:
        """Continues at a leader. Its calls are submitted afterwards."""
        raise NotImplementedError

    def on_response(self, call_id: int, frame: bytes) -> None:
        """Takes the frame with the response of a call."""

    def on_failure(self, call: PendingCall, error: Exception) -> None:
        """Takes the error of a call."""

    def on_delivery(self, seq: int, frame: bytes) -> None:
        """Takes the frame with a message. An ephemeral one has the sequence number 0."""

    def on_event(self, kind: str | None, event: MultiplexResponse.Event) -> None:
        """Takes any other event, except its closing."""

    def end(self, error: Exception) -> None:
        """Sets `has_ended`. Its owner then removes it from the multiplexer."""
        raise NotImplementedError
