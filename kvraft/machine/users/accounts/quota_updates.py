"""The commands that change the cluster's quotas and lifetime policy."""

from __future__ import annotations

from kvraft.machine import features
from kvraft.machine.users.accounts import settings
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys, policy, quotas
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2

FIELDS = ("queue_share_percent", "user_history_bytes", "group_history_bytes", "user_daily_bytes")


@command("update_quotas")
def update(space: UserSpace, request: admin_pb2.UpdateQuotasRequest) -> admin_pb2.UpdateQuotasResponse:
    """Changes the fields in the mask, or those that are set."""
    response = admin_pb2.UpdateQuotasResponse(quotas=quotas.in_effect(space.state, space.level))
    paths = request.update_mask.paths or [field.name for field, _ in request.quotas.ListFields()]
    settings.copy_fields(request.quotas, response.quotas, paths)
    space.put(keys.QUOTAS, response.quotas.SerializeToString(deterministic=True), space.get(keys.QUOTAS))
    subject = " ".join(f"{name}={getattr(response.quotas, name)}" for name in FIELDS)
    if space.level >= features.LASTING_HISTORY:
        subject += _update_history_policy(space, request)
        describe_history_policy(space.state, space.level, response)
    elif space.level >= features.REACTION_EVICTION:
        if request.HasField("evict_reactions"):
            space.put(
                keys.EVICT_REACTIONS, bytes((request.evict_reactions,)), space.get(keys.EVICT_REACTIONS)
            )
            subject += f" evict_reactions={str(request.evict_reactions).lower()}"
        response.evict_reactions = quotas.evicts_reactions(space.state, space.level)
    if space.level >= features.ABSENT_DEVICES:
        if request.HasField("absent_after"):
            row = request.absent_after.ToMilliseconds().to_bytes(8)
            space.put(keys.ABSENT_AFTER, row, space.get(keys.ABSENT_AFTER))
            subject += f" absent_after={request.absent_after.ToJsonString()}"
        if period_ms := quotas.absent_after_ms(space.state):
            response.absent_after.FromMilliseconds(period_ms)
    if space.level >= features.JOB_QUEUES:
        if request.backlog_jobs:
            space.write(keys.BACKLOG_JOBS, request.backlog_jobs.to_bytes(4))
            subject += f" backlog_jobs={request.backlog_jobs}"
        response.backlog_jobs = quotas.backlog_jobs(space.state)
    rbac.record_change(space, admin_pb2.AuditEntry.ACTION_UPDATE_QUOTAS, subject)
    return response


def _update_history_policy(space: UserSpace, request: admin_pb2.UpdateQuotasRequest) -> str:
    """Stores the policy, even if it is unchanged (`quotas.in_effect`). Returns the changes for the audit."""
    chosen, changes = quotas.history_policy(space.state, space.level), ""
    if request.HasField("evict_history"):
        chosen = chosen._replace(evicts_history=request.evict_history)
        changes += f" evict_history={str(request.evict_history).lower()}"
    if request.HasField("evict_reactions"):
        chosen = chosen._replace(evicts_reactions=request.evict_reactions)
        changes += f" evict_reactions={str(request.evict_reactions).lower()}"
    if request.HasField("history_retention"):
        max_age, count = request.history_retention.max_age, request.history_retention.max_messages
        chosen = chosen._replace(max_age_ms=max_age.ToMilliseconds(), max_messages=count)
        changes += f" history_max_age={max_age.ToJsonString()} history_max_messages={count}"
    space.put(keys.HISTORY_POLICY, chosen.encode(), space.get(keys.HISTORY_POLICY))
    return changes


def describe_history_policy(
    state: StateReader, level: int, response: admin_pb2.GetQuotasResponse | admin_pb2.UpdateQuotasResponse
) -> None:
    """Adds the default retention and the choices of eviction to a response."""
    chosen = quotas.history_policy(state, level)
    response.evict_history = chosen.evicts_history
    response.evict_reactions = quotas.evicts_reactions(state, level)
    response.history_retention.max_messages = chosen.max_messages
    if chosen.max_age_ms:
        response.history_retention.max_age.FromMilliseconds(chosen.max_age_ms)


@command("update_lifetime_policy")
def update_policy(
    space: UserSpace, request: admin_pb2.UpdateLifetimePolicyRequest
) -> admin_pb2.UpdateLifetimePolicyResponse:
    """Changes the policy. Released clients cannot decode a new audit action, so it uses `ACTION_OPERATE`."""
    space.put(keys.POLICY, policy.encode(request.policy), space.get(keys.POLICY))
    name = "legacy" if policy.is_legacy(space) else "standard"
    rbac.record_change(space, admin_pb2.AuditEntry.ACTION_OPERATE, f"UpdateLifetimePolicy {name}")
    return admin_pb2.UpdateLifetimePolicyResponse()
