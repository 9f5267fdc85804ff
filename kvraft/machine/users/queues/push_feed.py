"""Push tokens and the feed of offline devices with waiting messages.

    04 <S> 01 <user> 00 n <device>      a `PushRow`: the token and the state of the device's entry
    0d <ready> <user> 00 <device>       entries that can be leased, oldest first; an index that can be rebuilt

An entry that is leased or delayed has a timer instead of a row in the index. `QueueRow.push` mirrors the
device's state, so that a send reads the `PushRow` only when it has to create an entry.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1 import row_pb2
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys, placement, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

NO_TOKEN, IDLE, ONLINE, PENDING = range(4)
"""Values of `QueueRow.push`. IDLE: the device is offline and has no entry. PENDING: it has one."""

TIMER = b"p"
TAG = b"n"
_READY = b"\x0d"
READY = (_READY, prefix_end(_READY))
_DEVICE_AT = len(_READY) + 8


def token_key(user_id: str, device_id: str) -> bytes:
    """Returns the key of a device's `PushRow`."""
    return keys.user_key(user_id) + TAG + device_id.encode()


def ready_key(ready_ms: int, user_id: str, device_id: str) -> bytes:
    """Returns the key of an entry in the index."""
    return _READY + ready_ms.to_bytes(8) + user_id.encode() + b"\0" + device_id.encode()


def find(state: StateReader, user_id: str, device_id: str) -> row_pb2.PushRow | None:
    """Returns the row of a device, if it has a token."""
    row = state.get(token_key(user_id, device_id))
    return None if row is None else row_pb2.PushRow.FromString(row)


def of_user(state: StateReader, user_id: str) -> Iterator[tuple[str, row_pb2.PushRow]]:
    """Yields the ID and row of each device of a user that has a token."""
    start, end = keys.of_user_range(user_id, TAG)
    for row_key, row in state.scan(start, end):
        yield keys.last_part(row_key, start), row_pb2.PushRow.FromString(row)


def ready(state: StateReader) -> Iterator[tuple[int, str, str]]:
    """Yields the entries that can be leased, oldest first: since when, user and device."""
    for row_key, _ in placement.served(state).scan(*READY):
        user_id, _, device_id = row_key[_DEVICE_AT:].decode().partition("\0")
        yield int.from_bytes(row_key[len(_READY) : _DEVICE_AT]), user_id, device_id


def newest_seq(state: StateReader, user_id: str, device_id: str) -> int:
    """Returns the sequence number of the last message in a queue, or 0 if it is empty."""
    for row_key, _ in state.scan(*keys.entry_range(keys.queue_key(user_id, device_id), 0), reverse=True):
        return keys.seq_of_row(row_key)
    return 0


class OpenPush:
    """The token and entry of a device while a command changes them."""

    def __init__(self, space: UserSpace, user_id: str, device_id: str) -> None:
        self._space = space
        self._device = user_id, device_id
        self._key = token_key(user_id, device_id)
        self._previous = space.get(self._key)
        self.row = row_pb2.PushRow.FromString(self._previous or b"")

    @property
    def exists(self) -> bool:
        """Whether the device had a token when this was opened."""
        return self._previous is not None

    def make_ready(self) -> None:
        """Puts the entry at the end of the feed, creating it if necessary."""
        self._unlist()
        row = self.row
        row.ready_ms = max(1, self._space.clock_ms)
        row.create_ms = row.create_ms or row.ready_ms
        self._space.put(ready_key(row.ready_ms, *self._device), keys.NO_ROW, None)

    def hide(self, duration_ms: int) -> None:
        """Takes the entry out of the feed for a time, and ends its lease if it has one."""
        self._unlist()
        self.row.return_ms = self._space.clock_ms + duration_ms
        timers.put(self._space, self.row.return_ms, TIMER, self._key)

    def remove_entry(self) -> None:
        """Deletes the entry, if there is one."""
        self._unlist()
        self.row.create_ms = self.row.attempts = 0

    def _unlist(self) -> None:
        row = self.row
        if row.ready_ms:
            self._space.delete(ready_key(row.ready_ms, *self._device), keys.NO_ROW)
        if row.return_ms:
            timers.delete(self._space, row.return_ms, TIMER, self._key)
        row.ready_ms = row.return_ms = row.lease_revision = row.leased_seq = 0

    def close(self) -> None:
        """Writes the row."""
        self._space.put(self._key, self.row.SerializeToString(deterministic=True), self._previous)

    def delete(self) -> None:
        """Deletes the token and the entry."""
        assert self._previous is not None, "the device has no token"
        self._unlist()
        self._space.delete(self._key, self._previous)


def add_entry(space: UserSpace, user_id: str, device_id: str) -> None:
    """Creates the entry of an IDLE device."""
    push = OpenPush(space, user_id, device_id)
    push.make_ready()
    push.close()


def remove_entry(space: UserSpace, user_id: str, device_id: str) -> None:
    """Deletes the entry of a PENDING device."""
    push = OpenPush(space, user_id, device_id)
    push.remove_entry()
    push.close()


@timers.fires(TIMER)
def _return_entry(space: UserSpace, row_key: bytes) -> None:
    user_id = keys.owner_of_row(row_key)
    push = OpenPush(space, user_id, keys.last_part(row_key, keys.user_key(user_id) + TAG))
    push.row.return_ms = 0
    push.make_ready()
    push.close()
