"""The commands that edit a message or delete it for everyone.

A message is identified by its deduplication record for 24 hours, and afterwards by its entry in the history.
Every device also receives an event, because a copy that is still queued may already have been delivered. A
user who blocks the sender keeps their copies unchanged, and the response does not show it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from kvraft.api.limits import DEVICES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import work
from kvraft.machine.plain import outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.core import effects, group_rows, incarnations, keys
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import Steps, command, reading
from kvraft.machine.users.core.rows import Device, devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import history, history_rows, revisions
from kvraft.machine.users.media import media_shares
from kvraft.machine.users.messages import deduplication, device_payloads
from kvraft.machine.users.messages.recipients import estimate, recipients
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.open_queue import new_entry
from kvraft.machine.users.queues.queued_copies import Copy, Search
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

Request = message_pb2.EditMessageRequest | message_pb2.DeleteMessageRequest


@dataclass(frozen=True, slots=True)
class _Target:
    """A message, and the users who may have a copy."""

    revision: int
    is_deleted: bool
    record: deduplication.Record | None
    route: effects.Route


def _work(state: StateReader, request: Request) -> int:
    return 2 * estimate(state, request.group_id)  # the copies and the event


def _reads(request: Request) -> Callable[[StateReader], object] | None:
    if request.group_id:
        return None
    log = history_rows.direct(request.sender_id, request.user_id)
    return reading(
        log.owner, log.key(history_rows.ENTRY, request.revision), incarnations.key(request.sender_id)
    )


def _deletion_awaits(state: StateReader, request: message_pb2.DeleteMessageRequest) -> list[str]:
    return [request.sender_id, *map(keys.owner_of_row, media_shares.linked_files(state, request)[1])]


@command("edit_message", work=_work, reads=_reads, awaits=lambda _, request: [request.sender_id])
def edit(space: UserSpace, request: message_pb2.EditMessageRequest) -> Steps:
    """Replaces the payload of a message."""
    event = _event(space, request)
    target = _locate(space, request, event)
    if isinstance(target, Failed):
        return target
    if target.is_deleted:
        return Failed(Reason.MESSAGE_NOT_FOUND)
    given = device_payloads.by_device(request.device_payloads)
    parties = request.user_id, request.sender_id, request.device_id
    if given and (stale := device_payloads.mismatch(space.foreign, given, *parties)):
        return stale
    event.event.edited.message_id, event.event.edited.revision = request.message_id, target.revision
    event.payload = request.payload
    event.edit_time.FromMilliseconds(space.clock_ms)
    yield from _change(space, target, event, given)
    return message_pb2.EditMessageResponse(edit_time=event.edit_time)


@command("delete_message", work=_work, reads=_reads, awaits=_deletion_awaits)
def delete(space: UserSpace, request: message_pb2.DeleteMessageRequest) -> Steps:
    """Deletes a message for everyone."""
    event = _event(space, request)
    target = _locate(space, request, event)
    if isinstance(target, Failed):
        return target
    if target.is_deleted:
        return message_pb2.DeleteMessageResponse(deleted=False)
    event.event.deleted.message_id, event.event.deleted.revision = request.message_id, target.revision
    yield from _change(space, target, event, {})
    media_shares.withdraw(space, request, target.revision)
    return message_pb2.DeleteMessageResponse(deleted=True)


def _change(
    space: UserSpace, target: _Target, event: message_pb2.Message, payloads: Mapping[Device, bytes]
) -> Iterator[int]:
    yield work.ahead_for_queues(2 * DEVICES_MAX * len(target.route.local))
    if target.record is not None:
        # Also for an edit: that of a blocked sender must get a revision like any other.
        target.record.rewrite(space, is_deleted=event.event.HasField("deleted"))
    if event.group_id:
        revisions.change_entry(space, history_rows.group_log(event.group_id), event)
    rows = [{"key": "\0".join(device).encode(), "value": payload} for device, payload in payloads.items()]
    change = cell_pb2.Effect.Change(payloads=rows)
    effect = Effect(space, "change", change, outgoing(event))
    effect.knows_owners = not event.group_id
    yield from target.route.send(effect)


def _event(space: UserSpace, request: Request) -> message_pb2.Message:
    return fanout.new_event(space, request.sender_id, request.device_id, request.user_id, request.group_id)


def _locate(space: UserSpace, request: Request, event: message_pb2.Message) -> _Target | Failed:
    sender_id, user_id, group_id = request.sender_id, request.user_id, request.group_id
    if isinstance(failed := recipients(space.state, event, []), Failed):
        return failed
    record = deduplication.find(space, user_id, group_id, sender_id, request.message_id)
    if record is not None and request.revision not in (0, record.revision):
        record = None  # the ID was used again
    revision = request.revision if record is None else record.revision
    own_log = history_rows.group_log(group_id) if group_id else history_rows.direct(sender_id, user_id)
    entry = revisions.sent_entry(space.foreign, own_log, revision, sender_id, request.message_id)
    if record is None and entry is None:
        return Failed(Reason.MESSAGE_NOT_FOUND)
    is_deleted = bool(record and record.is_deleted) or bool(entry and entry.kind == history_rows.DELETED)
    if group_id:
        user_ids = [
            each.user_id
            for each in group_rows.members(space.state, group_id)
            if each.join_revision < revision
        ]
    else:
        user_ids = list(dict.fromkeys((user_id, sender_id)))
    route = effects.Route(space, group_id or user_id, user_ids)
    return Failed(Reason.OUTBOX_FULL) if route.is_full() else _Target(revision, is_deleted, record, route)


@effects.handler("change", for_users=True)
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Changes the copies of these users and queues the event, which describes the change completely."""
    event = message_pb2.Message.FromString(effect.message.encoded)
    named = ((row.key.decode().partition("\0"), row.value) for row in effect.body.payloads)
    payloads = {(user_id, device_id): payload for (user_id, _, device_id), payload in named}
    sender_id, target = event.sender_id, revisions.target_of(event)
    if event.group_id and event.event.HasField("deleted"):
        for user_id in user_ids:
            history.note_deletion_in_view(space, user_id, event.group_id, target.revision)
            yield 0
    user_ids = [each for each in user_ids if not blocks.rejects(space.state, each, event)]
    for user_id in () if event.group_id else user_ids:
        peer_id = event.user_id if user_id == sender_id else sender_id
        revisions.change_entry(space, history_rows.direct(user_id, peer_id), event)
    # The sending device has a copy only of a message to its own user.
    devices = [device for user_id in user_ids for device in devices_of(space.state, user_id)]
    search, copies = Search(space, target.revision, sender_id, target.message_id), []
    for device in devices:
        if (copy := search.find(*device)) is not None:
            copies.append(copy)
        yield 0
    is_edit = event.event.HasField("edited")
    yield from _edit_copies(space, event, copies, payloads) if is_edit else _remove_copies(space, copies)
    unseen = {copy.device for copy in copies if copy.is_scheduled} | {(sender_id, event.sender_device_id)}
    notified = [device for device in devices if device not in unseen]
    for batch in [[each] for each in notified if each in payloads] if payloads else [notified]:
        own = device_payloads.with_payload(effect.message, payloads[batch[0]]) if payloads else effect.message
        space.looked_at += len(batch)
        accepting, full = yield from fanout.open_queues(space, batch, fanout.size_of(own))
        yield from fanout.enqueue(space, Effect(space, "enqueue", fanout.Order(), own), accepting, full)


def _edit_copies(
    space: UserSpace, event: message_pb2.Message, copies: list[Copy], payloads: Mapping[Device, bytes]
) -> Iterator[int]:
    """Rewrites queued copies. Those of a group message keep sharing one body."""
    for batch in [copies] if event.group_id and copies else [[copy] for copy in copies]:
        original = queues.message_of(space.state, batch[0].entry)
        original.payload = payloads.get(batch[0].device, event.payload)
        original.edit_time.CopyFrom(event.edit_time)
        message = outgoing(original)
        fitting = [copy for copy in batch if copy.fits(queues.size_of(message))]
        if fitting:
            content = new_entry(space, message, len(fitting))
            for copy in fitting:
                copy.replace(space, content)
                copy.queue.close()
                yield 0


def _remove_copies(space: UserSpace, copies: list[Copy]) -> Iterator[int]:
    for copy in copies:
        copy.remove(space)
        copy.queue.close()
        yield 0
