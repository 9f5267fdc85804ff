"""The command that imports messages into the history of one conversation.

Each message takes a revision of its own, and has the command's time as its accept time, so that retention,
edits and erasure treat it like a send. An entry cannot be inserted before others, so a conversation accepts
imports only in the order of time, and only while it has no live message. `import_plan` decides what becomes
of the messages that were imported before.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Generator, Iterator, Sequence

from kvraft.api import media_uris
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.plain import DEFAULT_TIMES, Order, Outgoing, Recipient, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import (
    channel_rows,
    group_rows,
    pending_effects,
    placement,
    quotas,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    history,
    history_rows,
    import_rows,
    reaction_rows,
    reaction_writes,
    retention_limits,
    sizes,
)
from kvraft.machine.users.history.history_rows import Place
from kvraft.machine.users.history.import_rows import Imported
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import import_limits, import_plan, import_updates, imported_views
from kvraft.machine.users.messages.import_plan import Plan
from kvraft.machine.users.messages.imported_copies import Side
from kvraft.machine.users.messages.recipients import estimate
from kvraft.storage.interfaces import StateReader
from kvraft.v1.group_pb2 import GroupMember
from kvraft.v1.message_pb2 import ImportHistoryRequest, ImportHistoryResponse, Message

Entry = cell_pb2.Effect.ImportedEntry
Item = ImportHistoryRequest.Item


def _files(request: ImportHistoryRequest) -> Iterator[tuple[Message, tuple[str, str]]]:
    """Yields the messages whose files are stored in kvraft, with the user ID and media ID."""
    for item in request.messages:
        if item.message.HasField("media") and (file := media_uris.parse(item.message.media.uri)):
            yield item.message, file


def _reads(request: ImportHistoryRequest) -> Callable[[StateReader], None]:
    """Reads the peer's side of the conversation and, for each file, what a send reads."""

    def read(state: StateReader) -> None:
        if request.peer_id:
            log = history_rows.direct(request.peer_id, request.user_id)
            side = Side(state, log)
            side.copies([each.message for each in request.messages])
            for item in request.messages:
                if item.reply_to_message_id:
                    side.record.revision_of(item.reply_to_message_id)
            list(import_rows.live_refusal(state, log, side.record.last_revision, features.COMPARED_IMPORTS))
            pending_effects.are_expected(state, request.peer_id, request.user_id)
            state.get(log.owner)
            sizes.usage(state, log.owner)
        for message, file in _files(request):
            state.get(user_incarnations.key(message.sender_id))
            media_grants.reader_floor(state, message.sender_id)
            media_grants.readable(state, *file, message.sender_id)
            if request.group_id:
                media_grants.group_blockers(state, message)

    return read


def _participants(state: StateReader, request: ImportHistoryRequest) -> list[str]:
    if not request.group_id:
        return [request.peer_id]
    is_refused = channel_rows.is_channel(state, request.group_id)
    return [] if is_refused else group_rows.member_ids(state, request.group_id)


def _follows(request: ImportHistoryRequest) -> list[tuple[str, str]]:
    """Each side must have the other's earlier imports, messages and deletions."""
    user_id, peer_id = request.user_id, request.peer_id
    return [(peer_id, user_id), (user_id, peer_id)] if peer_id else []


def _work(state: StateReader, request: ImportHistoryRequest) -> int:
    messages = len(request.messages) + len(request.deleted_message_ids)
    return work.QUEUE_WORK * (4 + messages) + 2 * estimate(state, request.group_id)


@command(
    "import_history",
    work=_work,
    reads=_reads,
    follows=_follows,
    awaits=lambda state, request: [*_participants(state, request), *(file[0] for _, file in _files(request))],
)
def import_history(space: UserSpace, request: ImportHistoryRequest) -> Steps:
    """Adds the messages that are missing, and then the changes, reactions and read markers."""
    if space.level >= features.SAFE_IMPORTS:
        request = _with_safe_options(request)
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    has_options = request.update or request.prevent_eviction or request.validate_only
    if has_options and space.level < features.COMPARED_IMPORTS:
        return import_rows.NOT_FINALIZED
    if group_id and group_rows.find(space.state, group_id) is None and not request.validate_only:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    if group_id and channel_rows.is_channel(space.state, group_id):
        return group_rows.unsupported("imports")
    if peer_id and pending_effects.may_exist(space, user_id, peer_id):
        return Failed(Reason.OUTBOX_FULL)  # a backup may hold back the previous import, so the caller retries
    sides = [Side(space.state, history_rows.view_of(user_id, peer_id, group_id).log())]
    if peer_id != user_id:
        sides.append(Side(space.foreign, history_rows.direct(peer_id, user_id)))
    # The sides whose records count.
    recorded = sides if space.level >= features.COMPARED_IMPORTS else sides[:1]
    last_revision = max(each.record.last_revision for each in recorded)
    in_use = yield from _live_refusal(space, sides, last_revision)
    plan = import_plan.make(space, request, recorded, is_live=in_use is not None)
    if plan.has_different_sides and pending_effects.are_expected(space.foreign, peer_id, user_id):
        return Failed(Reason.OUTBOX_FULL)  # the same for the peer's side
    users = sorted({each.message.sender_id for each in plan.new} if group_id else {user_id, peer_id})
    for each in (*users, *(edit.message.sender_id for edit in plan.edits)):
        if revocations.was_erased(space.state, each):
            return import_rows.refusal(f"user {each!r} has been erased")
    if in_use is not None and plan.new:
        return in_use
    last_us = max(each.record.last_us for each in recorded)
    if (refusal := _id_refusal(request, plan, last_us)) is not None:
        return refusal
    response = _response(space, plan, last_us)
    is_closed = in_use is not None and not request.update
    if is_closed:
        plan.reacted = []
    if (refusal := _check_limits(space, request, plan, sides, response)) is not None:
        return refusal
    if request.HasField("list_after_revision"):
        ids, response.next_revision = sides[0].list_imported(request.list_after_revision)
        response.listed_message_ids.extend(ids)
        space.looked_at += len(ids)
    updates_views = request.update or (request.update_views and space.level >= features.COMPARED_IMPORTS)
    if request.validate_only or (is_closed and not updates_views):
        return response
    if group_id and updates_views:
        plan.late_ids = _late_members(space, request, sides[0], plan, is_live=in_use is not None)
    return (yield from _apply(space, request, plan, recorded, response, users))


def _with_safe_options(given: ImportHistoryRequest) -> ImportHistoryRequest:
    """Returns a copy of a request with the options that feature level 8 needs to undo and evict nothing."""
    request = ImportHistoryRequest()
    request.CopyFrom(given)
    request.keep_user_reactions = request.update_views = True
    request.prevent_eviction |= not (request.allow_eviction or request.validate_only)
    return request


def _live_refusal(
    space: UserSpace, sides: Sequence[Side], last_revision: int
) -> Generator[int, None, Failed | None]:
    for side in sides:
        refusal = yield from import_rows.live_refusal(side.state, side.log, last_revision, space.level)
        if refusal is not None:
            return refusal
    return None


def _id_refusal(request: ImportHistoryRequest, plan: Plan, last_us: int) -> Failed | None:
    """Refuses a request whose changed IDs would duplicate a message, or leave a new one behind."""
    message_id = import_plan.shifted_id(
        plan, last_us, follows_conflict=request.follows_conflict, is_update=request.update
    )
    if message_id:
        return import_rows.refusal(
            f"the IDs seem to have changed, because {message_id!r} has the time of the last imported message "
            "and follows a conflicting or older one; keep the IDs of the first import"
        )
    if plan.reused_ids and request.update and not request.validate_only:
        first, *others = plan.reused_ids
        more = f" and {len(others)} more" if others else ""
        return import_rows.refusal(
            f"new messages have the IDs of imported ones ({first!r}{more}); give them unused IDs"
        )
    return None


def _late_members(
    space: UserSpace, request: ImportHistoryRequest, side: Side, plan: Plan, *, is_live: bool
) -> list[str]:
    """Returns the members whose views may lack messages that were imported before. Once the group is in use,
    only the source can entitle a member to those from before they joined."""
    if not plan.stored:
        return []
    first = min(each.mark.revision for each in plan.stored)
    may_be_lost = request.update and placement.is_restored_since(space.state, first)
    listed = side.record.group_baseline() or import_rows.Baseline()

    def is_due(member: GroupMember) -> bool:
        if member.join_revision < first:
            return may_be_lost
        return not (is_live and listed.has(member.user_id, b""))

    return [each.user_id for each in group_rows.members(space.state, request.group_id) if is_due(each)]


def _response(space: UserSpace, plan: Plan, last_us: int) -> ImportHistoryResponse:
    """Returns the response as far as a plan determines it, and removes the messages from before `last_us`."""
    response = ImportHistoryResponse()
    while plan.new and plan.new[0].message.original_time.ToMicroseconds() < last_us:
        response.out_of_order_message_ids.append(plan.new.pop(0).message.message_id)
    response.imported = len(plan.new)
    if space.level >= features.COMPARED_IMPORTS:
        late = dict.fromkeys(response.out_of_order_message_ids, response.OUTCOME_OUT_OF_ORDER)
        response.outcomes.extend((plan.outcomes | late).values())
        response.is_sharded = placement.is_sharded(space)
    return response


def _check_limits(
    space: UserSpace,
    request: ImportHistoryRequest,
    plan: Plan,
    sides: Sequence[Side],
    response: ImportHistoryResponse,
) -> Failed | None:
    """Refuses a request that must not evict, and adds the limits to the response of a validation."""
    may_evict = quotas.history_policy(space.state, space.level).evicts_history
    if may_evict and not (request.prevent_eviction or request.validate_only):
        return None
    new = [import_limits.size_of(each) for each in plan.new]
    for side in sides:
        # A log in another cell grows like this one, and checks again when the import arrives.
        readable = side if side.is_in(space) else sides[0]
        growth = import_limits.growth_of(readable, plan.edits, plan.reacted, is_update=request.update)
        lacking = [
            len(each.encoded) for each in plan.restored if not side.record.revision_of(each.message_id)
        ]
        limits = import_limits.limits_of(space, side, new + lacking, growth)
        if request.allow_eviction and not request.prevent_eviction and space.level >= features.SAFE_IMPORTS:
            limits = [each for each in limits if each.kind in import_limits.HISTORY_QUOTAS and not may_evict]
        may_refuse = request.prevent_eviction or not request.validate_only
        if may_refuse and (refusal := import_limits.refusal(side, limits)) is not None:
            return refusal
        if request.validate_only:
            for limit in limits:
                limit.is_peer = side is not sides[0]
            response.limits.extend(limits)
    return None


def _apply(  # noqa: PLR0917 - the state of one command
    space: UserSpace,
    request: ImportHistoryRequest,
    plan: Plan,
    sides: Sequence[Side],
    response: ImportHistoryResponse,
    users: Sequence[str],
) -> Steps:
    """Carries out a plan. `users` are those of a direct conversation, or the new messages' authors."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    with_files: dict[str, Outgoing] = {}
    for message in (each.message for each in plan.new if each.message.HasField("media")):
        prepared = with_files[message.message_id] = outgoing(message)
        prepared.keep_history = True
        if (refusal := media_grants.prepare(space, prepared, DEFAULT_TIMES)) is not None:
            return refusal
    participants = _participants(space.state, request)
    if Route(space, group_id or user_id, participants).is_full():
        return Failed(Reason.OUTBOX_FULL)
    size = len(participants) + sum(len(each.reactions) for each in plan.reacted)
    # What an update removes, and the former members whom it notifies, are not known yet.
    is_open_ended = (
        request.update and group_id and (plan.edits or plan.reacted or request.deleted_message_ids)
    )
    changes = len(plan.new) + len(plan.edits) + len(request.deleted_message_ids)
    yield work.ENDLESS if is_open_ended or plan.late_ids else work.ahead_for_queues(2 * changes + 4 * size)
    logs = [each.log for each in sides if each.is_in(space)]
    evicted, floors = space.touched.evicted, _floor_numbers(space, logs)
    added = _with_revisions(space, request, sides, plan.new, with_files, response)
    last_us, through = 0, 0
    if plan.new:
        last_us = plan.new[-1].message.original_time.ToMicroseconds()
    elif request.messages:
        through = import_plan.revision_of(sides, request.messages[-1].message.message_id)
    if not (through or plan.new) and space.level >= features.COMPARED_IMPORTS:
        through = max(each.record.last_revision for each in sides)  # live entries may follow
    if group_id:
        entries = yield from _add_to_group(space, sides[0].record, added, last_us)
        yield from _update_group(space, request, sides[0], plan)
        reacting = yield from _react_in_group(space, request, sides[0], plan.reacted, response)
        inexact: set[str] = set()
        yield from imported_views.send_to_group(space, request, entries, reacting, through, inexact)
        yield from imported_views.show_to_late_members(space, request, sides[0].log, plan, inexact)
        response.inexact_read_user_ids.extend(sorted(inexact))
        former = sorted(set(users) - set(participants))
        yield from Route(space, group_id, former).send(Effect(space, "imported_user", True))
    else:
        if not placement.serves(space, peer_id):
            response.evicted += _peer_evicts(space, history_rows.direct(peer_id, user_id), added)
        if plan.restored and not added:
            last_us = max(each.record.last_us for each in sides)
        yield from imported_views.send_direct(space, request, plan, added, last_us, through)
    response.evicted += max(_floor_numbers(space, logs) - floors, space.touched.evicted - evicted)
    return response


def _floor_numbers(space: UserSpace, logs: Sequence[Place]) -> int:
    return sum([history_rows.decode_thread(space.get(each.thread()) or b"").floor_number for each in logs])


def _peer_evicts(space: UserSpace, log: Place, added: Sequence[Imported]) -> int:
    """Returns at least how many messages a peer in another cell will lose when these arrive."""
    state, thread = space.foreign, history_rows.decode_thread(space.foreign.get(log.thread()) or b"")
    room = retention_limits.of_log(space, state, log)[1] - (thread.last_number - thread.floor_number)
    quota, size_bytes = sizes.quota_of(state, space.level, log), sum(len(each.encoded) for each in added)
    may_evict = quota and quotas.history_policy(state, space.level).evicts_history
    is_full = may_evict and sizes.kind_to_evict(state, log.owner, quota - size_bytes) is not None
    return min(len(added), max(len(added) - room, int(is_full)))


def _with_revisions(  # noqa: PLR0917 - the state of one command
    space: UserSpace,
    request: ImportHistoryRequest,
    sides: Sequence[Side],
    items: Sequence[Item],
    with_files: dict[str, Outgoing],
    response: ImportHistoryResponse,
) -> list[Imported]:
    """Advances the command's revision to that of each message, grants its file and links its reply."""
    # As in `sends`, the peer's cell uses the revisions of the other parity.
    step = 2 if request.peer_id and placement.is_sharded(space) else 1
    revision = space.revision + (step == 2 and space.revision % 2 != (request.peer_id < request.user_id))
    added: dict[str, Imported] = {}
    for item in items:
        space.advance_to(revision)
        message, target = item.message, item.reply_to_message_id
        message_id, encoded = message.message_id, message.SerializeToString(deterministic=True)
        if (prepared := with_files.get(message_id)) is not None and prepared.attachment is not None:
            readers = _participants(space.state, request) if request.group_id else [request.user_id]
            blockers = [each for each in readers if blocks.rejects(space.foreign, each, prepared)]
            encoded = prepared.encoded
            media_grants.attach(space, prepared, [Recipient(each, (), True) for each in blockers])
        if target:
            reply = Message.FromString(encoded)
            reply.reply_to_revision = (
                added[target].revision if target in added else import_plan.revision_of(sides, target)
            )
            response.unlinked_replies += not reply.reply_to_revision
            encoded = reply.SerializeToString(deterministic=True)
        added[message_id] = Imported(
            revision, "" if message.system else message.sender_id, message_id, encoded
        )
        revision += step
    return list(added.values())


def _add_to_group(
    space: UserSpace, record: import_rows.Record, added: Sequence[Imported], last_us: int
) -> Generator[int, None, list[Entry]]:
    """Appends messages to their group's log. Returns the entries for the members."""
    entries = []
    for each in added:
        effect = Effect(space, "enqueue", order := Order(), outgoing(Message.FromString(each.encoded)))
        effect.revision = each.revision
        history.add_to_group(space, effect)
        entry = Entry(revision=each.revision, sender_id=each.sender_id, number=order.log_number)
        entry.floor_revision = order.log_floor_revision
        entries.append(entry)
        yield 0
    if added:
        record.add(space, added, last_us)
    return entries


def _update_group(space: UserSpace, request: ImportHistoryRequest, side: Side, plan: Plan) -> Iterator[int]:
    """Applies the edits and deletions to a group's log."""
    last_changed = 0
    for edit in plan.edits:
        space.advance_to(space.revision + 1)  # which names the new version
        last_changed = max(
            last_changed, import_updates.edit(space, side.log, side.record, edit, space.revision)
        )
        yield 0
    for message_id in request.deleted_message_ids:
        last_changed = max(last_changed, import_updates.delete(space, side.log, side.record, message_id))
        yield 0
    if last_changed:
        yield from imported_views.announce_changes(space, request.group_id, last_changed)


def _react_in_group(
    space: UserSpace,
    request: ImportHistoryRequest,
    side: Side,
    items: Sequence[Item],
    response: ImportHistoryResponse,
) -> Generator[int, None, set[str]]:
    """Sets the reactions in a group. Returns the users who have a new one."""
    log, reacting, refused = side.log, set(), defaultdict[int, dict[str, bytes]](dict)
    wanted = import_updates.reactions_to_set(space, log, side.record, items, request)
    for revision, user_id, value in wanted:
        if not reaction_writes.fits(space, log, revision, user_id, value):
            response.evicted += 1
            refused[revision][user_id] = reaction_rows.value_of(space.state, log, revision, user_id)
        elif (
            reaction_writes.change(space, log, revision, user_id, value, space.clock_ms) is not None and value
        ):
            reacting.add(user_id)
        yield 0
    import_updates.note_reactions(space, side.record, items, is_update=request.update, refused=refused)
    if reacting:
        import_updates.evict_for_reactions(space, log)
    return reacting
