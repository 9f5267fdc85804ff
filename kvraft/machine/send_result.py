"""What a send answers. A disk format: every node must write the same bytes.

Every node keeps the answer twice, for the message's id and for the caller's number, and only one tells it. So
it is packed once, and becomes protobuf where it is told.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from kvraft.machine.protowire import Writer
from kvraft.v1 import message_pb2

# whether it is a duplicate, outcome, revision, when it was accepted, how many queues hold it; devices follow
_HEAD = struct.Struct("<?BQQI")
# whether its queue is full, the number there, length of the names; these follow: <user> 00 <device>
_DEVICE = struct.Struct("<?QB")


@dataclass
class SendResult:
    """Of a message that was accepted, now or before."""

    packed: bytes

    def add_device(self, device_id: str, seq: int | None, user_id: str = "") -> None:
        """Adds the number that a device's queue gave to the message; None: it is full."""
        names = user_id.encode() + b"\0" + device_id.encode()
        self.packed += _DEVICE.pack(seq is None, seq or 0, len(names)) + names

    def again(self) -> SendResult:
        """Returns the answer to the same message once more."""
        return SendResult(b"\x01" + self.packed[1:])

    @property
    def revision(self) -> int:
        return int(_HEAD.unpack_from(self.packed)[2])

    @property
    def accept_ms(self) -> int:
        return int(_HEAD.unpack_from(self.packed)[3])

    def write_for_sender(self, writer: Writer, header_fields: bytes = b"") -> int:
        """Like `tell_sender`, but writes the fields of the SendMessageResponse in encoded form.
        `header_fields` is an encoded ResponseHeader without a revision."""
        is_duplicate, _, revision, accept_ms, _ = _HEAD.unpack_from(self.packed)
        header = writer.begin(1)
        writer.fields(header_fields)
        writer.integer(5, revision)
        writer.end(header)
        writer.timestamp(2, accept_ms)
        writer.integer(3, is_duplicate)
        return int(revision)

    def tell_sender(self, response: message_pb2.SendMessageResponse) -> int:
        """Fills in what a sender may know, who must not find out whether they are blocked. Returns the
        revision at which the message was accepted."""
        is_duplicate, _, revision, accept_ms, _ = _HEAD.unpack_from(self.packed)
        response.header.revision = revision
        time = response.accept_time
        time.seconds, time.nanos = accept_ms // 1_000, accept_ms % 1_000 * 1_000_000
        if is_duplicate:
            response.duplicate = True
        return int(revision)

    def tell_service(self, response: message_pb2.SendMessageResponse, user_id: str = "") -> int:
        """Fills in everything, of a message to this user if it was to one. Returns as `tell_sender` does."""
        packed, at = self.packed, _HEAD.size
        _, response.outcome, _, _, response.queued_devices = _HEAD.unpack_from(packed)
        while at < len(packed):
            is_full, seq, names_bytes = _DEVICE.unpack_from(packed, at)
            at += _DEVICE.size + names_bytes
            member_id, _, device_id = packed[at - names_bytes : at].decode().partition("\0")
            response.device_results.add(
                user_id=member_id or user_id, device_id=device_id, seq=seq, queue_full=is_full
            )
        return self.tell_sender(response)


def accepted(outcome: int, revision: int, accept_ms: int, queued_devices: int) -> SendResult:
    """Returns the result of a new message, as yet without devices."""
    return SendResult(_HEAD.pack(False, outcome, revision, accept_ms, queued_devices))
