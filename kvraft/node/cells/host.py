"""What the tasks of a cell's leader need from their node. They use no other clock, I/O or concurrency."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import NamedTuple, Protocol, TypeVar

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_pb2 import CellCommand, StateRow
from kvraft.internal.v1.cell_peer_pb2 import (
    DescribeResponse,
    ProposeAllRequest,
    ReadRowsRequest,
    ReadRowsResponse,
)
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keys, shards
from kvraft.machine.cells import copies
from kvraft.machine.cells.tracker import Tracker
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.users.core import keys as user_keys
from kvraft.node.cells.batch_limit import BatchLimit
from kvraft.node.cells.retry import RetryHost
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.writes.refusals import request_error
from kvraft.node.writes.waiter import Requester
from kvraft.storage.interfaces import StateReader, StateView
from kvraft.v1.cell_pb2 import CellStatus, ShardMap

T = TypeVar("T")
Delivery = asyncio.Future[dict[tuple[int, int], int] | None]
"""An `urgent` delivery. Its result is the last entry sent in each channel, or None if it has failed."""


class Proposed(NamedTuple):
    """The outcome of one command of `ProposeAll`."""

    outcome: Answer | RequestError
    last_entry: int | None


class Host(Protocol):
    """A node of a cell. A call to a cell, including this one, makes one attempt and raises RequestError."""

    @property
    def cell_id(self) -> int: ...

    @property
    def state(self) -> StateReader:
        """The applied state, until the next await."""
        ...

    @property
    def revision(self) -> int: ...

    def shard_map(self) -> ShardMap:
        """Returns the newest map that this node knows, which must not be changed."""
        ...

    async def propose(
        self,
        cell_id: int,
        command: bytes,
        *,
        grows_state: bool,
        work: int = 0,
        traces: tuple[str, ...] = (),
        requester: Requester | None = None,
    ) -> Answer:
        """Returns the result of a command, even a failure. This node's state includes one of its own cell."""
        ...

    async def read_rows(self, cell_id: int, request: ReadRowsRequest) -> ReadRowsResponse:
        """Reads rows linearizably."""
        ...

    def batch_limit(self, cell_id: int) -> BatchLimit: ...

    def take_posted(self, cell_id: int) -> set[int] | None:
        """Returns the shards of a cell for which outbox entries were posted since the last call, or None if
        entries may have appeared for any of them, as in a move."""
        ...

    def is_streamed(self, cell_id: int, channel: tuple[int, int]) -> bool:
        """Returns whether `frames` have taken all entries of a channel to a cell."""
        ...

    async def describe(self, cell_id: int) -> CellStatus:
        """Returns a cell's status."""
        ...

    async def examine(self, cell_id: int) -> DescribeResponse:
        """Returns a cell's status with the internal details."""
        ...

    async def optional(self, cell_id: int, attempt: Callable[[], Awaitable[T]]) -> T | None:
        """Retries a read of a cell for under a second. Returns None if it has not succeeded by then, and at
        once if the cell is known to be failing. Raises RequestError only if this node is stopping."""
        ...

    async def moment(self) -> StateView:
        """Returns the state at the end of a log entry, to be closed."""
        ...

    async def digest_shards(self) -> bool:
        """Scans the whole state for the digests that `track` needs, unless they are known. Returns whether it
        did."""
        ...

    async def confirm_state(self) -> None:
        """Waits until a majority of this cell's voters has reported the same digest as this leader."""
        ...

    async def track(self, moving: range) -> tuple[StateView, Tracker, list[int]]:
        """Like `moment`, and records every later change to these shards. Also returns their digests."""
        ...

    def untrack(self, tracker: Tracker) -> bool:
        """Stops recording. Returns False if changes may have been missed."""
        ...

    def note_pause(self, seconds: float) -> None:
        """Records how long a move paused its shards."""
        ...

    def time_ms(self) -> int:
        """Returns this cell's replicated time."""
        ...

    def now_s(self) -> float:
        """Returns the monotonic time."""
        ...

    async def wait(self, seconds: float) -> None:
        """Waits until the map, the auth rows or a move may have changed, or for this long."""
        ...


class RoutingHost(Host, RetryHost, Protocol):
    """A node that accepts clients' writes."""

    proxied: Counter[str]
    read_turns: ReadTurns
    deliveries: dict[tuple[int, int], Delivery]
    """Those in progress, by source and destination shard."""

    @property
    def has_stopped(self) -> bool:
        """Whether this node is stopping or has diverged, so that its background tasks must end."""
        ...

    @property
    def feature_level(self) -> int: ...

    @property
    def is_leading(self) -> bool:
        """Whether this node leads its cell and knows every committed entry."""
        ...

    def serves_shard(self, shard: int) -> bool: ...

    def is_failing(self, cell_id: int) -> bool:
        """Returns whether the last call to another cell has failed."""
        ...

    async def propose_all(self, cell_id: int, request: ProposeAllRequest) -> list[Proposed]:
        """Proposes independent commands in another cell."""
        ...

    def random_key(self) -> bytes:
        """Returns 16 random bytes."""
        ...

    def spawn(self, call: Coroutine[object, object, None]) -> asyncio.Task[None]:
        """Runs a call in the background."""
        ...

    def report(self, error: Exception) -> RequestError:
        """Returns what a client may know of an exception. Logs a bug; a storage error stops the node."""
        ...


async def apply_all(
    host: Host, cell_id: int, commands: Sequence[CellCommand], *, uses_reserve: bool = False
) -> Sequence[Answer]:
    """Proposes commands as one list and returns their results. With `uses_reserve`, a full cell accepts them.
    Raises RequestError."""
    listed = Command()
    for command in commands:
        listed.list.commands.add(cell=command)
    grows_state = not uses_reserve and any(map(_grows, commands))
    answer = await host.propose(cell_id, listed.SerializeToString(), grows_state=grows_state)
    assert isinstance(answer.result, ListResult), answer
    return answer.result.answers


def _grows(command: CellCommand) -> bool:
    """Returns whether a full cell must reject a command. Only deliveries and imports bring in users' data."""
    return command.HasField("deliver") or (command.shard.step == command.shard.STEP_IMPORT)


async def apply(host: Host, cell_id: int, *commands: CellCommand) -> None:
    """Like `apply_all`, but raises RequestError if one of them fails."""
    for answer in await apply_all(host, cell_id, commands):
        if isinstance(answer.result, Failed):
            raise request_error(answer.result)


async def read_map(host: Host) -> ShardMap:
    """Reads the map linearizably from cell 0. Raises RequestError."""
    # Reading a key of HOME fails while a restored cell 0 still has the map of its backup.
    response = await host.read_rows(0, ReadRowsRequest(keys=[shards.MAP, keys.KV]))
    return ShardMap.FromString(response.rows[0].value)


async def read_auth(read: Callable[[ReadRowsRequest], Awaitable[ReadRowsResponse]]) -> CellCommand:
    """Returns the command that copies the auth rows of the cell that `read` calls. It starts over if they
    change between pages, so the copy is of one version. Raises RequestError."""
    rows, version = list[StateRow](), b""
    while True:
        start = rows[-1].key + b"\0" if rows else copies.AUTH_ROWS[0]
        wanted = {"start": start, "end": copies.AUTH_ROWS[1], "limit": 1 << 20}
        response = await read(ReadRowsRequest(keys=[user_keys.AUTH], ranges=[wanted]))
        if rows and response.rows[0].value != version:
            rows.clear()  # they changed between two pages
            continue
        version = response.rows[0].value
        rows += response.pages[0].rows
        if not response.pages[0].more:
            return CellCommand(copy_auth={"rows": rows})
