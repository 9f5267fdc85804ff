"""AdminService: users as a whole, through any node.

An export and a check read one snapshot in slices, so their result is consistent and they do not block the
node's turns.
"""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, closing
from datetime import UTC, datetime
from functools import partial

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features, shards
from kvraft.machine.cells import erasure_notices
from kvraft.machine.users.accounts import quota_updates
from kvraft.machine.users.auth import audit, revocations
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import erasing, keys, policy, quotas, rewrites
from kvraft.machine.users.erasure import subject_row
from kvraft.machine.users.history import sizes
from kvraft.machine.users.media import media_rows
from kvraft.node.serving import Serving
from kvraft.rpc.admission.sending import send
from kvraft.rpc.auth.write_quota import WriteQuota
from kvraft.rpc.cells.comparison import compare_cells
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.freshness import check_served
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.pages import Page
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.users.admin import admin_requests, message_lookup, policy_preview
from kvraft.rpc.users.admin.export import Part, Step, export_across_cells
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.field_rules import check_fields
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, common_pb2

SLICE_ROWS = 100
SLICE_BYTES = 256 << 10
"""The amount to read before yielding to the event loop."""
PROGRESS_S = 0.5
"""The interval of a check's progress reports."""
_LINEARIZABLE = common_pb2.CONSISTENCY_LINEARIZABLE


class AdminServicer(UserService):
    """Serves what operators do with the user data of one node."""

    def __init__(
        self,
        node: Serving,
        headers: ResponseHeaders,
        write_quota: WriteQuota,
        *,
        backups_until: Callable[[datetime], datetime | None],
    ) -> None:
        super().__init__(node, headers)
        self._write_quota = write_quota
        self._backups_until = backups_until

    async def ExportUser(self, request: admin_pb2.ExportUserRequest, context: Context) -> None:
        write = admin_requests.export_command(request)
        # There must be room before the audit entry says that it was exported, and that is committed before
        # anybody sees a line.
        with self._node.views.admit() as take_view:
            await self._node.write(write.command, grows_state=write.grows_state)
            check_served(self._node)
            header = self._header()
            with closing(take_view()) as view:
                view.verifies_pages = True
                async for piece in self._export(view, request.user_id):
                    response = admin_pb2.ExportUserResponse(header=header, lines=piece)
                    await send(context, response)

    async def _export(self, view: StateReader, user_id: str) -> AsyncIterator[bytes]:
        """Yields the export in pieces of whole lines."""
        if (user := subject_row(view, user_id)) is None:
            raise RequestError.of(Reason.USER_NOT_FOUND)

        async def read(part: Part) -> Step:
            await self._next_slice()  # many parts in a row may have no lines
            return await self._read(part) if self._node.cells.is_sharded else part(view)

        taken, rows = bytearray(), 0
        await self._next_slice()
        async for line in export_across_cells(view, user_id, user, read, self._node.time_ms()):
            taken += line
            rows += 1
            if rows >= SLICE_ROWS or len(taken) >= SLICE_BYTES:
                yield bytes(taken)
                taken, rows = bytearray(), 0
                await self._next_slice()
        if taken:
            yield bytes(taken)

    async def GetErasure(
        self, request: admin_pb2.GetErasureRequest, _context: Context
    ) -> admin_pb2.GetErasureResponse:
        if request.HasField("remote_erase_time"):
            return await self._remote_erasure(request)
        if not request.erasure_id:
            raise invalid("erasure_id", "must not be 0; an ID of 0 means that there was nothing to erase")
        end = erasing.end_of(self._node.state, request.erasure_id)
        if end is not None and not end.revision:
            return admin_pb2.GetErasureResponse(header=self._header())  # its rows are being deleted
        last_revision = request.erasure_id if end is None else end.revision
        progress = self._node.erasure(last_revision)
        cells = self._node.cells
        if (
            cells.is_sharded
            and progress.applied
            and audit.rules_out_erasure(self._node.state, request.erasure_id)
        ):
            raise invalid("erasure_id", f"is not an erasure of cell {cells.cell_id}; ask the user's cell")
        entry = audit.erasure_at(self._node.state, request.erasure_id)
        user = b"" if entry is None else entry.user_id_sha256
        media_pending = await self._has_garbage(last_revision, user)
        response = admin_pb2.GetErasureResponse(
            header=self._header(),
            applied=progress.applied,
            log_clean=progress.log_clean,
            state_clean=progress.state_clean,
            media_pending=media_pending,
            replaced_directories=self._node.jobs.replaced_directories,
        )
        if progress.clean_ms is not None and not response.media_pending:
            response.clean_time.FromMilliseconds(progress.clean_ms)
        if progress.rewrite_ms is not None:
            response.rewrite_time.FromMilliseconds(progress.rewrite_ms)
        if entry is not None:
            response.erase_time.FromMilliseconds(entry.time.ToMilliseconds() if end is None else end.time_ms)
            if (until := self._backups_until(response.erase_time.ToDatetime(UTC))) is not None:
                response.backups_until.FromDatetime(until)
        return response

    async def _has_garbage(self, erasure_id: int, user: bytes) -> bool:
        """Returns whether a user's files await deletion. Any number of others' files may precede them."""
        if not media_rows.has_garbage(self._node.state, erasure_id, user):
            return False
        with self._node.views.open() as view:
            for number, is_own in enumerate(media_rows.search_garbage(view, erasure_id, user), 1):
                if is_own:
                    return True
                if number % SLICE_ROWS == 0:
                    await self._next_slice()
        return False

    async def _remote_erasure(self, request: admin_pb2.GetErasureRequest) -> admin_pb2.GetErasureResponse:
        """It counts as applied once no outbox entry or move of this cell can hold the user's data."""
        node, erase_ms = self._node, request.remote_erase_time.seconds * 1_000
        erase_ms += request.remote_erase_time.nanos // 1_000_000
        await node.fresh()
        if not node.cells.is_sharded:
            raise invalid("remote_erase_time", "must not be set on an unsharded cluster")
        state, rewrite_id = node.state, request.erasure_id
        is_settled = bool(rewrite_id) or erasure_notices.is_settled(state, erase_ms)
        rewrite_id = rewrite_id or await self._last_deletion_for(erase_ms)
        progress = node.erasure(rewrite_id, erase_ms)
        response = admin_pb2.GetErasureResponse(
            header=self._header(),
            applied=is_settled and progress.applied,
            log_clean=is_settled and progress.log_clean,
            state_clean=is_settled and progress.state_clean,
            rewrite_id=rewrite_id,
            replaced_directories=node.jobs.replaced_directories,
        )
        if is_settled and progress.clean_ms is not None:
            response.clean_time.FromMilliseconds(max(progress.clean_ms, erase_ms))
        if progress.rewrite_ms is not None:
            response.rewrite_time.FromMilliseconds(progress.rewrite_ms)
        return response

    async def _last_deletion_for(self, erase_ms: int) -> int:
        """Returns the revision of the last deletion that concerns an erasure. Any number may follow it."""
        revision = rewrites.latest(self._node.state).revision
        while (
            found := rewrites.skip_unrelated(self._node.state, revision, erase_ms, SLICE_ROWS)
        ) != revision:
            revision = found
            await self._next_slice()
        return revision

    async def ForceRewrite(
        self, _request: admin_pb2.ForceRewriteRequest, _context: Context
    ) -> admin_pb2.ForceRewriteResponse:
        command = command_pb2.Command(user_data={"force_rewrite": {}})
        await self._node.write(command.SerializeToString(), grows_state=False)
        return admin_pb2.ForceRewriteResponse(header=self._header())

    async def GetUserStatus(
        self, request: admin_pb2.GetUserStatusRequest, _context: Context
    ) -> admin_pb2.GetUserStatusResponse:
        check_fields(request)
        state = await self._fresh(request.consistency, request.min_revision)
        user_of(state, request.user_id)
        limits = quotas.in_effect(state, self._node.feature_level)
        response = admin_pb2.GetUserStatusResponse(header=self._header(), quotas=limits)
        response.history_bytes = sizes.history_bytes(state, request.user_id)
        if end_ms := revocations.suspension_end_ms(state, request.user_id, self._node.time_ms()):
            response.suspension_end_time.FromMilliseconds(end_ms)
        response.daily_bytes = self._write_quota.used_bytes(revocations.digest(request.user_id))
        return response

    async def LookupMessage(
        self, request: admin_pb2.LookupMessageRequest, _context: Context
    ) -> admin_pb2.LookupMessageResponse:
        node, write = self._node, admin_requests.lookup_command(request)
        with node.views.admit() as take_view:
            await node.write(write.command, grows_state=write.grows_state)
            applied = message_lookup.applied_seq(await self._fresh(_LINEARIZABLE, 0), request)
            sent = await self._read(
                partial(message_lookup.read_destination, request, applied, node.time_ms())
            )
            await self._fresh(_LINEARIZABLE, 0)
            header = self._header()
            with closing(take_view()) as view:
                lookup = message_lookup.Lookup(view, request, node.time_ms(), self._next_slice)
                response = await lookup.explain(*sent)
        response.header.CopyFrom(header)
        return response

    async def GetUndeliveredMessages(
        self, request: admin_pb2.GetUndeliveredMessagesRequest, _context: Context
    ) -> admin_pb2.GetUndeliveredMessagesResponse:
        check_fields(request)
        await self._fresh(_LINEARIZABLE, 0)
        header = self._header()
        with self._node.views.open() as view:
            found = [
                each async for each in message_lookup.undelivered(view, request.user_id, self._next_slice)
            ]
        return admin_pb2.GetUndeliveredMessagesResponse(header=header, outcomes=found)

    async def GetQuotas(
        self, _request: admin_pb2.GetQuotasRequest, _context: Context
    ) -> admin_pb2.GetQuotasResponse:
        await self._node.fresh()
        state, level = self._node.state, self._node.feature_level
        response = admin_pb2.GetQuotasResponse(
            header=self._header(), quotas=quotas.in_effect(state, level), defaults=quotas.DEFAULTS
        )
        quota_updates.describe_history_policy(state, level, response)
        if self._node.feature_level >= features.JOB_QUEUES:
            response.backlog_jobs = quotas.backlog_jobs(state)
        if period_ms := quotas.absent_after_ms(state):
            response.absent_after.FromMilliseconds(period_ms)
        return response

    async def GetLifetimePolicy(
        self, _request: admin_pb2.GetLifetimePolicyRequest, _context: Context
    ) -> admin_pb2.GetLifetimePolicyResponse:
        await self._node.fresh()
        current = policy.of(self._node.state, self._node.feature_level)
        return admin_pb2.GetLifetimePolicyResponse(header=self._header(), policy=current)

    async def PreviewLifetimePolicy(
        self, request: admin_pb2.PreviewLifetimePolicyRequest, _context: Context
    ) -> admin_pb2.PreviewLifetimePolicyResponse:
        await self._fresh(_LINEARIZABLE, 0)
        header = self._header()
        with self._node.views.open() as view:
            page = await policy_preview.read_page(
                shards.served(view), request.page_token, self._node.time_ms(), self._next_slice
            )
        page.header.CopyFrom(header)
        return page

    async def CheckState(self, request: admin_pb2.CheckStateRequest, context: Context) -> None:
        findings_left = admin_requests.check_max_findings(request.max_findings)
        await self._node.fresh()
        header = self._header()
        with self._node.views.open() as view:
            async with aclosing(compare_cells(self._node.cells, request.compare_cells)) as comparison:
                check = StateCheck(view)
                said_s = time.monotonic()
                done = False
                while not done:
                    await self._next_slice()
                    has_more = check.step(SLICE_ROWS)
                    if not has_more and (found := await anext(comparison, None)) is not None:
                        check.findings.extend(found)
                        has_more = True
                    done = not has_more or len(check.findings) >= findings_left
                    now_s = time.monotonic()
                    if done or check.findings or now_s - said_s >= PROGRESS_S:
                        said_s = now_s
                        await send(context, _checked(check, findings_left, header=header, done=done))
                        findings_left -= len(check.findings)
                        check.findings.clear()

    async def ListAuditEntries(
        self, request: admin_pb2.ListAuditEntriesRequest, _context: Context
    ) -> admin_pb2.ListAuditEntriesResponse:
        page = Page(request, "ListAuditEntries")
        start, end = keys.AUDIT
        if page.after and (len(page.after) != len(keys.audit_key(0)) or not start < page.after < end):
            raise unknown_token()
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        rows = audit.rows_before(state, page.after or end, with_deletions=request.with_deletions)
        header = self._header()
        found, token = page.take(
            rows, header.revision, size_of=lambda row: len(row[1]), last_of=lambda row: row[0]
        )
        entries = [audit.decode(row) for _, row in found]
        return admin_pb2.ListAuditEntriesResponse(header=header, entries=entries, next_page_token=token)


def _checked(
    check: StateCheck, findings_left: int, *, header: common_pb2.ResponseHeader, done: bool
) -> admin_pb2.CheckStateResponse:
    total_rows = check.checked_rows
    if check.progress:
        total_rows = max(total_rows, round(check.checked_rows / check.progress))
    response = admin_pb2.CheckStateResponse(
        header=header, checked_rows=check.checked_rows, total_rows=total_rows, done=done
    )
    for law, subject, detail in check.findings[:findings_left]:
        response.findings.add(law=law, subject=subject, detail=detail)
    return response
