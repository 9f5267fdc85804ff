"""Validation of the requests of ChangeService. Each check raises RequestError."""

from __future__ import annotations

from kvraft.api.limits import CHANGE_AGE_MS_MAX, CHANGE_EVENTS_MAX, CHANGE_LEASE_S_MAX, NAME_BYTES_MAX
from kvraft.api.shards import SHARDS
from kvraft.machine.users.changes.subscriptions import SELECTABLE_KINDS
from kvraft.rpc.core.rules import check_most, invalid
from kvraft.rpc.users.messages.receive_requests import PULL_WAIT_S_MAX
from kvraft.rpc.validation.checks import check_id, check_new_id
from kvraft.rpc.validation.edit_checks import check_duration
from kvraft.rpc.validation.field_rules import validator
from kvraft.v1 import change_pb2, message_pb2


@validator(message_pb2.UpdateSubscriptionCommand)
def check_update(request: message_pb2.UpdateSubscriptionCommand) -> None:
    """Checks an UpdateSubscription."""
    subscription = request.subscription
    check_id("subscription.name", subscription.name, NAME_BYTES_MAX)
    check_new_id("subscription.name", subscription.name)
    for position, kind in enumerate(subscription.kinds):
        if kind not in SELECTABLE_KINDS:
            kinds = "SEND, EDIT, DELETION, REACTION, GROUP or ERASURE"
            raise invalid(f"subscription.kinds[{position}]", f"must be {kinds}")
    if subscription.HasField("max_age"):
        check_duration("subscription.max_age", subscription.max_age, 1, CHANGE_AGE_MS_MAX // 1_000)


@validator(message_pb2.DeleteSubscriptionCommand)
def check_delete(request: message_pb2.DeleteSubscriptionCommand) -> None:
    """Checks a DeleteSubscription."""
    check_id("subscription", request.subscription, NAME_BYTES_MAX)


def check_lease(request: change_pb2.LeaseChangesRequest) -> None:
    """Checks a LeaseChanges."""
    check_id("subscription", request.subscription, NAME_BYTES_MAX)
    check_most("max_events", request.max_events, CHANGE_EVENTS_MAX)
    if request.HasField("lease_duration"):
        check_duration("lease_duration", request.lease_duration, 1, CHANGE_LEASE_S_MAX)
    check_duration("wait", request.wait, 0, PULL_WAIT_S_MAX)


@validator(message_pb2.AcknowledgeChangesRequest)
def check_acknowledge(request: message_pb2.AcknowledgeChangesRequest) -> None:
    """Checks an AcknowledgeChanges."""
    check_id("subscription", request.subscription, NAME_BYTES_MAX)
    for position, result in enumerate(request.results):
        if result.partition < SHARDS and result.lease_revision and not result.HasField("retry_delay"):
            continue  # the usual result, of which there may be one for every message
        field = f"results[{position}]"
        check_most(f"{field}.partition", result.partition, SHARDS - 1)
        if not result.lease_revision:
            raise invalid(f"{field}.lease_revision", "is 0; copy it from the leased batch")
        check_duration(f"{field}.retry_delay", result.retry_delay, 0, CHANGE_LEASE_S_MAX)
