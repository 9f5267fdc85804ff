"""Push tokens and the feed of unreachable devices with waiting messages.

    04 <S> 01 <user> 00 n <device>      a `PushRow`: the tokens and the state of the device's entry
    0d <ready> <user> 00 <device>       entries that can be leased, oldest first; an index that can be rebuilt

An entry that is leased or delayed has a timer instead of a row in the index. `QueueRow.push` mirrors the
device's state, so that a send reads the `PushRow` only when it has to create an entry.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys, placement, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import missed, queues
from kvraft.machine.users.queues.queue_rows import decode_entry
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import push_pb2
from kvraft.v1.message_pb2 import Message

NO_TOKEN, IDLE, ONLINE, PENDING = range(4)
"""Values of `QueueRow.push`. IDLE: the device is unreachable and has no entry. PENDING: it has one."""

ALERT, VOIP = KINDS = push_pb2.PUSH_TOKEN_KIND_ALERT, push_pb2.PUSH_TOKEN_KIND_VOIP

TIMER = b"p"
TAG = b"n"
_READY = b"\x0d"
READY = (_READY, prefix_end(_READY))
_DEVICE_AT = len(_READY) + 8


def token_key(user_id: str, device_id: str) -> bytes:
    """Returns the key of a device's `PushRow`."""
    return keys.user_key(user_id) + TAG + device_id.encode()


def ids_of(row_key: bytes) -> tuple[str, str]:
    """Returns the user ID and device ID in a `token_key`."""
    return keys.owner_of_row(row_key), keys.last_part(row_key, keys.owner_prefix(row_key) + TAG)


def ready_key(ready_ms: int, user_id: str, device_id: str) -> bytes:
    """Returns the key of an entry in the index."""
    return _READY + ready_ms.to_bytes(8) + user_id.encode() + b"\0" + device_id.encode()


def token_of(row: row_pb2.PushRow, kind: int) -> push_pb2.PushToken:
    """Returns the field of a row for one kind of token."""
    return row.voip_token if kind == VOIP else row.token


def registration_of(row: row_pb2.PushRow, kind: int) -> row_pb2.PushRow.Registration:
    """Returns the field of a row for the registration of one kind of token."""
    return row.voip_registration if kind == VOIP else row.registration


def has_token(row: row_pb2.PushRow) -> bool:
    """Returns whether a row has a token, and does not only record the loss of one."""
    return row.HasField("token") or row.HasField("voip_token")


def is_reachable(state: StateReader, user_id: str, device_id: str, row: row_pb2.PushRow) -> bool:
    """Returns whether the device with this row receives its messages without a notification."""
    return not row.is_unreachable and state.get(keys.session_key(user_id, device_id)) is not None


def is_unclaimed(row: row_pb2.PushRow) -> bool:
    """Returns whether a row has a token from below feature level 3 that other devices may have too."""
    return row.HasField("token") and not row.registration.version


def find(state: StateReader, user_id: str, device_id: str) -> row_pb2.PushRow | None:
    """Returns the row of a device, if it has a token."""
    row = row_pb2.PushRow.FromString(state.get(token_key(user_id, device_id)) or b"")
    return row if has_token(row) else None


def of_user(state: StateReader, user_id: str) -> Iterator[tuple[str, row_pb2.PushRow]]:
    """Yields the ID and row of each device of a user that has a token."""
    return (each for each in rows_of(state, user_id) if has_token(each[1]))


def rows_of(state: StateReader, user_id: str) -> Iterator[tuple[str, row_pb2.PushRow]]:
    """Like `of_user`, including the devices that have lost their tokens."""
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
    """The tokens and entry of a device while a command changes them."""

    def __init__(self, space: UserSpace, user_id: str, device_id: str) -> None:
        self._space = space
        self.user_id, self.device_id = user_id, device_id
        self._key = token_key(user_id, device_id)
        self._previous = space.get(self._key)
        self.row = row_pb2.PushRow.FromString(self._previous or b"")
        self.exists = has_token(self.row)
        """Whether the device had a token when this was opened."""

    def make_ready(self) -> None:
        """Puts the entry at the end of the feed, creating it if necessary."""
        self._unlist()
        row = self.row
        # 0 would mean that it is not in the feed.
        row.ready_ms = max(1, self._space.clock_ms)
        row.create_ms = row.create_ms or row.ready_ms
        self._space.put(ready_key(row.ready_ms, self.user_id, self.device_id), keys.NO_ROW, None)

    def hide(self, duration_ms: int) -> None:
        """Takes the entry out of the feed for a time, and ends its lease if it has one."""
        self._unlist()
        self.row.return_ms = self._space.clock_ms + duration_ms
        timers.put(self._space, self.row.return_ms, TIMER, self._key)

    def wake_at(self, time_ms: int) -> None:
        """Sets when an IDLE device gets an entry, unless it is 0. A message creates it sooner."""
        if time_ms:
            self.hide(max(0, time_ms - self._space.clock_ms))

    def remove_entry(self) -> None:
        """Deletes the entry, if there is one."""
        self._unlist()
        self.row.create_ms = self.row.attempts = 0

    def _unlist(self) -> None:
        """Removes the entry from the index or cancels its timer, and ends its lease, so that a late
        acknowledgement is ignored."""
        row = self.row
        if row.ready_ms:
            self._space.delete(ready_key(row.ready_ms, self.user_id, self.device_id), keys.NO_ROW)
        if row.return_ms:
            timers.delete(self._space, row.return_ms, TIMER, self._key)
        row.ready_ms = row.return_ms = row.lease_revision = row.leased_seq = 0
        # Assigning to an absent submessage would create it, and change the stored bytes.
        if row.registration.is_renewed:
            row.registration.is_renewed = False
        if row.HasField("voip_registration"):
            row.voip_registration.is_renewed = False

    def close(self) -> None:
        """Writes the row."""
        encoded = self.row.SerializeToString(deterministic=True)
        self._space.put(self._key, encoded, self._previous)
        self._previous = encoded

    def delete(self) -> None:
        """Deletes the row and the entry."""
        assert self._previous is not None, "the device has no token"
        self._unlist()
        self._space.delete(self._key, self._previous)


def add_entry(space: UserSpace, user_id: str, device_id: str, seq: int) -> bool:
    """Creates the entry of an IDLE device whose queue now ends at `seq`, unless that message changes nothing
    for it. Returns whether it did."""
    push = OpenPush(space, user_id, device_id)
    is_needed = not (push.row.HasField("notifications") and _absorb_muted(space, push, seq))
    if is_needed:
        push.make_ready()
    push.close()
    return is_needed


def _absorb_muted(space: UserSpace, push: OpenPush, seq: int) -> bool:
    """Does the work of a lease for a further message of a muted conversation. Returns False for any other.
    The end of the mute creates an entry, through the row's timer or `note_muting`."""
    tracked = push.row.notifications
    muted = {each.name: each for each in tracked.chats if each.was_muted}
    if not muted or not tracked.excludes_muted or seq != tracked.scanned_seq + 1:
        return False
    if (row := space.get(keys.entry_key(keys.queue_key(push.user_id, push.device_id), seq))) is None:
        return False
    message = queues.message_of(space.state, decode_entry(row))
    chat = muted.get(_name_of(message, push.user_id))
    if chat is None or message.HasField("event") or message.HasField("disappear_time"):
        return False
    chat.last_seq = tracked.scanned_seq = push.row.notified_seq = seq
    return True


def _name_of(message: Message, user_id: str) -> bytes:
    """Like `conversation_rows.name_of`, which is in a higher layer."""
    peer_id, group_id = missed.conversation_of(message, user_id)
    return (f"g{group_id}" if group_id else f"u{peer_id}").encode()


def remove_entry(space: UserSpace, user_id: str, device_id: str) -> bool:
    """Deletes the entry of a PENDING device whose queue is empty, unless its notifications may need an
    update. Returns whether it did."""
    push = OpenPush(space, user_id, device_id)
    if push.row.HasField("notifications"):
        return False
    push.remove_entry()
    push.close()
    return True


def note_muting(space: UserSpace, user_id: str) -> None:
    """Has a user's notifications examined, because not every change of a mute is queued for each device."""
    if space.level >= features.PUSH_PER_CONVERSATION:
        for device_id, _ in list(of_user(space.state, user_id)):
            _wake(space, OpenPush(space, user_id, device_id))


def note_edit(space: UserSpace, user_id: str, device_id: str, event: Message) -> None:
    """Has a notification updated after an edit that bypasses the queue."""
    push, name = OpenPush(space, user_id, device_id), _name_of(event, user_id)
    for chat in push.row.notifications.chats:
        if chat.name == name and event.event.edited.revision > chat.read_revision:
            chat.is_edited = True
            _wake(space, push)


def note_removal(space: UserSpace, user_id: str, name: bytes) -> None:
    """Has a conversation's notifications updated when its history may be gone, which queues no deletion."""
    if space.level >= features.PUSH_PER_CONVERSATION:
        for device_id, _ in list(of_user(space.state, user_id)):
            push = OpenPush(space, user_id, device_id)
            for chat in push.row.notifications.chats:
                if chat.name == name:
                    chat.is_edited = True
                    _wake(space, push)


def _wake(space: UserSpace, push: OpenPush) -> None:
    """Uses the timer, because the device's queue may be open."""
    row = push.row
    if row.HasField("notifications") and not is_reachable(space.state, push.user_id, push.device_id, row):
        row.notifications.wake_ms = space.clock_ms
        if not row.create_ms:
            push.wake_at(space.clock_ms)
        push.close()
