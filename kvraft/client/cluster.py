"""Node status and cluster membership."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING

from kvraft.client.alarms import Alarm
from kvraft.client.arguments import checked
from kvraft.client.cluster_results import (  # noqa: F401 - for old pickles
    AddMemberResult,
    AlarmKind,
    FinalizeUpgradeResult,
    LargestOwners,
    Load,
    LogHash,
    Member,
    OwnerSize,
    Role,
    UpdateMemberResult,
)
from kvraft.client.errors import KvraftError
from kvraft.client.header import Header
from kvraft.client.status_results import Status
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.server_stream import responses_of
from kvraft.v1 import cluster_pb2

if TYPE_CHECKING:
    from kvraft.client.backup_stream import BackupStream

_LIST_LARGEST_OWNERS = rpc(cluster_pb2.ListLargestOwnersResponse)
_SCAN_STATE = rpc(cluster_pb2.ScanStateResponse)
_COMPACT_STATE = rpc(cluster_pb2.CompactStateResponse)
_TRANSFER_LEADERSHIP = rpc(cluster_pb2.TransferLeadershipResponse)
_STATUS = rpc(cluster_pb2.StatusResponse)


def alarms_of(statuses: Iterable[Status]) -> list[Alarm]:
    """Returns the alarms that these nodes report, oldest first."""
    found: dict[tuple[AlarmKind, int], Alarm] = {}
    for status in statuses:
        for alarm in status.alarms:
            key = alarm.kind, alarm.member_id
            known = found.setdefault(key, alarm)
            told_by_itself = status.header.member_id == alarm.member_id
            found[key] = replace(alarm if told_by_itself else known, since=min(known.since, alarm.since))
    return sorted(found.values(), key=lambda alarm: (alarm.since, alarm.member_id, alarm.kind))


@checked
class Cluster:
    """`client.cluster`: status, membership and maintenance. Status calls need no leader. Membership changes
    run one at a time and return when committed."""

    __slots__ = ("_failover",)

    def __init__(self, failover: Failover) -> None:
        self._failover = failover

    async def status(self, endpoint: str | None = None, *, with_load: bool = False) -> Status:
        """Returns the status of the node at `endpoint` without retrying, or by default of any available node.
        `with_load` adds load statistics.

        Raises KvraftError, or ValueError if `endpoint` is not one of the client's endpoints.
        """
        request = cluster_pb2.StatusRequest(with_load=with_load)
        if endpoint is None:
            return Status.of(await self._failover.call(_STATUS, request))
        return Status.of(await self._failover.call_at(endpoint, _STATUS, request))

    async def status_of_all(self, *, with_load: bool = False) -> dict[str, Status | KvraftError]:
        """Queries all endpoints concurrently and returns a status or an error for each."""

        async def query(endpoint: str) -> Status | KvraftError:
            try:
                return await self.status(endpoint, with_load=with_load)
            except KvraftError as error:
                return error

        addresses = self._failover.addresses
        return dict(zip(addresses, await asyncio.gather(*map(query, addresses)), strict=True))

    async def hash_log(self, endpoint: str, first_index: int, last_index: int) -> LogHash:
        """Hashes a range of log entries on the node at `endpoint`. The node may shorten a large range.

        Raises KvraftError, or ValueError if `endpoint` is not one of the client's endpoints.
        """
        request = cluster_pb2.HashLogRequest(first_index=first_index, last_index=last_index)
        return LogHash.of(await self._failover.call_at(endpoint, rpc(cluster_pb2.HashLogResponse), request))

    async def largest_owners(
        self, *, limit: int = 10, on_progress: Callable[[float], None] | None = None
    ) -> LargestOwners:
        """Scans one node for the `limit` (1 to 1,000) users and groups with the most data. On a sharded
        cluster, this covers only that node's cell. `on_progress` receives the completed part, from 0 to 1.
        The client's timeout applies to each progress report. Raises KvraftError."""
        request = cluster_pb2.ListLargestOwnersRequest(limit=limit)
        last = cluster_pb2.ListLargestOwnersResponse()
        async with aclosing(responses_of(self._failover, _LIST_LARGEST_OWNERS, request)) as responses:
            async for last in responses:
                if on_progress is not None:
                    on_progress(last.progress)
        return LargestOwners.of(last)

    async def scan_state(self, *, on_progress: Callable[[float], None] | None = None) -> int:
        """Scans the state of one node for damage, and returns its number of rows. To choose the node, use a
        client with a single endpoint. `on_progress` receives the completed part, from 0 to 1. The client's
        timeout applies to each progress report.

        Raises Unavailable (DIVERGED) if the node is damaged, or another KvraftError.
        """
        last = cluster_pb2.ScanStateResponse()
        async with aclosing(
            responses_of(self._failover, _SCAN_STATE, cluster_pb2.ScanStateRequest())
        ) as responses:
            async for last in responses:
                if on_progress is not None:
                    on_progress(last.progress)
        return last.scanned_rows

    async def compact_state(self, endpoint: str) -> Header:
        """Starts compacting the state file of the node at `endpoint` to reclaim free space. The node keeps
        serving requests and reports progress in `Status.compacted_bytes`.

        Raises ResourceExhausted (NO_SPACE) if the disk cannot hold the compacted copy, another KvraftError,
        or ValueError if `endpoint` is not one of the client's endpoints.
        """
        request = cluster_pb2.CompactStateRequest()
        return Header.of((await self._failover.call_at(endpoint, _COMPACT_STATE, request)).header)

    async def alarms(self) -> list[Alarm]:
        """Returns the active alarms from all endpoints, oldest first.

        Only the leader detects some alarms, so configure every node as an endpoint. An alarm clears
        automatically when its cause is resolved. Raises KvraftError if no endpoint responds.
        """
        answers = (await self.status_of_all()).values()
        statuses = [answer for answer in answers if not isinstance(answer, KvraftError)]
        if not statuses:
            raise next(answer for answer in answers if isinstance(answer, KvraftError))
        return alarms_of(statuses)

    def backup(self, *, key: bytes | None = None, partial_id: int = 0) -> BackupStream:
        """Streams a backup file for `kvraft restore`, encrypted with `key` if one is given. See
        `BackupStream` for failure handling. Raises ValueError if the key is shorter than 32 bytes. A sharded
        cluster refuses it outside of `Cells.hold`, unless it is one cell's part of the partial backup
        `partial_id`: use `kvctl backup create`."""
        from kvraft.backup.frames import KEY_BYTES_MIN
        from kvraft.client.backup_stream import BackupStream

        if key is not None and len(key) < KEY_BYTES_MIN:
            raise ValueError(f"key has {len(key)} bytes: expected at least {KEY_BYTES_MIN} random bytes")
        return BackupStream(self._failover, key, partial_id)

    async def add_member(
        self,
        client_address: str,
        peer_address: str,
        *,
        labels: Mapping[str, str] | None = None,
        standby: bool = False,
    ) -> AddMemberResult:
        """Adds a member and returns the invitation with which to start it.

        The member becomes a voter once it has caught up; a standby must be promoted explicitly. Raises
        KvraftError.
        """
        request = cluster_pb2.AddMemberRequest(
            client_address=client_address, peer_address=peer_address, labels=labels, standby=standby
        )
        response = await self._failover.call(rpc(cluster_pb2.AddMemberResponse), request)
        return AddMemberResult.of(response)

    async def update_member(
        self,
        member_id: int,
        *,
        client_address: str = "",
        peer_address: str = "",
        labels: Mapping[str, str] | None = None,
    ) -> UpdateMemberResult:
        """Changes a member's addresses or labels. Omitted fields are unchanged. Raises KvraftError."""
        request = cluster_pb2.UpdateMemberRequest(
            member_id=member_id,
            client_address=client_address,
            peer_address=peer_address,
            labels=labels,
            set_labels=labels is not None,
        )
        response = await self._failover.call(rpc(cluster_pb2.UpdateMemberResponse), request)
        return UpdateMemberResult.of(response)

    async def promote_member(self, member_id: int) -> Header:
        """Promotes a learner to voter. Raises KvraftError."""
        request = cluster_pb2.PromoteMemberRequest(member_id=member_id)
        return Header.of((await self._failover.call(rpc(cluster_pb2.PromoteMemberResponse), request)).header)

    async def reseed_member(self, member_id: int) -> Header:
        """Allows a stopped member whose data is lost or corrupt to rejoin with an empty data directory.
        Raises KvraftError."""
        request = cluster_pb2.ReseedMemberRequest(member_id=member_id)
        return Header.of((await self._failover.call(rpc(cluster_pb2.ReseedMemberResponse), request)).header)

    async def remove_member(self, member_id: int) -> Header:
        """Permanently removes a member from the cluster. Raises KvraftError."""
        request = cluster_pb2.RemoveMemberRequest(member_id=member_id)
        return Header.of((await self._failover.call(rpc(cluster_pb2.RemoveMemberResponse), request)).header)

    async def transfer_leadership(self, member_id: int = 0) -> Header:
        """Transfers leadership to another voter, by default the most up-to-date one. The response's
        `leader_id` is the new leader. Raises KvraftError."""
        request = cluster_pb2.TransferLeadershipRequest(member_id=member_id)
        return Header.of((await self._failover.call(_TRANSFER_LEADERSHIP, request)).header)

    async def finalize_upgrade(self, *, dry_run: bool = False) -> FinalizeUpgradeResult:
        """Increases the cluster's feature level after all nodes are upgraded. This enables new features and
        prevents older versions from starting. `dry_run` reports the result without applying it.

        Raises RefusedError (MEMBER_TOO_OLD), which lists the outdated members, or another KvraftError.
        """
        request = cluster_pb2.FinalizeUpgradeRequest(dry_run=dry_run)
        response = await self._failover.call(rpc(cluster_pb2.FinalizeUpgradeResponse), request)
        return FinalizeUpgradeResult.of(response)
