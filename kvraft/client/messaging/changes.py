"""The change feed: subscriptions and their events."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvraft.api.limits import CHANGE_AGE_MS_MAX, CHANGE_LEASE_S_MAX
from kvraft.api.reasons import Reason
from kvraft.client.arguments import check_number, checked, ignores_removed
from kvraft.client.header import Header
from kvraft.client.messaging import long_polls
from kvraft.client.messaging.change_results import (  # noqa: F401 - for old pickles
    CHANGE_KIND_NUMBERS,
    AcknowledgeChangesResult,
    ChangeEvent,
    ChangeKind,
    SubscribeResult,
    Subscription,
    SubscriptionList,
    SubscriptionStatus,
    UnsubscribeResult,
)
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.users.keep import KEEP, Keep, retry_conflicts
from kvraft.client.wire.method import rpc
from kvraft.v1 import change_pb2, message_pb2

_LEASE_CHANGES = rpc(change_pb2.LeaseChangesResponse)
_LIST = rpc(change_pb2.ListSubscriptionsResponse)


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
class LeaseChangesResult:
    header: Header
    batches: tuple[ChangeBatch, ...]
    """At most one batch for each partition."""


@checked
class Changes(Service):
    """`client.changes`: the change feed. Every method can raise KvraftError.

    Events are delivered at least once, and in order within a conversation. Listing requires read access to
    `Resource.CHANGE_FEED`, leasing and acknowledging write access, and changing subscriptions admin access.
    """

    __slots__ = ()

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

        async def update() -> SubscribeResult:
            listed = await self._failover.call(_LIST, change_pb2.ListSubscriptionsRequest())
            found = (each.subscription for each in listed.subscriptions if each.subscription.name == name)
            stored = next(found, message_pb2.Subscription())
            request = change_pb2.UpdateSubscriptionRequest(subscription=stored, expected=stored)
            subscription = request.subscription
            subscription.name = name
            if kinds is not KEEP:
                subscription.kinds[:] = [CHANGE_KIND_NUMBERS[each] for each in kinds]
            if include_payloads is not KEEP:
                subscription.include_payloads = include_payloads
            if max_bytes is not KEEP:
                subscription.max_bytes = max_bytes
            if max_age_s is None:
                subscription.ClearField("max_age")
            elif max_age_s is not KEEP:
                subscription.max_age.FromMilliseconds(round(max_age_s * 1000))
            response = await self._failover.call(rpc(change_pb2.UpdateSubscriptionResponse), request)
            return SubscribeResult.of(response)

        return await retry_conflicts(Reason.SUBSCRIPTION_NOT_FOUND, update)

    async def unsubscribe(self, name: str) -> UnsubscribeResult:
        """Deletes a subscription and its events, if it exists."""
        request = change_pb2.DeleteSubscriptionRequest(subscription=name)
        response = await self._failover.call(rpc(change_pb2.DeleteSubscriptionResponse), request)
        return UnsubscribeResult.of(response)

    async def subscriptions(self) -> SubscriptionList:
        """Lists the subscriptions with their backlogs."""
        response = await self._failover.call(_LIST, change_pb2.ListSubscriptionsRequest())
        return SubscriptionList.of(response)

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
            self._failover, _LEASE_CHANGES, request, wait_s=wait_s, leased=lambda each: each.batches
        )
        return LeaseChangesResult(Header.of(response.header), tuple(map(ChangeBatch.of, response.batches)))

    async def acknowledge(self, name: str, results: Sequence[ChangeResult]) -> AcknowledgeChangesResult:
        """Reports the outcomes of up to 1,000 leased batches, skipping those whose partition has been leased
        again. Raises NotFound (SUBSCRIPTION_NOT_FOUND) or ValueError."""
        request = message_pb2.AcknowledgeChangesRequest(
            subscription=name, results=[each.to_message() for each in results]
        )
        header, response = await write(self._pipeline, "acknowledge_changes", request)
        return AcknowledgeChangesResult.of(response, header)
