"""The commands that edit a message or delete it for everyone.

A message is identified by its deduplication record for 24 hours, and afterwards by its entry in the history.
Every device also receives an event, because a copy that is still queued may already have been delivered. A
user who blocks the sender keeps their copies unchanged, and the response does not show it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kvraft.api.limits import DEVICES_MAX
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
    outbox,
    sent,
)
from kvraft.machine.users.functions import Steps, does
from kvraft.machine.users.lookups import Device
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import message_pb2

Request = message_pb2.EditMessageRequest | message_pb2.DeleteMessageRequest


@dataclass(frozen=True, slots=True)
class _Target:
    """A message, and the users who may have a copy."""

    revision: int
    is_deleted: bool
    record: sent.Record | None
    local: list[str]
    remote: outbox.Remote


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
    if given and (stale := device_payloads.mismatch(space.foreign, given, *parties)):
        return stale
    event.event.edited.message_id, event.event.edited.revision = request.message_id, target.revision
    event.payload = request.payload
    event.edit_time.FromMilliseconds(space.clock_ms)
    yield from _change(space, target, event, given)
    return message_pb2.EditMessageResponse(edit_time=event.edit_time)


@does("delete_message")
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
    yield work.ahead_for_queues(2 * DEVICES_MAX * len(target.local))
    if target.record is not None:
        # Also for an edit: that of a blocked sender must get a revision like any other.
        target.record.rewrite(space, is_deleted=event.event.HasField("deleted"))
    if event.group_id:
        edit_letters.change_entry(space, history_rows.group_log(event.group_id), event)
    yield from edit_letters.change(space, event, target.local, payloads)
    edit_letters.post(space, event, target.remote, payloads)


def _event(space: UserSpace, request: Request) -> message_pb2.Message:
    return events.new(space, request.sender_id, request.device_id, request.user_id, request.group_id)


def _locate(space: UserSpace, request: Request, event: message_pb2.Message) -> _Target | Failed:
    sender_id, user_id, group_id = request.sender_id, request.user_id, request.group_id
    if isinstance(failed := lookups.participants(space.state, event, []), Failed):
        return failed
    record = sent.find(space, user_id, group_id, sender_id, request.message_id)
    if record is not None and request.revision not in (0, record.revision):
        record = None  # the ID was used again
    revision = request.revision if record is None else record.revision
    own_log = history_rows.group_log(group_id) if group_id else history_rows.direct(sender_id, user_id)
    entry = lookups.sent_entry(space.foreign, own_log, revision, sender_id, request.message_id)
    if record is None and entry is None:
        return Failed(Reason.MESSAGE_NOT_FOUND)
    is_deleted = bool(record and record.is_deleted) or bool(entry and entry.kind == history_rows.DELETED)
    if group_id:
        user_ids = [
            each.user_id for each in groups.members(space.state, group_id) if each.join_revision < revision
        ]
    else:
        user_ids = list(dict.fromkeys((user_id, sender_id)))
    local, remote = outbox.split(space, group_id or user_id, user_ids)
    if outbox.is_full(space, group_id or user_id, remote):
        return Failed(Reason.OUTBOX_FULL)
    return _Target(revision, is_deleted, record, local, remote)
