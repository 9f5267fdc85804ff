"""Decodes the most frequent commands without protobuf objects: plain puts, sends and acknowledgements.

A command is *plain* if it is encoded canonically and uses only the fields that are read here. Any other
command is left to the protobuf runtime. Both decoders feed the same handlers, so the choice never affects
rows or results. Scanning pays only in compiled code, so the interpreter skips it.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft import compiled
from kvraft.machine.protowire import Reader
from kvraft.v1 import message_pb2

IS_ENABLED = compiled.in_use()

_INT32_MAX = (1 << 31) - 1
_VIEW_MAX = message_pb2.SEND_VIEW_SERVICE
_SECONDS_MAX, _NANOS_MAX = 253_402_300_799, 999_999_999
"""Of a valid Timestamp."""


@dataclass
class Put:
    """A put without options."""

    key: bytes
    value: bytes


@dataclass
class Outgoing:
    """The fields of a `Message` that the state machine needs, and its deterministic encoding."""

    encoded: bytes
    message_id: str
    sender_id: str
    sender_device_id: str
    user_id: str
    group_id: str
    content_type: int
    payload: bytes
    media: message_pb2.MediaRef | None
    conversation_id: str
    request_receipt: bool
    view: int = 0
    """Of the request, if it was scanned. It affects only the response."""
    keep_history: bool = False
    copy_to_sender: bool = False
    """The options of the request."""
    disappear_ms: int = 0
    """`Message.disappear_time`, or 0."""
    attachment: object = None
    """The file that `media` names, once it has been found (`media_shares.prepare`)."""


@dataclass
class Acknowledgement:
    """An `AcknowledgeMessagesRequest` without its nacks."""

    user_id: str
    device_id: str
    epoch: int
    through_seq: int
    seqs: list[int]


Plain = Put | Outgoing | Acknowledgement
"""An outgoing message stands for a send to a user, without media, times, collapse key or device payloads."""


def outgoing(message: message_pb2.Message) -> Outgoing:
    """Converts any message."""
    return Outgoing(
        message.SerializeToString(deterministic=True),
        message.message_id,
        message.sender_id,
        message.sender_device_id,
        message.user_id,
        message.group_id,
        message.content_type,
        message.payload,
        message.media if message.HasField("media") else None,
        message.conversation_id,
        message.request_receipt,
        0,
        False,
        False,
        message.disappear_time.ToMilliseconds() if message.HasField("disappear_time") else 0,
    )


def of_command(encoded: bytes, count: int) -> list[Plain | None]:
    """Scans a valid `Command`: a list of `count` commands, or a single command if `count` is 1.

    Returns one item for each, which is None unless it is plain.
    """
    if IS_ENABLED:
        reader = Reader(encoded)
        if outer := reader.enter(7):  # list
            found = _repeated(reader, 1, 14)
            is_complete = reader.leave(outer)
        else:
            found, is_complete = [_command(reader, 14)], True
        if is_complete and reader.skip_from(21) and len(found) == count:  # request ID and caller
            return found
    return [None] * count


def of_write_batch(encoded: bytes, count: int) -> list[Plain | None]:
    """Like `of_command`, for a `WriteBatch` as the protobuf runtime encodes it."""
    if IS_ENABLED:
        reader = Reader(encoded)
        reader.data(1)  # request_id
        found = _repeated(reader, 2, 9)
        if len(found) == count:
            return found
    return [None] * count


def of_send_request(request: message_pb2.SendMessageRequest) -> Outgoing | None:
    """Returns the message of a plain send without a request ID; None for any other."""
    if not IS_ENABLED:
        return None
    reader = Reader(request.SerializeToString())
    message = _outgoing(reader)
    return message if reader.at == reader.end else None


def _repeated(reader: Reader, number: int, user_data: int) -> list[Plain | None]:
    found: list[Plain | None] = []
    while outer := reader.enter(number):
        command = _command(reader, user_data)
        found.append(command if reader.leave(outer) else None)
    return found


def _command(reader: Reader, user_data: int) -> Plain | None:
    """Reads a `Command` or a `WriteCommand`, which differ in the number of the field `user_data`."""
    command: Plain | None
    if outer := reader.enter(1):  # put
        key = reader.data(1)
        command = Put(key, reader.data(2))
    elif outer := reader.enter(user_data):
        command = _user_data(reader)
    else:
        return None
    return command if reader.leave(outer) else None


def _user_data(reader: Reader) -> Plain | None:
    command: Plain | None
    if outer := reader.enter(30):  # send_message
        command = _outgoing(reader)
    elif outer := reader.enter(31):  # acknowledge_messages
        user_id = reader.text(1)
        device_id = reader.text(2)
        epoch = reader.integer(3)
        through_seq = reader.integer(4)
        command = Acknowledgement(user_id, device_id, epoch, through_seq, reader.integers(5))
    else:
        return None
    return command if reader.leave(outer) else None


def _outgoing(reader: Reader) -> Outgoing | None:
    """Reads a `SendMessageRequest`."""
    outer = reader.enter(1)
    if not outer:
        return None
    message = Outgoing.__new__(Outgoing)
    message.encoded = reader.encoded[reader.at : reader.end]
    message.message_id = reader.text(1)
    message.sender_id = reader.text(2)
    message.sender_device_id = reader.text(3)
    message.user_id = reader.text(4)
    message.group_id = ""
    message.content_type = reader.integer(6, _INT32_MAX)
    message.payload = reader.data(7)
    message.media = message.attachment = None
    message.disappear_ms = 0
    message.conversation_id = reader.text(9)
    is_time_valid = True
    if message_end := reader.enter(10):  # client_time
        reader.integer(1, _SECONDS_MAX)
        reader.integer(2, _NANOS_MAX)
        is_time_valid = reader.leave(message_end)
    message.request_receipt = reader.integer(11, 1) == 1
    is_complete = reader.leave(outer)
    message.view = reader.integer(7, _VIEW_MAX)
    message.keep_history = reader.integer(9, 1) == 1
    message.copy_to_sender = reader.integer(10, 1) == 1
    return message if is_complete and is_time_valid else None
