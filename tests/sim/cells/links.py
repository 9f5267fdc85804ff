"""Calls between cells. A request outlives its caller, so those of a killed driver may arrive much later."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_peer_pb2 import Frame
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.cells import restores
from kvraft.machine.results import Answer
from kvraft.node.cells import answers
from kvraft.node.cells.request_ids import has_id
from kvraft.node.cells.router import has_moved
from kvraft.node.writes.proposals import size_refusal
from kvraft.node.writes.waiter import remote_requester
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.v1.message_pb2 import Message
from tests.sim.history import Violation

TIMEOUT_S = 0.6


def _is_idempotent(data: bytes) -> bool:
    """Returns whether a node may send a command twice. The network itself duplicates no call."""
    command = Command.FromString(data)
    return has_id(command) or all(
        each.HasField("cell") or each.shard_key or each.user_data.HasField("send_message")
        for each in command.list.commands or [command]
    )


def _is_refused(result) -> bool:
    if isinstance(result, list):
        return any(_is_refused(each.outcome) for each in result)
    return isinstance(result, RequestError) or has_moved(result)


async def _node_of(endpoint):
    return endpoint._node


class _Pipe:
    """One direction of a stream. Frames keep their order. After one is lost, so are all later ones."""

    def __init__(self, world, source_id: int, cell_id: int) -> None:
        self._world, self._ends, self.reader = world, (source_id, cell_id), None
        self._frames, self._arrival_s, self._is_broken = deque(), 0.0, False

    def write(self, frame: Frame | None) -> bool:
        """None ends the stream."""
        world = self._world
        self._is_broken |= world.loop.time() < world.cut_until_s[self._ends] or world.strikes("lost frame")
        if frame is None or not self._is_broken:
            delay_s = (
                world.chance.uniform(0, 2) ** 2 if world.strikes("delayed frame") else world.latency_s() / 4
            )
            self._arrival_s = max(self._arrival_s, world.loop.time() + delay_s)
            self._frames.append(frame and frame.SerializeToString())
            world.loop.call_at(self._arrival_s, self._arrive)
        return True

    def _arrive(self) -> None:
        data = self._frames.popleft()
        if self.reader is not None and data is None:
            self.reader.close()
        elif self.reader is not None:
            self._world.events["frame"] += 1
            self.reader.on_frame(Frame.FromString(data))

    async def close_after(self, writer) -> None:
        await writer.ended.wait()
        self.write(None)


class Links:
    """Implements `kvraft.node.cells.links.Links` for one node."""

    def __init__(self, node) -> None:
        self._node, self._world, self._cell_id = node, node.world, node.cell.cell_id
        self._failing_since_s: dict[int, float] = {}

    async def propose(self, cell_id: int, command: bytes, timeout_ms: int = 0, **options: object) -> Answer:
        self.check(cell_id, [command])
        options["requester"] = remote_requester(timeout_ms, self._node.now_ms())
        answer = await self._call(
            cell_id, lambda each: each.propose(command, **options), may_repeat=_is_idempotent(command)
        )
        return answers.decode(answers.encode(answer))

    async def propose_all(self, cell_id: int, request):
        self.check(cell_id, [each.command for each in request.proposals])
        results = await self._call(cell_id, lambda each: each.propose_all(request), may_repeat=True)
        return answers.decode_all(answers.encode_all(results))

    async def read_rows(self, cell_id: int, request):
        return await self._call(cell_id, lambda endpoint: endpoint.read_rows(request), is_read=True)

    async def describe(self, cell_id: int):
        return await self._call(cell_id, lambda endpoint: endpoint.describe(), is_read=True)

    async def hand_over(self, cell_id: int, request):
        def at_leader(_) -> Awaitable:
            if not (leader := self._world.cells[cell_id].leader).knows_all_committed:
                raise errors.no_leader(0)
            event = Message.FromString(request.message)
            return leader.cells.reaction_events.hand_over(event, request.member_ids)

        return await self._call(cell_id, at_leader, is_read=True)

    async def stream_frames(self, cell_id: int) -> None:
        world, own = self._world, self._node
        peer = await self._call(cell_id, _node_of, is_read=True)
        peer = peer if peer.cell in world.replaced else peer.cell.leader
        incarnations = [restores.incarnation_of(own.state, each) for each in (self._cell_id, cell_id)]
        if any(restores.successors(peer.state, self._cell_id, *incarnations)):
            raise errors.no_leader(0)
        there, back = _Pipe(world, self._cell_id, cell_id), _Pipe(world, cell_id, self._cell_id)
        there.reader = peer.cells.frames.open(self._cell_id, back.write)
        world.spawn(back.close_after(there.reader))
        try:
            back.reader = own.cells.frames.open(cell_id, there.write)
            world.note("stream opened")
            await back.reader.ended.wait()
        finally:
            there.write(None)
            if back.reader is not None:
                back.reader.close()

    def note_silence(self, cell_id: int, since_s: float) -> None:
        self._failing_since_s.setdefault(cell_id, since_s)

    def failing_since_s(self, cell_id: int) -> float | None:
        return self._failing_since_s.get(cell_id)

    def introduce(self, cell_id: int, peer_addresses: Sequence[str]) -> None:
        """Cells have no addresses here."""

    def check(self, cell_id: int, commands: list[bytes]) -> None:
        """The receiver validates commands, and must never refuse those of a correct node. It refuses
        an oversized one when it is submitted."""
        commands = [each for each in commands if size_refusal(each) is None]
        try:
            Context().run(check_commands, commands, self._world.cells[cell_id].term)
        except RequestError as error:
            self._world.fail(Violation(f"cell {cell_id} refuses a command of cell {self._cell_id}: {error}"))

    async def _call(
        self,
        cell_id: int,
        method: Callable[..., Awaitable],
        *,
        is_read: bool = False,
        may_repeat: bool = False,
    ):
        world = self._world
        reply = world.loop.create_future()
        is_duplicated = may_repeat and world.duplicates_calls and world.strikes("duplicated call")
        is_cut = world.loop.time() < world.cut_until_s[self._cell_id, cell_id]
        if not is_cut and not world.strikes("lost call"):
            world.spawn(self._serve(cell_id, method, reply, hides_refusal=is_duplicated))
        if is_duplicated:
            world.loop.call_later(
                world.chance.uniform(0, 2) ** 2,
                lambda: world.spawn(self._serve(cell_id, method, None, hides_refusal=True)),
            )
        try:
            async with asyncio.timeout(TIMEOUT_S):
                result = await reply
        except TimeoutError:
            result = errors.no_leader(600) if is_read else errors.outcome_unknown("the call timed out")
        if isinstance(result, RequestError):
            if cell_id == 0:  # leases are polled there
                world.cells[self._cell_id].disturb(0)
            self._failing_since_s.setdefault(cell_id, world.loop.time())
            raise result
        self._failing_since_s.pop(cell_id, None)
        return result

    async def _serve(
        self,
        cell_id: int,
        method: Callable[..., Awaitable],
        reply: asyncio.Future | None,
        *,
        hides_refusal: bool,
    ) -> None:
        """`hides_refusal`: a copy of the request may still be applied, so "not applied" would be false."""
        world = self._world
        incarnations = [restores.incarnation_of(self._node.state, each) for each in (self._cell_id, cell_id)]
        await asyncio.sleep(self._delay_s("delayed call"))
        old_nodes = [node for cell in world.replaced if cell.cell_id == cell_id for node in cell.nodes[:1]]
        node = world.chance.choice(world.cells[cell_id].nodes + old_nodes)
        try:
            if any(restores.successors(node.state, self._cell_id, *incarnations)):
                world.note("call fenced")
                raise errors.no_leader(0)
            result = await method(node.cells.endpoint)
        except RequestError as error:
            result = error
        await asyncio.sleep(self._delay_s("delayed reply"))
        if hides_refusal and _is_refused(result):
            return
        if reply is not None and not reply.done() and not world.strikes("lost reply"):
            reply.set_result(result)

    def _delay_s(self, fault: str) -> float:
        world = self._world
        return world.chance.uniform(0, 2) ** 2 if world.strikes(fault) else world.latency_s() / 4
