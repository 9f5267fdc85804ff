"""Rows of other shards that a command reads (`users.lookups`).

The node that accepts a command reads them first and attaches them, so they may be a moment out of date when
it is applied. A cell always prefers its own rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from kvraft.api import media_uris
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import keys as machine_keys
from kvraft.machine import shards
from kvraft.machine.users import conversations, history_rows, keys, lookups, media_shares
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2, history_pb2, message_pb2, session_pb2, user_data_pb2


class WithForeignRows:
    """Reads the shards that this cell serves from its state, and all others from the attached rows."""

    __slots__ = ("_rows", "_state", "_table")

    def __init__(self, state: StateReader, table: bytes, rows: Iterable[cell_pb2.StateRow]) -> None:
        self._state = state
        self._table = table
        self._rows = {row.key: row.value for row in rows}

    def _is_own(self, key: bytes) -> bool:
        shard = shards.location(key)
        return shard is None or self._table[shard] in shards.SERVED

    def get(self, key: bytes) -> bytes | None:
        return self._state.get(key) if self._is_own(key) else self._rows.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if self._is_own(start):
            return self._state.scan(start, end, reverse=reverse)
        found = [row for row in self._rows.items() if start <= row[0] and (end is None or row[0] < end)]
        return iter(sorted(found, reverse=reverse))


Reads = Callable[[StateReader], object]
"""Performs the reads of a command, and changes nothing."""


def reads_of(command: user_data_pb2.UserDataCommand) -> Reads | None:
    """Returns what a command reads from other shards, or None if it reads nothing."""
    kind = command.WhichOneof("command")
    if kind is None or kind not in _READS:
        return None
    return _READS[kind](getattr(command, kind))


def _rows(row_keys: list[bytes]) -> Reads | None:
    return (lambda state: [state.get(row_key) for row_key in row_keys]) if row_keys else None


def _of_joining(user_ids: Iterable[str], actor_id: str) -> Reads | None:
    return _rows(
        [key for each in user_ids for key in (keys.user_key(each), keys.blocked_key(each, actor_id))]
    )


def _of_create_group(request: group_pb2.CreateGroupRequest) -> Reads | None:
    return _of_joining((request.owner_id, *request.member_ids), request.owner_id)


def _of_open_session(request: session_pb2.OpenSessionRequest) -> Reads | None:
    return _rows([machine_keys.lease_key(request.lease_id)])


def _of_send(request: message_pb2.SendMessageRequest) -> Reads | None:
    message = request.message
    sender_id = message.sender_id
    file = media_uris.parse(message.media.uri) if message.HasField("media") else None

    def read(state: StateReader) -> None:
        if request.device_payloads:
            state.get(keys.user_key(sender_id))
        if file is not None:
            media_shares.reader_floor(state, sender_id)
            media_shares.readable(state, *file, sender_id)

    return read if request.device_payloads or file is not None else None


def _of_change(request: message_pb2.EditMessageRequest | message_pb2.DeleteMessageRequest) -> Reads | None:
    if request.group_id:
        return None
    own_log = history_rows.direct(request.sender_id, request.user_id)
    return _rows([own_log.owner, own_log.key(history_rows.ENTRY, request.revision)])


def _of_mark_read(request: history_pb2.MarkReadRequest) -> Reads | None:
    def read(state: StateReader) -> None:
        conversation = conversations.find(state, history_rows.group_view(request.user_id, request.group_id))
        if conversation is not None:
            lookups.advance(conversation, request.through_revision)

    return read if request.group_id else None


_READS: dict[str, Callable[[Any], Reads | None]] = {
    "create_group": _of_create_group,
    "add_group_members": lambda request: _of_joining(request.user_ids, request.actor_id),
    "open_session": _of_open_session,
    "send_message": _of_send,
    "edit_message": _of_change,
    "delete_message": _of_change,
    "mark_read": _of_mark_read,
}
