"""Messages as an application sees them."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from kvraft.client.arguments import checked
from kvraft.client.header import Header
from kvraft.client.messaging.events import MessageEvent, event_of
from kvraft.client.messaging.message_parts import (
    CONTENT_TYPE_NUMBERS,
    ContentType,
    DeviceResult,
    Media,
    SendOutcome,
    Unread,
)
from kvraft.v1 import message_pb2

MESSAGE_ID_BYTES = 16
"""Random, in a message id that is chosen: as good as a UUID, and made in a fifth of the time."""


def body_of(text: str | None, payload: bytes) -> bytes:
    """Returns the payload for a call that takes either argument. Raises ValueError."""
    if text is not None and payload:
        raise ValueError("a message has a text or a payload, not both")
    return payload if text is None else text.encode()


def check_destination(to: str, group: str) -> None:
    """Raises ValueError unless exactly one is set."""
    if (to == "") == (group == ""):
        raise ValueError("a message needs exactly one destination: `to` or `group`")


def device_payloads_of(payloads: Mapping[tuple[str, str], bytes] | None) -> list[message_pb2.DevicePayload]:
    """Converts to protobuf messages. Raises ValueError."""
    if payloads is None:
        return []
    if not payloads:
        # The request would be an ordinary send, which delivers the shared payload to every device.
        raise ValueError("device_payloads is empty: pass a payload for each device, or None")
    return [
        message_pb2.DevicePayload(user_id=user_id, device_id=device_id, payload=payload)
        for (user_id, device_id), payload in payloads.items()
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """A message sent by a user."""

    message_id: str
    sender_id: str
    sender_device_id: str
    user_id: str
    """ID of the recipient; empty for a group message."""
    group_id: str
    content_type: ContentType
    payload: bytes
    media: Media | None
    conversation_id: str
    client_time: datetime | None
    """Creation time, by the sender's clock."""
    request_receipt: bool
    event: MessageEvent | None = None
    """The change that a message of type EVENT describes; otherwise None."""
    edit_time: datetime | None = None
    """When the message was last edited, in cluster time; None if it never was."""
    disappear_time: datetime | None = None
    """In a conversation with disappearing messages, when the cluster deletes every copy. Devices should
    delete theirs too."""
    receipt: Receipt | None = None
    """The content of a message of type RECEIPT; otherwise None."""
    reply_to_revision: int = 0
    """Revision of the message that it replies to, which may be gone; 0 if there is none."""
    silent: bool = False
    """Whether it is only for the app, which does not show it."""
    scope_group_id: str = ""
    """For a silent direct message, a group of which both users were members when it was sent."""
    system: bool = False
    """Whether the application posted it to the group."""
    original_time: datetime | None = None
    """For an imported message, when it was sent in the other system."""

    @property
    def text(self) -> str:
        """The payload decoded as UTF-8, with invalid bytes replaced."""
        return self.payload.decode(errors="replace")

    @classmethod
    def of(cls, message: message_pb2.Message) -> Message:
        media = Media.of(message.media) if message.HasField("media") else None
        written = message.HasField("client_time")
        disappears = message.HasField("disappear_time")
        kind = ContentType.of(message.content_type)
        return cls(
            message_id=message.message_id,
            sender_id=message.sender_id,
            sender_device_id=message.sender_device_id,
            user_id=message.user_id,
            group_id=message.group_id,
            content_type=kind,
            payload=message.payload,
            media=media,
            conversation_id=message.conversation_id,
            client_time=message.client_time.ToDatetime(UTC) if written else None,
            request_receipt=message.request_receipt,
            event=event_of(message.event) if kind is ContentType.EVENT else None,
            edit_time=message.edit_time.ToDatetime(UTC) if message.HasField("edit_time") else None,
            disappear_time=message.disappear_time.ToDatetime(UTC) if disappears else None,
            # From the payload, because a receipt queued below feature level 3 lacks the field.
            receipt=Receipt.of(message.payload) if kind is ContentType.RECEIPT else None,
            reply_to_revision=message.reply_to_revision,
            silent=message.silent,
            scope_group_id=message.scope_group_id,
            system=message.system,
            original_time=message.original_time.ToDatetime(UTC)
            if message.HasField("original_time")
            else None,
        )


@dataclass(frozen=True, slots=True)
class Receipt:
    """A delivery receipt: one sender's messages that a device has acknowledged."""

    user_id: str
    device_id: str
    message_ids: tuple[str, ...]
    """IDs of the acknowledged messages, in queue order."""
    acknowledge_time: datetime

    @classmethod
    def of(cls, payload: bytes) -> Receipt:
        """Reads the payload of a message of type RECEIPT."""
        receipt = message_pb2.Receipt.FromString(payload)
        return cls(
            receipt.user_id,
            receipt.device_id,
            tuple(receipt.message_ids),
            receipt.acknowledge_time.ToDatetime(UTC),
        )


@dataclass(frozen=True, slots=True)
class Delivery:
    """A message in the queue of a device."""

    seq: int
    """Sequence number in the queue; 0 for an ephemeral message, which needs no acknowledgement."""
    message: Message
    accept_time: datetime
    """When the message was accepted, in cluster time."""
    revision: int
    """The revision at which the message was accepted, or 0 if it is ephemeral. It orders messages across
    senders."""
    attempt: int
    """Number of recorded delivery failures + 1."""
    redelivered: bool
    """Whether the leader knows of an earlier delivery of this message."""
    unread: Unread | None = None
    """The state of the conversation when the delivery was sent. None without history, or if the node could
    not count cheaply; call `history.conversation` then."""
    ephemeral: bool = False
    """Whether the message is not stored."""

    @classmethod
    def of(cls, message: message_pb2.Delivery) -> Delivery:
        return cls(
            message.seq,
            Message.of(message.message),
            message.accept_time.ToDatetime(UTC),
            message.revision,
            message.attempt,
            message.redelivered,
            Unread.of(message.unread) if message.HasField("unread") else None,
            not message.seq,  # also true for nodes that predate the field
        )


@checked
@dataclass(frozen=True, slots=True, kw_only=True)
class OutgoingMessage:
    """A message to send to a user (`to`) or a `group`, with either `text` or `payload`."""

    sender_id: str
    to: str = ""
    group: str = ""
    text: str | None = None
    payload: bytes = b""
    """The message body, at most 64 KiB."""
    content_type: ContentType | None = None
    """The payload type. Default: TEXT if `text` is set, otherwise OPAQUE."""
    media: Media | None = None
    message_id: str = ""
    """Deduplication ID, unique per sender and destination for 24 hours; generated if empty. Set it to retry a
    send safely after an error."""
    sender_device_id: str = ""
    conversation_id: str = ""
    client_time: datetime | None = None
    """Creation time by the sender's clock. Must be timezone-aware."""
    ttl_s: float | None = None
    """Seconds until the message expires, from 1 s to 366 days. Default: 30 days."""
    deliver_time: datetime | None = None
    """Scheduled delivery time. Must be timezone-aware. Default: immediately."""
    collapse_key: str = ""
    """If set, the message replaces its sender's unacknowledged message with the same collapse key."""
    ephemeral: bool = False
    """Deliver only to currently connected devices, without storing the message."""
    request_receipt: bool = False
    """Send a receipt to the sender's devices when a device acknowledges the message."""
    for_service: bool = False
    """Include the outcome and per-device results in the response. They reveal whether the sender is blocked,
    so they are meant for backends and are withheld by default (NOT_TOLD, None)."""
    keep_history: bool = False
    """Store the message in the history of its conversation, where it also counts as unread."""
    copy_to_sender: bool = False
    """Deliver a direct message to the sender's devices too, except `sender_device_id`."""
    device_payloads: Mapping[tuple[str, str], bytes] | None = None
    """For a direct message, a payload by (user ID, device ID) for each device of the recipient and each of
    the sender's other devices. Any other set raises DeviceListStaleError. The history stores `payload`."""
    reply_to: int = 0
    """Revision of the message that it replies to."""
    silent: bool = False
    """Send it only for the receiving apps, without an alert or history, as for a key."""
    scope_group: str = ""
    """For a silent direct message, a group of both users. Its block rules then apply."""
    system: bool = False
    """Post it to a group as the application. The sender need not be a member."""
    directory_version: str = ""
    """The version of the `DeviceDirectory` for which the message is encrypted. A stale one raises
    DeviceListStaleError. With it, `device_payloads` may omit devices, which then receive `payload`."""

    def to_request(self) -> message_pb2.SendMessageRequest:
        """Converts to a protobuf message. Raises ValueError."""
        check_destination(self.to, self.group)
        kind = self.content_type
        if kind is None:
            kind = ContentType.OPAQUE if self.text is None else ContentType.TEXT
        message = message_pb2.Message(
            message_id=self.message_id or os.urandom(MESSAGE_ID_BYTES).hex(),
            sender_id=self.sender_id,
            sender_device_id=self.sender_device_id,
            content_type=CONTENT_TYPE_NUMBERS[kind],
            payload=body_of(self.text, self.payload),
            conversation_id=self.conversation_id,
            request_receipt=self.request_receipt,
        )
        if self.reply_to or self.silent or self.scope_group or self.system:
            message.reply_to_revision, message.silent = self.reply_to, self.silent
            message.scope_group_id, message.system = self.scope_group, self.system
        if self.to:
            message.user_id = self.to
        else:
            message.group_id = self.group
        if self.media is not None:
            message.media.CopyFrom(self.media.to_message())
        view = message_pb2.SEND_VIEW_SERVICE if self.for_service else message_pb2.SEND_VIEW_SENDER
        request = message_pb2.SendMessageRequest(
            message=message, collapse_key=self.collapse_key, ephemeral=self.ephemeral, view=view
        )
        if self.directory_version:
            request.directory_version = self.directory_version
        if self.keep_history or self.copy_to_sender or self.device_payloads is not None:
            request.keep_history = self.keep_history
            request.copy_to_sender = self.copy_to_sender
            request.device_payloads.extend(device_payloads_of(self.device_payloads))
        for field, time in (("client_time", self.client_time), ("deliver_time", self.deliver_time)):
            if time is not None and time.tzinfo is None:
                raise ValueError(f"{field} has no time zone")
        if self.client_time is not None:
            request.message.client_time.FromDatetime(self.client_time)
        if self.deliver_time is not None:
            request.deliver_time.FromDatetime(self.deliver_time)
        if self.ttl_s is not None:
            request.ttl.FromMilliseconds(round(self.ttl_s * 1000))
        return request


@dataclass(frozen=True, slots=True)
class SendResult:
    header: Header
    """Contains the revision at which the message was accepted."""
    message_id: str
    accept_time: datetime
    """When the message was accepted, in cluster time."""
    duplicate: bool
    """Whether the send was deduplicated. If so, this is the original response."""
    outcome: SendOutcome
    """The outcome of the send; NOT_TOLD unless `for_service` was set."""
    device_results: tuple[DeviceResult, ...] | None
    """Per-device results of a direct message. Without `for_service`, only the full queues of a silent
    message, or None if there are none."""
    queued_devices: int | None
    """Number of queues that received the message; None unless `for_service` was set."""
    pending_members: int = 0
    """Group members in other cells, whom the two fields above omit; 0 unless `for_service` was set."""

    @classmethod
    def of(cls, header: Header, message_id: str, response: message_pb2.SendMessageResponse) -> SendResult:
        accepted = response.accept_time
        is_told = response.outcome != message_pb2.SEND_OUTCOME_UNSPECIFIED
        return cls(
            header,
            message_id,
            # In milliseconds, which a float holds: for every message, and twice as fast as `ToDatetime`.
            datetime.fromtimestamp(accepted.seconds + accepted.nanos / 1e9, UTC),
            response.duplicate,
            SendOutcome.of(response.outcome),
            tuple(map(DeviceResult.of, response.device_results))
            if is_told or response.device_results
            else None,
            response.queued_devices if is_told else None,
            response.pending_members,
        )
