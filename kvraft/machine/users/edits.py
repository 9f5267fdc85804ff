"""The commands that edit a message or delete it for everyone.

A message is identified by its deduplication record for 24 hours, and afterwards by its entry in the history.
Every device also receives an event, because a copy that is still queued may already have been delivered. A
user who blocks the sender keeps their copies unchanged, and the response does not show it.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api.reasons import Reason
from kvraft.machine import work
from kvraft.machine.results import Failed
from kvraft.machine.users import (
    device_payloads,
    edit_letters,
    events,
    groups,
    history_rows,
    lookups,
    media_shares,
    sent,
)
from kvraft.machine.users.functions import Steps, does
from kvraft.machine.users.history_rows import Entry, Place
from kvraft.machine.users.lookups import Device
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import message_pb2

Request = message_pb2.EditMessageRequest | message_pb2.DeleteMessageRequest


@dataclass(frozen=True, slots=True)
class _Target:
    """A message, and where it may be stored."""

    revision: int
    is_deleted: bool
    record: sent.Record | None
    devices: list[Device]
    entries: list[tuple[Place, Entry]]


@does("edit_message")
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
    if given and (stale := device_payloads.mismatch(space.state, given, *parties)):
        return stale
    yield work.ahead_for_queues(2 * len(target.devices))
    payload = request.payload
    payloads = {device: given.get(device, payload) for device in target.devices}
    is_shared = bool(request.group_id)
    devices = yield from edit_letters.edit_queued(space, target.revision, payloads, is_shared=is_shared)
    for log, entry in target.entries:
        edit_letters.edit_entry(space, log, entry, payload)
    if target.record is not None:
        # A blocked sender's edit must get a revision like any other.
        target.record.rewrite(space, is_deleted=False)
    event.event.edited.message_id, event.event.edited.revision = request.message_id, target.revision
    if given:
        for device in devices:
            yield from events.queue(space, edit_letters.edited(space, event, given[device]), [device])
    else:
        yield from events.queue(space, edit_letters.edited(space, event, payload), devices)
    response = message_pb2.EditMessageResponse()
    response.edit_time.FromMilliseconds(space.clock_ms)
    return response


@does("delete_message")
def delete(space: UserSpace, request: message_pb2.DeleteMessageRequest) -> Steps:
    """Deletes a message for everyone."""
    event = _event(space, request)
    target = _locate(space, request, event)
    if isinstance(target, Failed):
        return target
    if target.is_deleted:
        return message_pb2.DeleteMessageResponse(deleted=False)
    yield work.ahead_for_queues(2 * len(target.devices))
    devices = yield from edit_letters.delete_queued(space, target.revision, target.devices)
    for log, entry in target.entries:
        edit_letters.delete_entry(space, log, entry)
    if target.record is not None:
        target.record.rewrite(space, is_deleted=True)
    media_shares.withdraw(space, request, target.revision)
    event.event.deleted.message_id, event.event.deleted.revision = request.message_id, target.revision
    yield from events.queue(space, event, devices)
    return message_pb2.DeleteMessageResponse(deleted=True)


def _event(space: UserSpace, request: Request) -> message_pb2.Message:
    return events.new(space, request.sender_id, request.device_id, request.user_id, request.group_id)


def _locate(space: UserSpace, request: Request, event: message_pb2.Message) -> _Target | Failed:
    sender_id, user_id, group_id = request.sender_id, request.user_id, request.group_id
    to = lookups.participants(space.state, event)
    if isinstance(to, Failed):
        return to
    record = sent.find(space, user_id, group_id, sender_id, request.message_id)
    if record is not None and request.revision not in (0, record.revision):
        record = None  # the ID was used again
    revision = request.revision if record is None else record.revision
    own_log = history_rows.group_log(group_id) if group_id else history_rows.direct(sender_id, user_id)
    entries = _entry(space, request, own_log, revision)
    if record is None and not entries:
        return Failed(Reason.MESSAGE_NOT_FOUND)
    is_deleted = (record is not None and record.is_deleted) or any(
        entry.kind == history_rows.DELETED for _, entry in entries
    )
    if group_id:
        to = [each for each in to if _was_member(space, group_id, each[0], revision)]
    devices = [(owner_id, each) for owner_id, device_ids, blocks in to if not blocks for each in device_ids]
    if not group_id and user_id != sender_id:
        if devices:
            entries += _entry(space, request, history_rows.direct(user_id, sender_id), revision)
        devices += lookups.devices_of(space.state, sender_id, request.device_id)
    return _Target(revision, is_deleted, record, devices, entries)


def _was_member(space: UserSpace, group_id: str, user_id: str, revision: int) -> bool:
    member = groups.member(space.state, group_id, user_id)
    return member is not None and member.join_revision < revision


def _entry(space: UserSpace, request: Request, log: Place, revision: int) -> list[tuple[Place, Entry]]:
    entry = lookups.sent_entry(space.state, log, revision, request.sender_id, request.message_id)
    return [] if entry is None else [(log, entry)]
