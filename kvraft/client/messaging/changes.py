"""The change feed: subscriptions and their events."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from kvraft.api.limits import CHANGE_AGE_MS_MAX, CHANGE_LEASE_S_MAX
from kvraft.client.arguments import check_number, checked, ignores_removed
from kvraft.client.conversion import convert
from kvraft.client.messaging import long_polls
from kvraft.client.messaging.message import Message
from kvraft.client.results import Header
from kvraft.client.users.commands import write
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import change_pb2, message_pb2

_SERVICE = "/kvraft.v1.ChangeService/"
_UPDATE = Method(f"{_SERVICE}UpdateSubscription", change_pb2.UpdateSubscriptionResponse.FromString)
_DELETE = Method(f"{_SERVICE}DeleteSubscription", change_pb2.DeleteSubscriptionResponse.FromString)
_LIST = Method(f"{_SERVICE}ListSubscriptions", change_pb2.ListSubscriptionsResponse.FromString)
_LEASE = Method(f"{_SERVICE}LeaseChanges", change_pb2.LeaseChangesResponse.FromString)


class ChangeKind(StrEnum):
    """The kind of an event of the change feed."""

    UNKNOWN = "unknown"
    """A value unknown to this client version."""
    SEND = "send"
    EDIT = "edit"
    DELETION = "deletion"
    GROUP = "group"
    """A group was created, updated or deleted, or its members changed."""
    ERASURE = "erasure"
    REACTION = "reaction"
    """A reaction was set or removed. A subscription must name this kind."""
    GAP = "gap"
    """Events were lost. Every subscription reports this."""


_KINDS = {
    ChangeKind.UNKNOWN: message_pb2.CHANGE_KIND_UNSPECIFIED,
    ChangeKind.SEND: message_pb2.CHANGE_KIND_SEND,
    ChangeKind.EDIT: message_pb2.CHANGE_KIND_EDIT,
    ChangeKind.DELETION: message_pb2.CHANGE_KIND_DELETION,
    ChangeKind.GROUP: message_pb2.CHANGE_KIND_GROUP,
    ChangeKind.ERASURE: message_pb2.CHANGE_KIND_ERASURE,
    ChangeKind.REACTION: message_pb2.CHANGE_KIND_REACTION,
    ChangeKind.GAP: message_pb2.CHANGE_KIND_GAP,
}
_KIND_OF = {number: kind for kind, number in _KINDS.items()}


@dataclass(frozen=True, slots=True)
class Subscription:
    """A named selection of events."""

    name: str
    kinds: tuple[ChangeKind, ...]
    include_payloads: bool
    max_age_s: float
    """Age at which unacknowledged events are dropped."""
    max_bytes: int
    """Size of the backlog in each cell above which events are dropped."""

    @classmethod
    def of(cls, subscription: message_pb2.Subscription) -> Subscription:
        return convert(
            cls,
            subscription,
            kinds=tuple(_KIND_OF.get(each, ChangeKind.UNKNOWN) for each in subscription.kinds),
            max_age_s=subscription.max_age.ToMilliseconds() / 1000,
        )


@dataclass(frozen=True, slots=True)
class SubscriptionStatus:
    """A subscription and its backlog."""

    subscription: Subscription
    backlog_events: int
    """Number of unacknowledged events."""
    backlog_bytes: int
    lag_s: float
    """Age of the oldest unacknowledged event or gap."""
    dropped_events: int
    """Number of events dropped since the subscription was created."""


@dataclass(frozen=True, slots=True)
class ChangeEvent:
    """An event of the change feed."""

    kind: ChangeKind
    revision: int
    """Revision of the change. That of a send is the message's position in the history."""
    time: datetime
    """Time of the change, in cluster time."""
    message: Message | None
    """With SEND, the message. With EDIT, DELETION, REACTION and GROUP, the event as devices receive it."""
    has_history: bool
    """With SEND, whether the message was sent with `keep_history`."""
    blocked: bool
    """With SEND, EDIT or REACTION, whether the recipient blocks the sender, who alone has the change."""
    content_removed: bool
    """Whether the content is withheld, because the message was deleted, has expired or is `redacted`."""
    redacted: bool
    """Whether the ID of a user who has since been erased is removed from `message`."""
    erased_user_id: str
    """With ERASURE, the ID of the user."""
    lost_events: int
    """With GAP, the number of lost events; 0 after a restore."""

    @classmethod
    def of(cls, event: message_pb2.ChangeEvent) -> ChangeEvent:
        return cls(
            _KIND_OF.get(event.kind, ChangeKind.UNKNOWN),
            event.revision,
            event.time.ToDatetime(UTC),
            Message.of(event.message) if event.HasField("message") else None,
            event.has_history,
            event.blocked,
            event.content_removed,
            event.redacted,
            event.erased_user_id,
            event.lost_events,
        )


@checked
@dataclass(frozen=True, slots=True)
class ChangeResult:
    """The outcome of one leased batch, for `Changes.acknowledge`. `ChangeBatch.result` creates it."""

    partition: int
    lease_revision: int
    retry_delay_s: float | None = None
    """If set, the batch has failed, and returns after this delay of at most 1 hour."""

    def to_message(self) -> message_pb2.ChangeResult:
        message = message_pb2.ChangeResult(partition=self.partition, lease_revision=self.lease_revision)
        if self.retry_delay_s is not None:
            check_number("retry_delay_s", self.retry_delay_s, 0, CHANGE_LEASE_S_MAX)
            message.retry_delay.FromMilliseconds(round(self.retry_delay_s * 1000))
        return message


@dataclass(frozen=True, slots=True)
class ChangeBatch:
    """The oldest unacknowledged events of one partition, in order."""

    partition: int
    lease_revision: int
    """Identifies the lease. It increases with every lease of the partition, so it is a fencing token."""
    attempt: int
    """Number of leases of the partition since its last acknowledgement, including this one."""
    events: tuple[ChangeEvent, ...]

    def result(self, *, retry_delay_s: float | None = None) -> ChangeResult:
        """Returns the result to pass to `Changes.acknowledge`. With a delay, the batch is leased again."""
        return ChangeResult(self.partition, self.lease_revision, retry_delay_s)

    @classmethod
    def of(cls, batch: message_pb2.ChangeBatch) -> ChangeBatch:
        events = tuple(map(ChangeEvent.of, batch.events))
        return cls(batch.partition, batch.lease_revision, batch.attempt, events)


@dataclass(frozen=True, slots=True)
class SubscribeResult:
    header: Header
    subscription: Subscription
    """The subscription, with its defaults filled in."""


@dataclass(frozen=True, slots=True)
class UnsubscribeResult:
    header: Header
    deleted: bool
    """Whether the subscription existed."""


@dataclass(frozen=True, slots=True)
class SubscriptionList:
    header: Header
    subscriptions: tuple[SubscriptionStatus, ...]
    """The subscriptions, ordered by name."""
    unavailable_cell_ids: tuple[int, ...]
    """The cells that did not respond. Their backlogs are not included."""


@dataclass(frozen=True, slots=True)
class LeaseChangesResult:
    header: Header
    batches: tuple[ChangeBatch, ...]
    """At most one batch for each partition."""


@dataclass(frozen=True, slots=True)
class AcknowledgeChangesResult:
    header: Header
    acknowledged: int
    """Number of results that matched the latest lease of their partition."""


@checked
class Changes:
    """`client.changes`: the change feed. Every method can raise KvraftError.

    Events are delivered at least once, and in order within a conversation. Listing requires read access to
    `Resource.CHANGE_FEED`, leasing and acknowledging write access, and changing subscriptions admin access.
    """

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline

    async def subscribe(
        self,
        name: str,
        *,
        kinds: Sequence[ChangeKind] | Keep = KEEP,
        include_payloads: bool | Keep = KEEP,
        max_age_s: float | Keep | None = KEEP,
        max_bytes: int | Keep = KEEP,
    ) -> SubscribeResult:
        """Creates a subscription, or changes the given options and keeps its backlog. Every change that
        begins after this returns is recorded. A new one selects all kinds but REACTION, without payloads, and
        keeps events for 7 days and up to 1 GiB per cell. Raises ValueError."""
        if max_age_s is not KEEP and max_age_s is not None:
            check_number("max_age_s", max_age_s, 1, CHANGE_AGE_MS_MAX // 1000)
        listed = await self._failover.call(_LIST, change_pb2.ListSubscriptionsRequest())
        stored = (each.subscription for each in listed.subscriptions if each.subscription.name == name)
        subscription = next(stored, message_pb2.Subscription(name=name))
        if kinds is not KEEP:
            subscription.kinds[:] = [_KINDS[each] for each in kinds]
        if include_payloads is not KEEP:
            subscription.include_payloads = include_payloads
        if max_bytes is not KEEP:
            subscription.max_bytes = max_bytes
        if max_age_s is None:
            subscription.ClearField("max_age")
        elif max_age_s is not KEEP:
            subscription.max_age.FromMilliseconds(round(max_age_s * 1000))
        request = change_pb2.UpdateSubscriptionRequest(subscription=subscription)
        response = await self._failover.call(_UPDATE, request)
        return SubscribeResult(Header.of(response.header), Subscription.of(response.subscription))

    async def unsubscribe(self, name: str) -> UnsubscribeResult:
        """Deletes a subscription and its events, if it exists."""
        request = change_pb2.DeleteSubscriptionRequest(subscription=name)
        response = await self._failover.call(_DELETE, request)
        return UnsubscribeResult(Header.of(response.header), response.deleted)

    async def subscriptions(self) -> SubscriptionList:
        """Lists the subscriptions with their backlogs."""
        response = await self._failover.call(_LIST, change_pb2.ListSubscriptionsRequest())
        statuses = tuple(
            convert(SubscriptionStatus, each, lag_s=each.lag.ToMilliseconds() / 1000)
            for each in response.subscriptions
        )
        return SubscriptionList(Header.of(response.header), statuses, tuple(response.unavailable_cell_ids))

    @ignores_removed
    async def lease(
        self,
        name: str,
        *,
        max_events: int = 100,
        lease_s: float = 30.0,
        wait_s: float = 0.0,
    ) -> LeaseChangesResult:
        """Leases the oldest events (at most 1,000) for `lease_s` (1 s to 1 hour), waiting up to `wait_s` if
        there are none. No other worker receives events of the same partitions until they are acknowledged or
        the lease expires. Raises NotFound (SUBSCRIPTION_NOT_FOUND) or ValueError.

        If a response is lost, the call is retried, and the lost events return when their lease expires.
        """
        check_number("lease_s", lease_s, 1, CHANGE_LEASE_S_MAX)
        request = change_pb2.LeaseChangesRequest(subscription=name, max_events=max_events)
        request.silent_messages = True  # for nodes of 0.9.0
        request.lease_duration.FromMilliseconds(round(lease_s * 1000))
        response = await long_polls.lease(
            self._failover, _LEASE, request, wait_s=wait_s, leased=lambda each: each.batches
        )
        return LeaseChangesResult(Header.of(response.header), tuple(map(ChangeBatch.of, response.batches)))

    async def acknowledge(self, name: str, results: Sequence[ChangeResult]) -> AcknowledgeChangesResult:
        """Reports the outcomes of up to 1,000 leased batches, skipping those whose partition has been leased
        again. Raises NotFound (SUBSCRIPTION_NOT_FOUND) or ValueError."""
        request = message_pb2.AcknowledgeChangesRequest(
            subscription=name, results=[each.to_message() for each in results]
        )
        header, response = await write(self._pipeline, "acknowledge_changes", request)
        return AcknowledgeChangesResult(header, response.acknowledged)
