"""A node as a member of a cell: `Serving.cells`. In an unsharded cluster it does nothing."""

from __future__ import annotations

import asyncio
import contextvars
import secrets
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Set
from contextlib import suppress
from functools import partial
from traceback import extract_tb
from typing import TypeVar

import structlog

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import (
    DescribeResponse,
    ProposeAllRequest,
    ReadRowsRequest,
    ReadRowsResponse,
)
from kvraft.internal.v1.row_pb2 import AuthRow
from kvraft.machine import shards
from kvraft.machine.cells import copies
from kvraft.machine.cells.tracker import Tracker
from kvraft.machine.results import Answer
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import Touched
from kvraft.metrics.histogram import REQUEST_SECONDS, Histogram
from kvraft.node.cells import host, routed_write, router, urgent
from kvraft.node.cells.batch_limit import BatchLimit
from kvraft.node.cells.breaker import Breaker
from kvraft.node.cells.endpoint import Endpoint
from kvraft.node.cells.frames import Frames
from kvraft.node.cells.identity import CellIdentity
from kvraft.node.cells.links import Links
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions
from kvraft.node.cells.reaction_events import ReactionEvents
from kvraft.node.cells.remote_rows import RemoteRows
from kvraft.node.cells.retry import Retries
from kvraft.node.cells.tunnel import Handler
from kvraft.node.cells.usage import Usage
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.protocols import levels
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.writes.proposals import size_refusal
from kvraft.node.writes.waiter import OnAnswer, Requester, timeout_ms_of
from kvraft.process.tasks import until_set
from kvraft.raft.configuration import Configuration
from kvraft.storage.errors import DamagedStateError, StorageError
from kvraft.storage.interfaces import StateReader, StateView
from kvraft.v1.cell_pb2 import CellStatus, ShardMap
from kvraft.v1.cluster_pb2 import FinalizeUpgradeRequest

T = TypeVar("T")
_REFRESH_S = 0.05
"""How long a retry waits for the map of cell 0."""

_log = structlog.get_logger(__name__)


class Cells:
    """Implements `host.RoutingHost`."""

    links: Links
    """Set by the server before the node serves."""

    def __init__(self, node: LocalNode) -> None:
        self._node = node
        self.cell_id = 0
        """The cell of this node's configuration, which the server sets."""
        self.read_turns = ReadTurns(self.now_s)
        self.endpoint = Endpoint(
            node, lambda: self.cell_id, AddressBook(Configuration(), {}), self.read_turns
        )
        self.breaker = Breaker(self)
        self._batch_limits = defaultdict[int, BatchLimit](BatchLimit)
        self.identity = CellIdentity(self, node)
        self.usage = Usage(node)
        self.reaction_events = ReactionEvents(self, node)
        self.freeze_seconds = Histogram(REQUEST_SECONDS)
        self.proxied = Counter[str]()
        """Calls to other cells for clients, by kind."""
        self.deliveries: dict[tuple[int, int], host.Delivery] = {}
        self.on_tunnel: Handler | None = None
        """Set by the client port."""
        self._map_row: bytes | None = None
        self._map = ShardMap()
        self._changed = asyncio.Event()
        self._changed_for: dict[int, asyncio.Event] = {}
        self._posted: dict[int, set[int]] = {}
        """By cell, for `take_posted`."""
        self.frames = Frames(self, node, self.endpoint.count_writes)
        self._router = router.Router(self, node, self.frames)
        self._copying_auth = asyncio.Lock()
        self._refreshing: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        node.replica.applying.on_cells_changed = self._on_changed

    # --- ownership ------------------------------------------------------------------------------

    @property
    def is_sharded(self) -> bool:
        """Whether this node has applied that its Raft group is a cell."""
        return self._node.replica.machine.shards is not None

    @property
    def is_new(self) -> bool:
        """Whether this cell waits for `kvctl cell add`."""
        return bool(self.cell_id) and not self.is_sharded

    @property
    def refusal(self) -> RequestError | None:
        """The error for every call for data while this cell is not a working part of its cluster."""
        identity, table = self.identity, self._node.replica.machine.shards
        # Every call checks this, so the verdict is cached until the table object or the identity changes.
        if table is identity.verified_table:
            return None
        if (refusal := identity.refusal) is not None:
            return refusal
        if self.is_new:
            return RequestError.of(
                Reason.NO_LEADER, f"cell {self.cell_id} has not been added with `kvctl cell add`"
            )
        identity.verified_table = table
        return None

    @property
    def problem(self) -> str:
        """Why this node must not act for its cell (`CellIdentity.problem`), or an empty string."""
        return self.identity.problem

    @property
    def node_refusal(self) -> RequestError | None:
        replica = self._node.replica
        return errors.shutting_down() if replica.stopping else self._node.refusal or replica.health.refusal

    @property
    def has_stopped(self) -> bool:
        return self._node.replica.stopping or self._node.refusal is not None

    @property
    def has_frozen_shards(self) -> bool:
        """Whether a move is pausing some shards of this cell."""
        return shards.FROZEN in (self._node.replica.machine.shards or b"")

    def serves(self, owner_id: str) -> bool:
        """Returns whether this cell serves a user or group, as far as this node has applied."""
        table = self._node.replica.machine.shards
        return table is None or table[shard_of(owner_id)] in shards.SERVED

    def owner_of(self, owner_id: str) -> int:
        """Returns the cell of a user or group by this node's map, which may be stale."""
        return self.shard_map().owners[shard_of(owner_id)] if self.is_sharded else self.cell_id

    def serves_shard(self, shard: int) -> bool:
        """Like `serves`, for a shard or HOME."""
        table = self._node.replica.machine.shards
        return table is None or table[shard] in shards.SERVED

    def owner_of_shard(self, shard: int) -> int:
        """Like `owner_of`, for a shard or HOME."""
        return 0 if shard == shards.HOME or not self.is_sharded else self.shard_map().owners[shard]

    def shard_map(self) -> ShardMap:
        """Returns the newest known map: the replicated copy, or a newer one from `learn`. The row is parsed
        only when it has changed."""
        row = self.state.get(shards.MAP)
        if row != self._map_row:
            self._map_row = row
            self.learn(ShardMap.FromString(row or b""))
        return self._map

    def learn(self, shard_map: ShardMap) -> None:
        """Uses a map if it is newer than the known one."""
        if shard_map.version > self._map.version:
            self._map = shard_map

    async def refresh_map(self) -> None:
        """Reads the map from cell 0. Concurrent callers share one read, and wait only briefly, because an
        outage of cell 0 must not delay retries in other cells."""
        if not self.is_sharded:
            return
        if self._refreshing is None or self._refreshing.done():
            self._refreshing = self.spawn(self._read_map())
        await asyncio.wait((self._refreshing,), timeout=_REFRESH_S)

    async def _read_map(self) -> None:
        with suppress(RequestError):
            self.learn(await host.read_map(self))

    async def refresh_auth(self) -> None:
        """Makes this node's auth rows as new as those of cell 0. Raises RequestError."""
        if self.cell_id and self.is_sharded:
            await self._node.fresh()
            current = (await self.read_rows(0, ReadRowsRequest(keys=[keys.AUTH]))).rows[0].value
            revision = AuthRow.FromString(current).revision
            if revision > copies.auth_revision(self.state):
                async with self._copying_auth:  # after a key rotation, many calls need the same copy
                    if revision > copies.auth_revision(self.state):
                        await host.apply(self, self.cell_id, await host.read_auth(partial(self.read_rows, 0)))

    async def read(self, read: Callable[[StateReader], T]) -> T:
        """Runs a read of a fresh state that may need rows of other cells (`remote_rows`). It may run several
        times. Raises RequestError."""
        if not self.is_sharded:
            return read(self.state)
        return await Retries(self).run(
            lambda: RemoteRows(self, is_fresh=True, turns=self.read_turns).run(read)
        )

    async def read_available(self, read: Callable[[StateReader, Set[int]], T]) -> T:
        """Like `read`, but does not wait for unavailable cells. `read` also receives the unavailable shards,
        whose rows appear absent."""
        if not self.is_sharded:
            return read(self.state, frozenset())
        rows = RemoteRows(self, is_fresh=True, turns=self.read_turns)
        return await rows.run(lambda state: read(state, rows.unavailable), is_optional=True)

    async def exchange(self, user_id: str, peer_id: str) -> bool:
        """Runs `urgent.exchange`. Returns False if the peer's cell is unavailable."""

        async def attempt() -> bool:
            await urgent.exchange(self, user_id, peer_id)
            return True

        return bool(await self.optional(self.owner_of(peer_id), attempt))

    async def probe(self, cell_id: int) -> int | None:
        """Returns a cell's current revision, or None if it is unavailable (`optional`)."""
        response = await self.optional(cell_id, lambda: self.read_rows(cell_id, ReadRowsRequest()))
        return None if response is None else response.revision

    async def read_shard(self, shard: int, row_keys: list[bytes]) -> ReadRowsResponse:
        """Reads rows of a shard or HOME, and their cell's revision, linearizably. Raises RequestError."""
        request = ReadRowsRequest(keys=row_keys)
        return await Retries(self).run(lambda: self.read_rows(self.owner_of_shard(shard), request))

    # --- writes ---------------------------------------------------------------------------------

    def submit(
        self,
        command: bytes,
        *,
        grows_state: bool,
        work: int,
        traces: tuple[str, ...] = (),
        options: ListOptions = DEFAULT_OPTIONS,
        requester: Requester | None = None,
        on_answer: OnAnswer,
    ) -> None:
        """Applies a client's command in the cells that own its parts. As in an unsharded cluster, the
        caller schedules a turn for what reaches this node's replica at once."""
        write = routed_write.Write(self._router, command, grows_state, work, traces, options, on_answer)
        write.start(requester)

    def report(self, error: Exception) -> RequestError:
        if isinstance(error, RequestError):
            return error
        if isinstance(error, StorageError):
            self._node.fail(error)
        if isinstance(error, DamagedStateError):
            return errors.diverged().in_doubt()
        # The exception's message may contain user data.
        frames = [f"{each.filename}:{each.lineno} {each.name}" for each in extract_tb(error.__traceback__)]
        _log.error("routing failed unexpectedly", error=type(error).__name__, frames=frames)
        return RequestError.of(Reason.INTERNAL, "unexpected error; see the server log for details")

    def spawn(self, call: Coroutine[object, object, None]) -> asyncio.Task[None]:
        """Runs a call in the background, in an empty context, so that it does not act as the caller who
        happened to start it. The task is kept in a set, because the event loop holds only a weak
        reference."""

        async def run() -> None:
            try:
                await call
            except Exception as error:  # noqa: BLE001 - nobody else would learn of it
                self.report(error)

        def forget(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            call.close()  # a task that is canceled at once never starts it

        task = asyncio.get_running_loop().create_task(run(), context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(forget)
        return task

    async def raise_to(self, level: int) -> None:
        """Raises this cell to a feature level, if that is the highest that all of its members are known to
        support. Raises RequestError."""
        members = self._node.members
        if members.level < level == levels.next_level(members) and levels.objection(members, level) is None:
            await self._node.change_members(FinalizeUpgradeRequest())

    # --- as a host ------------------------------------------------------------------------------

    @property
    def state(self) -> StateReader:
        return self._node.state

    @property
    def feature_level(self) -> int:
        return self._node.feature_level

    @property
    def is_leading(self) -> bool:
        return self._node.knows_all_committed

    @property
    def revision(self) -> int:
        return self._node.revision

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
        if cell_id == self.cell_id:
            return await self.endpoint.propose(
                command, grows_state=grows_state, work=work, traces=traces, requester=requester
            )
        if (refusal := size_refusal(command)) is not None:  # the link would fail as if the cell were down
            raise refusal
        timeout_ms = timeout_ms_of(requester, self._node.now_ms())
        return await self._transfer(
            cell_id,
            len(command),
            lambda: self.links.propose(
                cell_id, command, grows_state=grows_state, traces=traces, timeout_ms=timeout_ms
            ),
        )

    def is_failing(self, cell_id: int) -> bool:
        return self.links.failing_since_s(cell_id) is not None

    async def propose_all(self, cell_id: int, request: ProposeAllRequest) -> list[host.Proposed]:
        return await self._transfer(
            cell_id, request.ByteSize(), lambda: self.links.propose_all(cell_id, request)
        )

    async def _transfer(self, cell_id: int, size_bytes: int, attempt: Callable[[], Awaitable[T]]) -> T:
        """Proposes in another cell, and adapts its batch limit. Raises RequestError."""
        limit, started_s = self._batch_limits[cell_id], self.now_s()
        try:
            result = await self.breaker.call(cell_id, attempt)
        except RequestError as error:
            if error.applied == "unknown":
                limit.note_timeout(size_bytes)
            raise
        limit.note_success(size_bytes, self.now_s() - started_s)
        return result

    def batch_limit(self, cell_id: int) -> BatchLimit:
        return self._batch_limits[cell_id]

    async def read_rows(self, cell_id: int, request: ReadRowsRequest) -> ReadRowsResponse:
        if cell_id == self.cell_id:
            return await self.endpoint.read_rows(request)
        return await self.breaker.call(cell_id, lambda: self.links.read_rows(cell_id, request))

    async def describe(self, cell_id: int) -> CellStatus:
        """Returns a cell's status. Raises RequestError, also if that cell does not match its cluster."""
        response = await self.examine(cell_id)
        if response.is_refusing:
            raise RequestError.of(Reason.NO_LEADER, response.status.error)
        return response.status

    async def examine(self, cell_id: int) -> DescribeResponse:
        """Like `describe`, but also succeeds for a cell that does not match its cluster."""
        return await (self.describe_own() if cell_id == self.cell_id else self.links.describe(cell_id))

    async def describe_own(self) -> DescribeResponse:
        """Returns the status of this cell. Raises RequestError."""
        response = await self.endpoint.describe()
        response.status.error = self.identity.mismatch
        response.status.mismatched, response.is_refusing = bool(response.status.error), bool(self.problem)
        return response

    async def optional(self, cell_id: int, attempt: Callable[[], Awaitable[T]]) -> T | None:
        return await self.breaker.optional(cell_id, attempt)

    async def moment(self) -> StateView:
        return await self._node.moment()

    async def digest_shards(self) -> bool:
        digests = self._node.replica.store.shard_digests
        if is_needed := digests is None or not digests.is_complete:
            await self._node.digest_shards()
        return is_needed

    async def confirm_state(self) -> None:
        await self._node.confirm_state()

    async def track(self, moving: range) -> tuple[StateView, Tracker, list[int]]:
        """Opens a read snapshot and starts a tracker at the same log index, so that a move misses no
        change."""
        replica, begun = self._node.replica, list[tuple[Tracker, list[int]]]()

        def begin() -> None:
            if (digests := replica.store.shard_digests) is not None and digests.is_complete:
                begun.append((replica.machine.track(moving), digests.of(moving)))

        view = await self._node.moment(begin)
        if not begun:
            view.close()
            raise RequestError.of(Reason.NO_LEADER, "a snapshot has replaced this node's state")
        return view, *begun[0]

    def untrack(self, tracker: Tracker) -> bool:
        return self._node.replica.machine.untrack(tracker)

    def note_pause(self, seconds: float) -> None:
        self.freeze_seconds.note(seconds)

    now_s = staticmethod(time.monotonic)

    @staticmethod
    def random_key() -> bytes:
        return secrets.token_bytes(16)

    def time_ms(self) -> int:
        return self._node.time_ms()

    async def wait(self, seconds: float) -> None:
        await until_set(self._changed, seconds)

    @property
    def changes(self) -> asyncio.Event:
        """Is set by the next change that `wait` waits for."""
        return self._changed

    def changes_for(self, cell_id: int) -> asyncio.Event:
        """Like `changes`, but is also set by the next outbox entry for a cell."""
        if cell_id not in self._changed_for:
            self._changed_for[cell_id] = asyncio.Event()
        return self._changed_for[cell_id]

    def take_posted(self, cell_id: int) -> set[int] | None:
        posted, self._posted[cell_id] = self._posted.get(cell_id), set()
        return posted

    def is_streamed(self, cell_id: int, channel: tuple[int, int]) -> bool:
        return (stream := self.frames.streams.get(cell_id)) is not None and channel in stream.channels

    def wake_courier(self, shard: int) -> None:
        """Makes the courier deliver the entries for a shard."""
        cell_id = self.owner_of_shard(shard)
        if cell_id in self._posted:
            self._posted[cell_id].add(shard)
        if cell_id in self._changed_for:
            self._changed_for.pop(cell_id).set()

    def _send_entries(self, touched: Touched) -> None:
        """Sends new outbox entries in frames, or leaves them to the courier if no stream accepts them."""
        owners, streams = self.shard_map().owners, self.frames.streams
        for shard, entries in touched.posted.items():
            stream = streams.get(0 if shard == shards.HOME else owners[shard])
            for entry in entries:
                if stream is None or not stream.post(shard, entry):
                    self.wake_courier(shard)

    def _on_changed(self, touched: Touched) -> None:
        """Passes the changes of an applied entry to the waiting commands, the streams and the leader's
        tasks."""
        self._router.arrivals.on_received(touched.received)
        if touched.receipts:
            self.reaction_events.publish(touched)
        if touched.cells and (self.frames.streams or self.frames.retired):
            self.frames.check()
        if touched.posted and (self._posted or self.frames.streams):
            self._send_entries(touched)
        if touched.cells:
            # A move can bring entries for any shard, so every courier scans all of them (`take_posted`).
            self._posted.clear()
            while self._changed_for:
                self._changed_for.popitem()[1].set()
            changed, self._changed = self._changed, asyncio.Event()
            changed.set()
