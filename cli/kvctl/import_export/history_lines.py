"""The lines that `msg import --history` reads: messages, groups and read state (docs/guides/importing.md)."""

from __future__ import annotations

import hashlib
import mimetypes
import os
import time
import unicodedata
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta, tzinfo
from enum import IntEnum
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from kvctl.import_export.json_lines import BadLineError, Fields
from kvctl.import_export.message_lines import content_type_of, media_of, payload_of
from kvraft.api import limits, media_uris
from kvraft.client.messaging.message_parts import CONTENT_TYPE_NUMBERS, ContentType
from kvraft.v1 import group_pb2
from kvraft.v1.message_pb2 import ImportHistoryRequest, MediaRef, Message

_MESSAGE = ("id", "from", "to", "time", "type", "text", "payload", "media", "reply_to", "reactions", "system")
FIELDS = frozenset({"kind", "group", *_MESSAGE, "title", "members", "admins", "owners", "user", "peer"})
_ROLES = {
    "owners": group_pb2.GROUP_ROLE_OWNER,
    "admins": group_pb2.GROUP_ROLE_ADMIN,
    "members": group_pb2.GROUP_ROLE_MEMBER,
}
_FILE_TYPES = {"image": ContentType.IMAGE, "audio": ContentType.VOICE, "video": ContentType.VIDEO}
_EPOCH, _MICROSECOND = datetime.fromtimestamp(0, UTC), timedelta(microseconds=1)
_TIME_US_MIN = 315_532_800_000_000
"""1980. Numbers such as 20210304 or a spreadsheet's day count would be earlier as Unix times."""
_NEWER_FORMAT_CHARACTERS = range(0x13439, 0x13440)
"""The invisible characters that Unicode has added since version 14, which is that of Python 3.11."""


class Kind(IntEnum):
    """The kinds of line, in the order in which a conversation needs them."""

    GROUP = 0
    READ = 1
    MESSAGE = 2


def direct_conversation(user_id: str, peer_id: str) -> str:
    """Returns the name of two users' conversation, as the first one sees it. No ID contains a tab."""
    return f"{user_id}\t{peer_id}"


def direct_users(conversation: str) -> list[str]:
    """Returns the two users of a direct conversation, or an empty list for a group."""
    return conversation.split("\t") if "\t" in conversation else []


class Line(NamedTuple):
    """A valid line."""

    conversation: str
    """A group's ID, or the `direct_conversation` of two user IDs in sorted order."""
    kind: Kind
    key: str
    """What no other line of this kind and conversation has: a message's ID, or the reader."""
    time_us: int
    encoded: bytes
    """A request with only this line. Concatenated ones decode as a request with all their lines."""
    reply_to: str = ""
    users: int = 0
    """The number of its reactions or members."""
    has_stored_file: bool = False
    path: str = ""
    """The file to upload."""


def parse(fields: Fields, zone: tzinfo | None, directory: Path) -> Line:
    """Converts a line. `directory` is the base of relative paths. Raises BadLineError."""
    match fields.text("kind", "message").strip().lower():
        case "message":
            return _message(fields, zone, directory)
        case "group":
            return _group(fields)
        case "read":
            request = ImportHistoryRequest()
            read = request.read_times.add(user_id=_user_id("user", fields.identifier("user")))
            read.time.FromMicroseconds(time_us := _time_us(fields, zone))
            conversation = _conversation(fields, read.user_id, "peer")[0]
            return Line(conversation, Kind.READ, read.user_id, time_us, request.SerializeToString())
        case other:
            raise BadLineError(f"`kind` is {other!r}, not message, group or read")


def _message(fields: Fields, zone: tzinfo | None, directory: Path) -> Line:
    request, path, has_stored_file = ImportHistoryRequest(), "", False
    message = (item := request.messages.add()).message
    message.message_id = key = _own_id("id", fields.identifier("id"), limits.MESSAGE_ID_BYTES_MAX)
    message.sender_id = sender_id = _user_id("from", fields.identifier("from"))
    conversation, peer_id = _conversation(fields, sender_id, "to")
    setattr(message, "user_id" if peer_id else "group_id", peer_id or conversation)
    message.original_time.seconds, rest_us = divmod(time_us := _time_us(fields, zone), 1_000_000)
    message.original_time.nanos = 1_000 * rest_us
    message.payload = payload_of(fields)
    default = ContentType.TEXT
    if "media" in fields:
        path = _add_media(fields, message, conversation, directory)
        has_stored_file = media_uris.is_ours(message.media.uri)
        default = _FILE_TYPES.get(message.media.mime_type.partition("/")[0], ContentType.OPAQUE)
    if (kind := content_type_of(fields, default)) in (ContentType.EVENT, ContentType.RECEIPT):
        raise BadLineError(f"`type` is {kind.name}, which only kvraft generates")
    message.content_type = CONTENT_TYPE_NUMBERS[kind]
    if "system" in fields and fields.flag("system"):
        if peer_id:
            raise BadLineError("`system` needs `group`")
        message.system = True
    if reply_to := fields.identifier("reply_to") if "reply_to" in fields else "":
        item.reply_to_message_id = reply_to = _own_id("reply_to", reply_to, limits.MESSAGE_ID_BYTES_MAX)
    reactions = sorted(fields.texts_by_name("reactions").items()) if "reactions" in fields else ()
    for user_id, value in reactions:
        if peer_id and user_id not in (sender_id, peer_id):
            raise BadLineError(f"`reactions` names {user_id!r}, who is not in the conversation")
        if len(reactions) > limits.MEMBERS_MAX or not value:
            raise BadLineError(f"`reactions` has an empty value, or more than {limits.MEMBERS_MAX:,} users")
        encoded = _limited("a reaction", value.encode(), limits.REACTION_BYTES_MAX)
        item.reactions.add(user_id=_user_id("reactions", user_id), value=encoded)
    encoded = request.SerializeToString()
    return Line(
        conversation, Kind.MESSAGE, key, time_us, encoded, reply_to, len(reactions), has_stored_file, path
    )


def _add_media(fields: Fields, message: Message, conversation: str, directory: Path) -> str:
    """Sets a message's file. Returns its path if it must be uploaded."""
    media, path = (
        fields.nested("media", ("uri", "path", "size_bytes", "mime_type", "sha256", "file_name")),
        "",
    )
    if "path" in media:
        path = str(directory / media.text("path"))
        if not (os.path.isfile(path) and os.access(path, os.R_OK)):
            raise BadLineError(f"`media`: cannot read the file {path!r}")
        if not Path(path).resolve().is_relative_to(directory.resolve()):
            raise BadLineError(f"`media`: {path!r} is outside the input's directory")
        uri = _upload_uri(conversation, message)
        mime_type = media.text("mime_type", "") or mimetypes.guess_type(path)[0] or "application/octet-stream"
        with Path(path).open("rb") as file:  # by the checksum, a later run notices a replaced file
            sha256 = hashlib.file_digest(file, "sha256").digest()
            ref = MediaRef(uri=uri, size_bytes=file.tell(), mime_type=mime_type, sha256=sha256)
    else:
        ref = media_of(media).to_message()
        if media_uris.is_ours(ref.uri) and not media_uris.parse(ref.uri):
            raise BadLineError(f"`media.uri` is {ref.uri!r}, which names no file in the media store")
    name = media_uris.NOT_IN_FILE_NAME.sub("_", media.text("file_name", Path(path).name)).encode()
    ref.file_name = name[-limits.FILE_NAME_BYTES_MAX :].decode(errors="ignore") if name.strip(b". ") else ""
    _limited("`media.mime_type`", ref.mime_type.encode(), limits.MIME_TYPE_BYTES_MAX)
    if not _limited("`media.uri`", ref.uri.encode(), limits.URI_BYTES_MAX) or len(ref.sha256) not in (0, 32):
        raise BadLineError("`media`: `uri` is empty, or `sha256` does not have 64 digits")
    message.media.CopyFrom(ref)
    return path


def _group(fields: Fields) -> Line:
    group_id = _own_id("group", fields.identifier("group"), limits.GROUP_ID_BYTES_MAX)
    title = _limited("`title`", fields.text("title", "").encode(), limits.TITLE_BYTES_MAX).decode()
    # As in a group that the chat SDK creates, later changes of members appear in the history.
    request = group_pb2.ImportGroupRequest(
        group={"group_id": group_id, "title": title, "membership_events": True}
    )
    roles: dict[str, group_pb2.GroupRole] = {}
    for name, role in _ROLES.items():
        for user_id in fields.identifiers(name):
            roles.setdefault(_user_id(name, user_id), role)
    if not roles:
        raise BadLineError("the group has 0 members; list who may read it in `members`, such as its authors")
    if len(roles) > limits.MEMBERS_MAX:
        raise BadLineError(f"the group has {len(roles):,} members; 1 to {limits.MEMBERS_MAX:,} are allowed")
    request.members.extend(group_pb2.GroupMember(user_id=each, role=role) for each, role in roles.items())
    return Line(group_id, Kind.GROUP, "", 0, request.SerializeToString(), users=len(roles))


def _conversation(fields: Fields, user_id: str, peer_field: str) -> tuple[str, str]:
    """Returns `Line.conversation`, and the peer's ID unless it is a group."""
    peer_id, group_id = fields.identifier(peer_field, ""), fields.identifier("group", "")
    if bool(peer_id) == bool(group_id):
        raise BadLineError(f"exactly one of `{peer_field}` and `group` is required")
    if group_id:
        return _own_id("group", group_id, limits.GROUP_ID_BYTES_MAX), ""
    return direct_conversation(*sorted((user_id, _user_id(peer_field, peer_id)))), peer_id


def _time_us(fields: Fields, zone: tzinfo | None) -> int:
    if (moment := fields.zoned_time("time", zone)) is None:
        raise fields.missing("`time`")
    time_us = (moment - _EPOCH) // _MICROSECOND
    if not _TIME_US_MIN <= time_us < time.time() * 1e6 + limits.DAY_MS * 1e3:
        raise BadLineError(f"`time` is {moment.isoformat()}, which is before 1980 or in the future")
    return time_us


@lru_cache(maxsize=10_000)
def _user_id(name: str, value: str) -> str:
    """Returns a user ID unchanged, because it must be the subject of the user's tokens."""
    for character in value:
        if (
            unicodedata.category(character) in ("Cc", "Cf", "Cs", "Zl", "Zp")
            and character not in "\u200c\u200d"
        ):
            raise BadLineError(f"`{name}` contains the invisible character U+{ord(character):04X}")
    if not _limited(f"a user ID in `{name}`", value.encode(), limits.USER_ID_BYTES_MAX):
        raise BadLineError(f"`{name}` has an empty user ID")
    return value


def _own_id(name: str, foreign_id: str, bytes_max: int) -> str:
    """Returns the ID of a message or group, or its digest if kvraft does not allow it."""
    if not foreign_id:
        raise BadLineError(f"`{name}` is empty")
    is_allowed = foreign_id.isprintable() or all(map(_is_visible, foreign_id))
    return foreign_id if is_allowed and len(foreign_id.encode()) <= bytes_max else digest(foreign_id)


def _is_visible(character: str) -> bool:
    """Like `isprintable`, with the same result in every version of Python: a character that this one does not
    know counts as visible."""
    is_unknown = unicodedata.category(character) == "Cn" and ord(character) not in _NEWER_FORMAT_CHARACTERS
    return is_unknown or character.isprintable()


def with_ids(line: Line, conversation: str, message_ids: Mapping[str, str]) -> Line:
    """Returns a line with another ID for its group, or for the messages that `message_ids` maps."""
    line = line._replace(conversation=conversation)
    if line.kind == Kind.GROUP:
        group = group_pb2.ImportGroupRequest.FromString(line.encoded)
        group.group.group_id = conversation
        return line._replace(encoded=group.SerializeToString())
    if line.kind == Kind.READ:
        return line
    request = ImportHistoryRequest.FromString(line.encoded)
    message = (item := request.messages[0]).message
    message.message_id = key = message_ids.get(line.key, line.key)
    item.reply_to_message_id = reply_to = message_ids.get(line.reply_to, line.reply_to)
    if message.group_id:
        message.group_id = conversation
    if line.path:
        message.media.uri = _upload_uri(conversation, message)
    return line._replace(key=key, reply_to=reply_to, encoded=request.SerializeToString())


def _upload_uri(conversation: str, message: Message) -> str:
    return media_uris.uri_of(message.sender_id, digest(f"{conversation}\n{message.message_id}"))


def digest(text: str) -> str:
    """Returns the ID that stands for a text."""
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def _limited(what: str, value: bytes, bytes_max: int) -> bytes:
    if len(value) > bytes_max:
        raise BadLineError(f"{what} has {len(value):,} bytes; at most {bytes_max:,} are allowed")
    return value
