"""The subscriptions of the change feed.

They share one row among the auth rows, so a send finds them with one lookup and every cell has a copy. The
ID of a subscription is the revision of its creation: a new one inherits nothing from an earlier namesake.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

from kvraft.api.limits import CHANGE_AGE_MS_DEFAULT, CHANGE_BYTES_DEFAULT, SUBSCRIPTIONS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.row_pb2 import SubscriptionsRow
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, message_pb2

DEFAULT_KINDS = (
    message_pb2.CHANGE_KIND_SEND,
    message_pb2.CHANGE_KIND_EDIT,
    message_pb2.CHANGE_KIND_DELETION,
    message_pb2.CHANGE_KIND_GROUP,
    message_pb2.CHANGE_KIND_ERASURE,
)
"""Those of 0.4.0, whose workers expect no others."""
SELECTABLE_KINDS = (*DEFAULT_KINDS, message_pb2.CHANGE_KIND_REACTION)


@dataclass(frozen=True, slots=True)
class Subscription:
    """A decoded subscription."""

    id: int
    name: str
    kinds: frozenset[int]
    """Includes gaps."""
    include_payloads: bool
    max_age_ms: int
    max_bytes: int


def stored(state: StateReader) -> SubscriptionsRow:
    """Returns the row of all subscriptions."""
    return SubscriptionsRow.FromString(state.get(keys.SUBSCRIPTIONS) or b"")


def of(state: StateReader) -> Sequence[Subscription]:
    """Returns the subscriptions, by name."""
    row = state.get(keys.SUBSCRIPTIONS)
    return () if row is None else _decode(row)


@lru_cache(maxsize=4)  # every send reads them
def _decode(row: bytes) -> Sequence[Subscription]:
    return tuple(
        Subscription(
            item.id,
            item.subscription.name,
            frozenset((*item.subscription.kinds, message_pb2.CHANGE_KIND_GAP)),
            item.subscription.include_payloads,
            item.subscription.max_age.ToMilliseconds(),
            item.subscription.max_bytes,
        )
        for item in SubscriptionsRow.FromString(row).items
    )


def find(state: StateReader, name: str) -> Subscription | None:
    """Returns the subscription with this name."""
    return next((each for each in of(state) if each.name == name), None)


def with_id(state: StateReader, subscription_id: int) -> Subscription | None:
    """Returns the subscription with this ID."""
    return next((each for each in of(state) if each.id == subscription_id), None)


def is_deleted(state: StateReader, subscription_id: int) -> bool:
    """Returns whether a subscription has been deleted. A shard can arrive with a partition of one that this
    cell does not know yet."""
    return with_id(state, subscription_id) is None and subscription_id <= stored(state).revision


@command("update_subscription")
def update(
    space: UserSpace, request: message_pb2.UpdateSubscriptionCommand
) -> message_pb2.UpdateSubscriptionResult | Failed:
    """Creates a subscription, or replaces its options."""
    given, items = request.subscription, stored(space.state).items
    others = [each for each in items if each.subscription.name != given.name]
    if len(others) >= SUBSCRIPTIONS_MAX:
        return Failed(Reason.TOO_MANY_SUBSCRIPTIONS)
    subscription = message_pb2.Subscription(
        name=given.name,
        kinds=sorted(set(given.kinds or DEFAULT_KINDS)),
        include_payloads=given.include_payloads,
        max_bytes=given.max_bytes or CHANGE_BYTES_DEFAULT,
    )
    subscription.max_age.FromMilliseconds(given.max_age.ToMilliseconds() or CHANGE_AGE_MS_DEFAULT)
    known = find(space.state, given.name)
    if space.level >= features.CONDITIONAL_UPDATES and request.HasField("expected"):
        current = next(
            (each.subscription for each in items if each not in others), message_pb2.Subscription()
        )
        if current not in (request.expected, subscription):  # a retry finds its own result
            cause = "the subscription has changed since it was read"
            return Failed(Reason.SUBSCRIPTION_NOT_FOUND, metadata=(("cause", cause),))
    item = SubscriptionsRow.Item(id=space.revision if known is None else known.id, subscription=subscription)
    _store(space, [*others, item], f"UpdateSubscription {given.name}")
    return message_pb2.UpdateSubscriptionResult(subscription=subscription)


@command("delete_subscription")
def delete(
    space: UserSpace, request: message_pb2.DeleteSubscriptionCommand
) -> message_pb2.DeleteSubscriptionResult:
    """Deletes a subscription. The timers of its partitions remove their rows."""
    if find(space.state, request.subscription) is None:
        return message_pb2.DeleteSubscriptionResult(deleted=False)
    others = [each for each in stored(space.state).items if each.subscription.name != request.subscription]
    _store(space, others, f"DeleteSubscription {request.subscription}")
    return message_pb2.DeleteSubscriptionResult(deleted=True)


def _store(space: UserSpace, items: list[SubscriptionsRow.Item], subject: str) -> None:
    """Writes the subscriptions as a change of the auth rows, which has them copied to the other cells."""
    items.sort(key=lambda each: each.subscription.name)
    row = SubscriptionsRow(items=items, revision=space.revision).SerializeToString(deterministic=True)
    space.put(keys.SUBSCRIPTIONS, row, space.get(keys.SUBSCRIPTIONS))
    rbac.record_change(space, admin_pb2.AuditEntry.ACTION_OPERATE, subject)
