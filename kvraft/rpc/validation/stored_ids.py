"""IDs with invisible characters that are already stored. The first release accepted them, so requests may
keep using them; only new ones are refused."""

from __future__ import annotations

from typing import Any

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import has_device
from kvraft.storage.interfaces import StateReader


def is_stored(state: StateReader, request: Any, field: str, value: str) -> bool:
    """Returns whether `value`, at path `field` of a request, names something that exists."""
    match field.rpartition(".")[2]:
        case "user_id" | "sender_id" | "actor_id":
            rows = [keys.user_key(value)]
        case "contact_id" | "blocked_id":
            owner = request.user_id
            rows = [keys.user_key(value), keys.contact_key(owner, value), keys.blocked_key(owner, value)]
        case "group_id":
            rows = [keys.group_key(value)]
        case "device_id":
            return has_device(state, request.user_id, value)
        case "sender_device_id":
            return has_device(state, request.message.sender_id, value)
        case _:
            return False
    return any(state.get(row) is not None for row in rows)
