"""Letters (`letters`) that change the participants' copies of a message, in queues and in history.

The `edited` or `deleted` event describes the change completely.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine.plain import outgoing
from kvraft.machine.users import blocks, events, history_rows, keys, letters, lookups, outbox, queues
from kvraft.machine.users.history_rows import Place
from kvraft.machine.users.lookups import Device
from kvraft.machine.users.queued_copies import Copy, Search
from kvraft.machine.users.space import UserSpace
from kvraft.v1.message_pb2 import Message, MessageEvent

_KEPT_WHEN_DELETED = ("message_id", "sender_id", "user_id", "group_id")


def post(space: UserSpace, event: Message, remote: outbox.Remote, payloads: Mapping[Device, bytes]) -> None:
    """Posts a change for the users of other shards."""
    rows = [{"key": "\0".join(device).encode(), "value": payload} for device, payload in payloads.items()]
    effect = Effect(message=event.SerializeToString(deterministic=True), change={"payloads": rows})
    outbox.post(space, event.group_id or event.user_id, remote, effect)


def receive(space: UserSpace, effect: Effect) -> Iterator[int]:
    """Applies a posted change."""
    named = ((row.key.decode().partition("\0"), row.value) for row in effect.change.payloads)
    payloads = {(user_id, device_id): payload for (user_id, _, device_id), payload in named}
    return change(space, Message.FromString(effect.message), effect.owner_ids, payloads)


def change(
    space: UserSpace, event: Message, user_ids: Sequence[str], payloads: Mapping[Device, bytes]
) -> Iterator[int]:
    """Changes the copies of these users and queues the event, in steps. `payloads` may name each device."""
    sender_id, target = event.sender_id, _target(event)
    user_ids = [
        each for each in user_ids if each == sender_id or not blocks.rejects(space.state, each, event)
    ]
    for user_id in () if event.group_id else user_ids:
        peer_id = event.user_id if user_id == sender_id else sender_id
        change_entry(space, history_rows.direct(user_id, peer_id), event)
    # The sending device has a copy only of a message to its own user.
    devices = [device for user_id in user_ids for device in lookups.devices_of(space.state, user_id)]
    search, copies = Search(space, target.revision, sender_id, target.message_id), []
    for device in devices:
        if (copy := search.find(*device)) is not None:
            copies.append(copy)
        yield 0
    yield from (
        _edit(space, event, copies, payloads) if event.event.HasField("edited") else _remove(space, copies)
    )
    unseen = {copy.device for copy in copies if copy.is_scheduled} | {(sender_id, event.sender_device_id)}
    notified = [device for device in devices if device not in unseen]
    if not payloads:
        yield from events.queue(space, event, notified)
    for device in notified:
        if device in payloads:
            own = Message()
            own.CopyFrom(event)
            own.payload = payloads[device]
            yield from events.queue(space, own, [device])


def _target(event: Message) -> MessageEvent.Target:
    return event.event.edited if event.event.HasField("edited") else event.event.deleted


def _edit(
    space: UserSpace, event: Message, copies: list[Copy], payloads: Mapping[Device, bytes]
) -> Iterator[int]:
    """Rewrites queued copies. Those of a group message keep sharing one body."""
    for batch in [copies] if event.group_id and copies else [[copy] for copy in copies]:
        original = queues.message_of(space.state, batch[0].entry)
        original.payload = payloads.get(batch[0].device, event.payload)
        original.edit_time.CopyFrom(event.edit_time)
        message = outgoing(original)
        fitting = [copy for copy in batch if copy.fits(queues.size_of(message))]
        if fitting:
            content = letters.new_entry(space, message, len(fitting))
            for copy in fitting:
                copy.replace(space, content)
                copy.queue.close()
                yield 0


def _remove(space: UserSpace, copies: list[Copy]) -> Iterator[int]:
    for copy in copies:
        copy.remove(space)
        copy.queue.close()
        yield 0


def change_entry(space: UserSpace, log: Place, event: Message) -> None:
    """Changes the message in a log, if it is there. A deleted one leaves a placeholder."""
    target = _target(event)
    entry = lookups.sent_entry(space.state, log, target.revision, event.sender_id, target.message_id)
    if entry is None or entry.kind == history_rows.DELETED:
        return
    message, kind = Message.FromString(entry.message), entry.kind
    if event.event.HasField("edited"):
        message.payload = event.payload
        message.edit_time.CopyFrom(event.edit_time)
    else:
        kind = history_rows.DELETED
        for field, _ in message.ListFields():
            if field.name not in _KEPT_WHEN_DELETED:
                message.ClearField(field.name)
        space.put(log.key(history_rows.SILENT, entry.number), keys.NO_ROW, None)
    row_key, encoded = (
        log.key(history_rows.ENTRY, entry.revision),
        message.SerializeToString(deterministic=True),
    )
    space.put(
        row_key, history_rows.encode_entry(entry.number, entry.accept_ms, kind, encoded), space.get(row_key)
    )
