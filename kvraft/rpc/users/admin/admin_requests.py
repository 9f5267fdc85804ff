"""Requests that concern users as a whole. Each check raises RequestError, which names the field."""

from __future__ import annotations

from kvraft.api.limits import (
    ABSENT_AFTER_MS_MAX,
    BACKLOG_JOBS_MAX,
    BACKLOG_JOBS_MIN,
    HISTORY_QUOTA_BYTES_MIN,
    NUMBER_MAX,
)
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features
from kvraft.machine.users.accounts import quota_updates
from kvraft.rpc.core.rules import Write, check_most, invalid
from kvraft.rpc.users.accounts.settings_requests import check_retention
from kvraft.rpc.validation import feature_level
from kvraft.rpc.validation.edit_checks import check_duration, check_mask, check_timestamp
from kvraft.rpc.validation.field_rules import check_fields, check_of, validator
from kvraft.v1 import admin_pb2

FINDINGS_DEFAULT = 100
FINDINGS_MAX = 10_000

_check_export = check_of(admin_pb2.ExportUserRequest)


def export_command(request: admin_pb2.ExportUserRequest) -> Write:
    """Returns the command that notes an export: this node's own, not the client's, who asks for the export as
    a whole."""
    _check_export(request)
    command = command_pb2.Command()
    command.user_data.record_export.user_id = request.user_id
    command.user_data.record_export.note = request.note
    return Write(command.SerializeToString(), grows_state=True)


def lookup_command(request: admin_pb2.LookupMessageRequest) -> Write:
    """Checks a LookupMessage, and returns the command that audits it."""
    check_fields(request)
    if request.group_id and request.user_id == request.sender_id:
        raise invalid("user_id", "is the sender; name another member of the group")
    entry = {"user_id": request.user_id, "note": request.note, "is_lookup": True}
    return Write(
        command_pb2.Command(user_data={"record_export": entry}).SerializeToString(), grows_state=False
    )


def check_max_findings(max_findings: int) -> int:
    """Returns how many findings a CheckState wants. Raises RequestError."""
    check_most("max_findings", max_findings, FINDINGS_MAX)
    return max_findings or FINDINGS_DEFAULT


@validator(admin_pb2.SuspendUserRequest)
def check_suspend(request: admin_pb2.SuspendUserRequest) -> None:
    """Checks a SuspendUser."""
    check_fields(request)
    check_timestamp("end_time", request.end_time)


@validator(admin_pb2.UpdateQuotasRequest)
def check_update_quotas(request: admin_pb2.UpdateQuotasRequest) -> None:
    """Checks an UpdateQuotas."""
    check_mask("update_mask", request.update_mask, quota_updates.FIELDS)
    if request.HasField("evict_history") or request.HasField("history_retention"):
        feature_level.require(features.LASTING_HISTORY, "`evict_history` or `history_retention`")
        check_retention("history_retention", request.history_retention)
    if request.backlog_jobs:
        feature_level.require(features.JOB_QUEUES, "`backlog_jobs`")
        if not BACKLOG_JOBS_MIN <= request.backlog_jobs <= BACKLOG_JOBS_MAX:
            allowed = f"{BACKLOG_JOBS_MIN:,} to {BACKLOG_JOBS_MAX:,} are allowed"
            raise invalid("backlog_jobs", f"is {request.backlog_jobs:,}; {allowed}")
    if request.absent_after.ListFields():
        check_duration("absent_after", request.absent_after, 1, ABSENT_AFTER_MS_MAX // 1_000)
    check_most("quotas.queue_share_percent", request.quotas.queue_share_percent, 100)
    for name in ("user_history_bytes", "group_history_bytes", "user_daily_bytes"):
        value = getattr(request.quotas, name)
        check_most(f"quotas.{name}", value, NUMBER_MAX)
        if 0 < value < HISTORY_QUOTA_BYTES_MIN:
            raise invalid(f"quotas.{name}", f"is {value:,}; give 0 or at least {HISTORY_QUOTA_BYTES_MIN:,}")


@validator(admin_pb2.UpdateLifetimePolicyRequest)
def check_update_policy(request: admin_pb2.UpdateLifetimePolicyRequest) -> None:
    """Checks an UpdateLifetimePolicy."""
    check_fields(request)
    if not request.policy:
        raise invalid("policy", "is required")
