"""Serves the calls of cells, including this node's own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import islice

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.backup.origin import Origin
from kvraft.internal.v1.cell_peer_pb2 import (
    DescribeResponse,
    ProposeAllRequest,
    ReadRowsRequest,
    ReadRowsResponse,
)
from kvraft.machine.cells import moves
from kvraft.machine.results import Answer
from kvraft.machine.users.core import calendar_time, outbox
from kvraft.node.cells import answers, remote_rows
from kvraft.node.cells.host import Proposed
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.replica.status import member_of
from kvraft.node.writes.waiter import Requester, remote_requester

CHANNELS_COUNTED_MAX = 10_000
"""Bounds the work of `describe`. With more waiting channels, `outbox_entries` is too low."""
_FEW_KEYS = 100
"""A request for no more rows, as for a send, does not wait behind larger reads."""


class Endpoint:
    """Every method raises RequestError."""

    def __init__(
        self, node: LocalNode, cell_id: Callable[[], int], address_book: AddressBook, turns: ReadTurns
    ) -> None:
        self._node = node
        self._turns = turns
        self._cell_id = cell_id
        self.address_book = address_book
        self.remote_writes = 0
        """The calls of other cells that wait for their commands to be applied."""

    def count_writes(self, change: int) -> None:
        """Adjusts `remote_writes`, by which the node decides how long to batch."""
        self.remote_writes += change

    @property
    def leader_address(self) -> str:
        """The peer address of this cell's leader, or an empty string."""
        leader_id = self._node.leader_id
        leader = None if leader_id is None else self._node.members.member(leader_id)
        return "" if leader is None else self.address_book.addresses_of(leader).peer_address

    async def propose(
        self,
        command: bytes,
        *,
        grows_state: bool,
        work: int = 0,
        traces: tuple[str, ...] = (),
        requester: Requester | None = None,
    ) -> Answer:
        """Proposes a command in this cell, without routing it."""
        done: asyncio.Future[Answer | RequestError] = asyncio.get_running_loop().create_future()

        def on_answer(answer: Answer | RequestError) -> None:
            if not done.done():
                done.set_result(answer)

        node = self._node
        node.replica.submit(
            command,
            grows_state=grows_state,
            now_ms=node.now_ms(),
            on_answer=on_answer,
            work=work,
            traces=traces,
            requester=requester,
        )
        node.gather()
        if isinstance(answer := await done, RequestError):
            raise answer
        return answer

    async def propose_all(self, request: ProposeAllRequest) -> list[Proposed]:
        """Proposes independent commands in this cell, which normally share a log entry."""
        node, results, done = self._node, dict[int, Proposed](), asyncio.Event()
        proposals, now_ms = request.proposals[:], node.now_ms()

        def on_answer(position: int, outcome: Answer | RequestError) -> None:
            proposal = proposals[position]
            results[position] = Proposed(
                outcome, answers.last_entry(node, proposal.source, proposal.destination)
            )
            if len(results) == len(proposals):
                done.set()

        for position, each in enumerate(proposals):
            node.replica.submit(
                each.command,
                grows_state=each.grows_state,
                now_ms=now_ms,
                on_answer=partial(on_answer, position),
                traces=tuple(each.trace_parents),
                requester=remote_requester(each.timeout_ms, now_ms),
            )
        node.gather(arrived=len(proposals))
        await done.wait()
        ordered = [results[position] for position in range(len(proposals))]
        errors = [each.outcome for each in ordered if isinstance(each.outcome, RequestError)]
        if len(errors) == len(ordered) and len({(each.reason, each.applied) for each in errors}) == 1:
            raise errors[0]  # so that the caller notices a failing node
        return ordered

    async def read_rows(self, request: ReadRowsRequest) -> ReadRowsResponse:
        """Reads rows linearizably."""
        await self._fresh()
        if request.ranges or len(request.keys) > _FEW_KEYS:
            await self._turns.take()
        response = remote_rows.serve(self._node.state, request)
        response.revision, response.clock_ms = self._node.revision, self._node.replica.machine.clock_ms
        return response

    async def describe(self) -> DescribeResponse:
        """Returns this cell's status. Raises RequestError."""
        await self._fresh()
        if not self._node.members.level:
            raise RequestError.of(Reason.NO_LEADER, "the new cell has not recorded its feature level yet")
        node, response = self._node, DescribeResponse(joined=self._node.replica.machine.shards is not None)
        status, state = response.status, node.state
        status.cell.cell_id = self._cell_id()
        for member in node.members.records:
            response.members.append(member_of(member))
            addresses = self.address_book.addresses_of(member)
            status.cell.members.add(
                node_id=member.node_id,
                client_address=addresses.client_address,
                peer_address=addresses.peer_address,
            )
        status.leader_id, status.revision = node.leader_id or 0, node.revision
        status.feature_level = node.feature_level
        status.time.FromMilliseconds(node.time_ms())
        response.deployment_id = Origin.of(node.members.origin, 0).deployment_id
        response.lead_ms = calendar_time.read(state).lead_ms
        if (room := node.replica.maintenance.room) is not None:
            response.room_bytes = room.import_bytes(node.replica.store.usage)
        channels = (outbox.find(state, *each) for each in islice(outbox.waiting(state), CHANNELS_COUNTED_MAX))
        status.outbox_entries = sum(each.count() for each in channels)
        for row in moves.scan(state):
            move = row.move
            status.moves.add(
                move_id=move.move_id,
                first_shard=move.first_shard,
                shard_count=move.shard_count,
                phase=row.phase,
                rows=row.rows,
            ).phase_time.FromMilliseconds(row.phase_ms)
        return response

    async def _fresh(self) -> None:
        """Waits for linearizable state. Raises RequestError if this node has diverged."""
        await self._node.fresh()
        if (refusal := self._node.refusal) is not None:
            raise refusal
