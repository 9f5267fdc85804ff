"""A state that holds commands to their own rows: those of the user or group that a command belongs to. What
it does to others goes through `effects`, so that these could lie in another Raft group.

Whose a command is stands in the contract; what the rows of one owner have in common is their slot.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from functools import cache
from types import FrameType

from google.protobuf.message import Message

from kvraft import compiled
from kvraft.api.operations import operations
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import effects, keys
from kvraft.machine.users.core.registry import COMMANDS
from kvraft.machine.users.messages import acknowledgements, copies, read_markers, sends
from tests.unit.machine.plain_state import PlainState

SLOT_AT = {4: 1, 5: 5, 6: 1}
"""Where the slot begins in a key, by the spaces whose rows have an owner."""


class OwnedState(PlainState):
    """Fails where a command looks at a row that is not its own, or writes one."""

    def __init__(self) -> None:
        super().__init__()
        self.slot: bytes | None = None
        """Of the owner of the command that is applied; None: it belongs to nobody, and is not held to it."""

    def get(self, key: bytes) -> bytes | None:
        self._check(key, is_read=True)
        return super().get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self._check(start, is_read=True)
        return super().scan(start, end, reverse=reverse)

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._check(key)
        super().put(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._check(key)
        super().delete(key, previous)

    def _check(self, key: bytes, *, is_read: bool = False) -> None:
        if self.slot is None or key[0] not in SLOT_AT or compiled.in_use():  # compiled code has no frames
            return
        at = SLOT_AT[key[0]]
        if key[at : at + 2] != self.slot:
            assert _is_allowed(sys._getframe(), is_read), (
                f"a command touches row {key!r}, which is not its owner's"
            )


def slot_of_owner(request: Message) -> bytes | None:
    """The slot of the user or group that a command belongs to, as it stands in keys; None: to nobody."""
    operation = operations()[type(request)]
    if operation.resource:
        return None
    for path in operation.owners:
        name = request
        for field in path.split("."):
            name = getattr(name, field)
        if name:
            key = keys.group_key(str(name)) if path.endswith("group_id") else keys.user_key(str(name))
            return key[1:3]
    raise AssertionError(f"{type(request).__name__} names no owner")


def _is_allowed(frame: FrameType | None, is_read: bool) -> bool:
    allowed = _allowed(is_read, len(effects._KINDS), len(COMMANDS))
    while frame is not None and (frame.f_globals["__name__"], frame.f_code.co_name) not in allowed:
        frame = frame.f_back
    return frame is not None


@cache
def _allowed(is_read: bool, *_registered: int) -> set[tuple[str, str]]:
    """Effects may touch other owners, and a command that declares foreign reads may read them. Returns the
    module and name of each such function, because mutants replace its code."""
    allowed = [kind.handler for kind in effects._KINDS.values()]
    allowed.append(fanout.receive_in_steps)  # its handler returns these steps
    allowed.append(recording._append)  # a partition has the first slot of its shard
    if is_read:
        allowed += [each.handler for each in COMMANDS.values() if each.reads]
        allowed += sends.send_plain, read_markers.apply  # the handlers of their plain forms
        allowed += sends._send_to_group, read_markers._in_steps
        allowed += copies.work_ahead, acknowledgements._is_known_to_block  # for an effect's local owners
    return {(each.__globals__["__name__"], each.__code__.co_name) for each in allowed}
