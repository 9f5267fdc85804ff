"""The typed forms of the most frequent commands, and their decoders, which need no protobuf objects.

A command is *plain* if it is encoded canonically and uses only the fields that are read here. Any other
command is left to the protobuf runtime. Both decoders feed the same handlers, so the choice never affects
rows or results. It does affect how a write is routed, so it must not depend on the build.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from kvraft.api.protowire import Reader, Writer
from kvraft.internal.v1 import cell_pb2, command_pb2
from kvraft.machine import fields
from kvraft.v1 import message_pb2

_INT32_MAX, _INT64_MAX = (1 << 31) - 1, (1 << 63) - 1
_VIEW_MAX = message_pb2.SEND_VIEW_SERVICE
_EVENT, _RECEIPT = message_pb2.CONTENT_TYPE_EVENT, message_pb2.CONTENT_TYPE_RECEIPT
_SECONDS_MAX, _NANOS_MAX = 253_402_300_799, 999_999_999
"""The limits of a valid Timestamp."""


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
    """The request's `view`, if it was scanned. It affects only the response."""
    keep_history: bool = False
    copy_to_sender: bool = False
    """The options of the request."""
    disappear_ms: int = 0
    """`Message.disappear_time`, or 0."""
    attachment: object = None
    """The file that `media` names, once it has been found (`media_grants.prepare`)."""
    read_revision: int = 0
    """`through_revision` of a `read` event, or 0."""
    has_receipt: bool = False
    """Whether `Message.receipt` is set."""
    reply_to_revision: int = 0
    silent: bool = False
    scope_group_id: str = ""
    system: bool = False
    first_receipt_only: bool = False
    """An option of the request."""


@dataclass
class Times:
    """The lifetime of a message's queued copies, in replicated time. Instances are shared and not
    modified."""

    due_ms: int
    """When they are queued; 0: now."""
    expire_ms: int
    """When they expire; 0: after the default TTL."""


DEFAULT_TIMES = Times(0, 0)


@dataclass
class Recipient:
    """A user, and the devices that a message is for."""

    user_id: str
    device_ids: tuple[str, ...]
    is_blocking: bool
    """Whether the user blocks the sender."""


@dataclass
class Acknowledgement:
    """An `AcknowledgeMessagesRequest` without its nacks."""

    user_id: str
    device_id: str
    epoch: int
    through_seq: int
    seqs: list[int]


@dataclass
class MarkRead:
    """A `MarkReadRequest`."""

    user_id: str
    peer_id: str
    group_id: str
    through_revision: int
    device_id: str
    suppress_receipt: bool


@dataclass
class Order:
    """An `Effect.Enqueue`: how a message is queued."""

    due_ms: int = 0
    expire_ms: int = 0
    collapse_key: str = ""
    honors_blocks: bool = False
    device_id: str = ""
    log_number: int = 0
    log_floor_revision: int = 0
    log_messages_from: int = 0
    is_expendable: bool = False
    is_kept: bool = False
    needed_by: str = ""
    first_receipt_only: bool = False
    conversations: Sequence[str] = ()
    revisions: Sequence[int] = ()


KEPT_COPY = Order(is_kept=True)
"""The order for the sender's copy of a message with history and no other options."""


@dataclass
class Marker:
    """An `Effect.Marker`: how far a read marker has moved."""

    after_revision: int
    notifies: bool
    blocked_ids: Sequence[str]
    spans: Sequence[int]


@dataclass
class Posted:
    """An `Effect` from another shard's outbox. `kind` names the field of its body."""

    encoded: bytes
    owner_ids: list[str]
    revision: int
    clock_ms: int
    message: Outgoing | None
    incarnations: list[int]
    kind: str
    body: Any
    has_copy: bool

    def parsed(self) -> cell_pb2.Effect:
        """Returns the effect as a new protobuf message. `has_copy` is resolved, so the result stands for this
        effect alone."""
        effect = cell_pb2.Effect.FromString(self.encoded)
        if effect.has_copy and self.kind == "enqueue":
            effect.enqueue.is_kept = True
        effect.has_copy = False
        return effect

    def sender_copy(self) -> Posted:
        """Returns the `enqueue` effect for which `has_copy` stands."""
        return Posted(
            self.encoded,
            self.owner_ids,
            self.revision,
            self.clock_ms,
            self.message,
            self.incarnations,
            "enqueue",
            KEPT_COPY,
            False,
        )


@dataclass
class Delivery:
    """The `OutboxEntry` of a `deliver` command."""

    source: int
    destination: int
    seq: int
    effect: Posted
    is_urgent: bool
    has_previous_seq: bool
    previous_seq: int


@dataclass
class Confirmation:
    """The `OutboxEntry` of a `confirm` command."""

    source: int
    destination: int
    seq: int


Plain = Put | Outgoing | Acknowledgement | MarkRead | Delivery | Confirmation
"""An outgoing message stands for a send to a user that is not silent, and has no media, times, collapse key
or device payloads."""


@dataclass
class Scanned:
    """What `scan` has read of a `Command`."""

    commands: list[Plain | None]
    """Those of its list, or itself; None for each that is not plain. Empty if the scan has failed."""
    is_list: bool
    is_whole: bool
    """Whether the command is valid, and has nothing but `commands` and the fields below."""
    principal: str
    is_operator: bool
    rights_revision: int
    foreign_revision: int


# --- from and to protobuf messages ----------------------------------------------------------------


def outgoing(message: message_pb2.Message) -> Outgoing:
    """Converts any message."""
    typed = _blank_message()
    typed.encoded = message.SerializeToString(deterministic=True)
    typed.message_id, typed.conversation_id = message.message_id, message.conversation_id
    typed.sender_id, typed.sender_device_id = message.sender_id, message.sender_device_id
    typed.user_id, typed.group_id = message.user_id, message.group_id
    typed.content_type, typed.payload = message.content_type, message.payload
    typed.request_receipt, typed.has_receipt = message.request_receipt, message.HasField("receipt")
    typed.reply_to_revision, typed.scope_group_id = message.reply_to_revision, message.scope_group_id
    typed.silent, typed.system = message.silent, message.system
    if message.HasField("media"):
        typed.media = message.media
    if message.HasField("disappear_time"):
        typed.disappear_ms = message.disappear_time.ToMilliseconds()
    if typed.content_type == _EVENT:
        typed.read_revision = message.event.read.through_revision
    return typed


def posted(effect: cell_pb2.Effect) -> Posted:
    """Converts any effect."""
    kind, encoded = effect.WhichOneof("effect") or "", effect.message
    body: Any = getattr(effect, kind, None)
    if kind == "enqueue":
        body = Order(**{field.name: value for field, value in body.ListFields()})
        body.conversations, body.revisions = tuple(body.conversations), tuple(body.revisions)
    elif kind == "marker":
        body = Marker(body.after_revision, body.notifies, body.blocked_ids[:], body.spans[:])
    return Posted(
        effect.SerializeToString(deterministic=True),
        effect.owner_ids[:],
        effect.revision,
        effect.clock_ms,
        outgoing(message_pb2.Message.FromString(encoded)) if encoded else None,
        effect.incarnations[:],
        kind,
        body,
        effect.has_copy,
    )


def delivery(entry: cell_pb2.OutboxEntry) -> Delivery:
    """Converts any outbox entry."""
    effect, has_previous = posted(entry.effect), entry.HasField("previous_seq")
    return Delivery(
        entry.source, entry.destination, entry.seq, effect, entry.is_urgent, has_previous, entry.previous_seq
    )


def encoded_body(kind: str, body: Any) -> bytes:
    """Returns the last field of an encoded `Effect`."""
    writer = Writer()
    if kind == "enqueue":
        _write_order(writer, body)
    elif kind == "marker":
        _write_marker(writer, body)
    elif kind == "keep_for_sender" and body:
        writer.integer(fields.Effect_keep_for_sender, 1)
    else:
        return cell_pb2.Effect(**{kind: body}).SerializeToString(deterministic=True)
    return writer.take()


def _write_order(writer: Writer, order: Order) -> None:
    start = writer.begin(fields.Effect_enqueue)
    writer.integer(fields.Effect_Enqueue_due_ms, order.due_ms)
    writer.integer(fields.Effect_Enqueue_expire_ms, order.expire_ms)
    writer.text(fields.Effect_Enqueue_collapse_key, order.collapse_key)
    writer.integer(fields.Effect_Enqueue_honors_blocks, order.honors_blocks)
    writer.text(fields.Effect_Enqueue_device_id, order.device_id)
    writer.integer(fields.Effect_Enqueue_log_number, order.log_number)
    writer.integer(fields.Effect_Enqueue_log_floor_revision, order.log_floor_revision)
    writer.integer(fields.Effect_Enqueue_log_messages_from, order.log_messages_from)
    writer.integer(fields.Effect_Enqueue_is_expendable, order.is_expendable)
    writer.integer(fields.Effect_Enqueue_is_kept, order.is_kept)
    writer.text(fields.Effect_Enqueue_needed_by, order.needed_by)
    writer.integer(fields.Effect_Enqueue_first_receipt_only, order.first_receipt_only)
    for name in order.conversations:
        writer.text(fields.Effect_Enqueue_conversations, name)
    writer.integers(fields.Effect_Enqueue_revisions, order.revisions)
    writer.end(start)


def _write_marker(writer: Writer, marker: Marker) -> None:
    start = writer.begin(fields.Effect_marker)
    writer.integer(fields.Effect_Marker_after_revision, marker.after_revision)
    writer.integer(fields.Effect_Marker_notifies, marker.notifies)
    for user_id in marker.blocked_ids:
        writer.data(fields.Effect_Marker_blocked_ids, user_id.encode())
    writer.integers(fields.Effect_Marker_spans, marker.spans)
    writer.end(start)


def read_event(revision: int, request: MarkRead, through_revision: int) -> Outgoing:
    """Returns the `read` event of the command with this revision. It is encoded directly, which saves a
    protobuf object for every read marker."""
    event = _blank_message()
    event.message_id, event.content_type, event.read_revision = f"event-{revision}", _EVENT, through_revision
    event.sender_id, event.sender_device_id = request.user_id, request.device_id
    event.user_id, event.group_id = "" if request.group_id else request.peer_id, request.group_id
    event.encoded = _marker_event(event, fields.MessageEvent_read, through_revision)
    return event


def delivered_event(revision: int, user_id: str, name: str, through_revision: int) -> bytes:
    """Like `read_event`, for the encoded `delivered` event of a user's conversation with this name."""
    event = _blank_message()
    event.message_id, event.content_type = f"event-{revision}", _EVENT
    event.sender_id, event.sender_device_id = user_id, ""
    event.user_id, event.group_id = name[1:], name[1:] if name[0] == "g" else ""
    return _marker_event(event, fields.MessageEvent_delivered, through_revision)


def _marker_event(event: Outgoing, kind: int, through_revision: int) -> bytes:
    writer = Writer()
    _write_envelope(writer, event)
    outer = writer.begin(fields.Message_event)
    inner = writer.begin(kind)
    writer.integer(fields.MessageEvent_Read_through_revision, through_revision)  # also that of `Delivered`
    writer.end(inner)
    writer.end(outer)
    return writer.take()


def receipt(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    receipt_id: str,
    device: tuple[str, str],
    user_id: str,
    message_ids: list[str],
    time_ms: int,
    has_field: bool,
) -> Outgoing:
    """Like `read_event`, for a device's delivery receipt to a user. `has_field` repeats the payload as
    `Message.receipt`."""
    message, writer = _blank_message(), Writer()
    message.message_id, message.content_type, message.has_receipt = receipt_id, _RECEIPT, has_field
    message.sender_id, message.sender_device_id = device
    message.user_id, message.group_id = user_id, ""
    writer.text(fields.Receipt_user_id, message.sender_id)
    writer.text(fields.Receipt_device_id, message.sender_device_id)
    for message_id in message_ids:
        writer.data(fields.Receipt_message_ids, message_id.encode())
    writer.timestamp(fields.Receipt_acknowledge_time, time_ms)
    message.payload = writer.take()
    _write_envelope(writer, message)
    writer.data(fields.Message_payload, message.payload)
    if has_field:
        writer.data(fields.Message_receipt, message.payload)
    message.encoded = writer.take()
    return message


def _write_envelope(writer: Writer, message: Outgoing) -> None:
    writer.text(fields.Message_message_id, message.message_id)
    writer.text(fields.Message_sender_id, message.sender_id)
    writer.text(fields.Message_sender_device_id, message.sender_device_id)
    destination = fields.Message_group_id if message.group_id else fields.Message_user_id
    writer.data(destination, (message.group_id or message.user_id).encode())
    writer.integer(fields.Message_content_type, message.content_type)


def sender_of(encoded: bytes) -> str:
    """Returns the `sender_id` of a stored `Message`. It avoids parsing the message."""
    reader = Reader(encoded)
    reader.skip(fields.Message_message_id)
    return reader.text(fields.Message_sender_id)


def is_read_event(encoded: bytes) -> bool:
    """Returns whether a stored `Message` is a `read` event. It avoids parsing the message."""
    reader = Reader(encoded)
    for number in range(fields.Message_message_id, fields.Message_content_type):
        reader.skip(number)
    is_event = reader.integer(fields.Message_content_type) == _EVENT
    return is_event and reader.enter(fields.Message_event) > 0 and reader.enter(fields.MessageEvent_read) > 0


def is_silent(reader: Reader) -> bool:
    """Returns whether a stored `Message` is silent. The reader must be past its destination."""
    for number in range(fields.Message_content_type, fields.Message_silent):
        reader.integer(number)
        reader.skip(number)
    return reader.integer(fields.Message_silent) > 0


# --- scanning -------------------------------------------------------------------------------------


def scan(encoded: bytes) -> Scanned:
    """Scans any bytes as a `Command`."""
    scanned = Scanned([], False, False, "", False, 0, 0)
    try:
        _scan(Reader(encoded), scanned)
    except UnicodeDecodeError:
        # Left to the protobuf runtime, which rejects invalid UTF-8.
        scanned.commands = []
    return scanned


def _scan(reader: Reader, scanned: Scanned) -> None:
    """Fills in `scanned` from a `Command`. Its commands count only if all that follows them is well
    formed."""
    if outer := reader.enter(fields.Command_list):
        scanned.is_list = True
        found = _repeated(reader, fields.CommandList_commands, fields.Command_user_data)
        if not reader.leave(outer):
            return
    else:
        found = [_command(reader, fields.Command_user_data)]
    scanned.principal = reader.text(fields.Command_principal)
    scanned.is_operator = reader.integer(fields.Command_is_operator, 1) == 1
    scanned.rights_revision = reader.integer(fields.Command_rights_revision)
    scanned.foreign_revision = reader.integer(fields.Command_foreign_revision)
    scanned.is_whole = reader.at == reader.end
    if reader.skip_from(fields.Command_client_id):  # a request ID, or foreign rows
        scanned.commands = found
    for command in found:
        if command is None:
            scanned.is_whole = False


def parse(data: bytes, scanned: Scanned) -> command_pb2.Command:
    """Parses a command whose scan is not whole, and completes that. Raises DecodeError."""
    command = command_pb2.Command.FromString(data)
    scanned.is_list = command.HasField("list")
    count = len(command.list.commands) if scanned.is_list else 1
    if len(scanned.commands) != count or (not scanned.is_list and command.shard_key):
        # The plain path has no deduplication by `shard_key`.
        scanned.commands = [None] * count
    scanned.principal, scanned.is_operator = command.principal, command.is_operator
    scanned.rights_revision, scanned.foreign_revision = command.rights_revision, command.foreign_revision
    return command


def of_command(encoded: bytes, count: int) -> list[Plain | None]:
    """Scans a valid `Command`: a list of `count` commands, or a single command if `count` is 1.

    Returns one item for each, which is None unless it is plain.
    """
    found = scan(encoded).commands
    return found if len(found) == count else [None] * count


def of_write_batch(encoded: bytes, count: int) -> list[Plain | None]:
    """Like `of_command`, for a `WriteBatch` as the protobuf runtime encodes it."""
    reader = Reader(encoded)
    reader.data(fields.WriteBatch_request_id)
    found = _repeated(reader, fields.WriteBatch_commands, fields.WriteCommand_user_data)
    return found if len(found) == count else [None] * count


def of_send_request(request: message_pb2.SendMessageRequest) -> Outgoing | None:
    """Returns the message of a send without a request ID that is plain but for its group; else None."""
    reader = Reader(request.SerializeToString())
    message = _send(reader)
    return message if reader.at == reader.end else None


def _repeated(reader: Reader, number: int, user_data: int) -> list[Plain | None]:
    """Reads a repeated field of commands. Each that is not plain is None, which keeps the positions."""
    found: list[Plain | None] = []
    while outer := reader.enter(number):
        command = _command(reader, user_data)
        found.append(command if reader.leave(outer) else None)
    return found


def _command(reader: Reader, user_data: int) -> Plain | None:
    """Reads a `Command` or a `WriteCommand`, which have the same numbers except that of `user_data`."""
    command: Plain | None
    if outer := reader.enter(fields.Command_put):
        key = reader.data(fields.PutCommand_key)
        command = Put(key, reader.data(fields.PutCommand_value))
    elif outer := reader.enter(user_data):
        command = _user_data(reader)
    elif user_data == fields.Command_user_data and (outer := reader.enter(fields.Command_cell)):
        command = _cell(reader)
    else:
        return None
    return command if reader.leave(outer) else None


def _user_data(reader: Reader) -> Plain | None:
    """Reads a send, an acknowledgement or a read marker from a `UserDataCommand`."""
    command: Plain | None
    if outer := reader.enter(fields.UserDataCommand_send_message):
        command = None if (message := _send(reader)) is None or message.group_id else message
    elif outer := reader.enter(fields.UserDataCommand_acknowledge_messages):
        user_id = reader.text(fields.AcknowledgeMessagesRequest_user_id)
        device_id = reader.text(fields.AcknowledgeMessagesRequest_device_id)
        epoch = reader.integer(fields.AcknowledgeMessagesRequest_epoch)
        through_seq = reader.integer(fields.AcknowledgeMessagesRequest_through_seq)
        seqs = reader.integers(fields.AcknowledgeMessagesRequest_seqs)
        command = Acknowledgement(user_id, device_id, epoch, through_seq, seqs)
    elif outer := reader.enter(fields.UserDataCommand_mark_read):
        command = _mark_read(reader)
    else:
        return None
    return command if reader.leave(outer) else None


def _mark_read(reader: Reader) -> MarkRead | None:
    request = MarkRead.__new__(MarkRead)
    request.user_id = reader.text(fields.MarkReadRequest_user_id)
    request.peer_id = reader.text(fields.MarkReadRequest_peer_id)
    request.group_id = "" if request.peer_id else reader.text(fields.MarkReadRequest_group_id)
    request.through_revision = reader.integer(fields.MarkReadRequest_through_revision)
    request.device_id = reader.text(fields.MarkReadRequest_device_id)
    request.suppress_receipt = reader.integer(fields.MarkReadRequest_suppress_receipt, 1) == 1
    return request if request.user_id else None


def _send(reader: Reader) -> Outgoing | None:
    """Reads a `SendMessageRequest`."""
    message = _message(reader, fields.SendMessageRequest_message)
    if message is None or message.read_revision or message.has_receipt:
        return None
    message.view = reader.integer(fields.SendMessageRequest_view, _VIEW_MAX)
    message.keep_history = reader.integer(fields.SendMessageRequest_keep_history, 1) == 1
    message.copy_to_sender = reader.integer(fields.SendMessageRequest_copy_to_sender, 1) == 1
    if message.group_id and message.request_receipt:
        message.first_receipt_only = reader.integer(fields.SendMessageRequest_first_receipt_only, 1) == 1
    return message


def _blank_message() -> Outgoing:
    """Returns a message whose optional fields have their defaults. The caller sets the others. `__new__`
    saves the cost of the constructor's arguments."""
    message = Outgoing.__new__(Outgoing)
    message.payload, message.conversation_id, message.scope_group_id = b"", "", ""
    message.reply_to_revision, message.silent, message.system = 0, False, False
    message.first_receipt_only = False
    message.media = message.attachment = None
    message.view = message.disappear_ms = message.read_revision = 0
    message.request_receipt = message.keep_history = message.copy_to_sender = message.has_receipt = False
    return message


def _message(reader: Reader, number: int) -> Outgoing | None:
    """Reads a `Message` field. Returns None if it is absent or has a field that is not read here."""
    outer = reader.enter(number)
    if not outer:
        return None
    message, is_complete = _blank_message(), True
    message.encoded = reader.encoded[reader.at : reader.end]
    message.message_id = reader.text(fields.Message_message_id)
    message.sender_id = reader.text(fields.Message_sender_id)
    message.sender_device_id = reader.text(fields.Message_sender_device_id)
    message.user_id = reader.text(fields.Message_user_id)
    message.group_id = "" if message.user_id else reader.text(fields.Message_group_id)
    message.content_type = reader.integer(fields.Message_content_type, _INT32_MAX)
    message.payload = reader.data(fields.Message_payload)
    message.conversation_id = reader.text(fields.Message_conversation_id)
    if message_end := reader.enter(fields.Message_client_time):
        is_complete = _leave_time(reader, message_end)
    message.request_receipt = reader.integer(fields.Message_request_receipt, 1) == 1
    if message.content_type == _EVENT and (message_end := reader.enter(fields.Message_event)):
        if event_end := reader.enter(fields.MessageEvent_read):
            message.read_revision = reader.integer(fields.MessageEvent_Read_through_revision)
            is_complete = reader.leave(event_end) and is_complete
        is_complete = reader.leave(message_end) and is_complete
    if message_end := reader.enter(fields.Message_receipt):
        message.has_receipt = True
        is_complete = _leave_receipt(reader, message_end, message.sender_id) and is_complete
    message.reply_to_revision = reader.integer(fields.Message_reply_to_revision)
    return message if reader.leave(outer) and is_complete else None


def _leave_time(reader: Reader, outer: int) -> bool:
    """Skips a `Timestamp` that the reader has entered. Returns whether it is valid and canonical."""
    reader.integer(fields.Timestamp_seconds, _SECONDS_MAX)
    reader.integer(fields.Timestamp_nanos, _NANOS_MAX)
    return reader.leave(outer)


def _leave_receipt(reader: Reader, outer: int, sender_id: str) -> bool:
    """The same for a `Receipt`. It must name no other user than its sender (`cells.named_users`)."""
    is_own = reader.text(fields.Receipt_user_id) == sender_id
    reader.text(fields.Receipt_device_id)
    while reader.text(fields.Receipt_message_ids):
        pass
    inner = reader.enter(fields.Receipt_acknowledge_time)
    is_complete = not inner or _leave_time(reader, inner)
    return reader.leave(outer) and is_complete and is_own


def _cell(reader: Reader) -> Plain | None:
    """Reads `deliver` or `confirm` from a `CellCommand`."""
    command: Plain | None
    if outer := reader.enter(fields.CellCommand_deliver):
        command = _delivery(reader)
    elif outer := reader.enter(fields.CellCommand_confirm):
        source = reader.integer(fields.OutboxEntry_source, _INT32_MAX)
        destination = reader.integer(fields.OutboxEntry_destination, _INT32_MAX)
        command = Confirmation(source, destination, reader.integer(fields.OutboxEntry_seq))
    else:
        return None
    return command if reader.leave(outer) else None


def _delivery(reader: Reader) -> Delivery | None:
    entry = Delivery.__new__(Delivery)
    entry.source = reader.integer(fields.OutboxEntry_source, _INT32_MAX)
    entry.destination = reader.integer(fields.OutboxEntry_destination, _INT32_MAX)
    entry.seq = reader.integer(fields.OutboxEntry_seq)
    outer = reader.enter(fields.OutboxEntry_effect)
    if not outer:
        return None
    effect = _effect(reader)
    if not reader.leave(outer) or effect is None:
        return None
    entry.effect = effect
    entry.is_urgent = reader.integer(fields.OutboxEntry_is_urgent, 1) == 1
    entry.previous_seq = reader.integer(fields.OutboxEntry_previous_seq)
    # The field is optional: an explicit 0 means no previous entry, and its absence means `seq` - 1.
    entry.has_previous_seq = entry.previous_seq > 0 or reader.zero(fields.OutboxEntry_previous_seq)
    return entry


def _effect(reader: Reader) -> Posted | None:
    """Reads an effect that has a message."""
    effect = Posted.__new__(Posted)
    effect.encoded, effect.owner_ids = reader.encoded[reader.at : reader.end], []
    while owner_id := reader.text(fields.Effect_owner_ids):
        effect.owner_ids.append(owner_id)
    effect.revision = reader.integer(fields.Effect_revision, _INT64_MAX)
    effect.clock_ms = reader.integer(fields.Effect_clock_ms, _INT64_MAX)
    effect.message = _message(reader, fields.Effect_message)
    effect.incarnations = reader.integers(fields.Effect_incarnations)
    effect.has_copy = reader.integer(fields.Effect_has_copy, 1) == 1
    if outer := reader.enter(fields.Effect_enqueue):
        effect.kind, effect.body = "enqueue", _order(reader)
    elif outer := reader.enter(fields.Effect_marker):
        after_revision = reader.integer(fields.Effect_Marker_after_revision, _INT64_MAX)
        notifies = reader.integer(fields.Effect_Marker_notifies, 1) == 1
        effect.kind, effect.body = "marker", Marker(after_revision, notifies, [], [])
    elif reader.integer(fields.Effect_keep_for_sender, 1):
        effect.kind, effect.body = "keep_for_sender", True
    else:
        return None
    is_complete = not outer or reader.leave(outer)
    return effect if is_complete and effect.message is not None else None


def _order(reader: Reader) -> Order:
    order = Order.__new__(Order)
    order.due_ms = reader.integer(fields.Effect_Enqueue_due_ms, _INT64_MAX)
    order.expire_ms = reader.integer(fields.Effect_Enqueue_expire_ms, _INT64_MAX)
    order.collapse_key = reader.text(fields.Effect_Enqueue_collapse_key)
    order.honors_blocks = reader.integer(fields.Effect_Enqueue_honors_blocks, 1) == 1
    order.device_id = reader.text(fields.Effect_Enqueue_device_id)
    order.log_number = reader.integer(fields.Effect_Enqueue_log_number, _INT64_MAX)
    order.log_floor_revision = reader.integer(fields.Effect_Enqueue_log_floor_revision, _INT64_MAX)
    order.log_messages_from = reader.integer(fields.Effect_Enqueue_log_messages_from, _INT64_MAX)
    order.is_expendable = reader.integer(fields.Effect_Enqueue_is_expendable, 1) == 1
    order.is_kept = reader.integer(fields.Effect_Enqueue_is_kept, 1) == 1
    order.needed_by = reader.text(fields.Effect_Enqueue_needed_by)
    order.first_receipt_only = reader.integer(fields.Effect_Enqueue_first_receipt_only, 1) == 1
    order.conversations = order.revisions = ()
    if name := reader.text(fields.Effect_Enqueue_conversations):
        names = [name]
        while name := reader.text(fields.Effect_Enqueue_conversations):
            names.append(name)
        order.conversations = tuple(names)
        order.revisions = tuple(reader.integers(fields.Effect_Enqueue_revisions))
    return order
