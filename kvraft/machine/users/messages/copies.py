"""Applies an edit or a deletion (`edits`) to the history and queues of users.

Each device also receives an event, because a copy that is still queued may already have been delivered. A
queue holds only the last `edited` event of a message, and none once the message is deleted. A user who blocks
the sender or has cleared the message gets deletions, but no edits.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence

from kvraft.api.limits import DEVICES_MAX
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.plain import Order, outgoing
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import channel_rows, effects, keys, policy
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.rows import Device, devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import history, history_rows, retention, revisions, versions
from kvraft.machine.users.messages import cleared_rows, device_payloads
from kvraft.machine.users.queues import absence, missed, outcomes, queued_copies, queues
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS, new_entry
from kvraft.machine.users.queues.queued_copies import Copy, Search, Versions
from kvraft.v1 import contact_pb2
from kvraft.v1.message_pb2 import Message


def work_ahead(space: UserSpace, user_ids: Sequence[str]) -> int:
    """Returns the work to announce before a change for these users (`registry.Steps`)."""
    for_queues = work.ahead_for_queues(2 * DEVICES_MAX * len(user_ids))  # the copies and the event
    return for_queues or queued_copies.search_work(space.state, user_ids)


def _select(user_ids: Sequence[str], is_wanted: Callable[[str], bool]) -> Generator[int, None, list[str]]:
    """Filters users in steps, because the rows of each may be uncached."""
    selected = []
    for user_id in user_ids:
        if is_wanted(user_id):
            selected.append(user_id)
        yield 0
    return selected


@effects.handler("change", for_users=True)
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Changes the copies of these users and queues the event, which describes the change completely."""
    event = Message.FromString(effect.message.encoded)
    named = ((row.key.decode().partition("\0"), row.value) for row in effect.body.payloads)
    payloads = {(user_id, device_id): payload for (user_id, _, device_id), payload in named}
    is_edit = event.event.HasField("edited")
    if event.group_id and not is_edit:
        # `incarnations` recognizes the new owner of a reused ID only while they are a member.
        former = [
            each for each in effect.erased_ids if departures.has_left(space.state, each, event.group_id)
        ]
        user_ids = [*user_ids, *former]
    elif not is_edit and event.sender_id in user_ids:
        recording.deleted_for_sender(space, event)
    if effect.body.is_broadcast:
        user_ids = yield from channel_rows.note_received(space, user_ids, effect)
    if event.sender_id in user_ids and not event.silent:
        target = event.event.edited if is_edit else event.event.deleted
        space.note_own_write(
            event.sender_id, event.sender_device_id, (target.message_id, event.sender_device_id)
        )
    blockers = set((yield from _select(user_ids, lambda each: blocks.rejects(space.state, each, event))))
    skipped = blockers if is_edit or space.level < features.MESSAGE_LIFETIME else set()
    for user_id in () if event.silent else user_ids:
        _change_history(space, user_id, event, effect.revision, is_skipped=user_id in skipped)
        yield 0
    search = Search(space, event, effect.body.accept_ms)
    found: dict[Device, Versions] = {}
    # The sending device has a copy only of a message to its own user.
    for user_id in user_ids:
        for device in () if user_id in skipped else devices_of(space.state, user_id):
            found[device] = yield from search.find(*device)
            yield 0
    yield from _change_versions(space, event, list(found.values()), payloads)
    # The users who must not be assumed to have seen the message. They get the event only if a copy is queued.
    unaware = {each for each in blockers if not _has_blocked_since(space, each, event, effect.body)}
    if effect.body.is_repeated:
        unaware.update(user_ids)
    if is_edit:
        unaware.update((yield from _select(user_ids, lambda each: _has_cleared(space, each, event, effect))))
    notified = [
        device
        for device, held in found.items()
        if device != (event.sender_id, event.sender_device_id)
        and _may_have_seen(held, effect.body.due_ms <= space.clock_ms and device[0] not in unaware)
    ]
    # Each side of a direct conversation has its own retention.
    is_split = is_edit and effect.body.is_kept and not event.group_id
    for side in [[each] for each in user_ids] if is_split else [user_ids]:
        held = [each for device, each in found.items() if not is_split or device[0] in side]
        order: Order | None = Order()
        if is_edit and space.level >= features.MESSAGE_LIFETIME:
            order = _edit_order(space, effect.body, side, held, search.edit_key)
        if order is not None:
            order.needed_by = absence.NO_DEVICE if effect.body.is_kept and not payloads else ""
            devices = [each for each in notified if not is_split or each[0] in side]
            yield from _notify(space, effect, order, devices, payloads)


def _edit_order(
    space: UserSpace, change: cell_pb2.Effect.Change, user_ids: Sequence[str], held: list[Versions], key: str
) -> Order | None:
    """Returns how an `edited` event is queued, or None if the message is older than its history allows."""
    if policy.is_legacy(space):
        return Order(expire_ms=change.expire_ms, collapse_key=key, is_expendable=change.accept_ms > 0)
    # The command may not know the TTL of an old message, but its copies do.
    times = [change.expire_ms, *(each.copy.entry.expire_ms for each in held if each.copy)]
    expire_ms = min([each for each in times if each > space.clock_ms], default=times[0])
    if not change.is_kept:
        return Order(expire_ms=expire_ms, collapse_key=key, is_expendable=change.accept_ms > 0)
    end_ms = change.accept_ms + (change.max_age_ms or retention.max_age_ms(space, user_ids[0]))
    if end_ms > (expire_ms or space.clock_ms + DEFAULT_TTL_MS):
        return Order(expire_ms=expire_ms, collapse_key=key)
    return Order(expire_ms=end_ms, collapse_key=key, is_expendable=True) if end_ms > space.clock_ms else None


def _notify(
    space: UserSpace,
    effect: Effect,
    order: Order,
    devices: list[Device],
    payloads: Mapping[Device, bytes],
) -> Iterator[int]:
    """Queues the event. With a payload for each device, each queue gets its own version."""
    for batch in [[each] for each in devices if each in payloads] if payloads else [devices]:
        own = device_payloads.with_payload(effect.message, payloads[batch[0]]) if payloads else effect.message
        space.looked_at += len(batch)
        accepting, full = yield from fanout.open_for(space, batch, own)
        yield from fanout.enqueue(space, Effect(space, "enqueue", order, own), accepting, full)


def _change_history(
    space: UserSpace, user_id: str, event: Message, revision: int, *, is_skipped: bool
) -> None:
    """Applies a change to a user's side of a direct conversation. A group's log was changed by the command,
    so a member's view only records the change."""
    if not event.group_id:
        peer_id = event.user_id if user_id == event.sender_id else event.sender_id
        if not is_skipped:
            revisions.change_entry(space, history_rows.direct(user_id, peer_id), event)
    elif event.event.HasField("deleted"):
        history.note_deletion_in_view(space, user_id, event.group_id, event.event.deleted.revision)
    else:
        versions.note_edit(space, user_id, event, revision)


def _has_blocked_since(
    space: UserSpace, user_id: str, event: Message, change: cell_pb2.Effect.Change
) -> bool:
    """Returns whether a block began after the message, which the user may therefore have. Only then do they
    get the event: a blocked sender must not reach a user by sending messages and deleting them."""
    block = contact_pb2.BlockedUser.FromString(space.get(keys.blocked_key(user_id, event.sender_id)) or b"")
    is_widened = block.HasField("widen_time") and bool(event.group_id or event.scope_group_id)
    block_ms = (block.widen_time if is_widened else block.block_time).ToMilliseconds()
    if space.level >= features.CANCELED_BY_BLOCK and block_ms < change.due_ms and not policy.is_legacy(space):
        return False  # the block has canceled the scheduled message
    return block_ms > change.accept_ms


def _has_cleared(space: UserSpace, user_id: str, event: Message, effect: Effect) -> bool:
    """Returns whether the user has cleared the edited message, which the event would bring back."""
    cleared = cleared_rows.find(space.state, user_id, *missed.conversation_of(event, user_id))
    change = effect.body
    return cleared.covers(
        event.event.edited.revision, change.accept_ms, change.due_ms, is_kept=change.is_kept
    )


def _may_have_seen(held: Versions, without_copy: bool) -> bool:
    """Returns whether a device needs the event. A queued copy may have been delivered, and a scheduled one
    cannot. `without_copy` is the result if the queue has neither."""
    return without_copy if held.copy is None else not held.copy.is_scheduled


def _change_versions(
    space: UserSpace, event: Message, found: list[Versions], payloads: Mapping[Device, bytes]
) -> Iterator[int]:
    """Removes the `edited` events, rewrites or removes the copies, and closes the queues that changed."""
    is_edit = event.event.HasField("edited")
    edited: list[Copy] = []
    for held in found:
        removed = list(held.edits.values())
        if held.copy is not None:
            (edited if is_edit else removed).append(held.copy)
        for each in removed:
            each.remove(
                space, outcomes.CANCELED if each.is_scheduled else outcomes.DELETED, is_superseded=is_edit
            )
        if removed and not (is_edit and held.copy):
            held.queue.close()
        yield 0
    with_edits = {each.queue for each in found if each.edits}
    # The copies of a group message keep sharing one body.
    for batch in [edited] if event.group_id and edited else [[copy] for copy in edited]:
        original = queues.message_of(space.state, batch[0].entry)
        original.payload = payloads.get(batch[0].device, event.payload)
        original.edit_time.CopyFrom(event.edit_time)
        message = outgoing(original)
        # A copy that would exceed its queue's quota keeps the old text.
        fits = [copy.fits(queues.size_of(message)) for copy in batch]
        content = new_entry(space, message, sum(fits)) if any(fits) else None
        for copy, is_fitting in zip(batch, fits, strict=True):
            if is_fitting and content is not None:
                copy.replace(space, content)
            if is_fitting or copy.queue in with_edits:
                copy.queue.close()
            yield 0
