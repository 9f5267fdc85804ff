"""Notifies higher layers when a log drops a message with a file."""

from __future__ import annotations

from collections.abc import Callable

from kvraft.machine import features
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history.history_rows import Place
from kvraft.v1.message_pb2 import Message

Listener = Callable[[UserSpace, str, int, Message], None]
"""Receives the ID of the user or group that owns the log, and the message with its revision. It is called at
most once for each log: when the entry is removed, or when it arrives too late to be stored. A deletion for
everyone is not reported, nor is the later removal of its placeholder."""

_LISTENERS: list[Listener] = []


def listener(function: Listener) -> Listener:
    """Registers a listener."""
    _LISTENERS.append(function)
    return function


def report(space: UserSpace, log: Place, revision: int, message: bytes) -> None:
    """Reports an encoded message that has left a log."""
    if space.level >= features.MESSAGE_LIFETIME and (decoded := Message.FromString(message)).HasField(
        "media"
    ):
        for notify in _LISTENERS:
            notify(space, keys.owner_of_row(log.owner), revision, decoded)
