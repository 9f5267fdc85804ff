"""What the nodes say about themselves, and who belongs to the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from enum import StrEnum
from typing import TYPE_CHECKING

from kvraft.client.arguments import checked
from kvraft.client.errors import KvraftError
from kvraft.client.results import Header
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.v1 import cluster_pb2

if TYPE_CHECKING:
    from kvraft.client.backup_stream import BackupStream

_STATUS = Method("/kvraft.v1.ClusterService/Status", cluster_pb2.StatusResponse.FromString)
_HASH_LOG = Method("/kvraft.v1.ClusterService/HashLog", cluster_pb2.HashLogResponse.FromString)
_COMPACT = Method("/kvraft.v1.ClusterService/CompactState", cluster_pb2.CompactStateResponse.FromString)
_ADD = Method("/kvraft.v1.ClusterService/AddMember", cluster_pb2.AddMemberResponse.FromString)
_UPDATE = Method("/kvraft.v1.ClusterService/UpdateMember", cluster_pb2.UpdateMemberResponse.FromString)
_PROMOTE = Method("/kvraft.v1.ClusterService/PromoteMember", cluster_pb2.PromoteMemberResponse.FromString)
_RESEED = Method("/kvraft.v1.ClusterService/ReseedMember", cluster_pb2.ReseedMemberResponse.FromString)
_REMOVE = Method("/kvraft.v1.ClusterService/RemoveMember", cluster_pb2.RemoveMemberResponse.FromString)
_TRANSFER = Method(
    "/kvraft.v1.ClusterService/TransferLeadership", cluster_pb2.TransferLeadershipResponse.FromString
)
_FINALIZE = Method(
    "/kvraft.v1.ClusterService/FinalizeUpgrade", cluster_pb2.FinalizeUpgradeResponse.FromString
)


class Role(StrEnum):
    """The role of a node (Raft paper, figure 4)."""

    UNKNOWN = "unknown"
    """A role this version of the library does not know."""
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


_ROLES = {
    cluster_pb2.ROLE_FOLLOWER: Role.FOLLOWER,
    cluster_pb2.ROLE_PRE_CANDIDATE: Role.PRE_CANDIDATE,
    cluster_pb2.ROLE_CANDIDATE: Role.CANDIDATE,
    cluster_pb2.ROLE_LEADER: Role.LEADER,
}


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster."""

    id: int
    client_address: str
    peer_address: str
    learner: bool
    """Whether it replicates without a vote."""
    match_index: int
    """On the leader: the last index known to be durable on this member."""
    active: bool
    """On the leader: whether it was heard of within an election timeout."""
    standby: bool = False
    """Of a learner: whether it stays one until it is promoted."""
    labels: Mapping[str, str] = field(default_factory=dict)
    incarnation: int = 0
    """Names the data directory that it has come with; 0: it was not heard yet."""
    version: str = ""
    """With which the leader has last heard it; empty: not yet."""
    feature_level_min: int = 0
    feature_level_max: int = 0
    """The feature levels that this version can do."""

    @classmethod
    def of(cls, message: cluster_pb2.Member) -> Member:
        return cls(
            message.id,
            message.client_address,
            message.peer_address,
            message.learner,
            message.match_index,
            message.active,
            message.standby,
            dict(message.labels),
            message.incarnation,
            message.version,
            message.feature_level_min,
            message.feature_level_max,
        )


@dataclass(frozen=True, slots=True)
class AddMemberResult:
    """A place in the cluster for a new node."""

    header: Header
    member: Member
    invitation: str
    """What the node is to be started with: `kvraft serve --join`. Good for one data directory."""
    serve_flags: tuple[str, ...] = ()
    """Further flags for `kvraft serve`: the TLS settings of the responding node, or `--insecure`."""


@dataclass(frozen=True, slots=True)
class UpdateMemberResult:
    """A member as it is now."""

    header: Header
    member: Member


@dataclass(frozen=True, slots=True)
class FinalizeUpgradeResult:
    """What became of the cluster's feature level, or would."""

    header: Header
    previous_level: int
    feature_level: int
    """Equal to the one before if there was nothing to raise."""


class AlarmKind(StrEnum):
    """What an alarm is about."""

    UNKNOWN = "unknown"
    """A kind this version of the library does not know; its message still says what to do."""
    NO_SPACE = "no-space"
    """The member has less free disk than its reserve, or more state than its quota: writes that grow the
    state are refused. Or its disk is full, and it takes no writes."""
    SPACE_LOW = "space-low"
    """It will soon have no space."""
    MEMBER_DOWN = "member-down"
    """It does not answer the leader."""
    NO_LEADER = "no-leader"
    """It knows no leader."""
    DIVERGED = "diverged"
    """The member's state differs from a majority's at the same index."""
    CLOCK_SKEW = "clock-skew"
    """The member's clock, or the cluster's time, is far from what most voters take for the time."""
    PEER_REFUSED = "peer-refused"
    """The member, or somebody in its name, sent what no correct node sends. It was refused."""
    CERTIFICATE_EXPIRING = "certificate-expiring"
    """A certificate is near the end of its lifetime."""
    TLS_MISCONFIGURED = "tls-misconfigured"
    """A certificate or its renewal fails validation, or clients and peers share a CA."""


_ALARM_KINDS = {
    cluster_pb2.ALARM_KIND_NO_SPACE: AlarmKind.NO_SPACE,
    cluster_pb2.ALARM_KIND_SPACE_LOW: AlarmKind.SPACE_LOW,
    cluster_pb2.ALARM_KIND_MEMBER_DOWN: AlarmKind.MEMBER_DOWN,
    cluster_pb2.ALARM_KIND_NO_LEADER: AlarmKind.NO_LEADER,
    cluster_pb2.ALARM_KIND_DIVERGED: AlarmKind.DIVERGED,
    cluster_pb2.ALARM_KIND_PEER_REFUSED: AlarmKind.PEER_REFUSED,
    cluster_pb2.ALARM_KIND_CLOCK_SKEW: AlarmKind.CLOCK_SKEW,
    cluster_pb2.ALARM_KIND_CERTIFICATE_EXPIRING: AlarmKind.CERTIFICATE_EXPIRING,
    cluster_pb2.ALARM_KIND_TLS_MISCONFIGURED: AlarmKind.TLS_MISCONFIGURED,
}


@dataclass(frozen=True, slots=True)
class Alarm:
    """A condition that stays until it is mended."""

    kind: AlarmKind
    member_id: int
    message: str
    """For people: what happened and what to do."""
    since: datetime = datetime(1970, 1, 1, tzinfo=UTC)
    """When the node that tells it noticed, by its clock."""

    @classmethod
    def of(cls, message: cluster_pb2.Alarm) -> Alarm:
        return cls(
            _ALARM_KINDS.get(message.kind, AlarmKind.UNKNOWN),
            message.member_id,
            message.message,
            message.since.ToDatetime(UTC),
        )


@dataclass(frozen=True, slots=True)
class Load:
    """What a node has done since it started."""

    operations: int
    """What clients have asked it for."""
    calls_open: int
    """Calls under way, streams among them."""
    command_counts: tuple[int, ...]
    """How many commands took at most as long as the same place of `command_seconds_max` says until they were
    applied; the last count is of those that took longer."""
    command_seconds_max: tuple[float, ...]
    receivers: int
    """Devices to which it delivers; only the leader does."""
    watches: int

    @classmethod
    def of(cls, message: cluster_pb2.Load) -> Load:
        return cls(
            message.operations,
            message.calls_open,
            tuple(message.command_counts),
            tuple(message.command_seconds_max),
            message.receivers,
            message.watches,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """What a node knows about itself and its cluster."""

    header: Header
    version: str
    cluster_name: str
    role: Role
    commit_index: int
    applied_index: int
    first_log_index: int
    last_log_index: int
    state_digest: int
    """Of the whole state at `applied_index`; equal on every node at equal indexes."""
    flushed_index: int
    """The log index up to which the state is durable in LMDB."""
    state_bytes: int
    """What the rows take in LMDB's file: this is what `state_quota_bytes` limits."""
    state_file_bytes: int = 0
    """Of that file, which never becomes smaller by itself; what is free in it is used again."""
    history_bytes: int = 0
    memory_table_bytes: int
    log_bytes: int
    uptime_ms: int
    members: tuple[Member, ...]
    alarms: tuple[Alarm, ...]
    feature_level: int = 0
    """Of the cluster: what every member can do, and clients may ask for."""
    feature_level_min: int = 0
    feature_level_max: int = 0
    """The feature levels that the version of this node can do."""
    compacted_bytes: int | None = None
    """While the state is being copied into a smaller file: how much is there already."""
    load: Load | None = None
    """If it was asked for."""

    @classmethod
    def of(cls, message: cluster_pb2.StatusResponse) -> Status:
        return cls(
            header=Header.of(message.header),
            version=message.version,
            cluster_name=message.cluster_name,
            role=_ROLES.get(message.role, Role.UNKNOWN),
            commit_index=message.commit_index,
            applied_index=message.applied_index,
            first_log_index=message.first_log_index,
            last_log_index=message.last_log_index,
            state_digest=message.state_digest,
            flushed_index=message.flushed_index,
            state_bytes=message.state_bytes,
            state_file_bytes=message.state_file_bytes,
            history_bytes=message.history_bytes,
            memory_table_bytes=message.memory_table_bytes,
            log_bytes=message.log_bytes,
            uptime_ms=message.uptime_ms,
            members=tuple(map(Member.of, message.members)),
            alarms=tuple(map(Alarm.of, message.alarms)),
            feature_level=message.feature_level,
            feature_level_min=message.feature_level_min,
            feature_level_max=message.feature_level_max,
            compacted_bytes=message.compacted_bytes if message.HasField("compacted_bytes") else None,
            load=Load.of(message.load) if message.HasField("load") else None,
        )


def alarms_of(statuses: Iterable[Status]) -> list[Alarm]:
    """Returns what is wrong with the cluster, the oldest first, as these nodes together know it."""
    found: dict[tuple[AlarmKind, int], Alarm] = {}
    for status in statuses:
        for alarm in status.alarms:
            key = alarm.kind, alarm.member_id
            known = found.setdefault(key, alarm)
            told_by_itself = status.header.member_id == alarm.member_id
            found[key] = replace(alarm if told_by_itself else known, since=min(known.since, alarm.since))
    return sorted(found.values(), key=lambda alarm: (alarm.since, alarm.member_id, alarm.kind))


@dataclass(frozen=True, slots=True)
class LogHash:
    """What a node says of committed entries of its log: equal entries have equal hashes on every node."""

    header: Header
    first_index: int
    """Of the entries that were hashed: later than was asked for if the log begins there."""
    last_index: int
    """Earlier than was asked for if they are many bytes, or not applied yet. Before `first_index`: none
    was."""
    log_hash: int
    state_digest: int | None
    """Of the state when `last_index` had been applied; None: the node does not remember it."""

    @classmethod
    def of(cls, message: cluster_pb2.HashLogResponse) -> LogHash:
        return cls(
            Header.of(message.header),
            message.first_index,
            message.last_index,
            message.log_hash,
            message.state_digest if message.HasField("state_digest") else None,
        )


@checked
class Cluster:
    """`client.cluster`. The status comes whether or not there is a leader; members change one at a time, and
    each change is answered when it is committed."""

    __slots__ = ("_failover",)

    def __init__(self, failover: Failover) -> None:
        self._failover = failover

    async def status(self, endpoint: str | None = None, *, with_load: bool = False) -> Status:
        """Returns the state of the node at `endpoint`, asked once; `None`: of one that answers. `with_load`:
        and what it does.

        Raises KvraftError, and ValueError if the client has no such endpoint.
        """
        request = cluster_pb2.StatusRequest(with_load=with_load)
        if endpoint is None:
            return Status.of(await self._failover.call(_STATUS, request))
        return Status.of(await self._failover.call_at(endpoint, _STATUS, request))

    async def status_of_all(self, *, with_load: bool = False) -> dict[str, Status | KvraftError]:
        """Asks every endpoint at the same time; for one that does not answer, why."""

        async def ask(endpoint: str) -> Status | KvraftError:
            try:
                return await self.status(endpoint, with_load=with_load)
            except KvraftError as error:
                return error

        addresses = self._failover.addresses
        return dict(zip(addresses, await asyncio.gather(*map(ask, addresses)), strict=True))

    async def hash_log(self, endpoint: str, first_index: int, last_index: int) -> LogHash:
        """Returns the hash of these entries in the log of the node at `endpoint`, or of as many as it hashes
        at once.

        Raises KvraftError, and ValueError if the client has no such endpoint.
        """
        request = cluster_pb2.HashLogRequest(first_index=first_index, last_index=last_index)
        return LogHash.of(await self._failover.call_at(endpoint, _HASH_LOG, request))

    async def compact_state(self, endpoint: str) -> Header:
        """Has the node at `endpoint` begin to copy its state into a smaller file, without what deleted rows
        have left free. It serves meanwhile; `Status.compacted_bytes` tells how far it is.

        Raises ResourceExhausted (NO_SPACE) if the copy has no room there, KvraftError, and ValueError if the
        client has no such endpoint.
        """
        request = cluster_pb2.CompactStateRequest()
        return Header.of((await self._failover.call_at(endpoint, _COMPACT, request)).header)

    async def alarms(self) -> list[Alarm]:
        """Returns what is wrong with the cluster now, the oldest first, as all endpoints together know it.

        Some things only the leader sees: give the client the endpoints of all nodes. An alarm ends by itself
        when its cause does. Raises KvraftError if no endpoint answers."""
        answers = (await self.status_of_all()).values()
        statuses = [answer for answer in answers if not isinstance(answer, KvraftError)]
        if not statuses:
            raise next(answer for answer in answers if isinstance(answer, KvraftError))
        return alarms_of(statuses)

    def backup(self, *, key: bytes | None = None) -> BackupStream:
        """Reads the whole state at one revision, to be iterated over as the bytes of a file that `kvraft
        restore` takes; encrypted with `key`, if there is one. `BackupStream` says what happens when the node
        fails on the way. Raises ValueError for a key of less than 32 bytes."""
        from kvraft.backup.frames import KEY_BYTES_MIN
        from kvraft.client.backup_stream import BackupStream

        if key is not None and len(key) < KEY_BYTES_MIN:
            raise ValueError(f"key has {len(key)} bytes: expected at least {KEY_BYTES_MIN} random bytes")
        return BackupStream(self._failover, key)

    async def add_member(
        self,
        client_address: str,
        peer_address: str,
        *,
        labels: Mapping[str, str] | None = None,
        standby: bool = False,
    ) -> AddMemberResult:
        """Gives a new node a place in the cluster, and tells what it is to be started with.

        It is sent everything, and votes as soon as it keeps up; a standby only when it is promoted. Raises
        KvraftError."""
        request = cluster_pb2.AddMemberRequest(
            client_address=client_address, peer_address=peer_address, labels=labels, standby=standby
        )
        response = await self._failover.call(_ADD, request)
        member = Member.of(response.member)
        return AddMemberResult(
            Header.of(response.header), member, response.invitation, tuple(response.serve_flags)
        )

    async def update_member(
        self,
        member_id: int,
        *,
        client_address: str = "",
        peer_address: str = "",
        labels: Mapping[str, str] | None = None,
    ) -> UpdateMemberResult:
        """Says where a member is reached, and how it is labelled; what is not given stays. Raises
        KvraftError."""
        request = cluster_pb2.UpdateMemberRequest(
            member_id=member_id,
            client_address=client_address,
            peer_address=peer_address,
            labels=labels,
            set_labels=labels is not None,
        )
        response = await self._failover.call(_UPDATE, request)
        return UpdateMemberResult(Header.of(response.header), Member.of(response.member))

    async def promote_member(self, member_id: int) -> Header:
        """Lets a learner vote. Raises KvraftError."""
        request = cluster_pb2.PromoteMemberRequest(member_id=member_id)
        return Header.of((await self._failover.call(_PROMOTE, request)).header)

    async def reseed_member(self, member_id: int) -> Header:
        """Lets a member that is stopped, and whose data is lost or wrong, come back with an empty data
        directory. Raises KvraftError."""
        request = cluster_pb2.ReseedMemberRequest(member_id=member_id)
        return Header.of((await self._failover.call(_RESEED, request)).header)

    async def remove_member(self, member_id: int) -> Header:
        """Takes a node out of the cluster for ever. Raises KvraftError."""
        request = cluster_pb2.RemoveMemberRequest(member_id=member_id)
        return Header.of((await self._failover.call(_REMOVE, request)).header)

    async def transfer_leadership(self, member_id: int = 0) -> Header:
        """Has another voter lead, the one that lacks least if none is named; `leader_id` of the answer does.
        Raises KvraftError."""
        request = cluster_pb2.TransferLeadershipRequest(member_id=member_id)
        return Header.of((await self._failover.call(_TRANSFER, request)).header)

    async def finalize_upgrade(self, *, dry_run: bool = False) -> FinalizeUpgradeResult:
        """Raises the cluster's feature level once every node runs the new version, so that what it brings may
        be used; older versions do not start any more. `dry_run` only tells what would come of it.

        Raises RefusedError (MEMBER_TOO_OLD), which names the members that run an older version, and
        KvraftError."""
        request = cluster_pb2.FinalizeUpgradeRequest(dry_run=dry_run)
        response = await self._failover.call(_FINALIZE, request)
        return FinalizeUpgradeResult(
            Header.of(response.header), response.previous_level, response.feature_level
        )
