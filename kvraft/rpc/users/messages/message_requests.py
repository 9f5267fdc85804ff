"""Validation of the requests of MessageService. Each check raises RequestError.

Every node applies what passes, so nothing may remain that could raise there: times, for example, must fit a
Timestamp.
"""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from kvraft.api.errors import RequestError
from kvraft.api.limits import (
    FILE_NAME_BYTES_MAX,
    LEASED_MESSAGES_MAX,
    MESSAGE_LEASE_MS_DEFAULT,
    MESSAGE_LEASE_S_MAX,
    MIME_TYPE_BYTES_MAX,
    PAYLOAD_BYTES_MAX,
    URI_BYTES_MAX,
)
from kvraft.api.media_uris import NOT_IN_FILE_NAME
from kvraft.api.protowire import Writer
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features, fields
from kvraft.machine.plain import Outgoing, of_send_request
from kvraft.machine.users.messages.leasing import work_of
from kvraft.machine.work import RECIPIENT_WORK
from kvraft.rpc.core.rules import Write, check_most, invalid, set_request_id
from kvraft.rpc.users.messages.receive_requests import PULL_WAIT_S_MAX, check_nack, seconds
from kvraft.rpc.validation import feature_level
from kvraft.rpc.validation.checks import (
    check_bytes,
    check_device_id,
    check_group_id,
    check_message_id,
    check_new_id,
    check_user_id,
)
from kvraft.rpc.validation.edit_checks import check_duration
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import message_pb2

CONVERSATION_ID_BYTES_MAX = 64
COLLAPSE_KEY_BYTES_MAX = 64
DIRECTORY_VERSION_BYTES_MAX = 64
SHA256_BYTES = 32
TTL_S_MIN = 1
TTL_S_MAX = 366 * 24 * 60 * 60
# The range of google.protobuf.Timestamp: the years 1 to 9999.
_TIMESTAMP_S = range(-62_135_596_800, 253_402_300_800)
_NANOS = range(1_000_000_000)
# Checked for every message, and `values()` would build a list each time.
_VIEWS = frozenset(message_pb2.SendView.values())
_CONTENT_TYPES = frozenset(message_pb2.ContentType.values())


@validator(message_pb2.SendMessageRequest)
def check_stored_send(request: message_pb2.SendMessageRequest) -> None:
    """Checks a SendMessage that becomes a log command, which an ephemeral one never does."""
    check_send(request)
    if request.ephemeral:
        raise invalid("ephemeral", "is supported only by a unary SendMessage call")


def check_send(request: message_pb2.SendMessageRequest) -> None:
    """Checks a SendMessage."""
    if not request.HasField("message"):
        raise invalid("message", "is not set")
    check_message(request.message)
    if request.message.HasField("original_time"):
        raise invalid("message.original_time", "must not be set; use ImportHistory")
    match request.WhichOneof("expiration"):
        case "ttl":
            _check_ttl(request.ttl)
        case "expire_time":
            _check_timestamp("expire_time", request.expire_time)
    if request.HasField("deliver_time"):
        _check_timestamp("deliver_time", request.deliver_time)
    if request.collapse_key:
        check_bytes("collapse_key", request.collapse_key, COLLAPSE_KEY_BYTES_MAX)
    if request.view not in _VIEWS:
        raise invalid("view", f"has unknown value {request.view}")
    if request.keep_history or request.device_payloads:
        _check_options(request)
    if request.directory_version:
        check_bytes("directory_version", request.directory_version, DIRECTORY_VERSION_BYTES_MAX)
    message = request.message
    if message.silent or message.scope_group_id or message.system:
        _check_role(request)
    if request.first_receipt_only and not (message.group_id and message.request_receipt):
        raise invalid("first_receipt_only", "needs a group message with `request_receipt`")
    if not request.ephemeral:
        return
    # These options need a stored message.
    for field, is_set in (
        ("deliver_time", request.HasField("deliver_time")),
        ("collapse_key", bool(request.collapse_key)),
        ("message.request_receipt", request.message.request_receipt),
        ("keep_history", request.keep_history),
        ("copy_to_sender", request.copy_to_sender),
        ("device_payloads", bool(request.device_payloads)),
        ("directory_version", bool(request.directory_version)),
    ):
        if is_set:
            raise invalid(field, "must not be set for an ephemeral message")


def _check_options(request: message_pb2.SendMessageRequest) -> None:
    """Checks the options for history and per-device payloads."""
    if request.keep_history and request.HasField("deliver_time"):
        raise invalid("keep_history", "must not be set for a scheduled message")
    _check_device_payloads(request.device_payloads, request.message.group_id)


def _check_role(request: message_pb2.SendMessageRequest) -> None:
    """Checks the fields that make a message a silent message or a system message."""
    message = request.message
    if message.silent and request.keep_history:
        raise invalid("keep_history", "must not be set for a silent message")
    if message.system and not message.group_id:
        raise invalid("message.system", "needs a group; the sender of a direct message need not be a user")
    if message.scope_group_id:
        check_group_id("message.scope_group_id", message.scope_group_id)
        if message.group_id or not message.silent:
            raise invalid("message.scope_group_id", "must be set only for a silent message to a user")
        if request.ephemeral or request.HasField("deliver_time"):
            raise invalid("message.scope_group_id", "must not be set for an ephemeral or scheduled message")


def _check_device_payloads(payloads: Sequence[message_pb2.DevicePayload], group_id: str) -> None:
    if payloads and group_id:
        raise invalid("device_payloads", "must not be set for a group message")
    for position, each in enumerate(payloads):
        check_user_id(f"device_payloads[{position}].user_id", each.user_id)
        check_device_id(f"device_payloads[{position}].device_id", each.device_id)
        check_bytes(f"device_payloads[{position}].payload", each.payload, PAYLOAD_BYTES_MAX)
    if len({(each.user_id, each.device_id) for each in payloads}) < len(payloads):
        raise invalid("device_payloads", "names a device twice")


@validator(message_pb2.EditMessageRequest)
def check_edit(request: message_pb2.EditMessageRequest) -> None:
    """Checks an EditMessage."""
    check_fields(request)
    check_bytes("payload", request.payload, PAYLOAD_BYTES_MAX)
    _check_device_payloads(request.device_payloads, request.group_id)
    if request.directory_version:
        check_bytes("directory_version", request.directory_version, DIRECTORY_VERSION_BYTES_MAX)


def is_valid_plain(message: Outgoing) -> bool:
    """Returns whether a plain send (`kvraft.machine.plain`) passes `check_stored_send`. If not, the caller
    takes the general route, which reports the error or accepts an ID that is already stored."""
    try:
        _check_origin(message.message_id, message.sender_id, message.sender_device_id)
        if message.group_id:
            check_group_id("message.group_id", message.group_id)
        else:
            check_user_id("message.user_id", message.user_id)
        _check_content(message.content_type, message.payload)
        check_bytes("message.conversation_id", message.conversation_id, CONVERSATION_ID_BYTES_MAX)
    except RequestError:
        return False
    return True


def plain_command(request: message_pb2.SendMessageRequest) -> Write | None:
    """Returns the command of a valid send that `of_send_request` reads, built without protobuf objects; None
    for any other."""
    message = of_send_request(request)
    if message is None or not is_valid_plain(message):
        return None
    writer = Writer()
    write_plain_command(writer, message)
    return Write(writer.take(), True, 0 if message.group_id else RECIPIENT_WORK)


def write_plain_command(writer: Writer, message: Outgoing) -> None:
    """Writes the fields of the `Command` of a plain send."""
    user_data = writer.begin(fields.Command_user_data)
    request = writer.begin(fields.UserDataCommand_send_message)
    writer.data(fields.SendMessageRequest_message, message.encoded)
    writer.integer(fields.SendMessageRequest_view, message.view)
    writer.integer(fields.SendMessageRequest_keep_history, message.keep_history)
    writer.integer(fields.SendMessageRequest_copy_to_sender, message.copy_to_sender)
    writer.integer(fields.SendMessageRequest_first_receipt_only, message.first_receipt_only)
    writer.end(request)
    writer.end(user_data)


def check_message(message: message_pb2.Message) -> None:
    """Checks a message, and refuses the fields that only the server may set, so that none can be forged."""
    _check_origin(message.message_id, message.sender_id, message.sender_device_id)
    match message.WhichOneof("destination"):
        case "user_id":
            check_user_id("message.user_id", message.user_id)
        case "group_id":
            check_group_id("message.group_id", message.group_id)
        case _:
            raise invalid("message.destination", "is not set; set `user_id` or `group_id`")
    _check_content(message.content_type, message.payload)
    if message.HasField("media"):
        _check_media(message.media)
    if message.conversation_id:
        check_bytes("message.conversation_id", message.conversation_id, CONVERSATION_ID_BYTES_MAX)
    if message.HasField("client_time"):
        _check_timestamp("message.client_time", message.client_time)
    if message.HasField("event"):
        raise invalid("message.event", "must not be set; only the server generates events")
    if message.HasField("receipt"):
        raise invalid("message.receipt", "must not be set; only the server generates receipts")
    if message.HasField("last_receipt_time"):
        raise invalid("message.last_receipt_time", "must not be set; only the server records receipts")
    if message.HasField("edit_time"):
        raise invalid("message.edit_time", "must not be set; use EditMessage")
    if message.HasField("disappear_time"):
        raise invalid("message.disappear_time", "must not be set; set the conversation's disappear_after")


def _check_origin(message_id: str, sender_id: str, sender_device_id: str) -> None:
    check_message_id("message.message_id", message_id)
    check_new_id("message.message_id", message_id)
    check_user_id("message.sender_id", sender_id)
    check_new_id("message.sender_id", sender_id)
    if sender_device_id:
        check_device_id("message.sender_device_id", sender_device_id)
        check_new_id("message.sender_device_id", sender_device_id)


def _check_content(kind: int, payload: bytes) -> None:
    """Checks the content type and payload. A sender must not be able to forge a receipt or an event."""
    if kind == message_pb2.CONTENT_TYPE_RECEIPT:
        raise invalid(
            "message.content_type", "must not be RECEIPT, which is reserved for server-generated receipts"
        )
    if kind == message_pb2.CONTENT_TYPE_EVENT:
        raise invalid(
            "message.content_type", "must not be EVENT, which is reserved for server-generated events"
        )
    if not kind:
        raise invalid("message.content_type", "is not set; set it to a type such as CONTENT_TYPE_TEXT")
    if kind not in _CONTENT_TYPES:
        raise invalid("message.content_type", f"has unknown value {kind}")
    check_bytes("message.payload", payload, PAYLOAD_BYTES_MAX)


def _check_media(media: message_pb2.MediaRef) -> None:
    if not media.uri:
        raise invalid("message.media.uri", "is empty")
    check_bytes("message.media.uri", media.uri, URI_BYTES_MAX)
    check_bytes("message.media.mime_type", media.mime_type, MIME_TYPE_BYTES_MAX)
    if len(media.sha256) not in (0, SHA256_BYTES):
        raise invalid(
            "message.media.sha256", f"has {len(media.sha256)} bytes; {SHA256_BYTES} or none are allowed"
        )
    if media.file_name:
        check_file_name("message.media.file_name", media.file_name)


def check_file_name(field: str, name: str) -> None:
    """Checks a name under which a reader may save a file."""
    check_bytes(field, name, FILE_NAME_BYTES_MAX)
    if NOT_IN_FILE_NAME.search(name) or not name.strip(". "):
        raise invalid(field, "must be a name without a directory or control characters")


def _check_ttl(ttl: Duration) -> None:
    is_between = (TTL_S_MIN, 0) <= (ttl.seconds, ttl.nanos) <= (TTL_S_MAX, 0)
    if ttl.nanos not in _NANOS or not is_between:
        raise invalid("ttl", f"is {ttl.seconds:,} s {ttl.nanos:,} ns; 1 s to 366 days are allowed")


def _check_timestamp(field: str, time: Timestamp) -> None:
    if time.seconds not in _TIMESTAMP_S or time.nanos not in _NANOS:
        raise invalid(field, "is not a valid Timestamp")


@validator(message_pb2.AcknowledgeMessagesRequest)
def check_acknowledge(request: message_pb2.AcknowledgeMessagesRequest) -> None:
    """Checks an AcknowledgeMessages."""
    if request.lease_revision:
        feature_level.require(features.JOB_QUEUES, "`lease_revision`")
    check_batched_acknowledgement(request)
    _check_seqs("seqs", request.seqs)
    _check_seqs("nacks", [nack.seq for nack in request.nacks])


def check_batched_acknowledgement(request: message_pb2.AcknowledgeMessagesRequest) -> None:
    """Checks an acknowledgement without limiting its length: one that a node has batched from a receiver's
    stream is bounded only by the window."""
    check_fields(request)
    for position, nack in enumerate(request.nacks):
        check_nack(f"nacks[{position}]", nack)
    if request.lease_revision:
        if request.epoch or request.through_seq:
            raise invalid("lease_revision", "must not be set together with `epoch` or `through_seq`")
        if request.HasField("lease_duration"):
            check_duration("lease_duration", request.lease_duration, 1, MESSAGE_LEASE_S_MAX)
    elif request.extend_seqs or request.release_seqs or request.HasField("lease_duration"):
        raise invalid("lease_revision", "is required to extend or release a lease")


def lease_command(request: message_pb2.LeaseMessagesRequest) -> Write:
    """Validates a LeaseMessages and returns its command. That omits the wait, which a retry may shorten."""
    seconds("wait", request.wait, PULL_WAIT_S_MAX)
    duration = request.lease_duration
    if request.HasField("lease_duration"):
        check_duration("lease_duration", duration, 1, MESSAGE_LEASE_S_MAX)
    command = Command()
    leasing = command.user_data.lease_messages
    leasing.user_id, leasing.device_id = request.user_id, request.device_id
    leasing.max_messages = request.max_messages or 1
    leasing.lease_ms = duration.ToMilliseconds() or MESSAGE_LEASE_MS_DEFAULT
    leasing.previous_lease_revision = request.previous_lease_revision
    leasing.seqs.extend(request.seqs[:])
    leasing.nacks.extend(request.nacks[:])
    check_lease(leasing)
    leasing.DiscardUnknownFields()
    set_request_id(command, request.request_id)
    return Write(command.SerializeToString(), False, work_of(leasing))


@validator(message_pb2.LeaseMessagesCommand)
def check_lease(command: message_pb2.LeaseMessagesCommand) -> None:
    """Checks the command of a LeaseMessages."""
    check_fields(command)
    check_most("max_messages", command.max_messages, LEASED_MESSAGES_MAX)
    seqs, nacks = command.seqs[:], command.nacks[:]  # iterating over a repeated field is slower
    if (seqs or nacks) and not command.previous_lease_revision:
        raise invalid("previous_lease_revision", "is required with `seqs` or `nacks`")
    _check_seqs("seqs", seqs)
    _check_seqs("nacks", [nack.seq for nack in nacks])
    for position, nack in enumerate(nacks):
        check_nack(f"nacks[{position}]", nack)


@validator(message_pb2.PurgeQueueRequest)
def check_purge(request: message_pb2.PurgeQueueRequest) -> None:
    """Checks a PurgeQueue."""
    check_fields(request)
    if bool(request.before_seq) != bool(request.through_revision):
        raise invalid("before_seq", "must be set together with `through_revision`")
    if request.before_seq:
        feature_level.require(features.BOUNDED_PURGES, "`before_seq`")


@validator(message_pb2.RedriveDeadLettersRequest, message_pb2.DeleteDeadLettersRequest)
def check_dead_letters(
    request: message_pb2.RedriveDeadLettersRequest | message_pb2.DeleteDeadLettersRequest,
) -> None:
    """Checks a RedriveDeadLetters or a DeleteDeadLetters."""
    check_fields(request)
    _check_seqs("seqs", request.seqs)


def _check_seqs(field: str, seqs: Sequence[int]) -> None:
    if 0 in seqs:
        raise invalid(f"{field}[{list(seqs).index(0)}]", "is 0; sequence numbers start at 1")
