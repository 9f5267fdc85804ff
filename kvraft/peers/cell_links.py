"""Calls to other cells, on their peer ports. Any node of a cell serves them, and its leader is preferred."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any

import grpc.aio

from kvraft.api import errors, relay
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_peer_pb2
from kvraft.internal.v1.cell_peer_pb2 import CellEnvelope, CellReply
from kvraft.machine import shards
from kvraft.machine.cells import restores
from kvraft.machine.results import Answer
from kvraft.node.cells import answers
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.host import Proposed
from kvraft.node.cells.retry import PATIENCE_S, TRANSIENT
from kvraft.node.cells.tunnel import Tunnel
from kvraft.peers import cell_frames, cell_tunnel, channels
from kvraft.peers.cell_deadlines import Liveness, deadline
from kvraft.peers.cell_probes import Probes
from kvraft.peers.cell_route import Route
from kvraft.peers.cell_stream import Callee
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1.cluster_pb2 import ALARM_KIND_CELL_LEADER_UNREACHABLE, Alarm
from kvraft.wire.transports import TransportSetting

CALL_S = 3.0
"""The deadline of one attempt, unless its node responds to probes (`cell_deadlines`)."""
PROBE_S = 0.5
"""The shortest deadline. That of a failing cell otherwise ends with the callers' patience."""
CONNECT_S = 0.5
ACCEPT_S = 2.0
"""How long a node may go without accepting any tunnel or responding to a probe while one waits."""
BACKUP_PART_S = 60.0
"""How long either end of a backup waits for the other."""
FOLLOWER_S = 1.0
"""How long a backup waits for a follower to begin. Effects between cells are paused meanwhile."""
ALARM_S = 30.0
"""How long a cell's leader must be unreachable for an alarm."""


class CellLinks:
    """Implements `kvraft.node.cells.links.Links`."""

    def __init__(
        self,
        cells: Cells,
        cluster_name: str,
        credentials: CallerCredentials | None,
        transport: TransportSetting,
    ) -> None:
        self._cells = cells
        self._cluster_name = cluster_name
        self._open: Callable[[str], grpc.aio.Channel] = lambda address: channels.channel(
            address, credentials, transport
        )
        self._tunnels = cell_tunnel.TunnelPool(
            lambda address: channels.channel(address, credentials, transport, cell_tunnel.LIMITS)
        )
        self._probes = Probes(cells, self._tunnels, lambda address: self._node(address).stub, self.envelope)
        self._known: dict[int, Route] = {}
        self._callees: dict[str, Callee] = {}
        self._closing: set[asyncio.Task[None]] = set()

    async def propose(
        self, cell_id: int, command: bytes, *, grows_state: bool, traces: tuple[str, ...], timeout_ms: int = 0
    ) -> Answer:
        request = cell_peer_pb2.ProposeRequest(
            command=command, grows_state=grows_state, trace_parents=traces, timeout_ms=timeout_ms
        )
        return answers.decode(await self.call(cell_id, "Propose", request, changes_state=True))

    async def propose_all(self, cell_id: int, request: cell_peer_pb2.ProposeAllRequest) -> list[Proposed]:
        return answers.decode_all(await self.call(cell_id, "ProposeAll", request, changes_state=True))

    async def read_rows(
        self, cell_id: int, request: cell_peer_pb2.ReadRowsRequest
    ) -> cell_peer_pb2.ReadRowsResponse:
        own = cell_peer_pb2.ReadRowsRequest()
        own.CopyFrom(request)  # it gets an envelope, and the caller may send it to several cells at once
        response: cell_peer_pb2.ReadRowsResponse = await self.call(cell_id, "ReadRows", own)
        return response

    async def describe(self, cell_id: int) -> cell_peer_pb2.DescribeResponse:
        response: cell_peer_pb2.DescribeResponse = await self.call(
            cell_id, "Describe", cell_peer_pb2.DescribeRequest()
        )
        return response

    async def hand_over(
        self, cell_id: int, request: cell_peer_pb2.HandOverRequest
    ) -> cell_peer_pb2.HandOverResponse:
        response: cell_peer_pb2.HandOverResponse = await self.call(cell_id, "HandOver", request)
        return response

    async def tunnel(self, cell_id: int, first: cell_peer_pb2.TunnelRequest) -> Tunnel:
        address, _ = await self.connect(cell_id)
        first.opening.envelope.CopyFrom(self.envelope(cell_id))
        cell = self._cell(cell_id)
        first.opening.envelope.may_relay &= first.opening.needs_leader
        tunnel, started_s = self._tunnels.open(cell_id, address, first), self._cells.now_s()
        try:
            try:
                reply = await self._acceptance(tunnel, self._probes.liveness(cell, address, of_tunnels=True))
            except (RequestError, TimeoutError):
                self.note_failure(cell_id, address, started_s)
                raise RequestError.of(Reason.NO_LEADER, f"cell {cell_id} did not accept the call") from None
            self.note_reply(cell_id, address, reply)
        except BaseException:
            tunnel.close()
            raise
        if first.opening.envelope.may_relay and not first.is_last:
            tunnel.is_relayed = reply.leader_address != address
        self._probes.watch_tunnels(cell, address)
        return tunnel

    def open_tunnel(self, cell_id: int, address: str, first: cell_peer_pb2.TunnelRequest) -> Tunnel:
        """Starts a tunnel that has its envelope. The first response is the node's acceptance."""
        return self._tunnels.open(cell_id, address, first)

    async def tunnel_to(self, cell_id: int, peer_address: str, first: cell_peer_pb2.TunnelRequest) -> Tunnel:
        first.opening.envelope.CopyFrom(self.envelope(cell_id))
        tunnel = self._tunnels.open(cell_id, peer_address, first)
        try:
            try:
                if first.opening.is_local and first.opening.method in relay.UNSHARDED:
                    # No other node can respond instead, so only the caller's deadline applies.
                    reply = (await tunnel.read()).reply
                else:
                    liveness = self._probes.liveness(self._cell(cell_id), peer_address, of_tunnels=True)
                    reply = await self._acceptance(tunnel, liveness)
            except (RequestError, TimeoutError):
                raise RequestError.of(Reason.CONNECT_FAILED, f"no response from {peer_address}") from None
            if (error := answers.error_of(reply)) is not None:
                raise error
        except BaseException:
            tunnel.close()
            raise
        return tunnel

    @staticmethod
    async def _acceptance(tunnel: Tunnel, liveness: Liveness) -> CellReply:
        """Waits for as long as the node accepts other tunnels: in a burst, retries would only add to its
        backlog. Raises RequestError, TimeoutError."""
        async with deadline(ACCEPT_S, liveness):
            reply = (await tunnel.read()).reply
        liveness.alive_s = asyncio.get_running_loop().time()
        return reply

    async def backup(self, cell_id: int, partial_id: int = 0) -> AsyncGenerator[bytes, None]:
        """Reads from a follower if one responds promptly, because the leader is the busiest node. The
        choice is random, so that one that fails during the transfer does not fail every retry."""
        leader, _ = await self.connect(cell_id)
        cell = self._cell(cell_id)
        followers = [each for each in cell.addresses if each != leader and each not in cell.unreachable]
        for address in (*random.sample(followers, min(1, len(followers))), leader):
            async with aclosing(self._backup_from(cell_id, address, partial_id)) as parts:
                try:
                    async with asyncio.timeout(None if address == leader else FOLLOWER_S):
                        manifest = await anext(parts)
                except (RequestError, TimeoutError):
                    if address == leader:
                        raise
                    continue
                yield manifest
                async for part in parts:
                    yield part
                return

    async def _backup_from(self, cell_id: int, address: str, partial_id: int) -> AsyncGenerator[bytes, None]:
        """A follower's replies and failures say nothing about the health of its cell."""
        request = cell_peer_pb2.BackUpRequest(envelope=self.envelope(cell_id), partial_id=partial_id)
        try:
            call = (await self._callee(address)).stub.BackUp(request)
            try:
                while isinstance(
                    frame := await asyncio.wait_for(call.read(), BACKUP_PART_S), cell_peer_pb2.BackUpResponse
                ):
                    if address == self._cell(cell_id).preferred:
                        self.note_reply(cell_id, address, frame.reply)
                    elif (error := answers.error_of(frame.reply)) is not None:
                        raise error
                    if not frame.part:
                        return
                    yield frame.part
            finally:
                call.cancel()
        except (grpc.aio.BaseError, grpc.aio.AioRpcError, TimeoutError):
            if address == self._cell(cell_id).preferred:
                self.note_failure(cell_id, address)
        raise RequestError.of(Reason.NO_LEADER, f"the backup of cell {cell_id} was interrupted")

    async def rejoin(
        self, cell_id: int, peer_addresses: Sequence[str], request: cell_peer_pb2.RejoinRequest
    ) -> cell_peer_pb2.RejoinResponse:
        request.envelope.CopyFrom(self.envelope(cell_id))
        request.envelope.ClearField("incarnation")  # a mistyped address must not stop that node
        request.envelope.may_relay = True
        addresses, failure = list(peer_addresses), None
        for address in addresses:  # grows by the leader's
            try:
                response: cell_peer_pb2.RejoinResponse = await self.call_node(address, "Rejoin", request)
            except RequestError:
                continue
            if (error := answers.error_of(response.reply)) is None:
                return response
            if error.reason not in TRANSIENT:
                failure = error
            elif response.reply.leader_address not in ("", *addresses):
                addresses.append(response.reply.leader_address)
        raise failure or RequestError.of(
            Reason.NO_LEADER,
            f"cell {cell_id} has no leader at {', '.join(peer_addresses)}, which must be its peer ports",
        )

    async def call_node(self, address: str, method: str, request: Any) -> Any:
        """Makes a small unary call that has its envelope. Raises RequestError if there is no response."""
        try:
            return await (await self._callee(address)).call(method, request, CALL_S)
        except (TimeoutError, grpc.aio.BaseError, grpc.aio.AioRpcError):
            raise RequestError.of(Reason.NO_LEADER, f"no response from {address}") from None

    async def stream_frames(self, cell_id: int) -> None:
        if self._cell(cell_id).is_indirect:
            return  # only leaders exchange frames, so calls take their place
        address, callee = await self.connect(cell_id)
        self._cell(cell_id).streamed = address
        on_reply = partial(self.note_reply, cell_id, address)
        try:
            await cell_frames.call(callee.stub, self.envelope(cell_id), self._cells.frames, on_reply)
        except (TimeoutError, grpc.aio.BaseError, grpc.aio.AioRpcError):
            self.note_failure(cell_id, address)
            self._probes.note_unreachable(self._cell(cell_id), address)

    def note_silence(self, cell_id: int, since_s: float) -> None:
        cell = self._cell(cell_id)
        self.note_failure(cell_id, cell.streamed or cell.leader or cell.preferred, since_s)

    def addresses(self, cell_id: int) -> Sequence[str]:
        return self._cell(cell_id).addresses

    def failing_since_s(self, cell_id: int) -> float | None:
        return self._cell(cell_id).failing_since_s

    def alarms(self, node_id: int) -> Iterator[Alarm]:
        """Yields an alarm if this node reaches some working cells only through their followers."""
        leaders = [
            f"cell {cell_id} at {cell.leader}"
            for cell_id, cell in sorted(self._known.items())
            if cell.is_indirect and cell.replied_s - cell.unreachable[cell.leader] >= ALARM_S
        ]
        if leaders:
            yield Alarm(
                kind=ALARM_KIND_CELL_LEADER_UNREACHABLE,
                member_id=node_id,
                message=f"node {node_id} cannot reach the leader of {' and of '.join(leaders)}, and calls "
                "a follower instead; check the network and the firewall between them",
            )

    def introduce(self, cell_id: int, peer_addresses: Sequence[str]) -> None:
        cell = self._cell(cell_id)
        cell.addresses, cell.preferred, cell.failing_since_s = list(peer_addresses), "", None

    def envelope(self, cell_id: int) -> CellEnvelope:
        """Returns the credentials for a call to a cell."""
        envelope, state = CellEnvelope(cell_id=cell_id, cluster_name=self._cluster_name), self._cells.state
        if (own := shards.cell(state)) is not None:
            envelope.secret, envelope.source_cell_id = own.secret, own.cell_id
            envelope.source_incarnation = restores.incarnation_of(state, own.cell_id)
            if (cell := self._cell(cell_id)).is_indirect:
                envelope.may_relay = True
            if cell.listed:
                envelope.incarnation = restores.incarnation_of(state, cell_id)
        return envelope

    async def connect(self, cell_id: int) -> tuple[str, Callee]:
        """Returns a node of a cell that accepts connections. Raises RequestError."""
        cell, started_s, had_patience = (
            self._cell(cell_id),
            self._cells.now_s(),
            self._patience_s(cell_id) > 0,
        )
        tried: set[str] = set()
        while untried := [each for each in self._cell(cell_id).addresses if each not in tried]:
            cell.preferred = cell.preferred or untried[0]
            address = cell.preferred if cell.preferred in untried else untried[0]  # other calls change it
            tried.add(address)
            try:
                callee = await self._callee(address)
            except (TimeoutError, grpc.aio.BaseError):
                self.note_failure(cell_id, address, started_s)
                if had_patience and self._patience_s(cell_id) <= 0:
                    break
            else:
                return address, callee
        remedy = "" if cell.addresses else "; after a restore, record the addresses with `kvctl cell add`"
        raise RequestError.of(Reason.NO_LEADER, f"no node of cell {cell_id} can be reached{remedy}")

    def _node(self, address: str) -> Callee:
        if (callee := self._callees.get(address)) is None:
            callee = self._callees[address] = Callee(self._open(address))
        return callee

    async def _callee(self, address: str) -> Callee:
        """Connects to a node. Raises TimeoutError, grpc.aio.BaseError."""
        callee = self._node(address)
        if not callee.has_stream:
            async with asyncio.timeout(CONNECT_S):
                await callee.channel.channel_ready()
        return callee

    async def call(self, cell_id: int, method: str, request: Any, *, changes_state: bool = False) -> Any:
        """Calls a unary method, whose messages have an `envelope` and a `reply`. Raises RequestError."""
        address, callee = await self.connect(cell_id)
        request.envelope.CopyFrom(self.envelope(cell_id))
        started_s, timeout_s = self._cells.now_s(), max(PROBE_S, min(CALL_S, self._patience_s(cell_id)))
        try:
            response = await callee.call(
                method, request, timeout_s, self._probes.liveness(self._known[cell_id], address)
            )
        except grpc.aio.AioRpcError as error:
            self.note_failure(cell_id, address, started_s)
            what = f"the call to cell {cell_id} failed with {error.code().name}"
            raise (
                errors.outcome_unknown(what) if changes_state else RequestError.of(Reason.NO_LEADER, what)
            ) from None
        if isinstance(response, cell_peer_pb2.DescribeResponse) and response.is_refusing:
            self.note_failure(cell_id, address)
        else:
            self.note_reply(cell_id, address, response.reply)
        return response

    def _patience_s(self, cell_id: int) -> float:
        """Returns the time until a cell counts as down, unless it replies."""
        since_s = self.failing_since_s(cell_id)
        return PATIENCE_S if since_s is None else since_s + PATIENCE_S - self._cells.now_s()

    def note_reply(self, cell_id: int, address: str, reply: CellReply) -> None:
        """Learns a cell's leader from a reply. Raises its error, if it has one."""
        cell, error = self._cell(cell_id), answers.error_of(reply)
        if reply.superseded_by:
            self._cells.identity.note_superseded(reply.superseded_by)
        if error is not None and error.reason.action == "repeat elsewhere":
            self.note_failure(cell_id, address)
        elif error is None or error.applied == "no":
            cell.failing_since_s, cell.replied_s = None, self._cells.now_s()
        if reply.leader_address and (error is None or error.reason is Reason.NOT_LEADER):
            cell.note_leader(reply.leader_address)
        if error is not None:
            raise error

    def note_failure(self, cell_id: int, address: str, started_s: float | None = None) -> None:
        """Makes the next call to a cell try another node. `started_s`: when a call without a reply began."""
        cell = self._cell(cell_id)
        if address not in cell.addresses:
            return
        cell.failing_since_s = cell.failing_since_s or max(cell.replied_s, started_s or self._cells.now_s())
        # An idle stream would otherwise stay with a leader that hangs, and delay the next writes.
        if started_s and address == cell.streamed and (stream := self._cells.frames.streams.get(cell_id)):
            stream.retire()
        cell.avoid(address)
        if started_s:
            self._probes.note_unreachable(cell, address)

    def _cell(self, cell_id: int) -> Route:
        if (cell := self._known.get(cell_id)) is None:
            cell = self._known[cell_id] = Route(cell_id)
        if (shard_map := self._cells.shard_map()) is not cell.shard_map:
            cell.follow(shard_map)
        return cell

    def connect_anew(self) -> None:
        """Makes later calls use new connections, with the current certificate."""
        self._tunnels.retire()
        self._cells.frames.retire()
        callees, self._callees = self._callees, {}
        for callee in callees.values():
            task = asyncio.create_task(self._close_later(callee))
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    @staticmethod
    async def _close_later(callee: Callee) -> None:
        try:
            await asyncio.sleep(CALL_S)
        finally:
            await callee.close()

    async def close(self) -> None:
        """Closes all connections."""
        self._probes.close()
        for task in self._closing:
            task.cancel()
        await self._tunnels.close()
        await asyncio.gather(*(callee.close() for callee in self._callees.values()))
