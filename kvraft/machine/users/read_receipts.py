"""Letters (`letters`) that share a read marker with the peer or the group, which notifies the senders."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine.cells import outbox
from kvraft.machine.users import blocks, collapse_keys, events, groups, history_rows, letters, lookups
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import message_pb2


def collapse_key(event: message_pb2.Message) -> str:
    """Returns the key under which a later marker of the same reader replaces a queued one."""
    return collapse_keys.internal("read", event.sender_id, event.user_id, event.group_id)


def send(space: UserSpace, event: message_pb2.Message, after_revision: int, notifies: bool) -> Iterator[int]:
    """Shares the marker in a `read` event. `notifies`: the peer sent one of the newly read messages."""
    owner_id = event.group_id or event.user_id
    marker = Effect.Marker(after_revision=after_revision, notifies=notifies)
    if space.shards is not None and event.group_id:  # the group's cell may not have the reader's rows
        marker.blocked_ids.extend(each.user_id for each in blocks.scan(space.state, event.sender_id))
        space.looked_at += len(marker.blocked_ids)
    effect = Effect(message=event.SerializeToString(deterministic=True), marker=marker)
    if outbox.is_local(space, event.sender_id, owner_id):
        yield from receive(space, effect)
    elif not outbox.is_full(space, event.sender_id, outbox.to(owner_id)):
        outbox.post(space, event.sender_id, outbox.to(owner_id), effect)


def receive(space: UserSpace, effect: Effect) -> Iterator[int]:
    """Stores a marker with the log of the group or peer, and queues the receipts."""
    event = message_pb2.Message.FromString(effect.message)
    reader_id, group_id, through = event.sender_id, event.group_id, event.event.read.through_revision
    if group_id:
        if groups.member(space.state, group_id, reader_id) is None:
            return
        log = history_rows.group_log(group_id)
        rows = space.state.scan(
            *log.between(history_rows.ENTRY, effect.marker.after_revision, through), reverse=True
        )
        senders = lookups.senders(space, (history_rows.decode_entry(*row) for row in rows), reader_id)
        blocked = set(effect.marker.blocked_ids)
        members = (each for each in senders if groups.member(space.state, group_id, each) is not None)
        user_ids = [each for each in members if each not in blocked]
    else:
        if blocks.scope(space.state, event.user_id, 1, reader_id) is not None:
            return
        log = history_rows.direct(event.user_id, reader_id)
        user_ids = [event.user_id] if effect.marker.notifies else []
    if space.get(log.thread()) is not None:
        space.put(log.marker(reader_id), through.to_bytes(8), space.get(log.marker(reader_id)))
    source_id, key = group_id or event.user_id, collapse_key(event)
    local, remote = outbox.split(space, source_id, user_ids)
    local = [each for each in local if not blocks.is_between(space.foreign, reader_id, each)]
    yield from events.queue(space, event, lookups.devices_for(space.state, event, local), key)
    letters.post_message(
        space, source_id, remote, effect.message, Effect.Enqueue(collapse_key=key, honors_blocks=True)
    )
