"""CellPeerService: authenticates the calls of other cells and passes them to the node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import hmac
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from typing import Any

import grpc.aio

from kvraft.api import relay
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS
from kvraft.internal.v1 import cell_peer_pb2, cell_peer_pb2_grpc
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features, shards
from kvraft.machine.cells import restores
from kvraft.node import ephemeral
from kvraft.node.cells import answers
from kvraft.node.cells.frames import Stream
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.node.writes.waiter import remote_requester
from kvraft.peers import cell_frames, cell_stream
from kvraft.peers.cell_links import BACKUP_PART_S, CellLinks
from kvraft.peers.cell_relay import Relay
from kvraft.peers.streams import FrameQueue
from kvraft.raft.configuration import NodeId
from kvraft.raft.types import Term
from kvraft.storage.errors import StorageError
from kvraft.tls.peer_names import matches_host
from kvraft.v1 import message_pb2

_JOINING = ("change_map", "copy_auth", "copy_map", "join", "restored")
"""The cell commands that `kvctl cell add` and a rejoin send to other cells."""


class CellPeerServicer(cell_peer_pb2_grpc.CellPeerServiceServicer):
    """Serves one node."""

    def __init__(
        self,
        node: Serving,
        links: CellLinks,
        cluster_name: str,
        check_commands: Callable[[Sequence[bytes], Term], None],
        backup_parts: Callable[[int], AsyncGenerator[bytes, None]],
        *,
        cluster_id: int = 0,
        has_tls: bool = False,
    ) -> None:
        """`check_commands` raises RequestError for a command that must not enter the log."""
        self._node = node
        self._relay = Relay(node, links)
        self._cluster_id = cluster_id
        self._has_tls = has_tls
        self._cluster_name = cluster_name
        self._check_commands = check_commands
        self._backup_parts = backup_parts

    async def Propose(self, request: cell_peer_pb2.ProposeRequest, _context: Any) -> Any:
        async def propose() -> cell_peer_pb2.ProposeResponse:
            await self._admit([request.command])
            if not self._node.cells.is_sharded:
                first = Command.FromString(request.command).list.commands[:1]
                if not first or first[0].cell.join.cell_id != self._node.cells.cell_id:
                    raise RequestError.of(Reason.NO_LEADER, "this node has not joined the cluster yet")
            answer = await self._node.cells.endpoint.propose(
                request.command,
                grows_state=request.grows_state,
                traces=tuple(request.trace_parents),
                requester=remote_requester(request.timeout_ms, self._node.now_ms()),
            )
            return answers.encode(answer)

        return await self._serve_write(request.envelope, propose, cell_peer_pb2.ProposeResponse)

    async def ProposeAll(self, request: cell_peer_pb2.ProposeAllRequest, _context: Any) -> Any:
        async def propose() -> cell_peer_pb2.ProposeAllResponse:
            if not self._node.cells.is_sharded:
                raise RequestError.of(Reason.NO_LEADER, "this node has not joined the cluster yet")
            proposals = request.proposals
            if not proposals or any(max(each.source, each.destination) >= SHARDS for each in proposals):
                raise RequestError.of(Reason.INVALID_ARGUMENT, "the call has no commands or an unknown shard")
            await self._admit([each.command for each in proposals])
            return answers.encode_all(await self._node.cells.endpoint.propose_all(request))

        return await self._serve_write(request.envelope, propose, cell_peer_pb2.ProposeAllResponse)

    async def ReadRows(self, request: cell_peer_pb2.ReadRowsRequest, _context: Any) -> Any:
        endpoint = self._node.cells.endpoint
        return await self._serve(
            request.envelope, lambda: endpoint.read_rows(request), cell_peer_pb2.ReadRowsResponse
        )

    async def Exchange(self, requests: AsyncIterator[cell_peer_pb2.ExchangeRequest], context: Any) -> None:
        with suppress(grpc.aio.InternalError):  # the caller has gone
            await cell_stream.serve(self, requests, context)

    async def Frames(self, requests: AsyncIterator[cell_peer_pb2.Frame], context: Any) -> None:
        if (first := await anext(requests, None)) is None:
            return
        queue, opened = FrameQueue[cell_peer_pb2.Frame](), list[Stream]()

        async def accept() -> cell_peer_pb2.Frame:
            self._check_ready(needs_leader=True)
            await self._check_level()
            opened.append(self._node.cells.frames.open(first.envelope.source_cell_id, queue.put))
            return cell_peer_pb2.Frame()

        reply = await self._serve(first.envelope, accept, cell_peer_pb2.Frame)
        with suppress(grpc.aio.InternalError):  # the caller has gone
            await (cell_frames.serve(opened[0], queue, requests, context) if opened else context.write(reply))

    async def Describe(self, request: cell_peer_pb2.DescribeRequest, _context: Any) -> Any:
        return await self._serve(
            request.envelope, self._node.cells.describe_own, cell_peer_pb2.DescribeResponse, examines=True
        )

    async def Rejoin(self, request: cell_peer_pb2.RejoinRequest, _context: Any) -> Any:
        async def rejoin() -> Any:
            if self._relay.takes(request.envelope):
                return await self._relay.call("Rejoin", request)
            node, cells = self._node, self._node.cells
            if not cells.is_sharded:
                raise _refused(f"the nodes of cell {cells.cell_id} are empty; restore the cell first")
            self._check_ready(needs_leader=True)
            supported = [each.build.level_max for each in node.members.records if each.build.version]
            response = cell_peer_pb2.RejoinResponse(
                feature_level_max=min(supported, default=features.LATEST),
                is_waiting=cells.identity.is_waiting,
                incarnation=restores.incarnation_of(node.state, cells.cell_id),
                is_approved=cells.identity.is_rejoin_approved,
            )
            table = (node.state.get(shards.TABLE) or b"")[:SHARDS]
            response.shards.extend(shard for shard, status in enumerate(table) if status in shards.COMPLETE)
            if request.approve and response.is_waiting:
                for cell in request.cells:
                    cells.links.introduce(cell.cell_id, [each.peer_address for each in cell.members])
                cells.identity.is_rejoin_approved = True
            return response

        return await self._serve(request.envelope, rejoin, cell_peer_pb2.RejoinResponse, examines=True)

    async def HandOver(self, request: cell_peer_pb2.HandOverRequest, _context: Any) -> Any:
        async def hand_over() -> Any:
            if self._relay.takes(request.envelope):
                return await self._relay.call("HandOver", request)
            self._check_ready(needs_leader=True)
            message = message_pb2.Message.FromString(request.message)
            if message.HasField("event"):
                await self._node.cells.reaction_events.hand_over(message, request.member_ids)
                return cell_peer_pb2.HandOverResponse()
            await ephemeral.cache_users(self._node, request.member_ids)
            return ephemeral.to_members(self._node, message, request.member_ids)

        return await self._serve(request.envelope, hand_over, cell_peer_pb2.HandOverResponse)

    async def Tunnel(self, requests: AsyncIterator[cell_peer_pb2.TunnelRequest], context: Any) -> None:
        frames = aiter(requests)
        if (first := await anext(frames, None)) is None:
            return

        if first.opening.follower_id:
            accepted = self._accept_follower(first.opening, context)
        else:
            accepted = await self._accept(first.opening)
        # This refusal follows the authentication.
        if accepted.reply.error.reason == Reason.NOT_LEADER.name and self._relay.takes(
            first.opening.envelope
        ):
            await self._relay.tunnel(first, frames, context.write)
            return
        await context.write(accepted)
        if not accepted.reply.HasField("error") and (serve := self._node.cells.on_tunnel) is not None:
            await serve(first, frames, context.write)

    def _accept_follower(self, opening: cell_peer_pb2.TunnelRequest.Opening, context: Any) -> Any:
        """A follower vouches for its client's certificate, so it is authenticated like a Raft peer."""
        node, response = self._node, cell_peer_pb2.TunnelResponse()
        member = node.members.member(NodeId(opening.follower_id))
        address = "" if member is None else node.cells.endpoint.address_book.addresses_of(member).peer_address
        is_member = member is not None and opening.cluster_id == self._cluster_id
        if not is_member or (self._has_tls and not matches_host(address, context.auth_context())):
            answers.fill_error(response.reply, _refused("the caller is not a member of this cell"))
        elif node.is_stopping or not node.knows_all_committed:
            answers.fill_error(response.reply, RequestError.of(Reason.NOT_LEADER))
        return response

    async def _accept(self, opening: cell_peer_pb2.TunnelRequest.Opening) -> Any:
        """A node reports its status and log hashes in any state. An unsharded one has no secret to verify, so
        it accepts only `relay.UNSHARDED`, and relies on the peer port's mTLS, as Raft does."""
        envelope, cells, is_status = opening.envelope, self._node.cells, opening.method in relay.OF_NODE
        is_own = (envelope.cluster_name, envelope.cell_id) == (self._cluster_name, cells.cell_id)
        if opening.method in relay.UNSHARDED and is_own and not cells.is_sharded:
            return cell_peer_pb2.TunnelResponse()

        async def accept() -> cell_peer_pb2.TunnelResponse:
            if not (is_status and cells.is_sharded):
                self._check_ready(needs_leader=opening.needs_leader)
            return cell_peer_pb2.TunnelResponse()

        return await self._serve(envelope, accept, cell_peer_pb2.TunnelResponse, examines=is_status)

    async def BackUp(self, request: cell_peer_pb2.BackUpRequest, context: Any) -> None:
        async def send_parts() -> cell_peer_pb2.BackUpResponse:
            self._check_ready(needs_leader=False)
            if (refusal := self._node.cells.refusal) is not None:
                raise refusal
            await self._check_level()
            async with aclosing(self._backup_parts(request.partial_id)) as parts:
                async for part in parts:
                    async with asyncio.timeout(BACKUP_PART_S):  # the read snapshot grows meanwhile
                        await context.write(cell_peer_pb2.BackUpResponse(part=part))
            return cell_peer_pb2.BackUpResponse()

        with suppress(TimeoutError, grpc.aio.InternalError):  # the caller has stalled or gone
            await context.write(await self._serve(request.envelope, send_parts, cell_peer_pb2.BackUpResponse))

    async def _admit(self, commands: Sequence[bytes]) -> None:
        """Raises RequestError unless another cell's commands may enter the log."""
        self._check_commands(commands, self._node.term)
        if levels.is_served(self._node.feature_level):
            return
        if not all(_precedes_finalization(Command.FromString(each)) for each in commands):
            await self._check_level()

    async def _check_level(self) -> None:
        """Raises RequestError if this cell takes no new work. The caller's cell may be at a higher level."""
        if not levels.is_served(self._node.feature_level):
            await self._node.fresh()  # this node may be behind a finalization
            if not levels.is_served(level := self._node.members.level):
                raise levels.not_served(level)

    def _check_ready(self, *, needs_leader: bool) -> None:
        """Raises RequestError unless this node can act for a client. Before it has joined, it cannot verify
        the caller's secret."""
        node = self._node
        if not node.cells.is_sharded or node.cells.on_tunnel is None:
            raise RequestError.of(Reason.NO_LEADER, "this node has not joined the cluster yet")
        if node.is_stopping:
            raise RequestError.of(Reason.SHUTTING_DOWN)
        if (refusal := node.cells.node_refusal) is not None:
            raise refusal
        if node.leader_id is None or (needs_leader and not node.knows_all_committed):
            raise RequestError.of(Reason.NOT_LEADER)

    async def _serve_write(
        self,
        envelope: cell_peer_pb2.CellEnvelope,
        call: Callable[[], Awaitable[Any]],
        empty: Callable[[], Any],
    ) -> Any:
        endpoint = self._node.cells.endpoint
        endpoint.remote_writes += 1
        try:
            return await self._serve(envelope, call, empty)
        finally:
            endpoint.remote_writes -= 1

    async def _serve(
        self,
        envelope: cell_peer_pb2.CellEnvelope,
        call: Callable[[], Awaitable[Any]],
        empty: Callable[[], Any],
        *,
        examines: bool = False,
    ) -> Any:
        """A call that only `examines` the cell is also served if that does not match its cluster."""
        superseded_by = 0
        try:
            await self.authenticate(envelope)
            of_caller, of_own = restores.successors(
                self._node.state, envelope.source_cell_id, envelope.source_incarnation, envelope.incarnation
            )
            if of_caller and envelope.HasField("source_cell_id"):
                superseded_by = of_caller
                raise RequestError.of(Reason.NO_LEADER, f"cell {envelope.source_cell_id} has been replaced")
            if of_own:
                self._node.cells.identity.note_superseded(of_own)
            if not examines and (problem := self._node.cells.problem):
                # During a rejoin, only the leader knows that it is approved.
                is_follower = self._node.cells.identity.is_waiting and not self._node.leads
                raise (
                    RequestError.of(Reason.NOT_LEADER)
                    if is_follower
                    else RequestError.of(Reason.NO_LEADER, problem)
                )
            response = await call()
        except (RequestError, StorageError) as error:
            response = empty()
            response.reply.superseded_by = superseded_by
            answers.fill_error(response.reply, self._node.cells.report(error))
        response.reply.leader_address = self._node.cells.endpoint.leader_address
        return response

    async def authenticate(self, envelope: cell_peer_pb2.CellEnvelope) -> None:
        """Raises RequestError unless the caller is a cell of this cluster, or this cell waits for one."""
        cell_id = self._node.cells.cell_id
        if envelope.cell_id != cell_id:
            raise _refused(f"the node is configured as cell {cell_id}, not as cell {envelope.cell_id}")
        if not self._node.cells.is_sharded:
            await self._node.fresh()
        own = shards.cell(self._node.state)
        if own is not None and not hmac.compare_digest(own.secret, envelope.secret):
            raise _refused(f"cell {cell_id} belongs to another cluster")
        if own is None and envelope.cluster_name == self._cluster_name and envelope.HasField("incarnation"):
            self._node.cells.identity.note_expected()
        elif own is None and envelope.cluster_name != self._cluster_name:
            raise _refused(
                f"the node is not a cell of a cluster named {envelope.cluster_name!r}: its cluster_name is "
                f"{self._cluster_name!r}"
            )
        elif own is None and not cell_id:
            raise _refused(f"the node is not a cell of a cluster named {envelope.cluster_name!r}")


def _precedes_finalization(command: Command) -> bool:
    """Returns whether a command adds or rejoins a cell, or is the audit entry of such an operation."""
    if command.HasField("list"):
        return all(map(_precedes_finalization, command.list.commands))
    return command.cell.WhichOneof("command") in _JOINING or command.user_data.HasField("record_operation")


def _refused(cause: str) -> RequestError:
    return RequestError.of(Reason.CELL_CHANGE_REFUSED, cause)
