"""Messages as lines of a file: what `msg import` reads and `msg export` writes (docs/reference/kvctl.md)."""

from __future__ import annotations

import base64
import json
from typing import Any

from kvctl import library
from kvctl.arguments.encoding import printable_json
from kvctl.import_export.json_lines import EPOCH_SECONDS_MAX, BadLineError, Fields
from kvraft.api import text_files
from kvraft.api.limits import GROUP_ID_BYTES_MAX, PAYLOAD_BYTES_MAX

_CONTENT = ("text", "payload", "media")
_MEDIA = ("uri", "size_bytes", "mime_type", "sha256")
_ROLE_FIELDS = ("reply_to", "silent", "scope_group", "system")
FIELDS = frozenset(
    {
        "id",
        "from",
        "from_device",
        "to",
        "group",
        "type",
        "conversation",
        "time",
        "receipt",
        "queue",
        *_ROLE_FIELDS,
        *_CONTENT,
    }
)


def parse(fields: Fields) -> library.OutgoingMessage:
    """Returns the message of a line. Raises BadLineError."""
    content_type = content_type_of(fields, library.ContentType.TEXT)
    to, group = fields.identifier("to", ""), fields.identifier("group", "")
    if (to == "") == (group == ""):
        raise BadLineError("exactly one of `to` and `group` is required")
    if not (message_id := fields.identifier("id")):
        raise BadLineError("`id` is empty, so the message could not be deduplicated")
    return library.OutgoingMessage(
        message_id=message_id,
        sender_id=fields.identifier("from"),
        sender_device_id=fields.identifier("from_device", ""),
        to=to,
        group=group,
        content_type=content_type,
        payload=payload_of(fields),
        media=media_of(fields.nested("media", _MEDIA)) if "media" in fields else None,
        conversation_id=fields.identifier("conversation", ""),
        client_time=fields.time("time"),
        request_receipt=fields.flag("receipt"),
        for_service=True,
        **_role(fields, is_direct=not group),
    )


def render(delivery: library.Delivery, user_id: str, device_id: str) -> bytes:
    """Returns the line of a message in the queue of a device."""
    message = delivery.message
    fields: dict[str, Any] = {"id": message.message_id, "from": message.sender_id}
    if message.sender_device_id:
        fields["from_device"] = message.sender_device_id
    fields["group" if message.group_id else "to"] = message.group_id or message.user_id
    fields["type"] = message.content_type.value.upper()
    try:
        fields["text"] = message.payload.decode()
    except UnicodeDecodeError:
        fields["payload"] = base64.b64encode(message.payload).decode()
    if message.media is not None:
        media = message.media
        fields["media"] = {
            "uri": media.uri,
            "size_bytes": media.size_bytes,
            "mime_type": media.mime_type,
            "sha256": media.sha256.hex(),
        }
    if message.conversation_id:
        fields["conversation"] = message.conversation_id
    if message.client_time is not None:
        seconds = message.client_time.timestamp()
        fields["time"] = seconds if seconds < EPOCH_SECONDS_MAX else message.client_time.isoformat()
    options = {
        "receipt": message.request_receipt,
        "reply_to": message.reply_to_revision,
        "silent": message.silent,
        "scope_group": message.scope_group_id,
        "system": message.system,
    }
    fields |= {name: value for name, value in options.items() if value}
    fields["queue"] = {
        "user": user_id,
        "device": device_id,
        "seq": delivery.seq,
        "accept_time": delivery.accept_time.isoformat(),
    }
    return printable_json(json.dumps(fields, ensure_ascii=False, separators=(",", ":"))).encode() + b"\n"


def _role(fields: Fields, *, is_direct: bool) -> dict[str, Any]:
    """Returns those of `_ROLE_FIELDS` that are set. Raises BadLineError."""
    role = {name: value for name in _ROLE_FIELDS if name in fields if (value := _role_value(fields, name))}
    if "system" in role and is_direct:
        raise BadLineError("`system` needs `group`")
    if "scope_group" in role and not (is_direct and "silent" in role):
        raise BadLineError("`scope_group` needs `to` and `silent`")
    return role


def _role_value(fields: Fields, name: str) -> int | str:
    from kvraft.client.messaging.limits import check_id

    if name == "reply_to":
        if (revision := fields.number(name) or 0) % 1:
            raise BadLineError("`reply_to` is not a revision")
        return int(revision)
    if name != "scope_group":
        return fields.flag(name)
    if group_id := fields.identifier(name):
        try:
            check_id("`scope_group`", group_id, GROUP_ID_BYTES_MAX)
        except ValueError as error:
            raise BadLineError(str(error)) from None
    return group_id


def content_type_of(fields: Fields, default: library.ContentType) -> library.ContentType:
    kinds, kind = type(default), fields.text("type", "")
    try:
        return kinds.__members__.get(kind) or (text_files.keyword(kind, kinds) if kind else default)
    except ValueError:
        names = ", ".join(each.name for each in kinds if each is not kinds.EVENT)
        raise BadLineError(f"`type` is {kind!r}, not one of {names}") from None


def payload_of(fields: Fields) -> bytes:
    if not any(map(fields.__contains__, _CONTENT)):
        raise fields.missing('`text`, `payload` or `media` (write "text":"" for an empty message)')
    text = fields.content("text", "").encode()
    payload = fields.from_base64("payload") if "payload" in fields else b""
    if text and payload and text != payload:
        raise BadLineError("`text` and `payload` conflict; keep only one")
    if (size_bytes := len(text or payload)) > PAYLOAD_BYTES_MAX:
        raise BadLineError(f"the text has {size_bytes:,} bytes; at most {PAYLOAD_BYTES_MAX:,} are allowed")
    return text or payload


def media_of(media: Fields) -> library.Media:
    try:
        size_bytes = media.number("size_bytes") or 0
        if size_bytes % 1:
            raise BadLineError("`size_bytes` is not an integer")
        return library.Media(
            uri=media.text("uri"),
            size_bytes=int(size_bytes),
            mime_type=media.text("mime_type", ""),
            sha256=media.from_hex("sha256"),
        )
    except ValueError as error:
        raise BadLineError(f"`media`: {error}") from None
