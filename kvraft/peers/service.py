"""`RaftService`: decodes a peer's requests, checks the sender, and passes them to the replica."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any, NoReturn, TypeVar

import grpc
import grpc.aio
import structlog
from google.protobuf.message import DecodeError

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import raft_pb2, raft_pb2_grpc
from kvraft.machine.snapshot_check import SnapshotCheck
from kvraft.node.disk.space import copy_bytes
from kvraft.node.node import Node
from kvraft.node.protocols import levels
from kvraft.node.protocols.forwarding import ForwardedGroup, GroupRefused
from kvraft.node.protocols.levels import FeatureLevelError
from kvraft.node.replica.snapshot_offers import SnapshotRefusedError, check_offer
from kvraft.peers import convert, founding, snapshots
from kvraft.peers.convert import PeerProtocolError
from kvraft.peers.network import PeerNetwork
from kvraft.peers.streams import ACCEPTED, REMOVED, InboundStreams, read_each
from kvraft.process.tasks import cancel_and_wait
from kvraft.raft import messages
from kvraft.raft.events import Unreachable
from kvraft.raft.types import NodeId, SnapshotMetadata, Term
from kvraft.storage.errors import ExhaustedError, StorageError
from kvraft.storage.interfaces import SnapshotReceiver
from kvraft.tls.peer_names import matches_host

logger = structlog.get_logger(__name__)

T = TypeVar("T")
Context = grpc.aio.ServicerContext[Any, Any]


class RaftServicer(raft_pb2_grpc.RaftServiceServicer):
    """Serves the peer port."""

    def __init__(
        self,
        *,
        node: Node,
        network: PeerNetwork,
        new_receiver: Callable[[], SnapshotReceiver],
        check_commands: Callable[[Sequence[bytes], Term], None],
        cell: int = 0,
    ) -> None:
        """`new_receiver` begins a state beside the current one; called in a thread. `check_commands`
        validates forwarded commands."""
        self._check_commands = check_commands
        self._cell = cell
        self._node = node
        self._network = network
        self._new_receiver = new_receiver
        self._receiving: asyncio.Task[int] | None = None
        self._reception = asyncio.Lock()
        """Held while a snapshot is received, until all work on it has finished."""

    async def RequestVote(  # noqa: N802 - the name of the RPC
        self, request: raft_pb2.RequestVoteRequest, context: Context
    ) -> raft_pb2.RequestVoteResponse:
        await self._check(request.envelope, context)
        message = convert.vote_from_proto(request)
        self._node.replica.receive(message)
        self._node.wake()
        answer = await self._network.vote(message)
        if answer is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the vote was ignored")
        return convert.vote_response_to_proto(answer)

    async def Meet(  # noqa: N802
        self, request: raft_pb2.MeetRequest, context: Context
    ) -> raft_pb2.MeetResponse:
        own, envelope = self._network.identity, request.envelope
        members = self._node.replica.raft.configuration
        if not members.members:
            await context.abort(
                grpc.StatusCode.UNAVAILABLE,
                "this node is still joining the cluster and has no member list yet",
            )
        sender = members.member(NodeId(envelope.sender_id))
        joins = sender is not None and not sender.is_voter and not sender.incarnation
        difference = founding.difference(request, own.node_id, own.cluster_name, self._cell)
        if difference and envelope.cluster_id != own.cluster_id:
            await context.abort(founding.OTHER_CLUSTER, difference)
        if joins:
            envelope.cluster_id = own.cluster_id  # which it cannot know yet
        await self._check(envelope, context)
        return raft_pb2.MeetResponse(joins=joins, cluster_id=own.cluster_id)

    async def AppendEntries(self, request_iterator: AsyncIterator[bytes], context: Context) -> None:  # noqa: N802
        """Receives and sends encoded frames; see `kvraft.peers.port`."""
        sender = await self._open(_envelope_of(await anext(request_iterator, b"")), context)
        on_frame = partial(self._network.on_append_request, sender)
        try:
            await self._serve(request_iterator, context, self._network.from_leaders, sender, on_frame)
        finally:
            if not self._network.from_leaders.is_open(sender):
                self._node.replica.enqueue(Unreachable(peer=sender))
                self._node.wake()

    async def Forward(  # noqa: N802
        self, request_iterator: AsyncIterator[raft_pb2.ForwardRequest], context: Context
    ) -> None:
        first = await anext(request_iterator, None)
        sender = await self._open(None if first is None else first.envelope, context)
        replica, gather = self._node.replica, self._node.gather

        def on_frame(frame: raft_pb2.ForwardRequest) -> None:
            request = convert.forward_from_proto(frame)
            if isinstance(request, ForwardedGroup) and not self._may_propose(sender, request):
                return
            replica.receive_forwarded(sender, request)
            gather()

        await self._serve(request_iterator, context, self._network.from_followers, sender, on_frame)

    def _may_propose(self, sender: NodeId, group: ForwardedGroup) -> bool:
        try:
            self._check_commands(group.commands, group.term)
        except RequestError as error:
            self._network.refuse(sender, f"forwarded an invalid command: {error}")
            self._network.answer(
                sender, GroupRefused(group_id=group.group_id, reason=Reason.INVALID_ARGUMENT)
            )
            return False
        return True

    async def InstallSnapshot(  # noqa: N802
        self, request_iterator: AsyncIterator[raft_pb2.InstallSnapshotRequest], context: Context
    ) -> raft_pb2.InstallSnapshotResponse:
        first = await anext(request_iterator, None)
        if first is None or first.WhichOneof("part") != "header":
            await _refuse(context, "a snapshot must begin with its header")
        await self._check(first.header.envelope, context)
        message, check = await self._check_snapshot(first.header, context)
        # The newest transfer counts: an older one may hang on a connection that is gone.
        if self._receiving is not None:
            self._receiving.cancel()
        try:
            receive = self._receive(request_iterator, message.snapshot, check, first.header.state_bytes)
            self._receiving = asyncio.create_task(receive)
            generation = await self._receiving
        except PeerProtocolError as error:
            await self._refuse_peer(message.sender, f"sent an invalid snapshot: {error}", context)
        except ExhaustedError as error:
            logger.warning("not enough disk space for a snapshot; the leader will retry", error=str(error))
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "the disk of this node is full")
        except StorageError as error:
            self._node.fail(error)
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the disk of this node failed")
        except asyncio.CancelledError:
            if _is_cancelled():
                raise
            # gRPC would leave the sender without an answer, and with a view of its state open.
            await context.abort(grpc.StatusCode.ABORTED, "a newer snapshot is being received")
        installed: asyncio.Future[bool] = asyncio.get_running_loop().create_future()

        def on_installed(done: bool) -> None:
            if not installed.done():
                installed.set_result(done)

        self._node.replica.receive_snapshot(message, generation, on_installed)
        self._node.wake()
        outcome = await installed
        logger.info("snapshot received", index=message.snapshot.index, installed=outcome)
        if not outcome and self._node.replica.raft.commit_index < message.snapshot.index:
            await context.abort(grpc.StatusCode.ABORTED, "this node is busy with storage maintenance")
        return raft_pb2.InstallSnapshotResponse(term=self._node.replica.raft.term)

    async def _check_snapshot(
        self, header: raft_pb2.InstallSnapshotRequest.Header, context: Context
    ) -> tuple[messages.InstallSnapshot, SnapshotCheck]:
        sender = NodeId(header.envelope.sender_id)
        try:
            message = snapshots.header_to_message(header)
            return message, check_offer(self._node.replica, message)
        except FeatureLevelError as error:
            self._node.fail(error)
            await _refuse(context, str(error))
        except SnapshotRefusedError as error:
            if error.is_wrong:
                await self._refuse_peer(sender, str(error), context)
            await _refuse(context, str(error))
        except ValueError as error:
            await self._refuse_peer(sender, f"sent a snapshot with an invalid membership: {error}", context)

    async def _receive(
        self,
        parts: AsyncIterator[raft_pb2.InstallSnapshotRequest],
        metadata: SnapshotMetadata,
        check: SnapshotCheck,
        state_bytes: int,
    ) -> int:
        async with self._reception:
            with closing(self._node.jobs.begin()) as job:
                # Never refused or stopped, because the node cannot catch up without it.
                job.copy_bytes = copy_bytes(state_bytes) if state_bytes else job.account.state_copy_bytes
                return await snapshots.receive(parts, metadata, self._new_receiver, check)

    async def _open(self, envelope: raft_pb2.Envelope | None, context: Context) -> NodeId:
        """Checks the envelope in the first frame of a stream, and returns the sender."""
        if envelope is None:
            await _refuse(context, "a stream must begin with its envelope")
        await self._check(envelope, context)
        return NodeId(envelope.sender_id)

    async def _serve(
        self,
        frames: AsyncIterator[T],
        context: Context,
        streams: InboundStreams[Any],
        sender: NodeId,
        on_frame: Callable[[T], None],
    ) -> None:
        """Reads frames while a task writes the responses, until the peer opens another stream of this kind. A
        stream is registered before the headers confirm it, so both ends see streams with data in the same
        order."""

        def receive(frame: T) -> None:
            if not stream.is_closed:
                on_frame(frame)

        with streams.open(sender) as stream:
            writer = asyncio.create_task(stream.write_to(context))
            reader: asyncio.Task[None] | None = None
            try:
                await context.send_initial_metadata((ACCEPTED,))
                reader = asyncio.create_task(read_each(frames, receive))
                await asyncio.wait((reader, writer), return_when=asyncio.FIRST_COMPLETED)
                if reader.done():
                    reader.result()
            except PeerProtocolError as error:
                await self._refuse_peer(sender, f"violated the protocol: {error}", context)
            finally:
                await cancel_and_wait(writer, reader)

    async def _refuse_peer(self, peer: NodeId, why: str, context: Context) -> NoReturn:
        """Names who sent what no correct node sends; `why` follows the peer's name."""
        self._network.refuse(peer, why)
        await context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"node {peer} {why}"[:1_000])
        raise AssertionError("abort raises")

    async def _check(self, envelope: raft_pb2.Envelope, context: Context) -> None:
        """Refuses a message for another cluster or node, and a sender that was removed, has lost its data, or
        presents another host's certificate. An unknown sender is accepted, because it may have joined in an
        entry that this node has not received yet."""
        own, replica = self._network.identity, self._node.replica
        members, sender = replica.raft.configuration, NodeId(envelope.sender_id)
        if envelope.cluster_id != own.cluster_id:
            await _refuse(
                context, f"this is cluster {own.cluster_id:016x}, not cluster {envelope.cluster_id:016x}"
            )
        if sender == own.node_id or not sender:
            await _refuse(context, f"node {sender} is not a peer of node {own.node_id}")
        # Before whatever else such a node does not know: who replaced others, and who was reseeded.
        if replica.members.has_removed(sender):
            await _refuse(context, f"node {sender} was removed from the cluster: stop it", REMOVED)
        if envelope.target_id != own.node_id:
            await _refuse(context, f"this is node {own.node_id}, not node {envelope.target_id}")
        if envelope.target_incarnation not in (0, own.incarnation):
            await _refuse(context, _lost(own.node_id))
        member = members.member(sender)
        if member is not None and member.incarnation not in (0, envelope.sender_incarnation):
            await _refuse(context, _lost(sender))
        address = self._network.address_of(sender)
        is_encrypted = self._network.credentials is not None
        if is_encrypted and address is not None and not matches_host(address, context.auth_context()):
            await _refuse(context, f"node {sender} is at {address}, which its certificate does not name")
        await self._check_build(sender, envelope, context)

    async def _check_build(self, sender: NodeId, envelope: raft_pb2.Envelope, context: Context) -> None:
        """Refuses a version that cannot do the cluster's feature level; it stops once it learns of that."""
        replica = self._node.replica
        try:
            build = convert.build_from_proto(envelope.sender_build)
            levels.check(replica.raft.configuration, build)
        except (PeerProtocolError, FeatureLevelError) as error:
            await _refuse(context, f"node {sender} is incompatible: {error}")
        replica.members.note_identity(sender, envelope.sender_incarnation, build)


def _lost(node_id: int) -> str:
    return (
        f"node {node_id} is not using the data directory registered with the cluster, so its votes are "
        f"lost: restore the original directory, or run `kvctl member reseed {node_id}`. If most members have "
        "lost their data, see quorum loss in docs/operating/recovery.md"
    )


def _is_cancelled() -> bool:
    """Returns whether this very task is, and not only one it waits for."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def _refuse(context: Context, why: str, *trailers: tuple[str, str]) -> NoReturn:
    logger.warning("peer refused", peer=context.peer(), why=why)
    await context.abort(grpc.StatusCode.FAILED_PRECONDITION, why, trailers)
    raise AssertionError("abort raises")


def _envelope_of(frame: bytes) -> raft_pb2.Envelope | None:
    """Returns the envelope of an encoded `AppendEntriesRequest`, or None if that is empty or invalid."""
    try:
        return raft_pb2.AppendEntriesRequest.FromString(frame).envelope if frame else None
    except DecodeError:
        return None
