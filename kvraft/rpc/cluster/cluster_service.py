"""ClusterService: a node's local status, and cluster membership."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Sequence

from kvraft.api.errors import RequestError
from kvraft.api.invitation import Invitation
from kvraft.api.limits import PAGE_SIZE_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.users.auth import rbac
from kvraft.node.membership.changes import invited
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.replica.status import member_of
from kvraft.node.scans import Scan
from kvraft.node.serving import Serving
from kvraft.raft.configuration import NodeId
from kvraft.raft.types import Index
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.sending import send
from kvraft.rpc.auth import open_nodes
from kvraft.rpc.cells import upgrades
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.cluster.backups import parts_of
from kvraft.rpc.cluster.log_hash import hash_log
from kvraft.rpc.cluster.member_requests import check_add, check_member_id, check_update
from kvraft.rpc.cluster.usage import largest_owners
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.meters import Meters
from kvraft.rpc.core.rules import check_most
from kvraft.storage.interfaces import LogStorage
from kvraft.v1 import backup_pb2, cluster_pb2, common_pb2
from kvraft.version import __version__

TRANSFER_S = 5.0
"""The timeout of a leadership transfer."""
TRANSFER_RETRY_S = 1.5
"""The least time between attempts, and after the last one."""
TRANSFER_RETRY_TIMEOUTS = 2.5
"""The election timeouts between attempts. Each blocks writes for one, and then Raft abandons it."""
TRANSFER_POLL_S = 0.05
LARGEST_OWNERS_DEFAULT = 10
PROGRESS_S = 0.5


class ClusterServicer:
    """Reports one node's status, and forwards requests to change the cluster."""

    def __init__(
        self,
        node: Serving,
        headers: ResponseHeaders,
        log: LogStorage,
        *,
        address_book: AddressBook,
        cell: int = 0,
        serve_flags: Sequence[str] = (),
        open_proxies: open_nodes.OpenProxies | None = None,
        transport: str = "",
        is_compiled: bool = False,
    ) -> None:
        self._node = node
        self._headers = headers
        self._log = log
        self._cell = cell
        self._serve_flags = serve_flags
        self._open_proxies = open_proxies
        self._transport = transport
        self._is_compiled = is_compiled
        self._address_book = address_book
        self._started_s = time.monotonic()

    async def Status(
        self, request: cluster_pb2.StatusRequest, context: Context
    ) -> cluster_pb2.StatusResponse:
        """Returns this node's own view, without contacting another, so it works after quorum loss."""
        if self._open_proxies is not None:
            self._open_proxies.note(context)
        response = self._node.status()
        if request.with_load:
            response.load.CopyFrom(_load(self._node, CALL.get().meters))
        response.header.CopyFrom(self._headers.at(self._node.revision))
        response.version = __version__
        response.auth_enabled = rbac.is_enabled(self._node.state)
        response.transport, response.compiled = self._transport, self._is_compiled
        response.cluster_name = self._log.identity.cluster_name
        response.log_bytes = self._log.size_bytes
        response.uptime_ms = int(1000 * (time.monotonic() - self._started_s))
        for member in response.members:
            moved = self._address_book.moved.get(member.id)
            if moved is not None:
                member.client_address, member.peer_address = moved.client_address, moved.peer_address
        return response

    async def HashLog(
        self, request: cluster_pb2.HashLogRequest, _context: Context
    ) -> cluster_pb2.HashLogResponse:
        """Hashes the part of a range of entries that this node has applied and not compacted."""
        status = self._node.status()
        first = Index(max(request.first_index, status.first_log_index, 1))
        last, log_hash = await hash_log(
            self._log, first, Index(min(request.last_index, status.applied_index))
        )
        return cluster_pb2.HashLogResponse(
            header=self._header(),
            first_index=first,
            last_index=last,
            log_hash=log_hash,
            state_digest=self._node.digest_at(last),
        )

    async def Backup(self, request: backup_pb2.BackupRequest, context: Context) -> None:
        async with contextlib.aclosing(parts_of(self._node, self._log.identity, request.partial_id)) as parts:
            async for part in parts:
                await send(context, part)

    async def ListLargestOwners(
        self, request: cluster_pb2.ListLargestOwnersRequest, context: Context
    ) -> None:
        check_most("limit", request.limit, PAGE_SIZE_MAX)
        await self._node.fresh()
        scan = largest_owners(self._node.views, request.limit or LARGEST_OWNERS_DEFAULT)
        async with contextlib.aclosing(scan) as responses:
            async for response in responses:
                response.header.CopyFrom(self._header())
                await send(context, response)

    async def ScanState(self, _request: cluster_pb2.ScanStateRequest, context: Context) -> None:
        scan, total_bytes = Scan(), sum(self._node.status().bytes_by_kind.values())
        running = asyncio.create_task(self._node.scans.run(scan))
        try:
            response = cluster_pb2.ScanStateResponse(header=self._header())
            while not response.done:
                await send(context, response)
                await asyncio.wait((running,), timeout=PROGRESS_S)
                response.done, response.scanned_rows = running.done(), scan.rows
                response.progress = min(1, scan.size_bytes / (total_bytes or math.inf))
            await running
            response.progress = 1
            await send(context, response)
        finally:
            running.cancel()

    async def CompactState(
        self, _request: cluster_pb2.CompactStateRequest, _context: Context
    ) -> cluster_pb2.CompactStateResponse:
        self._node.compact_state()
        return cluster_pb2.CompactStateResponse(header=self._header())

    async def AddMember(
        self, request: cluster_pb2.AddMemberRequest, _context: Context
    ) -> cluster_pb2.AddMemberResponse:
        check_add(request)
        member = invited(request, await self._node.change_members(request))
        if member is None:  # it was removed again, or was started already
            raise RequestError.of(Reason.NODE_NOT_FOUND)
        own = self._log.identity
        invitation = Invitation(
            cluster_id=own.cluster_id,
            cluster_name=own.cluster_name,
            cell=self._cell,
            node_id=member.node_id,
            client_address=member.client_address,
            peer_address=member.peer_address,
        )
        return cluster_pb2.AddMemberResponse(
            header=self._header(),
            member=member_of(member),
            invitation=invitation.encode(),
            serve_flags=self._serve_flags,
        )

    async def UpdateMember(
        self, request: cluster_pb2.UpdateMemberRequest, _context: Context
    ) -> cluster_pb2.UpdateMemberResponse:
        check_update(request)
        member = (await self._node.change_members(request)).member(NodeId(request.member_id))
        if member is None:
            raise RequestError.of(Reason.NODE_NOT_FOUND)
        return cluster_pb2.UpdateMemberResponse(header=self._header(), member=member_of(member))

    async def PromoteMember(
        self, request: cluster_pb2.PromoteMemberRequest, _context: Context
    ) -> cluster_pb2.PromoteMemberResponse:
        check_member_id(request.member_id)
        await self._node.change_members(request)
        return cluster_pb2.PromoteMemberResponse(header=self._header())

    async def ReseedMember(
        self, request: cluster_pb2.ReseedMemberRequest, _context: Context
    ) -> cluster_pb2.ReseedMemberResponse:
        check_member_id(request.member_id)
        await self._node.change_members(request)
        return cluster_pb2.ReseedMemberResponse(header=self._header())

    async def RemoveMember(
        self, request: cluster_pb2.RemoveMemberRequest, _context: Context
    ) -> cluster_pb2.RemoveMemberResponse:
        check_member_id(request.member_id)
        await self._node.change_members(request)
        return cluster_pb2.RemoveMemberResponse(header=self._header())

    async def TransferLeadership(
        self, request: cluster_pb2.TransferLeadershipRequest, _context: Context
    ) -> cluster_pb2.TransferLeadershipResponse:
        before = self._node.leader_id
        members = await self._node.change_members(request)
        target = NodeId(request.member_id)
        if target and target not in members.voters:
            raise RequestError.of(Reason.NODE_NOT_FOUND, f"node {target} is not a voting member")
        try:
            await self._finish_transfer(request, before)
        except RequestError as error:
            raise error.in_doubt() from None  # another node may have won, or the target still may
        return cluster_pb2.TransferLeadershipResponse(header=self._header())

    async def _finish_transfer(
        self, request: cluster_pb2.TransferLeadershipRequest, before: NodeId | None
    ) -> None:
        """Waits for the new leader, and repeats the transfer if necessary."""
        target = request.member_id
        interval_s = max(TRANSFER_RETRY_S, TRANSFER_RETRY_TIMEOUTS * self._node.election_timeout_s)
        deadline_s = time.monotonic() + TRANSFER_S + self._node.slack_s
        retry_s = time.monotonic() + interval_s + self._node.slack_s
        while True:
            leader_id, now_s = self._node.leader_id, time.monotonic()
            is_new = leader_id not in (None, before)
            if leader_id == target or (is_new and not target):
                return
            if now_s > deadline_s:
                raise RequestError.of(Reason.NODE_BEHIND, "the new leader did not take over in time")
            # A transfer is an election, which another node can win. A slow target can also miss it. Without a
            # target, a retry could move leadership a second time.
            is_missed = target and leader_id == before and retry_s < now_s < deadline_s - TRANSFER_RETRY_S
            if is_new or is_missed:
                before, retry_s = leader_id, now_s + interval_s + self._node.slack_s
                await self._node.change_members(request)
            await asyncio.sleep(TRANSFER_POLL_S)

    async def FinalizeUpgrade(
        self, request: cluster_pb2.FinalizeUpgradeRequest, _context: Context
    ) -> cluster_pb2.FinalizeUpgradeResponse:
        """Raises the feature level, in a sharded cluster cell by cell from cell 0. A failure after the first
        cell has an unknown outcome; the call can be repeated."""
        cells = self._node.cells
        current, level = await upgrades.settled_plan(
            self._node, is_cluster_wide=not is_tunneled(), is_dry_run=request.dry_run
        )
        if not is_tunneled() and min(current.values()) < level:
            await open_nodes.check_finalization(self._node, self._open_proxies)
        behind = [] if request.dry_run else [cell_id for cell_id, each in current.items() if each < level]
        for raised, cell_id in enumerate(behind):
            try:
                if cell_id == cells.cell_id:
                    await self._node.change_members(request)
                else:
                    await upgrades.finalize_in(cells, Proxy(self._node, self._headers), cell_id)
            except RequestError as error:
                raise (error.in_doubt() if raised else error) from None
        with contextlib.suppress(RequestError):
            await self._node.fresh()  # applies the new level, which the caller's next request may need
        return cluster_pb2.FinalizeUpgradeResponse(
            header=self._header(), previous_level=min(current.values()), feature_level=level
        )

    def _header(self) -> common_pb2.ResponseHeader:
        return self._headers.at(self._node.revision)


def _load(node: Serving, meters: Meters) -> cluster_pb2.Load:
    return cluster_pb2.Load(
        operations=meters.operations.total(),
        calls_open=sum(meter.in_flight for meter in meters.calls.values()),
        command_counts=node.command_seconds.counts,
        command_seconds_max=node.command_seconds.bounds,
        receivers=node.deliveries.limit.taken,
        watches=node.watches.limit.taken,
    )
