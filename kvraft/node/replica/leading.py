"""The leader's handling of requests from its own clients and from followers, and their forwarding.

Commands that wait together become one log entry, up to its size limit. Each request to Raft has a ticket,
which matches Raft's response to the requester.
"""

from __future__ import annotations

from collections import deque
from typing import Protocol

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.machine import BATCH_VERSION
from kvraft.node.core import Core
from kvraft.node.disk.write_admission import WriteAdmission
from kvraft.node.membership.changes import Members
from kvraft.node.ports import Peers
from kvraft.node.protocols.forwarding import (
    Changed,
    ForwardAnswer,
    ForwardedChange,
    ForwardedGroup,
    ForwardedRead,
    ForwardRequest,
    GroupRefused,
    ReadIndexAnswer,
    ReadRefused,
)
from kvraft.node.reads.pending_reads import Reads
from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.node.writes.proposals import PendingGroup, Proposals
from kvraft.raft.events import CommitWanted, Propose, RequestRead
from kvraft.raft.ready import Ready, Refusal
from kvraft.raft.types import NodeId


class LeadingReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    proposals: Proposals
    reads: Reads
    members: Members
    growth: WriteAdmission
    entry_traces: EntryTraces


class Leading:
    """The requests that one replica has queued for Raft or passed to it."""

    def __init__(self, replica: LeadingReplica, peers: Peers) -> None:
        self._replica = replica
        self._peers = peers
        self._forwarded: deque[tuple[NodeId, ForwardRequest]] = deque()
        self._tickets = 0
        self._proposed_groups: dict[int, list[tuple[NodeId, int]]] = {}
        """By ticket: the origin node and ID of each group in the entry."""
        self._traces: dict[int, tuple[str, ...]] = {}
        """By ticket: the trace parents of the entry, if it is traced."""
        self._pending_reads: dict[int, tuple[NodeId, int]] = {}
        """By ticket: the origin node and its read ID."""

    def accept(self, follower: NodeId, request: ForwardRequest) -> None:
        """Queues a follower's request for the next turn."""
        self._forwarded.append((follower, request))

    def has_requests(self, now_ms: int) -> bool:
        """Returns whether there is anything to propose or forward, including a probe for a lost group."""
        replica = self._replica
        return (
            bool(self._forwarded)
            or replica.proposals.has_waiting
            or replica.reads.has_new
            or (not replica.leads and replica.proposals.suspects_loss(replica.raft.term, now_ms))
        )

    # --- requests to Raft ---------------------------------------------------------------------

    def new_ticket(self) -> int:
        """Returns a new ID for a request to Raft."""
        self._tickets += 1
        return self._tickets

    def propose(self, now_ms: int, stamp_ms: int, correction: command_pb2.ClockCorrection | None) -> None:
        """Proposes all waiting commands in as few entries as the size limit allows, and starts the forwarded
        reads and membership changes."""
        replica = self._replica
        if not self._forwarded and not replica.proposals.has_waiting:
            return
        batch = _Batch(stamp_ms)
        if correction is not None:
            batch.message.correction.CopyFrom(correction)
        full_voter = replica.growth.full_voter()
        while self._forwarded:
            follower, request = self._forwarded.popleft()
            if isinstance(request, ForwardedRead):
                self._request_read_index(follower, request.read_id, now_ms)
            elif isinstance(request, ForwardedChange):
                replica.members.accept(follower, request)
            elif request.term != replica.raft.term:
                # The follower takes an entry of a later term as proof that this group is never applied.
                self._refuse(follower, request, Reason.NO_LEADER)
            elif request.grows_state and full_voter is not None:
                self._refuse(follower, request, Reason.NO_SPACE, full_voter)
            else:
                batch = self._add_to(batch, follower, request, now_ms)
        while replica.proposals.has_waiting:
            group = replica.proposals.take_group(replica.raft.term, now_ms)
            if group.grows_state and full_voter is not None:
                replica.proposals.refused(group.group_id, Reason.NO_SPACE, full_voter)
            else:
                batch = self._add_to(batch, replica.node_id, group, now_ms)
        self._propose_batch(batch, now_ms)

    def _add_to(
        self, batch: _Batch, origin: NodeId, group: ForwardedGroup | PendingGroup, now_ms: int
    ) -> _Batch:
        """Adds a group to the batch. If it does not fit, proposes the batch and returns a new one. A group is
        never split, because its origin expects all of its results together."""
        commands = group.commands
        size_bytes = sum(map(len, commands))
        if batch.groups and batch.size_bytes + size_bytes > self._replica.settings.batch_bytes_max:
            self._propose_batch(batch, now_ms)
            batch = _Batch(batch.message.time_ms)
        batch.add(origin, group.group_id, commands, size_bytes)
        batch.traces += group.traces
        return batch

    def _propose_batch(self, batch: _Batch, now_ms: int) -> None:
        if batch.groups:
            ticket = self.new_ticket()
            self._proposed_groups[ticket] = batch.groups
            if batch.traces:
                self._traces[ticket] = batch.traces
            proposal = Propose(ticket=ticket, data=batch.message.SerializeToString())
            self._replica.raft.step(proposal, now_ms)
            for origin, _ in batch.groups:
                if origin != self._replica.node_id:
                    # The origin responds to its clients when it applies the entry, so it needs the commit at
                    # once.
                    self._replica.raft.step(CommitWanted(peer=origin), now_ms)

    def request_local_reads(self, now_ms: int) -> None:
        """Requests one read index for all new linearizable reads of this node's clients."""
        reads = self._replica.reads
        if reads.has_new:
            self._request_read_index(self._replica.node_id, reads.begin_request(now_ms), now_ms)

    def request_forwarded_reads(self, now_ms: int) -> None:
        """Starts the forwarded reads, and leaves the other forwarded requests queued."""
        queued, self._forwarded = self._forwarded, deque()
        for follower, request in queued:
            if isinstance(request, ForwardedRead):
                self._request_read_index(follower, request.read_id, now_ms)
            else:
                self._forwarded.append((follower, request))

    def _request_read_index(self, origin: NodeId, read_id: int, now_ms: int) -> None:
        raft = self._replica.raft
        ticket = self.new_ticket()
        self._pending_reads[ticket] = (origin, read_id)
        raft.step(RequestRead(ticket=ticket), now_ms)
        if origin != self._replica.node_id:
            # The follower must apply the read index first, and should not wait for a heartbeat to learn the
            # commit.
            raft.step(CommitWanted(peer=origin), now_ms)

    def forward_requests(self, leader: NodeId, now_ms: int) -> None:
        """Forwards the requests of this node's clients to the leader. Those that cannot be sent wait
        again."""
        replica = self._replica
        term = replica.raft.term
        while replica.proposals.must_forward(term, now_ms):
            group = replica.proposals.take_group(term, now_ms)
            request = ForwardedGroup(
                group_id=group.group_id,
                term=group.term,
                grows_state=group.grows_state,
                commands=group.commands,
                traces=group.traces,
            )
            if not self._peers.forward(leader, request):
                replica.proposals.put_back(group.group_id)
                break
        if replica.reads.has_new:
            read_id = replica.reads.begin_request(now_ms)
            if not self._peers.forward(leader, ForwardedRead(read_id=read_id)):
                replica.reads.refused(read_id)

    def receive_answer(self, answer: ForwardAnswer) -> None:
        """Handles the leader's response to a forwarded request."""
        replica = self._replica
        match answer:
            case GroupRefused():
                replica.proposals.refused(answer.group_id, answer.reason, answer.full_voter)
            case ReadIndexAnswer(read_id=read_id, index=index):
                replica.reads.answered(read_id, index)
            case ReadRefused(read_id=read_id):
                replica.reads.refused(read_id)
            case Changed():
                replica.members.answered(answer)

    # --- Raft's responses ---------------------------------------------------------------------

    def trace_proposals(self, ready: Ready) -> None:
        """Associates the traces with their new entries. Must run before the entries are sent, which carry
        them."""
        if self._traces:
            for proposed in ready.proposed:
                self._replica.entry_traces.follow(proposed.index, self._traces.pop(proposed.ticket, ()))
            for refused in ready.refused:
                self._traces.pop(refused.ticket, None)

    def report_proposals(self, ready: Ready) -> None:
        """Notifies the origins of the groups that Raft refused. Accepted ones need no response, because each
        origin finds its group in the log. Unknown tickets belong to membership changes."""
        replica = self._replica
        for proposed in ready.proposed:
            self._proposed_groups.pop(proposed.ticket, None)
        for refused in ready.refused:
            reason = Reason.OVERLOADED if refused.reason is Refusal.OVERLOADED else Reason.NO_LEADER
            for origin, group_id in self._proposed_groups.pop(refused.ticket, ()):
                if origin == replica.node_id:
                    replica.proposals.refused(group_id, reason)
                else:
                    self._peers.answer(origin, GroupRefused(group_id=group_id, reason=reason))

    def report_reads(self, ready: Ready) -> None:
        """Gives waiting reads their read index, or makes them retry."""
        replica = self._replica
        for confirmed in ready.confirmed_reads:
            origin, read_id = self._pending_reads.pop(confirmed.ticket)
            if origin == replica.node_id:
                replica.reads.answered(read_id, confirmed.index)
            else:
                self._peers.answer(origin, ReadIndexAnswer(read_id=read_id, index=confirmed.index))
        for ticket in ready.failed_reads:
            origin, read_id = self._pending_reads.pop(ticket)
            if origin == replica.node_id:
                replica.reads.refused(read_id)
            else:
                self._peers.answer(origin, ReadRefused(read_id=read_id))

    def refuse_forwarded(self, reason: Reason = Reason.NO_LEADER) -> None:
        """Rejects all forwarded requests, because this node does not lead or cannot write."""
        while self._forwarded:
            follower, request = self._forwarded.popleft()
            self._refuse(follower, request, reason)

    def _refuse(
        self, follower: NodeId, request: ForwardRequest, reason: Reason, full_voter: NodeId | None = None
    ) -> None:
        match request:
            case ForwardedGroup(group_id=group_id):
                self._peers.answer(
                    follower, GroupRefused(group_id=group_id, reason=reason, full_voter=full_voter)
                )
            case ForwardedRead(read_id=read_id):
                self._peers.answer(follower, ReadRefused(read_id=read_id))
            case ForwardedChange():
                # It responds itself, with NO_LEADER unless this node leads.
                self._replica.members.accept(follower, request)


class _Batch:
    """A `CommandBatch` under construction: the data of one log entry."""

    __slots__ = ("groups", "message", "size_bytes", "traces")

    def __init__(self, time_ms: int) -> None:
        self.message = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=time_ms)
        self.groups: list[tuple[NodeId, int]] = []
        self.traces: tuple[str, ...] = ()
        self.size_bytes = 0

    def add(self, origin: NodeId, group_id: int, commands: tuple[bytes, ...], size_bytes: int) -> None:
        """Appends a group of commands that came from one node."""
        self.message.groups.add(origin_id=origin, group_id=group_id, commands=commands)
        self.groups.append((origin, group_id))
        self.size_bytes += size_bytes
