"""The commands that edit a message or delete it for everyone. `copies` applies the change for each user.

A message is identified by its deduplication record for 24 hours after it was sent or due, and afterwards by
its entry in the history. Until then, the response does not show whether anyone blocks the sender. A message
that has neither can still be deleted if a copy is queued in the cell of its destination.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import dataclass, replace

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.caller import END_USER
from kvraft.machine.plain import outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import (
    channel_rows,
    effects,
    group_rows,
    keys,
    placement,
    policy,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import Steps, command, reading
from kvraft.machine.users.core.rows import Device, devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import broadcasts, departures
from kvraft.machine.users.history import entries, fullness, history_rows, retention, revisions, sizes
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import copies, deduplication, device_payloads, permissions
from kvraft.machine.users.messages.deduplication import Lifetime, Role
from kvraft.machine.users.messages.recipients import estimate, recipients
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS
from kvraft.machine.users.queues.queued_copies import Search
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

Request = message_pb2.EditMessageRequest | message_pb2.DeleteMessageRequest
_NOT_FOUND = Failed(Reason.MESSAGE_NOT_FOUND)
_OF_APPLICATION = Failed(
    Reason.FORBIDDEN, metadata=(("cause", "only the application can change a system message"),)
)
_SILENT = Failed(
    Reason.INVALID_ARGUMENT, metadata=(("cause", "a silent message cannot be edited; send a new one"),)
)
_ORDINARY = Role()


@dataclass(frozen=True, slots=True)
class _Target:
    """The message that a request names."""

    revision: int
    accept_ms: int
    lifetime: Lifetime
    is_deleted: bool
    records: list[deduplication.Record]
    role: Role = _ORDINARY

    def event_expiry(self, clock_ms: int) -> int | None:
        """Returns when an `edited` event expires (0: after the default time), or None if the message is gone.

        The event expires with the message's queued copies. Only a message in the history outlives those."""
        due_ms, expire_ms, disappear_ms, is_kept = self.lifetime
        expire_ms = expire_ms or (due_ms or self.accept_ms) + DEFAULT_TTL_MS
        if 0 < disappear_ms <= clock_ms or (expire_ms <= clock_ms and not is_kept):
            return None
        return min(filter(lambda time_ms: time_ms > clock_ms, (expire_ms, disappear_ms)), default=0)


def _work(state: StateReader, request: Request) -> int:
    return 2 * estimate(state, request.group_id)  # the copies and the event


def _reads(request: Request) -> Callable[[StateReader], object] | None:
    """A direct message is changed in its recipient's cell, which needs the sender's rows and history
    entry."""
    if request.group_id:
        return None
    log = history_rows.direct(request.sender_id, request.user_id)
    rows = reading(log.owner, user_incarnations.key(request.sender_id), sizes.usage_key(log.owner))
    return lambda state: (rows(state), request.revision and entries.find(state, log, request.revision))


def _deletion_awaits(state: StateReader, request: message_pb2.DeleteMessageRequest) -> list[str]:
    """The caller must see the deletion in their own history, and the message's files must be withdrawn."""
    owners = map(keys.owner_of_row, media_grants.linked_files(state, request)[1])
    return [request.actor_id or request.sender_id, *owners]


@command("edit_message", work=_work, reads=_reads, awaits=lambda _, request: [request.sender_id])
def edit(space: UserSpace, request: message_pb2.EditMessageRequest) -> Steps:
    """Replaces the payload of a message."""
    event, has_roles = _event(space, request, request.device_id), space.level >= features.MESSAGE_ROLES
    # The role decides the permissions, so the lookup comes first. Below that level it comes after them, which
    # keeps the errors and work of earlier releases.
    target = _locate(space, request, request.sender_id) if has_roles else None
    if target is not None:
        if target.role.system and space.space.caller.name.startswith(END_USER):
            return _OF_APPLICATION
        if target.role.silent:
            return _SILENT
        _set_role(event, target.role)
    if isinstance(failed := recipients(space.state, event, []), Failed):
        return failed
    if (refusal := permissions.refusal(space.state, event, space.clock_ms)) is not None:
        return refusal
    target = target if has_roles else _locate(space, request, request.sender_id)
    if target is None:
        return _NOT_FOUND
    route = yield from _route(space, request, target)
    if (refusal := _backlog_refusal(space, request, route)) is not None:
        return refusal
    has_one_lifetime = target.lifetime.disappear_ms or not policy.is_legacy(space)
    expire_ms = target.event_expiry(space.clock_ms) if has_one_lifetime else 0
    if target.is_deleted or expire_ms is None or _is_cancelled(space, request, target):
        return _NOT_FOUND
    event.payload = request.payload
    given = device_payloads.resolve(space.foreign, event, request.device_payloads, request.directory_version)
    if isinstance(given, Failed):
        return given
    event.event.edited.message_id, event.event.edited.revision = request.message_id, target.revision
    event.edit_time.FromMilliseconds(space.clock_ms)
    if target.lifetime.disappear_ms:
        event.disappear_time.FromMilliseconds(target.lifetime.disappear_ms)
    order = _change_body(given, expire_ms)
    if space.level >= features.MESSAGE_LIFETIME:
        order.is_kept = target.lifetime.is_kept or any(_direct_entries(space, request, target.revision))
        if order.is_kept and request.group_id:
            order.max_age_ms = retention.max_age_ms(space, "", request.group_id)
    if order.is_kept and (refusal := _history_refusal(space, request, target.revision)) is not None:
        return refusal
    yield from _change(space, target, route, event, order)
    return message_pb2.EditMessageResponse(edit_time=event.edit_time)


def _history_refusal(
    space: UserSpace, request: message_pb2.EditMessageRequest, revision: int
) -> Failed | None:
    """In a group the whole payload must fit, because the earlier one may be kept. A direct message needs
    space for its growth over the sender's entry; the recipient's would reveal whether they still have it."""
    growth, log = len(request.payload), history_rows.direct(request.sender_id, request.user_id)
    if space.level >= features.LASTING_HISTORY and not request.group_id:
        entry = revisions.sent_entry(space.foreign, log, revision, request.sender_id, request.message_id)
        growth -= 0 if entry is None else len(message_pb2.Message.FromString(entry.message).payload)
        if growth <= 0:
            return None
    return fullness.refusal(space, request.sender_id, request.user_id, request.group_id, growth)


def _direct_entries(space: UserSpace, request: Request, revision: int) -> Iterator[history_rows.Entry]:
    """Yields the entries of a direct message in the histories of its sender and its recipient."""
    sender_id, user_id = request.sender_id, request.user_id
    if request.group_id:
        return
    own, peers = history_rows.direct(sender_id, user_id), history_rows.direct(user_id, sender_id)
    for state, log in ((space.foreign, own), (space.state, peers)):
        if (entry := revisions.sent_entry(state, log, revision, sender_id, request.message_id)) is not None:
            yield entry


def _is_cancelled(space: UserSpace, request: Request, target: _Target) -> bool:
    """Returns whether the sender of a scheduled group message left before it was due (`groups.schedules`)."""
    if not request.group_id or target.role.system or policy.is_legacy(space):
        return False
    return departures.left_between(
        space.state, request.group_id, request.sender_id, target.revision, target.lifetime.due_ms
    )


@command("delete_message", work=_work, reads=_reads, awaits=_deletion_awaits)
def delete(space: UserSpace, request: message_pb2.DeleteMessageRequest) -> Steps:
    """Deletes a message for everyone."""
    moderator_id = "" if request.actor_id == request.sender_id else request.actor_id
    event = _event(space, request, "" if moderator_id else request.device_id)
    if space.level >= features.CONVERSATION_CONTROLS or request.actor_id:
        if (refusal := _deletion_refusal(space.state, request)) is not None:
            return refusal
    elif isinstance(failed := recipients(space.state, event, []), Failed):
        return failed
    target = _locate(space, request, request.actor_id)
    if target is None and request.group_id and space.level >= features.MESSAGE_LIFETIME:
        target = yield from _in_deleted_group(space, request)
        if target is None and space.state.get(keys.group_key(request.group_id)) is None:
            return Failed(Reason.GROUP_NOT_FOUND, name=request.group_id)
    if target is None and request.revision and space.level >= features.QUEUED_DELETION:
        target = yield from _in_queues(space, request)
    if target is None:
        is_unknown = request.user_id and space.get(keys.user_key(request.user_id)) is None
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id) if is_unknown else _NOT_FOUND
    if target.role.system and request.actor_id:
        return _OF_APPLICATION
    _set_role(event, target.role)
    route = yield from _route(space, request, target)
    if (refusal := _backlog_refusal(space, request, route)) is not None:
        return refusal
    # A second deletion does nothing, unless a restore may have brought back a copy.
    if target.is_deleted and not _may_have_returned(space, target):
        return message_pb2.DeleteMessageResponse(deleted=False)
    deleted, order = event.event.deleted, _change_body({}, 0)
    deleted.message_id, deleted.revision = request.message_id, target.revision
    deleted.moderator_id = moderator_id
    if space.level >= features.ABSENT_DEVICES and not target.is_deleted:
        order.is_kept = target.lifetime.is_kept or any(_direct_entries(space, request, target.revision))
    order.is_repeated = target.is_deleted and not _has_returned(space, request, target)
    yield from _change(space, target, route, event, order)
    if not target.records and route.remote_count() and _uses_deletion_records(space, request):
        deduplication.record_deletion(space, request, target.revision)
    media_grants.withdraw(space, request, target.revision)
    return message_pb2.DeleteMessageResponse(deleted=not order.is_repeated)


def _uses_deletion_records(space: UserSpace, request: Request) -> bool:
    """Only the sender's side of a direct conversation can lag behind a deletion. The recipient's entry is no
    substitute: it may be missing, which the sender must not learn."""
    return space.level >= features.DELETION_RECORDS and placement.is_sharded(space) and not request.group_id


def _may_have_returned(space: UserSpace, target: _Target) -> bool:
    """Returns whether the restore of some cell may have brought back a copy of a deleted message."""
    return space.level >= features.RESTORED_COPIES and placement.is_restored_since(
        space.state, target.revision
    )


def _has_returned(space: UserSpace, request: Request, target: _Target) -> bool:
    """Returns whether a restore has undone the deletion in one of the rows that the command can read."""
    kinds = [each.kind for each in _direct_entries(space, request, target.revision)]
    return history_rows.MESSAGE in kinds or not all(each.is_deleted for each in target.records)


def _in_queues(
    space: UserSpace, request: message_pb2.DeleteMessageRequest
) -> Generator[int, None, _Target | None]:
    """Finds a message by the copies of those recipients whose rows the command can read. This is the last
    resort for a message that has neither a deduplication record nor history."""
    event = _event(space, request, "")
    event.event.deleted.message_id, event.event.deleted.revision = request.message_id, request.revision
    search, target = Search(space, event, 0), _Target(request.revision, 0, Lifetime(), False, [])
    user_ids = (yield from _route(space, request, target)).local if request.group_id else [request.user_id]
    yield copies.work_ahead(space, user_ids)
    for user_id in user_ids:
        for device in devices_of(space.state, user_id):
            if (copy := (yield from search.find(*device)).copy) is not None:
                role = _role_of(queues.message_of(space.state, copy.entry))
                target = replace(target, accept_ms=copy.entry.accept_ms, role=role)
                return None if _is_inherited(space, request, request.actor_id, target) else target
        yield 0
    return None


def _deletion_refusal(state: StateReader, request: message_pb2.DeleteMessageRequest) -> Failed | None:
    """Checks the permissions of the actor. The application needs none, and the sender need not exist.
    Neither the application nor a sender who has left needs the group to exist."""
    actor_id, group_id = request.actor_id, request.group_id
    if not group_id:
        return None if actor_id in ("", request.sender_id) else Failed(Reason.FORBIDDEN, name=actor_id)
    if not actor_id or (actor_id == request.sender_id and departures.is_listed(state, group_id, actor_id)):
        return None
    if state.get(keys.group_key(group_id)) is None:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    actor = group_rows.member(state, group_id, actor_id)
    if actor is None or revocations.is_erased_member(state, actor_id, actor.join_revision):
        return Failed(Reason.NOT_MEMBER, name=actor_id)
    if actor_id != request.sender_id and actor.role < group_rows.ADMIN:
        return Failed(Reason.NOT_ADMIN, name=actor_id)
    return None


def _event(space: UserSpace, request: Request, device_id: str) -> message_pb2.Message:
    return fanout.new_event(space, request.sender_id, device_id, request.user_id, request.group_id)


def _role_of(message: message_pb2.Message) -> Role:
    return Role(message.silent, message.scope_group_id, message.system)


def _set_role(event: message_pb2.Message, role: Role) -> None:
    """Gives an event the role of its message, so that the same blocks and permissions apply to both."""
    event.silent, event.scope_group_id, event.system = role


def _locate(space: UserSpace, request: Request, actor_id: str) -> _Target | None:
    """Finds a message on behalf of a user or, if `actor_id` is empty, of the application."""
    sender_id, user_id, group_id = request.sender_id, request.user_id, request.group_id
    records = deduplication.find(space, request)
    revision = records[0].result.revision if records else request.revision
    name = revision, sender_id, request.message_id
    own_log = history_rows.group_log(group_id) if group_id else history_rows.direct(sender_id, user_id)
    entry = revisions.sent_entry(space.foreign, own_log, *name)
    if entry is None and not actor_id and not group_id and space.level >= features.CONVERSATION_CONTROLS:
        # Not for the sender, who would learn whether the recipient still has the message.
        entry = revisions.sent_entry(space.state, history_rows.direct(user_id, sender_id), *name)
    if records:
        accept_ms, lifetime, role = records[0].result.accept_ms, records[0].lifetime, records[0].role
        if group_id:
            lifetime = lifetime._replace(is_kept=entry is not None)
    elif entry is not None:
        message = message_pb2.Message.FromString(entry.message)
        disappear_ms, role = message.disappear_time.ToMilliseconds(), _role_of(message)
        accept_ms, lifetime = entry.accept_ms, Lifetime(disappear_ms=disappear_ms, is_kept=True)
    else:
        return None
    is_deleted = any(each.is_deleted for each in records) or bool(
        entry and entry.kind == history_rows.DELETED
    )
    if not is_deleted and not records and _uses_deletion_records(space, request):
        is_deleted = deduplication.has_deletion_record(space, request, revision)
    target = _Target(revision, accept_ms, lifetime, is_deleted, records, role)
    return None if _is_inherited(space, request, actor_id, target) else target


def _in_deleted_group(
    space: UserSpace, request: message_pb2.DeleteMessageRequest
) -> Generator[int, None, _Target | None]:
    """Trusts the application's revision if everyone who was a member then has left, as when a group was
    deleted with its history. Only their queues can tell whether the message exists."""
    group_id, revision = request.group_id, request.revision
    if request.actor_id or not revision or _is_in_channel(space, request):
        return None
    if any(each.join_revision < revision for each in group_rows.members(space.state, group_id)):
        return None
    user_ids = yield from departures.members_at(space, group_id, revision)
    return _Target(revision, 0, Lifetime(), False, []) if user_ids else None


def _is_inherited(space: UserSpace, request: Request, actor_id: str, target: _Target) -> bool:
    """Returns whether the actor's or the group's ID had another owner when a message was sent."""
    if space.level < features.MESSAGE_LIFETIME:
        return False
    may_outlive_group = isinstance(request, message_pb2.DeleteMessageRequest) and actor_id in (
        "",
        request.sender_id,
    )
    if not may_outlive_group and deduplication.is_for_earlier_group(
        space.state, request.group_id, target.accept_ms
    ):
        return True
    if actor_id != request.sender_id or target.role.system:
        return False
    if request.group_id and space.clock_ms - target.accept_ms > revocations.ERASURE_RETENTION_MS:
        # An erasure ends a membership, and leaves no record of it.
        member = group_rows.member(space.state, request.group_id, actor_id)
        if member is not None and member.join_revision <= target.revision:
            return False
        return not departures.was_member(space.state, request.group_id, actor_id, target.revision)
    return revocations.is_erased_since(space.state, actor_id, target.accept_ms, target.revision)


def _route(space: UserSpace, request: Request, target: _Target) -> Generator[int, None, effects.Route]:
    """Returns the route to the users who may have a copy. Only a deletion goes to former members. A channel's
    route is empty, because a broadcast reaches its users."""
    group_id, revision = request.group_id, target.revision
    if _is_in_channel(space, request):
        user_ids = []
    elif group_id:
        joined = {each.user_id: each.join_revision for each in group_rows.members(space.state, group_id)}
        user_ids = [user_id for user_id, join_revision in joined.items() if join_revision < revision]
        if isinstance(request, message_pb2.DeleteMessageRequest):
            user_ids += yield from departures.members_at(space, group_id, revision)
        else:
            # A member who has rejoined since may have the message from their earlier membership.
            later = (user_id for user_id, join_revision in joined.items() if join_revision > revision)
            user_ids += [
                each for each in later if departures.was_member(space.state, group_id, each, revision)
            ]
    else:
        user_ids = [
            each
            for each in dict.fromkeys((request.user_id, request.sender_id))
            if not revocations.is_erased_since(space.state, each, target.accept_ms, revision)
        ]
    return effects.Route(space, group_id or request.user_id, user_ids)


def _is_in_channel(space: UserSpace, request: Request | message_pb2.Message) -> bool:
    return bool(request.group_id) and channel_rows.is_channel(space.state, request.group_id)


def _backlog_refusal(space: UserSpace, request: Request, route: effects.Route) -> Failed | None:
    """Returns the refusal of a change for which too many earlier effects are waiting."""
    if not _is_in_channel(space, request):
        return Failed(Reason.OUTBOX_FULL) if route.is_full() else None
    if space.get(keys.group_key(request.group_id)) is None:  # its roster is being deleted
        return Failed(Reason.GROUP_NOT_FOUND, name=request.group_id)
    return broadcasts.refusal(space, request.group_id)


def _change_body(payloads: Mapping[Device, bytes], expire_ms: int) -> cell_pb2.Effect.Change:
    """Returns the body of a `change` effect. Each payload's key is its user ID, a zero byte and its device
    ID."""
    rows = [{"key": "\0".join(device).encode(), "value": payload} for device, payload in payloads.items()]
    return cell_pb2.Effect.Change(payloads=rows, expire_ms=expire_ms)


def _change(
    space: UserSpace,
    target: _Target,
    route: effects.Route,
    event: message_pb2.Message,
    order: cell_pb2.Effect.Change,
) -> Iterator[int]:
    """Applies an edit or deletion to the deduplication records and a group's log, sends it to the users, and
    records it for the change feed."""
    yield copies.work_ahead(space, route.local)
    if space.level >= features.MESSAGE_LIFETIME:
        order.accept_ms, order.due_ms = target.accept_ms, target.lifetime.due_ms
    for record in target.records:
        # Also for an edit: that of a blocked sender must get a revision like any other.
        record.rewrite(space, is_deleted=event.event.HasField("deleted"))
    if event.group_id:
        # `versions.keep` reads the same blocks without a pause, so they must be cached by then.
        for user_id in route.local if event.event.HasField("edited") else ():
            space.state.get(keys.blocked_key(user_id, event.sender_id))
            yield 0
        revisions.change_entry(space, history_rows.group_log(event.group_id), event)
    effect = Effect(space, "change", order, outgoing(event))
    effect.knows_owners = not event.group_id
    if _is_in_channel(space, event):
        order.is_broadcast = True
        channel_rows.add_broadcast(space, event.group_id, effect)
        actor_id = event.event.deleted.moderator_id or event.sender_id
        yield from broadcasts.catch_up(space, event.group_id, actor_id)
    else:
        yield from route.send(effect)
    if not order.is_repeated:
        recording.changed(space, event, order.expire_ms, target.accept_ms)
