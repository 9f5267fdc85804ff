"""The command that sets a reaction, and the removal of an erased user's reactions.

A group stores a reaction once, and nothing for each member. In a direct conversation, the user's side changes
first, and an effect changes the peer's. The leader hands the events to connected devices
(`kvraft.node.cells.reaction_events`).
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from heapq import merge
from itertools import groupby

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.plain import outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import (
    channel_rows,
    effects,
    group_rows,
    keys,
    pending_effects,
    placement,
    quotas,
    rows,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import PLAIN_WORK, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    entries,
    history_rows,
    reaction_eviction,
    reaction_reads,
    reaction_rows,
    reaction_writes,
)
from kvraft.machine.users.history.history_rows import GROUP, THREAD, Entry, Place
from kvraft.machine.users.queues import queues
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message, Reactions, SetReactionRequest, SetReactionResponse

Erasure = cell_pb2.Effect.ReactionErasure
_NOT_FOUND = Failed(Reason.MESSAGE_NOT_FOUND)


def _reads(request: SetReactionRequest) -> Callable[[StateReader], None]:
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id

    def read(state: StateReader) -> None:
        if group_id:
            _is_delivered(state, request)
            if reaction_reads.block_count(state, user_id) > reaction_reads.FEW_BLOCKS:
                reaction_reads.Viewer(state, history_rows.group_view(user_id, group_id)).of(request.revision)
            reaction_reads.may_block_in_groups(state, user_id)
        elif recording.wants_reactions(state):
            state.get(keys.blocked_key(peer_id, user_id))
            user_incarnations.of(state, peer_id)

    return read


def _follows(request: SetReactionRequest) -> list[tuple[str, str]]:
    """The message may be on its way to the member, and the erasure of an earlier owner of their ID to the
    group."""
    user_id, group_id = request.user_id, request.group_id
    return [(group_id, user_id), (user_id, group_id)] if group_id else []


@command("set_reaction", work=3 * PLAIN_WORK, reads=_reads, follows=_follows)
def set_reaction(space: UserSpace, request: SetReactionRequest) -> SetReactionResponse | Failed:
    """Sets, replaces or removes a user's reaction. Members may react in a group with `admins_only`."""
    user_id, group_id = request.user_id, request.group_id
    if space.foreign.get(keys.user_key(user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    if request.value and revocations.suspension_end_ms(space.state, user_id, space.clock_ms):
        return Failed(Reason.USER_SUSPENDED, name=user_id)
    return _set_in_group(space, request) if group_id else _set_direct(space, request)


def _set_in_group(space: UserSpace, request: SetReactionRequest) -> SetReactionResponse | Failed:
    user_id, group_id, revision, value = request.user_id, request.group_id, request.revision, request.value
    if space.get(keys.group_key(group_id)) is None:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    if channel_rows.is_channel(space.state, group_id):
        return group_rows.unsupported("reactions")
    if (joined := group_rows.join_revision(space.state, group_id, user_id)) is None:
        return _remove_as_former_member(space, request)
    log, is_delivered = history_rows.group_log(group_id), _is_delivered(space.foreign, request)
    is_visible = joined < revision if is_delivered is None else is_delivered
    entry = message_at(space.state, log, revision)
    if value and (entry is None or not is_visible):
        return _NOT_FOUND
    if not reaction_writes.fits(space, log, revision, user_id, value):
        may_evict = quotas.evicts_reactions(space.state, space.level)
        if not (may_evict and reaction_writes.fits(space, log, revision, user_id, value, alone=True)):
            return Failed(Reason.TOO_MANY_REACTIONS)
        _evict(space, request, log)
    if entry is None:
        return SetReactionResponse()
    _change(space, request, entry)
    return _response(space, request) if is_visible else SetReactionResponse()


def _remove_as_former_member(space: UserSpace, request: SetReactionRequest) -> SetReactionResponse | Failed:
    """The response has no reactions, which only members see. With a view, a repeated removal succeeds too."""
    user_id, log = request.user_id, history_rows.group_log(request.group_id)
    if space.level >= features.FORMER_MEMBER_REACTIONS and not request.value:
        entry = message_at(space.state, log, request.revision)
        if entry is not None and reaction_rows.value_of(space.state, log, entry.revision, user_id):
            _change(space, request, entry)
            return SetReactionResponse()
        if space.foreign.get(history_rows.group_view(user_id, request.group_id).thread()) is not None:
            return SetReactionResponse()
    return Failed(Reason.NOT_MEMBER, name=user_id)


def _evict(space: UserSpace, request: SetReactionRequest, log: Place) -> None:
    """Devices see each eviction as a removal by its user. The events of one message have the same version,
    so all carry its final counts. Like other evictions, these are not in the change feed."""
    removed = reaction_eviction.make_room(space, log, request.revision, request.user_id, request.value)
    for revision, user_id in removed:
        event = fanout.new_event(space, user_id, "", "", request.group_id)
        event.event.reacted.revision = revision
        summary = reaction_rows.summary(space.state, log, revision)
        assert summary is not None
        _announce(space, request.group_id, event, summary.reactions)


def _set_direct(space: UserSpace, request: SetReactionRequest) -> SetReactionResponse | Failed:
    """Sends the effect even if the user's side has not changed: the peer's can differ after a block or a
    restore, or outlast it."""
    user_id, peer_id, revision = request.user_id, request.peer_id, request.revision
    if (entry := message_at(space.state, history_rows.direct(user_id, peer_id), revision)) is None:
        pending = (effect for _, effect in pending_effects.of_channel(space, user_id, peer_id))
        if any(each.keep_for_sender and each.revision == revision for each in pending):
            return Failed(Reason.OUTBOX_FULL)  # the caller retries after the backup
        if request.value:
            return _NOT_FOUND
    to_peer = Route(space, user_id, [] if peer_id == user_id else [peer_id])
    if to_peer.is_full():
        return Failed(Reason.OUTBOX_FULL)
    if entry is not None:
        _change(space, request, entry)
    if peer_id != user_id:
        if request.value and space.get(slot_key := reaction_rows.slot_key(user_id, peer_id)) is None:
            space.put(slot_key, keys.NO_ROW, None)
        for _ in to_peer.send(Effect(space, "reaction", entry is not None, outgoing(_event(space, request)))):
            pass
    return SetReactionResponse() if entry is None else _response(space, request)


def _event(space: UserSpace, request: SetReactionRequest) -> Message:
    event = fanout.new_event(space, request.user_id, request.device_id, request.peer_id, request.group_id)
    event.event.reacted.revision, event.event.reacted.value = request.revision, request.value
    return event


def _change(space: UserSpace, request: SetReactionRequest, entry: Entry) -> None:
    user_id = request.user_id
    log = history_rows.view_of(user_id, request.peer_id, request.group_id).log()
    changed = reaction_writes.change(space, log, entry.revision, user_id, request.value, space.clock_ms)
    if changed is not None:
        event = _event(space, request)
        _announce(space, request.group_id or user_id, event, changed)
        recording.reacted(space, event, entry, changed, user_id)


def _response(space: UserSpace, request: SetReactionRequest) -> SetReactionResponse:
    view = history_rows.view_of(request.user_id, request.peer_id, request.group_id)
    viewer = reaction_reads.Viewer(space.foreign, view)
    reactions = viewer.of(request.revision)
    space.looked_at += viewer.lookups
    return SetReactionResponse(reactions=reactions)


def message_at(state: StateReader, log: Place, revision: int) -> Entry | None:
    """Returns the entry at a revision, if it is a message that has not been deleted or cleared."""
    floor = history_rows.decode_thread(state.get(log.thread()) or b"").floor_revision()
    entry = entries.find(state, log, revision) if revision > floor else None
    return entry if entry is not None and entry.kind == history_rows.MESSAGE else None


def _is_delivered(state: StateReader, request: SetReactionRequest) -> bool | None:
    """Returns whether a group's message is in the user's view, or None if it may still be pending."""
    view = history_rows.group_view(request.user_id, request.group_id)
    is_in_view = reaction_reads.is_in_view(state, view, request.revision)
    if is_in_view is None and pending_effects.are_expected(state, request.user_id, request.group_id):
        return False if blocks_author(state, request.user_id, request.group_id, request.revision) else None
    return bool(is_in_view)


def blocks_author(state: StateReader, user_id: str, group_id: str, revision: int) -> bool:
    """Returns whether a block keeps a group's message from a user whose view has not come that far."""
    if not reaction_reads.may_block_in_groups(state, user_id):
        return False
    entry = entries.find(state, history_rows.group_log(group_id), revision)
    return entry is None or blocks.rejects(state, user_id, Message.FromString(entry.message))


@effects.handler("reaction")
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """A later owner of the ID has no entry at the revision. A block turns a replacement into a removal."""
    event = Message.FromString(effect.message.encoded)
    log, reacted = history_rows.direct(user_ids[0], event.sender_id), event.event.reacted
    entry = message_at(space.state, log, reacted.revision)
    if entry is None or reacted.value == reaction_rows.value_of(
        space.state, log, entry.revision, event.sender_id
    ):
        return
    if blocks.rejects(space.state, user_ids[0], event):
        reacted.value = b""
    changed = reaction_writes.change(
        space, log, reacted.revision, event.sender_id, reacted.value, effect.clock_ms
    )
    if changed is not None:
        _announce(space, user_ids[0], event, changed)
        if not effect.body:
            recording.reacted(space, event, entry, changed, user_ids[0])


def _announce(space: UserSpace, owner_id: str, event: Message, reactions: Reactions) -> None:
    complete = Message()
    complete.CopyFrom(event)
    complete.event.reacted.reactions.CopyFrom(reactions)
    space.touched.receipts.append(((owner_id, ""), complete.SerializeToString()))


def erase_in_groups(space: UserSpace, user_id: str, start: bytes) -> Generator[int, None, bytes | None]:
    """Removes the reactions of a user whose memberships have ended, from the group `start` on. Returns the
    group at which the budget ends, whose removal may be incomplete."""
    for group_id in _groups_of(space.state, user_id, start) if space.level >= features.REACTIONS else ():
        yield from _send_erasure(space, group_id, Erasure(user_id=user_id), is_repeated=True)
        space.charge(PLAIN_WORK)
        if space.is_spent:
            return group_id.encode()
        yield 1
    return None


def erase_in_group(space: UserSpace, user_id: str, group_id: str) -> Iterable[int]:
    """Removes the few reactions of a user in a group that does not list them. Returns steps."""
    return _send_erasure(space, group_id, Erasure(user_id=user_id), is_repeated=False)


def erase_in_slots(space: UserSpace, user_id: str, start: bytes) -> Generator[int, None, bytes | None]:
    """Like `erase_in_groups`, for the peers' sides of direct conversations."""
    prefix, end = keys.of_user_range(user_id, reaction_rows.TAG + reaction_rows.SLOT)
    for row_key, _ in queues.rows_in_steps(space.state, prefix + start, end):
        slot = row_key[len(prefix) :]
        yield from _send_erasure(
            space, _shard_of(slot), Erasure(user_id=user_id, slot=slot), is_repeated=True
        )
        space.charge(PLAIN_WORK)
        if space.is_spent:
            return slot
        yield 1
    return None


def _groups_of(state: StateReader, user_id: str, first: bytes) -> Iterator[str]:
    """Yields the groups in which a user may have reacted, in order. A view stays until the group has none of
    its entries, however long ago the user has left."""
    start, end = keys.of_user_range(user_id, THREAD + GROUP)
    viewed = (keys.last_part(key, start) for key, _ in queues.rows_in_steps(state, start + first, end))
    joining = (each.joined for _, each in pending_effects.of_user(state, user_id) if each.joined)
    listed = sorted(
        each for each in (*group_rows.of_user(state, user_id), *joining) if each.encode() >= first
    )
    return (group_id for group_id, _ in groupby(merge(viewed, listed)))


def _shard_of(slot: bytes) -> int:
    return placement.of_row(keys.OWNED[0] + slot) or 0


def _send_erasure(
    space: UserSpace, owner: effects.Owner, erasure: Erasure, *, is_repeated: bool
) -> Iterable[int]:
    """Sends an erasure to a group, or to the shard of its slot. Returns steps. `is_repeated`: the caller
    sends it again if the budget ends."""
    effect = Effect(space, "reaction_erasure", erasure)
    effect.prepared = is_repeated
    return Route(space, erasure.user_id, [owner]).send(effect)


# One for a slot must not overtake the user's `reaction` effects.
@effects.handler("reaction_erasure", early=lambda posted: not posted.body.slot)
def _erase(space: UserSpace, owner_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Stops at the end of the budget if its sender repeats it, or if it can post the rest to the outbox."""
    user_id, slot = effect.body.user_id, effect.body.slot
    may_stop = effect.prepared or effect.is_delayed
    for owner_id in rows.users_of_slot(space.state, slot) if slot else owner_ids:
        log = history_rows.direct(owner_id, user_id) if slot else history_rows.group_log(owner_id)
        is_changed = False
        for removed in reaction_writes.remove_user(space, log, user_id, effect.body.through_ms):
            is_changed |= removed > 0
            if may_stop and space.is_spent:
                break
            yield 0
        if is_changed:  # a `reacted` event would name the user
            notice = Message(group_id="" if slot else owner_id, event={"synchronize": {}})
            space.touched.receipts.append(((owner_id, ""), notice.SerializeToString()))
        if may_stop and space.is_spent:
            if effect.is_delayed:
                _post_rest(space, _shard_of(slot) if slot else owner_id, effect)
            return
        yield 2


def _post_rest(space: UserSpace, owner: effects.Owner, effect: Effect) -> None:
    """Keeps the time of the effect, so that the erasure does not count as settled. The ID's next owner may
    react before the rest is removed."""
    through_ms = effect.body.through_ms or effect.clock_ms + user_incarnations.SKEW_MS
    rest = Erasure(user_id=effect.body.user_id, slot=effect.body.slot, through_ms=through_ms)
    again = Effect(space, "reaction_erasure", rest)
    again.clock_ms = effect.clock_ms
    Route(space, owner, [owner], False).send(again)
