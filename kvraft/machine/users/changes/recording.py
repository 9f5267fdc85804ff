"""Records changes for the subscriptions, in the command that makes them.

The events of a group go to the partition of the group's shard. Those of a direct conversation go to that of
its `anchor`, although each direction is accepted in its recipient's shard: if the anchor is the sender and in
another cell, the entry travels as an effect. Such an effect may overtake a backup, because a restore is
reported as a gap anyway.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.api.limits import CHANGE_AGE_MS_MAX
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.plain import Outgoing
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import change_rows, contents, partitions, subscriptions
from kvraft.machine.users.changes.change_rows import BLOCKED, HAS_CONTENT, HAS_HISTORY, Entry, head_key
from kvraft.machine.users.changes.partitions import Partition
from kvraft.machine.users.changes.subscriptions import Subscription
from kvraft.machine.users.core import effects, keys, placement
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, history_rows, retention, revisions
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import (
    CHANGE_KIND_DELETION,
    CHANGE_KIND_EDIT,
    CHANGE_KIND_ERASURE,
    CHANGE_KIND_GROUP,
    CHANGE_KIND_REACTION,
    CHANGE_KIND_SEND,
    CONTENT_TYPE_EVENT,
    MEMBERSHIP_CHANGE_DELETED,
    MEMBERSHIP_CHANGE_LEFT,
    Message,
    MessageEvent,
    Reactions,
)

ERASURE_WORK_MAX = 20_000
"""Once an erasure has read this much, it leaves the remaining entries to the timers. From level 9 it stops at
half as much, and writing counts too."""


def anchor(sender_id: str, user_id: str) -> str:
    """Returns the user in whose shard the events of a direct conversation are stored. Both directions choose
    the same one, which keeps their events in one order."""
    return sender_id if sender_id < user_id else user_id


def follows(state: StateReader, sender_id: str, user_id: str) -> bool:
    """Returns whether a direct send must follow the effects of its sender's shard on its recipient's: they
    may hold the event of the message that it replies to."""
    return anchor(sender_id, user_id) != sender_id and any(
        CHANGE_KIND_SEND in each.kinds for each in subscriptions.of(state)
    )


def sent(space: UserSpace, message: Outgoing, is_blocked: bool, queue_expire_ms: int) -> None:
    """Records a send. `queue_expire_ms` is 0 for the default TTL."""
    if not (subscribed := subscriptions.of(space.state)):
        return
    flags, expire_ms = HAS_CONTENT | (BLOCKED if is_blocked else 0), queue_expire_ms
    if message.keep_history:
        flags |= HAS_HISTORY
        expire_ms = space.clock_ms + retention.max_age_ms(space, message.user_id, message.group_id)
    expire_ms = _first_expiry(space, expire_ms, message.disappear_ms)
    revision = space.revision
    entry = Entry(0, revision, revision, space.clock_ms, expire_ms, CHANGE_KIND_SEND, flags, message.encoded)
    _record(space, subscribed, entry, message.sender_id, message.user_id, message.group_id)


def changed(space: UserSpace, event: Message, queue_expire_ms: int, accept_ms: int) -> None:
    """Records an edit or a deletion, given the event that devices receive and the time of its message."""
    if not (subscribed := subscriptions.of(space.state)):
        return
    sender_id, user_id, group_id = event.sender_id, event.user_id, event.group_id
    body = event.SerializeToString(deterministic=True)
    revision = event.event.deleted.revision
    entry = Entry(0, space.revision, revision, space.clock_ms, 0, CHANGE_KIND_DELETION, 0, body)
    if event.event.HasField("edited"):
        entry.kind, entry.message_revision = CHANGE_KIND_EDIT, event.event.edited.revision
        is_blocked = not group_id and blocks.rejects(space.state, user_id, event)
        entry.flags = HAS_CONTENT | (BLOCKED if is_blocked else 0)
        expire_ms = queue_expire_ms
        log = history_rows.group_log(group_id) if group_id else history_rows.direct(user_id, sender_id)
        name = entry.message_revision, sender_id, event.event.edited.message_id
        if (stored := revisions.sent_entry(space.state, log, *name)) is not None:
            entry.flags |= HAS_HISTORY
            expire_ms = stored.accept_ms + retention.max_age_ms(space, user_id, group_id)
        entry.expire_ms = _first_expiry(space, expire_ms, event.disappear_time.ToMilliseconds())
    for each in filter(None, (sender_id, user_id)):
        if revocations.is_erased_since(space.state, each, accept_ms, entry.message_revision):
            entry = contents.without_user(entry, each)
    _record(space, subscribed, entry, sender_id, user_id, group_id)


def wants_reactions(state: StateReader) -> bool:
    """Returns whether a subscription selects reactions."""
    return any(CHANGE_KIND_REACTION in each.kinds for each in subscriptions.of(state))


def reacted(
    space: UserSpace, event: Message, target: history_rows.Entry, reactions: Reactions, side_id: str
) -> None:
    """Records a reaction, given its event without counts. They would outlive the erasure of other users.
    `side_id` is the user in whose shard the change is applied."""
    if not wants_reactions(space.state):
        return
    user_id, peer_id, group_id = event.sender_id, event.user_id, event.group_id
    event.event.reacted.reactions.CopyFrom(Reactions(total=reactions.total, version=reactions.version))
    body = event.SerializeToString(deterministic=True)
    entry = Entry(0, space.revision, target.revision, space.clock_ms, 0, CHANGE_KIND_REACTION, 0, body)
    if event.event.reacted.value:
        expire_ms = target.accept_ms + retention.max_age_ms(space, user_id, group_id)
        disappear_ms = Message.FromString(target.message).disappear_time.ToMilliseconds()
        entry.flags, entry.expire_ms = (
            HAS_CONTENT | HAS_HISTORY,
            _first_expiry(space, expire_ms, disappear_ms),
        )
    if peer_id and blocks.rejects(space.foreign, peer_id, event):
        entry.flags |= BLOCKED
    if peer_id and revocations.is_erased_since(space.state, peer_id, target.accept_ms, target.revision):
        entry = contents.without_user(entry, peer_id)
    other_id = peer_id if side_id == user_id else user_id
    _record(space, subscriptions.of(space.state), entry, other_id, side_id, group_id)


def deleted_for_sender(space: UserSpace, event: Message) -> None:
    """Repeats a direct deletion behind the sender's reactions, which may have crossed it between cells."""
    sender_id, user_id = event.sender_id, event.user_id
    if (
        placement.is_sharded(space)
        and anchor(sender_id, user_id) != sender_id
        and wants_reactions(space.state)
    ):
        body = event.SerializeToString(deterministic=True)
        entry = Entry(0, 0, event.event.deleted.revision, 0, 0, CHANGE_KIND_DELETION, 0, body)
        effects.send(space, sender_id, (user_id,), Effect(space, "feed_entry", entry.encode()))


def group_changed(
    space: UserSpace, group_id: str, actor_id: str, change: MessageEvent.Membership | MessageEvent.GroupUpdate
) -> None:
    """Records a change to a group or its members, and the group's deletion if no member is left."""
    if not (subscribed := subscriptions.of(space.state)):
        return
    event = (
        MessageEvent(membership=change)
        if isinstance(change, MessageEvent.Membership)
        else MessageEvent(group_update=change)
    )
    events = [event]
    if space.get(keys.group_key(group_id)) is None and event.membership.change != MEMBERSHIP_CHANGE_DELETED:
        events.append(MessageEvent(membership={"change": MEMBERSHIP_CHANGE_DELETED}))
    for each in events:
        message = Message(sender_id=actor_id, group_id=group_id, content_type=CONTENT_TYPE_EVENT, event=each)
        body = message.SerializeToString(deterministic=True)
        entry = Entry(0, space.revision, 0, space.clock_ms, 0, CHANGE_KIND_GROUP, 0, body)
        if each.membership.change == MEMBERSHIP_CHANGE_LEFT and not actor_id:  # the member was erased
            entry = contents.without_user(entry, each.membership.user_ids[0])
        _append(space, subscribed, group_id, entry)


def erased(space: UserSpace, user_id: str) -> Iterator[int]:
    """Redacts the events that name a user, and records the erasure, in steps."""
    if subscribed := subscriptions.of(space.state):
        yield from redact(space, user_id)
        entry = Entry(0, space.revision, 0, space.clock_ms, 0, CHANGE_KIND_ERASURE, 0, user_id.encode())
        _append(space, subscribed, user_id, entry)


def redact(space: UserSpace, user_id: str) -> Iterator[int]:
    """Removes a user from the partitions of all shards, in steps."""
    subscribed = subscriptions.of(space.state)
    for shard in placement.ALL_SHARDS if subscribed else ():
        erasure = cell_pb2.Effect.FeedErasure(user=revocations.digest(user_id), shard=shard)
        effects.send(space, user_id, (shard,), Effect(space, "feed_erasure", erasure))
        yield len(subscribed)


def after_restore(space: UserSpace) -> None:
    """Reports a gap: the workers may have seen changes that the restored state lacks."""
    served = [each for each in placement.ALL_SHARDS if placement.serves_shard(space, each)]
    # One gap is enough for each subscription.
    for shard in served[:1]:
        for subscription in subscriptions.of(space.state):
            partition = Partition(space, head_key(subscription.id, shard))
            partition.append(change_rows.gap(space.clock_ms, 0), subscription)
            partition.close()


def _first_expiry(space: UserSpace, expire_ms: int, disappear_ms: int) -> int:
    """Returns the earlier of the times that are not 0, or 0 if no entry can last that long."""
    if disappear_ms and not 0 < expire_ms < disappear_ms:
        expire_ms = disappear_ms
    return expire_ms if expire_ms <= space.clock_ms + CHANGE_AGE_MS_MAX else 0


def _record(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    space: UserSpace,
    subscribed: Sequence[Subscription],
    entry: Entry,
    sender_id: str,
    user_id: str,
    group_id: str,
) -> None:
    """Appends an entry to the partition of its conversation, directly if that is in the command's own
    shard."""
    owner_id = group_id or anchor(sender_id, user_id)
    if not placement.is_sharded(space) or owner_id in (group_id, user_id):
        _append(space, subscribed, owner_id, entry)
    else:
        _route(space, subscribed, entry, user_id, owner_id)


def _route(
    space: UserSpace, subscribed: Sequence[Subscription], entry: Entry, user_id: str, owner_id: str
) -> None:
    """Appends an entry of the recipient's shard to the partition of the sender's."""
    route = Route(space, user_id, (owner_id,))
    wanting = [each for each in subscribed if entry.kind in each.kinds]
    if route.local:
        _append(space, subscribed, owner_id, entry)
    elif entry.kind == CHANGE_KIND_SEND and not entry.flags & HAS_HISTORY and route.is_full():
        # A full channel refuses all other changes, but must not refuse this one.
        for subscription in wanting:
            partition = Partition(space, head_key(subscription.id, placement.shard_of(user_id)))
            partition.append(change_rows.gap(space.clock_ms, 1), subscription)
            partition.count_lost()
            partition.close()
    elif wanting or entry.kind == CHANGE_KIND_DELETION:
        # A deletion travels even if nobody subscribes to it, because it removes the content of earlier
        # events.
        if not any(each.include_payloads for each in wanting):
            entry = contents.without_payload(entry)
        effect = Effect(space, "feed_entry", entry.encode())
        effect.knows_owners = space.foreign_revision > 0
        effects.send(space, user_id, (owner_id,), effect)


@effects.handler("feed_entry", for_users=True, early=True)
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Appends an entry from the recipient's shard, without what was erased or deleted while it was in
    transit."""
    owner_id, entry = (user_ids or effect.erased_ids)[0], change_rows.decode_entry(effect.body)
    if entry.kind == CHANGE_KIND_DELETION and _parties(entry)[0] == owner_id:  # `deleted_for_sender`
        for subscription in subscriptions.of(space.state):
            partition = Partition(space, head_key(subscription.id, placement.shard_of(owner_id)))
            _remove_content(partition, entry)
            partition.close()
        return
    if effect.erased_ids:
        entry = contents.without_user(entry, owner_id)
    if entry.kind == CHANGE_KIND_REACTION and entry.flags & HAS_CONTENT:  # it may follow the deletion
        log = history_rows.direct(owner_id, _parties(entry)[1])
        target = entries.find(space.state, log, entry.message_revision)
        if target is not None and target.kind == history_rows.DELETED:
            entry = contents.without_content(entry)
    _append(space, subscriptions.of(space.state), owner_id, entry)


def _append(space: UserSpace, subscribed: Sequence[Subscription], owner_id: str, entry: Entry) -> None:
    """Appends an entry for each subscription that selects its kind. A deletion removes its message's content
    from all of them."""
    shard = placement.shard_of(owner_id)
    for subscription in subscribed:
        is_wanted = entry.kind in subscription.kinds
        if is_wanted or entry.kind == CHANGE_KIND_DELETION:
            partition = Partition(space, head_key(subscription.id, shard))
            if entry.kind == CHANGE_KIND_DELETION:
                _remove_content(partition, entry)
            if is_wanted:
                own = entry if subscription.include_payloads else contents.without_payload(entry)
                partition.append(own, subscription)
                if own.kind == CHANGE_KIND_EDIT:
                    partition.limit_edits(own.message_revision)
            partition.close()


def _remove_content(partition: Partition, deletion: Entry) -> None:
    """Removes the content of a deleted message from its events. Two cells can use the same revision, so the
    destination must match too. The recipient's reactions have the opposite direction."""
    deleted = _parties(deletion)
    for row_key, entry in partition.with_content_of(deletion.message_revision):
        destination, sender_id, group_id = _parties(entry)
        is_by_recipient = entry.kind == CHANGE_KIND_REACTION and not group_id and sender_id == deleted[0]
        if is_by_recipient or (destination, group_id) == (deleted[0], deleted[2]):
            partition.rewrite(row_key, contents.without_content(entry))
    partition.erase_reactions(deletion)


def _parties(entry: Entry) -> tuple[str, str, str]:
    """Returns the recipient, sender and group of an entry's message."""
    message = Message.FromString(entry.body)
    return message.user_id, message.sender_id, message.group_id


def erase_again(space: UserSpace, user: bytes, shards: Sequence[int]) -> Iterator[int]:
    """Removes the user with this digest from the events of restored shards, in steps."""
    for shard in shards:
        erasure = cell_pb2.Effect.FeedErasure(user=user, shard=shard)
        effects.send(space, shard, (shard,), Effect(space, "feed_erasure", erasure))
        yield 1


@effects.handler("feed_erasure", early=True)
def _erase(space: UserSpace, _: object, effect: Effect) -> None:
    """Starts to remove a user from one shard's partitions. Beyond `ERASURE_WORK_MAX`, it leaves all entries
    to the timers."""
    user, has_budget = effect.body.user, space.level >= features.BUDGETS
    time_ms = effect.clock_ms if has_budget else 0
    for subscription in subscriptions.of(space.state):
        key = head_key(subscription.id, effect.body.shard)
        if space.get(key) is not None:
            partition = Partition(space, key)
            stored = change_rows.Erasure(partition.head.first, partition.head.last, time_ms)
            spent = 2 * space.work if has_budget else space.looked_at
            at_once = partitions.ENTRIES_AT_ONCE if spent < ERASURE_WORK_MAX else 0
            row_key = change_rows.erasure_key(key, space.revision, user)
            partition.erase([(row_key, user, stored)], at_once)
            partition.close()
