"""Presence: whether a user is online, as visible to another user."""

from __future__ import annotations

from collections.abc import Iterable, Set
from typing import NamedTuple

from kvraft.api import binary
from kvraft.api.protowire import Writer
from kvraft.internal.v1 import row_pb2
from kvraft.machine import fields
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1.settings_pb2 import PRESENCE_VISIBILITY_CONTACTS, PRESENCE_VISIBILITY_NOBODY


class Presence(NamedTuple):
    """What a viewer sees of a user."""

    online: bool
    """Whether any device has a session."""
    last_seen_day_ms: int = 0
    """For an offline user, the day on which a session last ended, in ms since the Unix epoch; 0 if hidden or
    never."""


_HIDDEN, _ONLINE = Presence(online=False), Presence(online=True)
_LOOKUPS_MAX = 2
"""The sessions of more devices are found with a scan."""


class _User:
    """The fields of a user's row that presence depends on."""

    __slots__ = ("device_ids", "offline", "visibility")

    def __init__(self, row: bytes) -> None:
        user = row_pb2.UserRow.FromString(row)
        self.device_ids = [each.device_id for each in user.devices]
        self.visibility = user.settings.presence_visibility
        self.offline = Presence(False, user.last_seen_day_ms)


_DECODED: dict[bytes, _User] = {}


def presence(state: StateReader, user_id: str, viewer_id: str) -> Presence:
    """Returns a user's presence for a viewer. A hidden user looks the same as one who does not exist."""
    row = state.get(keys.user_key(user_id))
    if row is None:
        return _HIDDEN
    user = _DECODED.get(row) or binary.cached(_DECODED, row, _User(row))
    if not _is_visible(state, user_id, user, viewer_id):
        return _HIDDEN
    return _ONLINE if _has_session(state, user_id, user) else user.offline


def _is_visible(state: StateReader, user_id: str, user: _User, viewer_id: str) -> bool:
    """Returns whether a viewer may see a user's presence. A command that can change the result must add the
    user to `Touched.visibility`."""
    if viewer_id == user_id:
        return True
    if state.get(keys.blocked_key(user_id, viewer_id)) is not None:
        return False
    if user.visibility == PRESENCE_VISIBILITY_CONTACTS:
        return state.get(keys.contact_key(user_id, viewer_id)) is not None
    return user.visibility != PRESENCE_VISIBILITY_NOBODY


def _has_session(state: StateReader, user_id: str, user: _User) -> bool:
    if len(user.device_ids) > _LOOKUPS_MAX:
        return next(state.scan(*keys.of_user_range(user_id, b"s")), None) is not None
    for device_id in user.device_ids:  # noqa: SIM110 - compiled functions cannot have generator expressions
        if state.get(keys.session_key(user_id, device_id)) is not None:
            return True
    return False


def write(writer: Writer, number: int, user_id: str, seen: Presence, is_unavailable: bool) -> None:
    """Writes a user's entry of a response as the field `number`."""
    is_online, last_seen_day_ms = seen
    start = writer.begin(number)
    writer.text(fields.GetPresenceResponse_Presence_user_id, user_id)
    writer.integer(fields.GetPresenceResponse_Presence_online, is_online)
    if last_seen_day_ms:
        writer.timestamp(fields.GetPresenceResponse_Presence_last_seen_day, last_seen_day_ms)
    writer.integer(fields.GetPresenceResponse_Presence_unavailable, is_unavailable)
    writer.end(start)


def encoded(state: StateReader, user_ids: Iterable[str], viewer_id: str, unavailable_ids: Set[str]) -> bytes:
    """Returns a GetPresenceResponse without its header."""
    writer = Writer()
    for user_id in user_ids:
        seen = presence(state, user_id, viewer_id)
        write(writer, fields.GetPresenceResponse_presences, user_id, seen, user_id in unavailable_ids)
    return writer.take()
