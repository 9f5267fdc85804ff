"""Letters (`letters`) that change the participants' copies of a message, in queues and in history."""

from __future__ import annotations

from collections.abc import Generator, Mapping, Sequence

from kvraft.machine.plain import outgoing
from kvraft.machine.users import history_rows, keys, letters, queues
from kvraft.machine.users.history_rows import Entry, Place
from kvraft.machine.users.lookups import Device
from kvraft.machine.users.queued_copies import Copy, Search
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import message_pb2

Notified = Generator[int, None, list[Device]]
"""Steps (`functions.Steps`) that return the devices that may already have seen the message."""


def edit_queued(
    space: UserSpace, revision: int, payloads: Mapping[Device, bytes], *, is_shared: bool
) -> Notified:
    """Replaces the payload in the queues of these devices. `is_shared`: all have the same message."""
    copies = yield from _find(space, revision, list(payloads))
    for batch in [copies] if is_shared and copies else [[copy] for copy in copies]:
        original = queues.message_of(space.state, batch[0].entry)
        message = outgoing(edited(space, original, payloads[batch[0].device]))
        fitting = [copy for copy in batch if copy.fits(queues.size_of(message))]
        if fitting:
            content = letters.new_entry(space, message, len(fitting))
            for copy in fitting:
                copy.replace(space, content)
                copy.queue.close()
                yield 0
    return _notified(list(payloads), copies)


def delete_queued(space: UserSpace, revision: int, devices: Sequence[Device]) -> Notified:
    """Removes a message from the queues of these devices."""
    copies = yield from _find(space, revision, devices)
    for copy in copies:
        copy.remove(space)
        copy.queue.close()
        yield 0
    return _notified(devices, copies)


def _find(space: UserSpace, revision: int, devices: Sequence[Device]) -> Generator[int, None, list[Copy]]:
    search, copies = Search(space, revision), []
    for device in devices:
        if (copy := search.find(*device)) is not None:
            copies.append(copy)
        yield 0
    return copies


def _notified(devices: Sequence[Device], copies: list[Copy]) -> list[Device]:
    unseen = {copy.device for copy in copies if copy.is_scheduled}
    return [device for device in devices if device not in unseen]


def edited(space: UserSpace, message: message_pb2.Message, payload: bytes) -> message_pb2.Message:
    """Gives a message a new payload and the time of this edit, and returns it."""
    message.payload = payload
    message.edit_time.FromMilliseconds(space.clock_ms)
    return message


def edit_entry(space: UserSpace, log: Place, entry: Entry, payload: bytes) -> None:
    """Replaces the payload of an entry of a log."""
    message = edited(space, message_pb2.Message.FromString(entry.message), payload)
    _rewrite(space, log, entry, history_rows.MESSAGE, message)


def delete_entry(space: UserSpace, log: Place, entry: Entry) -> None:
    """Replaces an entry of a log with a placeholder."""
    message = message_pb2.Message.FromString(entry.message)
    for field, _ in message.ListFields():
        if field.name not in ("message_id", "sender_id", "user_id", "group_id"):
            message.ClearField(field.name)
    _rewrite(space, log, entry, history_rows.DELETED, message)
    space.put(log.key(history_rows.SILENT, entry.number), keys.NO_ROW, None)


def _rewrite(space: UserSpace, log: Place, entry: Entry, kind: int, message: message_pb2.Message) -> None:
    row_key = log.key(history_rows.ENTRY, entry.revision)
    encoded = message.SerializeToString(deterministic=True)
    row = history_rows.encode_entry(entry.number, entry.accept_ms, kind, encoded)
    space.put(row_key, row, space.get(row_key))
