"""The result of a send. This is a disk format: every node must write the same bytes.

Every node stores it twice, under the message ID and the request ID, but only one node responds. It is
therefore packed once, and converted to protobuf only for the response.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api import binary
from kvraft.api.binary import Layout
from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.machine.work import QUEUE_WORK, RECIPIENT_WORK
from kvraft.v1 import message_pb2


@dataclass
class _Head:
    """The beginning of a result. The devices follow."""

    is_duplicate: bool
    outcome: int
    revision: int
    accept_ms: int
    queued_devices: int


@dataclass
class _Device:
    """A queue of the message. `<user> 00 <device>` follows."""

    is_full: bool
    seq: int
    names_bytes: int


_HEAD, _DEVICE = Layout(_Head, "<?BQQI"), Layout(_Device, "<?QB")
_SERVICE_VIEW = message_pb2.SEND_VIEW_SERVICE


@dataclass
class SendResult:
    """The result of an accepted or duplicate message."""

    packed: bytes

    def add_device(self, device_id: str, seq: int | None, user_id: str = "") -> None:
        """Adds the message's sequence number in a device's queue, or None if the queue is full."""
        names = binary.named(user_id.encode() if user_id else b"", b"\0", device_id)
        self.packed = binary.joined(
            self.packed, _DEVICE.encode(_Device(seq is None, seq or 0, len(names))), names
        )

    def add_pending_members(self, count: int) -> None:
        """Adds the number of a group's members in other cells, in the form of a device without a name."""
        self.add_device("", count)

    def work(self) -> int:
        """Returns the approximate work of the send: its queues in this cell, and a group's members in
        others."""
        work = QUEUE_WORK * self._head().queued_devices
        if len(self.packed) > _HEAD.size:
            first: _Device = _DEVICE.decode(self.packed[_HEAD.size : _HEAD.size + _DEVICE.size])
            if first.names_bytes == 1:  # only the separator, from `add_pending_members`
                work += RECIPIENT_WORK * first.seq
        return work

    def as_duplicate(self) -> SendResult:
        """Returns the result for a duplicate of the message, by setting `is_duplicate`, the first byte."""
        return SendResult(b"\x01" + self.packed[1:])

    def _head(self) -> _Head:
        head: _Head = _HEAD.decode(self.packed)
        return head

    @property
    def revision(self) -> int:
        return self._head().revision

    @property
    def accept_ms(self) -> int:
        return self._head().accept_ms

    def response(self, request: message_pb2.SendMessageRequest) -> bytes:
        """Returns the encoded SendMessageResponse in the requested view, without a header. Only the service
        view may reveal a block."""
        head, writer = self._head(), Writer()
        writer.timestamp(fields.SendMessageResponse_accept_time, head.accept_ms)
        writer.integer(fields.SendMessageResponse_duplicate, head.is_duplicate)
        if request.view == _SERVICE_VIEW:
            writer.fields(self.details(request.message.user_id).SerializeToString())
        elif (message := request.message).silent and message.user_id:
            # A silent message has no history, so its sender must learn of a full queue.
            full = [each for each in self.details(message.user_id).device_results if each.queue_full]
            writer.fields(message_pb2.SendMessageResponse(device_results=full).SerializeToString())
        return writer.take()

    def details(self, user_id: str = "") -> message_pb2.SendMessageResponse:
        """Returns the fields of the service view. `user_id` is the recipient of a direct message."""
        packed, at, head = self.packed, _HEAD.size, self._head()
        response = message_pb2.SendMessageResponse()
        response.outcome, response.queued_devices = head.outcome, head.queued_devices  # type: ignore[assignment]
        while at < len(packed):
            device = _DEVICE.decode(packed[at : at + _DEVICE.size])
            at += _DEVICE.size + device.names_bytes
            member_id, _, device_id = packed[at - device.names_bytes : at].decode().partition("\0")
            if not device_id:
                response.pending_members = device.seq
                continue
            response.device_results.add(
                user_id=member_id or user_id, device_id=device_id, seq=device.seq, queue_full=device.is_full
            )
        return response


def accepted(outcome: int, revision: int, accept_ms: int, queued_devices: int) -> SendResult:
    """Returns the result of a new message, without devices."""
    return SendResult(_HEAD.encode(_Head(False, outcome, revision, accept_ms, queued_devices)))
