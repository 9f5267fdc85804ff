"""The result of a send. This is a disk format: every node must write the same bytes.

Every node stores it twice, under the message ID and the request ID, but only one node responds. It is
therefore packed once, and converted to protobuf only for the response.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from kvraft.machine.protowire import Writer
from kvraft.v1 import message_pb2

# duplicate flag, outcome, revision, accept time, number of queues; followed by the devices
_HEAD = struct.Struct("<?BQQI")
# queue-full flag, sequence number, length of the IDs; followed by <user> 00 <device>
_DEVICE = struct.Struct("<?QB")


@dataclass
class SendResult:
    """The result of an accepted or duplicate message."""

    packed: bytes

    def add_device(self, device_id: str, seq: int | None, user_id: str = "") -> None:
        """Adds the message's sequence number in a device's queue, or None if the queue is full."""
        names = user_id.encode() + b"\0" + device_id.encode()
        self.packed += _DEVICE.pack(seq is None, seq or 0, len(names)) + names

    def add_pending_members(self, count: int) -> None:
        """Adds the number of a group's members in other cells, in the form of a device without a name."""
        self.add_device("", count)

    def again(self) -> SendResult:
        """Returns the result for a duplicate of the message."""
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
        """Fills in the sender's view, which must not reveal a block. Returns the message's revision."""
        is_duplicate, _, revision, accept_ms, _ = _HEAD.unpack_from(self.packed)
        response.header.revision = revision
        time = response.accept_time
        time.seconds, time.nanos = accept_ms // 1_000, accept_ms % 1_000 * 1_000_000
        if is_duplicate:
            response.duplicate = True
        return int(revision)

    def tell_service(self, response: message_pb2.SendMessageResponse, user_id: str = "") -> int:
        """Fills in all fields and returns the revision. `user_id` is the recipient of a direct message."""
        packed, at = self.packed, _HEAD.size
        _, response.outcome, _, _, response.queued_devices = _HEAD.unpack_from(packed)
        while at < len(packed):
            is_full, seq, names_bytes = _DEVICE.unpack_from(packed, at)
            at += _DEVICE.size + names_bytes
            member_id, _, device_id = packed[at - names_bytes : at].decode().partition("\0")
            if not device_id:
                response.pending_members = seq
                continue
            response.device_results.add(
                user_id=member_id or user_id, device_id=device_id, seq=seq, queue_full=is_full
            )
        return self.tell_sender(response)


def accepted(outcome: int, revision: int, accept_ms: int, queued_devices: int) -> SendResult:
    """Returns the result of a new message, without devices."""
    return SendResult(_HEAD.pack(False, outcome, revision, accept_ms, queued_devices))
