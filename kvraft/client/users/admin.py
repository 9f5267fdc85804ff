"""User administration: export, erasure, suspension, quotas, integrity checks and the audit log."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Any

from kvraft.api.audit_chains import chain_of
from kvraft.api.limits import (
    ABSENT_AFTER_MS_MAX,
    BACKLOG_JOBS_MAX,
    BACKLOG_JOBS_MIN,
    HISTORY_AGE_MS_DEFAULT,
    HISTORY_MESSAGES_DEFAULT,
)
from kvraft.client.arguments import check_number, checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.conversion import convert
from kvraft.client.errors import KvraftError
from kvraft.client.header import Header
from kvraft.client.listing import Listing, whole_list
from kvraft.client.service import Service
from kvraft.client.users.admin_results import (  # noqa: F401 - for old pickles
    AuditAction,
    AuditEntry,
    AuditPage,
    CheckProgress,
    EraseUserResult,
    Finding,
    SuspendUserResult,
)
from kvraft.client.users.commands import write
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.users.lookup import MessageLookup, UndeliveredMessages
from kvraft.client.users.policy import (
    LIFETIME_POLICY_NUMBERS,
    LifetimePolicy,
    LifetimePolicyPreview,
    LifetimePolicyResult,
)
from kvraft.client.users.quotas import QuotasResult, UpdateQuotasResult, UserStatus
from kvraft.client.users.retention import Retention
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.server_stream import responses_of
from kvraft.v1 import admin_pb2

_EXPORT_USER = rpc(admin_pb2.ExportUserResponse)
_CHECK_STATE = rpc(admin_pb2.CheckStateResponse)
_FORCE_REWRITE = rpc(admin_pb2.ForceRewriteResponse)
_GET_LIFETIME_POLICY = rpc(admin_pb2.GetLifetimePolicyResponse)
_GET_QUOTAS = rpc(admin_pb2.GetQuotasResponse)
_GET_ERASURE = rpc(admin_pb2.GetErasureResponse)
_LEADER_S = 2.0
_STATUS = rpc(admin_pb2.GetUserStatusResponse)


@dataclass(frozen=True, slots=True)
class Erasure:
    """The progress of an erasure on one node."""

    header: Header
    applied: bool
    """Whether reads no longer return the user's data."""
    log_clean: bool
    """Whether the user's data has been removed from the node's log files."""
    state_clean: bool
    """Whether the user's data has been removed from the node's state files."""
    clean_time: datetime | None
    """When the node's files were last rewritten; None if they still contain the erased data."""
    backups_until: datetime | None = None
    """When the last scheduled backup that may contain the user will be deleted; None if the node knows of no
    such backup."""
    media_pending: bool = False
    """Whether the media store may still hold files that this erasure or an earlier write deleted."""
    erase_time: datetime | None = None
    """When the user was erased; None if the audit log no longer has it."""
    rewrite_id: int = 0
    """From `Admin.remote_erasure`: the revision that the cell's files must be rewritten through."""
    rewrite_time: datetime | None = None
    """When the node expects to begin the rewrite that removes the user, or began it; None if it has no such
    rewrite ahead."""
    replaced_directories: tuple[str, ...] = ()
    """Directories on the node with data that a restore or recovery replaced. Delete them to complete the
    erasure."""

    @property
    def is_clean(self) -> bool:
        """Whether the erasure is complete on this node."""
        return self.applied and self.log_clean and self.state_clean and not self.media_pending

    @classmethod
    def of(cls, response: admin_pb2.GetErasureResponse) -> Erasure:
        return convert(cls, response)


def first_broken(entries: Iterable[AuditEntry]) -> int | None:
    """Returns the revision of the first entry that does not follow the one before it in its chain: one
    of the two was changed, or one between them is missing. `entries` begins with the oldest."""
    hashes: dict[tuple[str, str], bytes] = {}
    for entry in entries:
        chain = chain_of(entry.action, entry.principal, entry.subject)
        if entry.previous_sha256 != hashes.get(chain, entry.previous_sha256):
            return entry.revision
        hashes[chain] = entry.sha256
    return None


@dataclass(frozen=True, slots=True)
class UserExport:
    """Iterates over the parsed lines of an export: `async for line in client.admin.export_user("alice")`. A
    complete export ends with a line of kind `end`.

    Raises NotFound if the user does not exist, or another KvraftError. A failed stream is not resumed,
    because a new one would read a different revision.
    """

    _failover: Failover = field(repr=False)
    _request: admin_pb2.ExportUserRequest

    async def __aiter__(self) -> AsyncIterator[dict[str, Any]]:
        async with aclosing(self.pages()) as pages:
            async for page in pages:
                for line in page:
                    yield line

    async def pages(self) -> AsyncGenerator[tuple[dict[str, Any], ...], None]:
        """Yields the lines in pages, as received."""
        async with aclosing(responses_of(self._failover, _EXPORT_USER, self._request)) as responses:
            async for response in responses:
                yield tuple(json.loads(line) for line in response.lines.splitlines())


@dataclass(frozen=True, slots=True)
class StateCheck:
    """Iterates over the progress of a consistency check: `async for step in client.admin.check()`. The last
    report has `done` set.

    Raises KvraftError. If the stream fails, start a new check.
    """

    _failover: Failover = field(repr=False)
    _request: admin_pb2.CheckStateRequest

    async def __aiter__(self) -> AsyncIterator[CheckProgress]:
        async with aclosing(self.pages()) as pages:
            async for page in pages:
                for step in page:
                    yield step

    async def pages(self) -> AsyncGenerator[tuple[CheckProgress, ...], None]:
        """Yields one page per progress report."""
        async with aclosing(responses_of(self._failover, _CHECK_STATE, self._request)) as responses:
            async for response in responses:
                yield (CheckProgress.of(response),)


@checked
class Admin(Service):
    """`client.admin`: user export, erasure and suspension, quotas, checks and the audit log. Methods can
    raise KvraftError."""

    __slots__ = ()

    def export_user(self, user_id: str, *, note: str = "") -> UserExport:
        """Exports all of a user's data at one revision. `note` (at most 256 bytes) records the requester and
        justification in the audit log."""
        return UserExport(self._failover, admin_pb2.ExportUserRequest(user_id=user_id, note=note))

    async def erase_user(self, user_id: str, *, note: str = "") -> EraseUserResult:
        """Erases all of a user's data, atomically for readers. Use `erasure` to track its removal from the
        nodes' files."""
        request = admin_pb2.EraseUserRequest(user_id=user_id, note=note)
        header, response = await write(self._pipeline, "erase_user", request)
        return EraseUserResult.of(response, header)

    async def erasure(self, erasure_id: int) -> dict[str, Erasure | KvraftError]:
        """Returns the erasure's progress, or an error, for each endpoint. The erasure is complete when
        `is_clean` is true on every node of the cluster. On a sharded cluster, the endpoints must be the nodes
        of the cell that erased the user (`ShardMap.cell_of`); see also `remote_erasure`."""
        return await self._query_all(admin_pb2.GetErasureRequest(erasure_id=erasure_id))

    async def remote_erasure(
        self, erase_time: datetime, *, rewrite_id: int = 0
    ) -> dict[str, Erasure | KvraftError]:
        """Like `erasure`, for the nodes of any cell of a sharded cluster. A cell rewrites its files if they
        may hold the user's data. Once `applied` is true in all cells, pass each its highest `rewrite_id`, so
        that later erasures do not delay the result."""
        request = admin_pb2.GetErasureRequest(erasure_id=rewrite_id)
        request.remote_erase_time.FromDatetime(erase_time)
        return await self._query_all(request)

    async def force_rewrite(self) -> Header:
        """Makes every node remove the users erased so far from its files now, regardless of the delay and the
        time budget. On a sharded cluster, it covers only the cell of the responding node."""
        response = await self._failover.call(_FORCE_REWRITE, admin_pb2.ForceRewriteRequest())
        return Header.of(response.header)

    async def _query_all(self, request: admin_pb2.GetErasureRequest) -> dict[str, Erasure | KvraftError]:
        async def query(endpoint: str) -> Erasure | KvraftError:
            try:
                return Erasure.of(await self._failover.call_at(endpoint, _GET_ERASURE, request))
            except KvraftError as error:
                return error

        addresses = self._failover.addresses
        return dict(zip(addresses, await asyncio.gather(*map(query, addresses)), strict=True))

    async def suspend_user(self, user_id: str, until: datetime, *, note: str = "") -> SuspendUserResult:
        """Suspends a user until a timezone-aware time, replacing any earlier suspension.

        Their sessions end. Their JWTs, and sessions, sends and edits in their name, raise PermissionDenied
        (USER_SUSPENDED). Messages to them are still queued. `note` (at most 256 bytes) goes to the audit log.
        Raises NotFound (USER_NOT_FOUND), InvalidArgument (TIME_NOT_AHEAD) or ValueError.
        """
        if until.tzinfo is None:
            raise ValueError("until has no time zone")
        request = admin_pb2.SuspendUserRequest(user_id=user_id, note=note)
        request.end_time.FromDatetime(until)
        header, response = await write(self._pipeline, "suspend_user", request)
        return SuspendUserResult.of(response, header)

    async def unsuspend_user(self, user_id: str, *, note: str = "") -> SuspendUserResult:
        """Ends a user's suspension, if they have one. Raises NotFound (USER_NOT_FOUND)."""
        request = admin_pb2.SuspendUserRequest(user_id=user_id, note=note)
        header, response = await write(self._pipeline, "suspend_user", request)
        return SuspendUserResult.of(response, header)

    async def user_status(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> UserStatus:
        """Returns a user's suspension and their use of the quotas. Raises NotFound
        (USER_NOT_FOUND)."""
        request = admin_pb2.GetUserStatusRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(_STATUS, request)
        if response.quotas.user_daily_bytes and response.header.leader_id not in (
            0,
            response.header.member_id,
        ):
            with suppress(KvraftError, TimeoutError):  # gateways send writes to the leader, which counts them
                async with asyncio.timeout(min(_LEADER_S, self._failover.timeout_s)):
                    at_leader = await self._pipeline.leader.call(_STATUS, request)
                response.daily_bytes = max(response.daily_bytes, at_leader.daily_bytes)
        return UserStatus.of(response)

    async def lookup_message(
        self, sender_id: str, message_id: str, *, to: str, group: str = "", note: str = ""
    ) -> MessageLookup:
        """Reports what happened to a message for each device of the user `to`. For a group message, also pass
        `group`. `note` (at most 256 bytes) goes to the audit log. Raises NotFound
        (USER_NOT_FOUND)."""
        request = admin_pb2.LookupMessageRequest(
            user_id=to, sender_id=sender_id, message_id=message_id, group_id=group, note=note
        )
        return MessageLookup.of(await self._failover.call(rpc(admin_pb2.LookupMessageResponse), request))

    async def undelivered_messages(self, user_id: str) -> UndeliveredMessages:
        """Returns the last 20 cases in 7 days in which a message skipped a queue of the user or left it
        unacknowledged. Raises NotFound (USER_NOT_FOUND)."""
        request = admin_pb2.GetUndeliveredMessagesRequest(user_id=user_id)
        response = await self._failover.call(rpc(admin_pb2.GetUndeliveredMessagesResponse), request)
        return convert(UndeliveredMessages, response)

    async def quotas(self) -> QuotasResult:
        """Returns the cluster's quotas and their defaults."""
        response = await self._failover.call(_GET_QUOTAS, admin_pb2.GetQuotasRequest())
        _add_history_policy(response)
        return QuotasResult.of(response)

    async def update_quotas(
        self,
        *,
        queue_share_percent: int | Keep = KEEP,
        user_history_bytes: int | Keep = KEEP,
        group_history_bytes: int | Keep = KEEP,
        user_daily_bytes: int | Keep = KEEP,
        evict_reactions: bool | Keep = KEEP,
        absent_after_s: float | Keep = KEEP,
        evict_history: bool | Keep = KEEP,
        history_retention: Retention | Keep = KEEP,
        backlog_jobs: int | Keep = KEEP,
    ) -> UpdateQuotasResult:
        """Changes the given quotas; 0 disables one. The share is at most 100, and each other quota at least
        1 MiB. Raises ValueError.

        With `evict_history`, the entries that exceed a history quota are deleted, and no message is refused.
        With `evict_reactions`, a group's oldest reactions make room for new ones. `history_retention` applies
        to the users and groups that have set none, and deletes the entries that exceed it.

        After `absent_after_s` of inactivity (1 s to 30 days; 0: never), the queue of a device that
        synchronizes omits what history can supply.

        `backlog_jobs` (1,000 to 5,000,000) limits the jobs of one sender in each queue."""
        request = admin_pb2.UpdateQuotasRequest()
        for name, value in (
            ("queue_share_percent", queue_share_percent),
            ("user_history_bytes", user_history_bytes),
            ("group_history_bytes", group_history_bytes),
            ("user_daily_bytes", user_daily_bytes),
        ):
            if value is not KEEP:
                setattr(request.quotas, name, value)
                request.update_mask.paths.append(name)
        if absent_after_s is not KEEP:
            check_number(
                "absent_after_s", absent_after_s, int(absent_after_s != 0), ABSENT_AFTER_MS_MAX // 1_000
            )
            request.absent_after.FromMilliseconds(round(absent_after_s * 1_000))
        if backlog_jobs is not KEEP:
            check_number("backlog_jobs", backlog_jobs, BACKLOG_JOBS_MIN, BACKLOG_JOBS_MAX)
            request.backlog_jobs = backlog_jobs
        if evict_reactions is not KEEP:
            request.evict_reactions = evict_reactions
        if evict_history is not KEEP:
            request.evict_history = evict_history
        if history_retention is not KEEP:
            request.history_retention.CopyFrom(history_retention.to_message())
        if not request.ListFields():
            raise ValueError("the update of the quotas sets no fields")
        await self._pipeline.level.admit(self._failover, request)
        header, response = await write(self._pipeline, "update_quotas", request)
        _add_history_policy(response)
        return UpdateQuotasResult.of(response, header)

    async def lifetime_policy(self) -> LifetimePolicyResult:
        """Returns the cluster's lifetime policy."""
        response = await self._failover.call(_GET_LIFETIME_POLICY, admin_pb2.GetLifetimePolicyRequest())
        return LifetimePolicyResult.of(response)

    async def preview_lifetime_policy(self) -> LifetimePolicyPreview:
        """Counts the data that the standard policy would delete. On a sharded cluster, this covers only the
        cell of the responding node."""
        pages: list[admin_pb2.PreviewLifetimePolicyResponse] = []
        while not pages or pages[-1].next_page_token:
            token = pages[-1].next_page_token if pages else ""
            request = admin_pb2.PreviewLifetimePolicyRequest(page_token=token)
            pages.append(await self._failover.call(rpc(admin_pb2.PreviewLifetimePolicyResponse), request))
        return LifetimePolicyPreview(
            sum(page.expired_dead_letters for page in pages),
            sum(page.other_dead_letters for page in pages),
            sum(page.attached_files for page in pages),
            sum(page.attached_file_bytes for page in pages),
        )

    async def update_lifetime_policy(self, policy: LifetimePolicy) -> LifetimePolicyResult:
        """Changes the lifetime policy. The standard policy deletes data; see `preview_lifetime_policy`."""
        request = admin_pb2.UpdateLifetimePolicyRequest(policy=LIFETIME_POLICY_NUMBERS[policy])
        header, _ = await write(self._pipeline, "update_lifetime_policy", request)
        return LifetimePolicyResult(header, policy)

    def check(self, *, max_findings: int = 100, compare_cells: bool = False) -> StateCheck:
        """Checks all user data for invariant violations, up to the given number of findings (1 to 10,000).
        On a sharded cluster, this and the audit log cover only the cell of the responding node.
        `compare_cells` also compares that cell's references with the other cells."""
        request = admin_pb2.CheckStateRequest(max_findings=max_findings, compare_cells=compare_cells)
        return StateCheck(self._failover, request)

    async def audit(
        self,
        *,
        page_size: int = 50,
        page_token: str = "",
        with_deletions: bool = True,
        consistency: Consistency = LINEARIZABLE,
    ) -> AuditPage:
        """Lists audit entries, newest first. Returns up to `page_size` (1 to 1,000) items; pass the result's
        `next_page_token` as `page_token` to continue. Without deletions, the entries form one hash chain."""
        request = admin_pb2.ListAuditEntriesRequest(
            page_size=page_size,
            page_token=page_token,
            with_deletions=with_deletions,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(rpc(admin_pb2.ListAuditEntriesResponse), request)
        return AuditPage.of(response)

    def all_audit_entries(
        self, *, with_deletions: bool = True, consistency: Consistency = LINEARIZABLE
    ) -> Listing[AuditEntry]:
        """Returns every audit entry, newest first."""
        read = partial(self.audit, with_deletions=with_deletions, consistency=consistency)
        return whole_list(read, lambda page: page.entries)


def _add_history_policy(response: admin_pb2.GetQuotasResponse | admin_pb2.UpdateQuotasResponse) -> None:
    """Adds the fixed policy of feature level 8, if the response has none."""
    if not response.HasField("history_retention"):
        response.evict_history = True
        response.history_retention.max_age.FromMilliseconds(HISTORY_AGE_MS_DEFAULT)
        response.history_retention.max_messages = HISTORY_MESSAGES_DEFAULT
