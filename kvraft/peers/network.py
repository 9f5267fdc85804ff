"""This node's side of every connection to its peers: implements `kvraft.node.ports.Peers`.

A leader keeps an AppendEntries stream open to each peer; everybody else keeps a Forward stream open
to the leader it knows. Votes are unary calls. Snapshots travel on a connection of their own.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import grpc
import grpc.aio
import structlog

from kvraft.internal.v1 import raft_pb2, raft_pb2_grpc
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.node import Node
from kvraft.node.protocols.divergence import DigestMessage
from kvraft.node.protocols.forwarding import ForwardAnswer, ForwardRequest
from kvraft.peers import append_frames, convert, snapshots
from kvraft.peers.channels import APPEND_ENTRIES_PATH, channel
from kvraft.peers.streams import REMOVED, InboundStreams, OutboundStream
from kvraft.peers.tls_mismatch import TlsMismatch
from kvraft.process.tasks import cancel_and_wait
from kvraft.raft.configuration import Configuration
from kvraft.raft.events import Unreachable
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from kvraft.raft.ready import Role, RoleChange, SendSnapshot
from kvraft.raft.types import Index, NodeId, Term
from kvraft.storage.interfaces import Identity, StateView
from kvraft.tls.credentials import CallerCredentials
from kvraft.wire.transports import TransportSetting

logger = structlog.get_logger(__name__)

AppendStream = OutboundStream[bytes, bytes]
ForwardStream = OutboundStream[raft_pb2.ForwardRequest, raft_pb2.ForwardResponse]


RECONNECT_TIMEOUT_S = 5.0
"""A peer that does not answer for so long is down, and its connection is given up."""
SNAPSHOT_BACKOFF_S_MAX = 60.0


class _Link:
    """One peer: its channels and the streams this node may keep open to it."""

    __slots__ = ("address", "append", "channel", "forward", "peer", "snapshot_channel", "stub", "wasted_s")

    def __init__(self, network: PeerNetwork, peer: NodeId, address: str) -> None:
        self.peer = peer
        self.address = address
        self.wasted_s = 0.0
        """The time spent on failed snapshots since the last success."""
        self.channel = channel(address, network.credentials, network.transport)
        self.snapshot_channel = channel(address, network.credentials, network.transport)
        self.stub: Any = raft_pb2_grpc.RaftServiceStub(self.channel)
        # Without codecs, the frames are bytes (`append_frames`).
        append_entries: Any = self.channel.stream_stream(APPEND_ENTRIES_PATH)
        self.append: AppendStream = OutboundStream(
            name=f"append to node {peer}",
            open_call=append_entries,
            first_frame=lambda: raft_pb2.AppendEntriesRequest(
                envelope=network.envelope(peer)
            ).SerializeToString(),
            on_response=partial(network.on_append_response, peer),
            on_refused=lambda error: network.on_refused(peer, error),
            on_broken=lambda: network.on_unreachable(peer),
            on_nonsense=lambda error: network.refuse(peer, f"violated the protocol: {error}"),
            spawn=network.spawn,
        )
        self.forward: ForwardStream = OutboundStream(
            name=f"forward to node {peer}",
            open_call=self.stub.Forward,
            first_frame=lambda: raft_pb2.ForwardRequest(envelope=network.envelope(peer)),
            on_response=network.on_forward_response,
            on_refused=lambda error: network.on_refused(peer, error),
            on_broken=lambda: None,
            on_nonsense=lambda error: network.refuse(peer, f"violated the protocol: {error}"),
            spawn=network.spawn,
        )

    def play(self, change: RoleChange) -> None:
        """Opens the streams that this node's role needs and ends the others."""
        if change.role is Role.LEADER:
            self.append.open()
        else:
            self.append.close()
        if self.peer == change.leader:
            self.forward.open()
        else:
            self.forward.close()

    async def close(self) -> None:
        """Ends everything to this peer."""
        self.append.close()
        self.forward.close()
        await self.channel.close()
        await self.snapshot_channel.close()


class PeerNetwork:
    """Sends this node's messages to its peers, and receives their responses."""

    def __init__(
        self,
        *,
        identity: Identity,
        address_book: AddressBook,
        vote_timeout_ms: int,
        credentials: CallerCredentials | None = None,
        transport: TransportSetting = "auto",
    ) -> None:
        """Without `credentials` the links to peers are plaintext."""
        self.identity = identity
        self.credentials = credentials
        self.transport = transport
        self.node_id = NodeId(identity.node_id)
        self._address_book = address_book
        self._members = Configuration()
        self._role = RoleChange(role=Role.FOLLOWER, term=Term(0), leader=None)
        self._vote_timeout_s = vote_timeout_ms / 1000
        self._links: dict[NodeId, _Link] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._snapshot_reader = ThreadPoolExecutor(1, thread_name_prefix="kvraft-snapshot")
        self._node: Node | None = None
        self._tls_mismatch = TlsMismatch(uses_tls=credentials is not None)
        self.from_leaders = InboundStreams[bytes]()
        """On which this node answers what leaders append."""
        self.from_followers = InboundStreams[raft_pb2.ForwardResponse]()
        """On which this node answers what followers forward."""
        self._votes: dict[tuple[NodeId, bool], asyncio.Future[RequestVoteResponse]] = {}
        """The pending vote requests, by (candidate, whether it is a pre-vote)."""

    @property
    def node(self) -> Node:
        assert self._node is not None, "the network is not started"
        return self._node

    def start(self, node: Node) -> None:
        """Connects, and passes incoming messages to `node`."""
        self._node = node
        self.follow(node.replica.raft.configuration)
        build = node.replica.settings.build
        node.replica.members.note_identity(self.node_id, self.identity.incarnation, build)

    async def close(self) -> None:
        """Ends every stream and connection."""
        await cancel_and_wait(*self._tasks)
        for link in self._links.values():
            await link.close()
        self._snapshot_reader.shutdown()

    def envelope(self, target: NodeId) -> raft_pb2.Envelope:
        """Returns the header that identifies the sender, the recipient and their data directories."""
        member = self._members.member(target)
        return raft_pb2.Envelope(
            cluster_id=self.identity.cluster_id,
            sender_id=self.node_id,
            target_id=target,
            sender_incarnation=self.identity.incarnation,
            target_incarnation=0 if member is None else member.incarnation,
            sender_build=convert.build_to_proto(self.node.replica.settings.build),
        )

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs a background task. A failure there stops the node as well."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.node.fail(error)

    # --- Peers --------------------------------------------------------------------------------

    def follow(self, members: Configuration) -> None:
        """Connects to who belongs to the cluster now, where they are reached now, and leaves the others."""
        self._members = members
        addresses = {
            member.node_id: self._address_book.addresses_of(member).peer_address
            for member in members.records
            if member.node_id != self.node_id
        }
        for peer, link in list(self._links.items()):
            if addresses.get(peer) != link.address:
                del self._links[peer]
                self.spawn(link.close())
        for peer, address in addresses.items():
            if peer not in self._links:
                self._links[peer] = _Link(self, peer, address)
                self._links[peer].play(self._role)

    def connect_anew(self) -> None:
        """Connects to every peer again: this node has other credentials than before."""
        assert self.credentials is not None, "links are plaintext"
        for link in self._links.values():
            self.spawn(self._replace(_Link(self, link.peer, link.address), self.credentials.current))

    async def _replace(self, new: _Link, credentials: grpc.ChannelCredentials) -> None:
        """Leaves a connection only when the next one is there: a peer that hears nothing elects a leader."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RECONNECT_TIMEOUT_S):
                await new.channel.channel_ready()
        left = self._links.get(new.peer)
        is_outdated = self.credentials is None or self.credentials.current is not credentials
        if left is None or left.address != new.address or is_outdated:
            await new.close()  # the peer was removed, has moved, or is to be connected to once more
            return
        self._links[new.peer] = new
        new.play(self._role)
        self.on_unreachable(new.peer)  # what was on its way is sent again
        await left.close()

    def address_of(self, peer: NodeId) -> str | None:
        """Returns where a member is reached; None if it is none, or not known yet."""
        link = self._links.get(peer)
        return None if link is None else link.address

    def disconnect(self, node_id: NodeId) -> None:
        self.from_leaders.end(node_id)
        self.from_followers.end(node_id)

    def send(self, message: Message) -> None:
        match message:
            case AppendEntries():
                traces = self.node.replica.entry_traces.among(message.entries)
                self._append(message.target, append_frames.encode_append(message, traces))
            case AppendEntriesAccepted():
                self.from_leaders.send(message.target, append_frames.encode_accepted(message))
            case Heartbeat():
                self._append(message.target, append_frames.encode_heartbeat(message))
            case HeartbeatResponse():
                self.from_leaders.send(message.target, append_frames.encode_heartbeat_response(message))
            case AppendEntriesRefused():
                self.from_leaders.send(message.target, convert.refusal_to_proto(message).SerializeToString())
            case TimeoutNow():
                self._append(message.target, convert.timeout_now_to_proto(message).SerializeToString())
            case RequestVote():
                self.spawn(self._request_vote(message))
            case RequestVoteResponse():
                waiting = self._votes.get((message.target, message.pre_vote))
                if waiting is not None and not waiting.done():
                    waiting.set_result(message)
            case InstallSnapshot():
                raise AssertionError("a snapshot is sent by send_snapshot")

    def _append(self, peer: NodeId, frame: bytes) -> None:
        """Sends a frame of the leader's stream, unless the peer was removed since it was made."""
        link = self._links.get(peer)
        if link is not None:
            link.append.send(frame)

    def forward(self, leader: NodeId, request: ForwardRequest) -> bool:
        link = self._links.get(leader)
        if link is None:  # this node joins, and does not know yet who the others are
            return False
        return link.forward.is_connected and link.forward.send(convert.forward_to_proto(request))

    def answer(self, follower: NodeId, answer: ForwardAnswer) -> None:
        self.from_followers.send(follower, convert.answer_to_proto(answer))

    def send_digest(self, peer: NodeId, message: DigestMessage) -> None:
        frame = convert.digest_to_proto(message)
        if isinstance(frame, raft_pb2.AppendEntriesRequest):
            self._append(peer, frame.SerializeToString())
        else:
            self.from_leaders.send(peer, frame.SerializeToString())

    def log_diverged(self, node: NodeId, index: Index) -> None:
        logger.critical(
            "the state of a node differs from the majority's; it cannot lead or serve requests until it is "
            "reseeded: stop it, move its data directory aside, run `kvctl member reseed`, and start it "
            "again",
            node=node,
            applied_index=index,
        )

    def log_refused(self, peer: NodeId, why: str, count: int) -> None:
        logger.error(
            "peer refused: protocol violation by the member or an impostor",
            peer=peer,
            why=f"node {peer} {why}",
            count=count,
        )

    def refuse(self, peer: NodeId, why: str) -> None:
        """Notes that something of this peer broke the protocol, and was not taken; `why` follows the peer's
        name."""
        self.node.replica.refuse_peer(peer, why, self.node.now_ms())

    def send_snapshot(self, order: SendSnapshot, view: StateView) -> None:
        self.spawn(self._send_snapshot(order, view))

    def on_role_change(self, change: RoleChange) -> None:
        """Opens the streams that the new role needs and ends the others."""
        self._role = change
        for link in self._links.values():
            link.play(change)

    # --- what comes back ----------------------------------------------------------------------

    def on_append_request(self, peer: NodeId, frame: bytes) -> None:
        """Passes on a frame of a leader's stream. Raises PeerProtocolError."""
        traces = self.node.replica.entry_traces
        self._receive(peer, append_frames.decode_request(frame, peer, self.node_id, traces))

    def on_append_response(self, peer: NodeId, frame: bytes) -> None:
        """Passes on a follower's response. Raises PeerProtocolError."""
        message = append_frames.decode_response(frame, peer, self.node_id)
        if isinstance(message, AppendEntriesAccepted):
            self.node.replica.entry_traces.accepted(peer, message.match_index)
        self._receive(peer, message)

    def _receive(self, peer: NodeId, message: Message | DigestMessage) -> None:
        node = self.node
        if isinstance(message, DigestMessage):
            node.replica.fence.receive(peer, message)
            node.wake()
        else:
            node.replica.receive(message)
            node.advance()

    def on_forward_response(self, response: raft_pb2.ForwardResponse) -> None:
        self.node.replica.receive_answer(convert.answer_from_proto(response))
        self.node.advance()

    def on_refused(self, peer: NodeId, error: grpc.aio.AioRpcError) -> None:
        """Records a peer's reason for refusing a call."""
        if REMOVED in tuple(error.trailing_metadata()):
            self.node.replica.members.note_removed_by(peer)
        elif error.code() is grpc.StatusCode.UNAVAILABLE and (link := self._links.get(peer)) is not None:
            self.spawn(self._tls_mismatch.check(peer, link.address))

    def on_unreachable(self, peer: NodeId) -> None:
        self.node.replica.enqueue(Unreachable(peer=peer))
        self.node.wake()

    async def vote(self, request: RequestVote) -> RequestVoteResponse | None:
        """Waits for this node's answer to a request that it was just given. None: there is none, as a request
        within the election timeout of a live leader is ignored and not refused; or the candidate has sent
        another one meanwhile."""
        key = request.sender, request.pre_vote
        superseded = self._votes.get(key)
        if superseded is not None:
            superseded.cancel()
        waiting = self._votes[key] = asyncio.get_running_loop().create_future()
        try:
            await asyncio.wait((waiting,), timeout=self._vote_timeout_s)
            return waiting.result() if waiting.done() and not waiting.cancelled() else None
        finally:
            if self._votes.get(key) is waiting:
                del self._votes[key]

    async def _request_vote(self, message: RequestVote) -> None:
        link = self._links.get(message.target)
        if link is None:
            return  # it was removed meanwhile
        request = convert.vote_to_proto(message, self.envelope(message.target))
        try:
            response = await link.stub.RequestVote(request, timeout=self._vote_timeout_s)
        except grpc.aio.AioRpcError as error:
            self.on_refused(message.target, error)
            return  # a lost vote is asked for again in the next election
        self.node.replica.receive(convert.vote_response_from_proto(response, message))
        self.node.wake()

    async def _send_snapshot(self, order: SendSnapshot, view: StateView) -> None:
        link = self._links.get(order.target)
        succeeded, clock = False, asyncio.get_running_loop().time
        started_s = clock()
        try:
            with contextlib.closing(view):
                if link is None:
                    return
                stub: Any = raft_pb2_grpc.RaftServiceStub(link.snapshot_channel)
                state_bytes = self.node.replica.store.usage.rows_bytes
                results = self.node.replica.scan_results
                succeeded = await snapshots.send(
                    stub,
                    order,
                    view,
                    self.envelope(order.target),
                    self._snapshot_reader,
                    state_bytes=state_bytes,
                    accepts_mismatch=results.is_accepted and results.may_send_snapshot,
                )
            # Each retry sends the whole state, so it waits for as long as the earlier failures took. A
            # restart of the peer or an election ends the wait.
            due_s = clock() + min(link.wasted_s, SNAPSHOT_BACKOFF_S_MAX)
            link.wasted_s = 0.0 if succeeded else link.wasted_s + clock() - started_s
            while not succeeded and link.append.is_connected and clock() < due_s:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        finally:
            # Also if the peer has moved or was removed, which ends the transfer.
            self.node.replica.snapshot_sent(order.target, succeeded=succeeded)
            self.node.wake()
