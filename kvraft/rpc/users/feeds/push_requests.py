"""Validation of the requests of PushService. Each check raises RequestError."""

from __future__ import annotations

from kvraft.api.limits import PUSH_ENTRIES_MAX, PUSH_LEASE_S_MAX, PUSH_TOKEN_BYTES_MAX
from kvraft.rpc.core.rules import check_most, invalid
from kvraft.rpc.users.messages.receive_requests import PULL_WAIT_S_MAX
from kvraft.rpc.validation.checks import check_bytes, check_device_id, check_user_id
from kvraft.rpc.validation.edit_checks import check_duration
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import push_pb2

PROVIDER_BYTES_MAX = 32


@validator(push_pb2.SetPushTokenRequest)
def check_set_token(request: push_pb2.SetPushTokenRequest) -> None:
    """Checks a SetPushToken."""
    check_user_id("user_id", request.user_id)
    check_device_id("device_id", request.device_id)
    check_bytes("token.provider", request.token.provider, PROVIDER_BYTES_MAX)
    if not request.token.token:
        raise invalid("token.token", "is empty; use DeletePushToken to delete a token")
    check_bytes("token.token", request.token.token, PUSH_TOKEN_BYTES_MAX)
    _check_kind("kind", request.kind)


@validator(push_pb2.DeletePushTokenRequest)
def check_delete_token(request: push_pb2.DeletePushTokenRequest) -> None:
    """Checks a DeletePushToken."""
    check_fields(request)
    _check_kind("kind", request.kind)


def _check_kind(field: str, kind: int) -> None:
    if kind not in push_pb2.PushTokenKind.values():
        raise invalid(field, f"has unknown value {kind}")


@validator(push_pb2.LeasePushEntriesRequest)
def check_lease(request: push_pb2.LeasePushEntriesRequest) -> None:
    """Checks a LeasePushEntries, and sets the fields that the state machine reads."""
    check_most("max_entries", request.max_entries, PUSH_ENTRIES_MAX)
    if request.HasField("lease_duration"):
        check_duration("lease_duration", request.lease_duration, 1, PUSH_LEASE_S_MAX)
    check_duration("wait", request.wait, 0, PULL_WAIT_S_MAX)
    request.per_conversation, request.badge_excludes_muted = True, not request.badge_includes_muted


@validator(push_pb2.AcknowledgePushEntriesRequest)
def check_acknowledge(request: push_pb2.AcknowledgePushEntriesRequest) -> None:
    """Checks an AcknowledgePushEntries."""
    for position, result in enumerate(request.results):
        field = f"results[{position}]"
        check_user_id(f"{field}.user_id", result.user_id)
        check_device_id(f"{field}.device_id", result.device_id)
        if not result.lease_revision:
            raise invalid(f"{field}.lease_revision", "is 0; copy it from the leased entry")
        if result.outcome not in push_pb2.PushOutcome.values():
            raise invalid(f"{field}.outcome", f"has unknown value {result.outcome}")
        check_duration(f"{field}.retry_delay", result.retry_delay, 0, PUSH_LEASE_S_MAX)
        _check_kind(f"{field}.token_kind", result.token_kind)
        if result.dropped and result.outcome > push_pb2.PUSH_OUTCOME_SENT:
            raise invalid(f"{field}.dropped", "needs the outcome SENT")
