"""Finds the users whose bytes a command brings into this cell's files, apart from their own shard's rows.

Fields are found by name, so a new one counts without being declared: every string whose name ends in `_id`
or `_ids` is taken for a user or group, except `_OTHER_IDS`. `_READERS` has the fields that hold IDs in
another form.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from kvraft.api import media_uris
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import shards
from kvraft.machine.caller import END_USER
from kvraft.machine.plain import Acknowledgement, Delivery, MarkRead, Outgoing, Plain, Scanned
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import change_rows
from kvraft.machine.users.core import fingerprints, keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

_OTHER_IDS = ("device_id", "message_id", "media_id", "token_id", "conversation_id")
_WITHOUT_USERS = ("confirm", "copy_auth", "copy_erasure_notice", "merge_revocations", "merge_traces", "shard")
"""The rows of a move come with their source's fingerprints."""
_USER_KIND = keys.user_key("")[3:4]

_Reader = Callable[[Any, set[str]], None]


def without_fingerprint(
    state: StateReader, table: bytes, scanned: Scanned, command: Command | None
) -> set[bytes]:
    """Returns the digests of the users that a command or a list names, and of whom there is no fingerprint.
    `command` is None if `scanned` is whole. Scanning saves a search, and never affects the result."""
    found: set[str] = set()
    part: Command | None
    caller = scanned.principal[len(END_USER) :] if scanned.principal.startswith(END_USER) else ""
    for at, known in enumerate(scanned.commands):
        named = {caller}
        if known is None:
            assert command is not None
            part = command.list.commands[at] if scanned.is_list else command
            if part.HasField("of_owner"):  # it names nobody else, and has no foreign rows
                named.add(part.of_owner.owner_id)
                is_user_data, part = True, None
            else:
                is_user_data = _parsed(part, named)
        else:
            part = None if scanned.is_list else command  # a plain command in a list has no foreign rows
            is_user_data = _plain(known, named)
        for row in part.foreign_rows[:] if is_user_data and part is not None else ():
            _row_key(row.key, named)
        named.discard("")
        if not (is_user_data and _are_at_home(table, named)):
            found |= named
    if caller and not scanned.commands:
        found.add(caller)
    missing = set()
    for user_id in found:
        if not fingerprints.has(state, user := revocations.digest(user_id)):
            missing.add(user)
    return missing


def _plain(command: Plain, named: set[str]) -> bool:
    """Like `_parsed`, for a plain command."""
    if isinstance(command, Delivery):
        named.update(command.effect.owner_ids)
        assert command.effect.message is not None
        _plain(command.effect.message, named)
        return False
    if isinstance(command, Outgoing):
        named.update((command.sender_id, command.user_id, command.group_id))
    elif isinstance(command, MarkRead):
        named.update((command.user_id, command.peer_id, command.group_id))
    elif isinstance(command, Acknowledgement):
        named.add(command.user_id)
    else:
        return False
    return True


def _parsed(command: Command, named: set[str]) -> bool:
    """Adds the IDs in a single command that is not for an owner's keys. Returns whether it is one of user
    data."""
    if command.HasField("user_data"):
        _message(command.user_data, named)
        return True
    if command.HasField("cell") and command.cell.WhichOneof("command") not in _WITHOUT_USERS:
        _message(command.cell, named)
    return False


def _are_at_home(table: bytes, owner_ids: set[str]) -> bool:
    """Returns whether all these owners are in one shard of this cell. Such a command needs no fingerprint,
    because its bytes stay with that shard's rows."""
    named = {shards.of_owner(each) for each in owner_ids}
    return len(named) == 1 and table[named.pop()] in shards.COMPLETE


def _message(message: Message, named: set[str]) -> None:
    """Adds the user and group IDs in all fields of a protobuf message."""
    for field, value in message.ListFields():
        if (read := _reader_of(field)) is not None:
            read(value, named)


@cache
def _reader_of(field: FieldDescriptor) -> _Reader | None:
    """Returns the function that collects the IDs in a field, or None if it can have none."""
    if (read := _READERS.get(field.full_name)) is not None:
        return read
    if field.message_type is not None:
        if (
            not field.message_type.full_name.startswith("kvraft.")
            or field.message_type.GetOptions().map_entry
        ):
            return None
        return _messages if field.is_repeated else _message
    name = field.name.removesuffix("s")
    if field.type == field.TYPE_STRING and name.endswith("_id") and not name.endswith(_OTHER_IDS):
        return _ids if field.is_repeated else _id
    return None


def _messages(messages: Iterable[Message], named: set[str]) -> None:
    for each in messages:
        _message(each, named)


def _id(owner_id: str, named: set[str]) -> None:
    named.add(owner_id)


def _ids(owner_ids: Iterable[str], named: set[str]) -> None:
    named.update(owner_ids)


def _encoded(data: bytes, named: set[str]) -> None:
    try:
        _message(message_pb2.Message.FromString(data), named)
    except DecodeError:
        return  # applying the command rejects it


def _feed_entry(row: bytes, named: set[str]) -> None:
    _encoded(change_rows.decode_entry(row).body, named)


def _uri(uri: str, named: set[str]) -> None:
    if (file := media_uris.parse(uri)) is not None:
        named.add(file[0])


def _row_key(row_key: bytes, named: set[str]) -> None:
    """Adds the user whose row has this key, if it is a user's."""
    if row_key.startswith(shards.OWNERS) and row_key[3:4] == _USER_KIND:
        named.add(row_key[4:].partition(b"\0")[0].decode(errors="replace"))


_EFFECT = "kvraft.internal.v1.Effect"
_READERS: dict[str, _Reader] = {
    "kvraft.v1.MediaRef.uri": _uri,
    "kvraft.internal.v1.StateRow.key": _row_key,
    f"{_EFFECT}.message": _encoded,
    f"{_EFFECT}.feed_entry": _feed_entry,
    f"{_EFFECT}.log_floor_request": _id,
    f"{_EFFECT}.media_unlink": _row_key,
    f"{_EFFECT}.MediaShare.file": _row_key,
}
