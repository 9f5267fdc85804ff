"""Chooses the cell for a request.

Every node serves every request, so the owner's cell only saves a hop. No request waits for the shard map:
until a cell has passed a probe, its requests go to the *home* cell, which is that of the configured
endpoints. While the home cell is down, another cell stands in for it. The gateway has no permissions, so a
refresh uses the token of the request that triggers it. `kvraft.client.wire.cell_map` decides which maps and
addresses to trust.
"""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from functools import partial

import jwt

from kvraft.api.authorization import FIND_LEADER
from kvraft.client.errors import KvraftError, Unauthenticated
from kvraft.client.shard_map import Cell, ShardMap
from kvraft.client.wire.cell_map import fetch_map, is_same_cluster, may_contact
from kvraft.client.wire.token import Headers
from kvraft.proxy.health import BUSY_S, HealthMonitor
from kvraft.proxy.routing import Nodes
from kvraft.tls.files import TlsFiles
from kvraft.v1.cell_pb2 import GetShardMapResponse

REFRESH_S = 3.0
UNSHARDED_REFRESH_S = 10.0
RETRY_S = 0.2
"""After no node returned a map; the next caller's token may be valid."""
FETCH_S = 0.1
"""The minimum interval between the fetches of `refresh`, and how long one waits for a second response."""
OTHER_CELLS_MAX = 3
"""Asked for the map or their health at once, besides the home cell."""
_OF_HOME = (
    *(f"/kvraft.v1.{name}Service/" for name in ("Kv", "Lease", "Cluster")),
    *(
        f"/kvraft.v1.AdminService/{name}"
        for name in ("CheckState", "ForceRewrite", "GetErasure", "ListAuditEntries", "PreviewLifetimePolicy")
    ),
)


def needs_home(path: str) -> bool:
    """Returns whether an RPC describes or changes the cell that is called, or only cell 0 serves it."""
    return path.startswith(_OF_HOME)


def claimed_user(token: str) -> str:
    """Returns the `sub` of a JWT, or "". It is unverified and may not be the user ID, so it only guesses a
    route."""
    with suppress(jwt.PyJWTError, UnicodeError, RecursionError):  # a service token, or a malformed one
        user_id = jwt.decode(token, options={"verify_signature": False}).get("sub")
        return user_id.encode().decode() if isinstance(user_id, str) else ""
    return ""


class CellDirectory:
    """The gateway's copy of the shard map, and its connections to each cell."""

    def __init__(self, configured: Nodes, tls: TlsFiles | None, *, exposes_tokens: bool) -> None:
        """`exposes_tokens`: see `may_contact`."""
        self._configured = configured
        configured.health.on_change = self._wake_routes
        self._tls = tls
        self._is_allowed = partial(
            may_contact, configured=configured.calls.addresses, exposes_token=exposes_tokens
        )
        self._map = ShardMap()
        self.home = configured
        """The configured endpoints. If they span several cells, only those of the lowest one."""
        self.default = configured
        """The home cell, or the one that stands in for it."""
        self._cell_of_endpoint: dict[str, int] = {}
        self._verified: dict[int, Nodes] = {}
        """The cells whose addresses have led to them."""
        self._known = {frozenset(configured.calls.addresses): configured}
        """By addresses. Replaced entries stay open for their streams."""
        self._due_s = self._fetched_s = -math.inf
        self._next_fetch: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def is_sharded(self) -> bool:
        return self._map.is_sharded

    @property
    def is_idle(self) -> bool:
        """Whether every request goes to the configured endpoints, and no refresh is due."""
        return self.home is self._configured and not self._map.cells and time.monotonic() < self._due_s

    @property
    def unreachable_leaders(self) -> int:
        """The number of cells whose leader is reached only through a follower."""
        return sum(nodes.leader.is_unreachable for nodes in self._known.values())

    def refresh_if_due(self, headers: Headers) -> None:
        """Fetches the map and probes the cells in the background."""
        if time.monotonic() >= self._due_s:
            self._due_s = math.inf
            self._spawn(self._run_refresh(headers + FIND_LEADER))

    def nodes_of(self, owner_id: str, headers: Headers) -> Nodes:
        """Returns the nodes for a user or group: its own cell's unless that is down, else `default`."""
        self.refresh_if_due(headers)
        nodes = self._verified.get(self._map.cell_of(owner_id)) if owner_id else None
        if nodes is not None and nodes.health.is_down:
            nodes.health.check()
            return self.default
        return nodes or self.default

    def nodes_of_user(self, user_id: str, headers: Headers) -> Nodes:
        """Returns the owning cell by the latest known map, even during an election or an outage. Returns
        `home` if the cluster is not sharded, or that cell has never been reached."""
        self.refresh_if_due(headers)
        return self._verified.get(self._map.cell_of(user_id), self.home)

    async def refresh(self, headers: Headers) -> None:
        """Fetches the map from any cell that responds. Concurrent callers share one fetch, which starts
        after their calls and at least `FETCH_S` after the previous one."""
        if self._next_fetch is None:
            self._next_fetch = self._spawn(self._fetch_soon(headers + FIND_LEADER))
        await asyncio.wait((self._next_fetch,))

    def monitors(self) -> list[HealthMonitor]:
        """Returns the monitors of the default cell, the home cell and some others, in that order."""
        return [nodes.health for nodes in dict.fromkeys((self.default, self.home, *self._others()))]

    async def close(self) -> None:
        """Closes the connections to the cells."""
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)
        self._due_s = math.inf
        for nodes in self._known.values():
            if nodes is not self._configured:
                await nodes.close()

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _nodes_at(self, addresses: Iterable[str]) -> Nodes:
        addresses = tuple(addresses)
        if (key := frozenset(addresses)) not in self._known:
            self._known[key] = Nodes(",".join(addresses), self._tls, self._configured.calls.timeout_s)
            self._known[key].health.on_change = self._wake_routes
        return self._known[key]

    def _wake_routes(self) -> None:
        """Makes the routes that wait for a node choose their cell again."""
        for nodes in self._known.values():
            nodes.health.wake()

    # --- the map --------------------------------------------------------------------------------

    async def _run_refresh(self, headers: Headers) -> None:
        interval_s = RETRY_S
        try:
            if await self._fetch(headers):
                await asyncio.gather(*(self._probe(cell, headers) for cell in self._map.live_cells))
                self._wake_routes()
                interval_s = REFRESH_S if self._map.is_sharded else UNSHARDED_REFRESH_S
        finally:
            self._due_s = time.monotonic() + interval_s

    async def _fetch_soon(self, headers: Headers) -> None:
        await asyncio.sleep(max(0.0, self._fetched_s + FETCH_S - time.monotonic()))
        self._next_fetch, self._fetched_s = None, time.monotonic()
        await self._fetch(headers)
        new = [cell for cell in self._map.live_cells if cell.cell_id not in self._verified]
        if probes := [self._spawn(self._probe(cell, headers)) for cell in new]:
            await asyncio.wait(probes, timeout=FETCH_S)

    async def _fetch(self, headers: Headers) -> bool:
        """Asks the configured endpoints and some other cells. Returns False if the token may be at fault."""
        sources = [self._configured, *self._others()]
        by_address = {address: nodes for nodes in sources for address in nodes.calls.addresses}
        outcomes, responded = list[GetShardMapResponse | KvraftError](), asyncio.Event()

        async def query(address: str, nodes: Nodes) -> None:
            response = await fetch_map(nodes.calls.endpoint(address, headers))
            outcomes.append(response)
            if isinstance(response, GetShardMapResponse):
                self._learn(address, response)
            if len(outcomes) == len(by_address) or isinstance(response, GetShardMapResponse):
                responded.set()

        queries = [self._spawn(query(*each)) for each in by_address.items()]
        await responded.wait()
        await asyncio.wait(queries, timeout=FETCH_S)  # the first copy may be stale, but a node may hang
        has_map = any(isinstance(each, GetShardMapResponse) for each in outcomes)
        return has_map or not any(isinstance(each, Unauthenticated) for each in outcomes)

    def _learn(self, address: str, response: GetShardMapResponse) -> None:
        shard_map, header = response.shard_map, response.header
        is_configured = address in self._configured.calls.addresses
        if is_configured:
            self._cell_of_endpoint[address] = response.cell_id
        # A restore can lower the version, so the leader of cell 0 is always right.
        is_current = shard_map.version >= self._map.version or (
            not response.cell_id and header.leader_id == header.member_id
        )
        if shard_map.owners and is_current and (is_configured or is_same_cluster(self._map, shard_map)):
            self._map = ShardMap.of(shard_map)
        self._choose_home()
        if self._map.is_sharded and self._watching is None:
            self._watching = self._spawn(self._watch_home())

    def _choose_home(self) -> None:
        listed = {address: cell.cell_id for cell in self._map.cells for address in cell.endpoints}
        cell_ids, addresses = listed | self._cell_of_endpoint, self._configured.calls.addresses
        lowest = min((cell_ids[each] for each in addresses if each in cell_ids), default=0)
        home = self._nodes_at(each for each in addresses if cell_ids.get(each, lowest) == lowest)
        if home is not self.home:
            self.home = home
            self._use(home)

    async def _probe(self, cell: Cell, headers: Headers) -> None:
        """Finds out whether the addresses of a cell lead to it, and has its health checked."""
        cell_id, addresses = cell.cell_id, cell.endpoints
        is_home = set(addresses) == set(self.home.calls.addresses)
        if not is_home and not (addresses and all(map(self._is_allowed, addresses))):
            self._verified.pop(cell_id, None)
            return
        nodes = self._nodes_at(addresses)
        if is_home:
            self._verified[cell_id] = nodes
            return
        nodes.health.check()
        queries = [asyncio.create_task(fetch_map(nodes.calls.endpoint(each, headers))) for each in addresses]
        try:
            for answered in asyncio.as_completed(queries):
                if isinstance(response := await answered, KvraftError):
                    continue
                if response.cell_id != cell_id or not is_same_cluster(self._map, response.shard_map):
                    self._verified.pop(cell_id, None)
                    return
                self._verified[cell_id] = nodes
        finally:
            for task in queries:
                task.cancel()

    # --- an outage of the home cell -------------------------------------------------------------

    def _others(self) -> list[Nodes]:
        live = (self._verified.get(cell.cell_id) for cell in self._map.live_cells)
        others = [nodes for nodes in live if nodes is not None and nodes is not self.home]
        random.shuffle(others)
        return sorted(others, key=lambda nodes: nodes.health.is_down)[:OTHER_CELLS_MAX]

    async def _watch_home(self) -> None:
        """Health checks need no token, so this also works while no request arrives."""
        while True:
            if self.home.health.is_down and self.default.health.is_down:
                cells = {nodes.health: nodes for nodes in (self.home, *self._others())}
                if found := await HealthMonitor.first_to_respond(
                    *cells, needs_leader=True, patience_s=BUSY_S
                ):
                    self._use(cells[found])
            else:
                await HealthMonitor.wait(self.home.health, self.default.health)
            if not self.home.health.is_down:
                self._use(self.home)

    def _use(self, default: Nodes) -> None:
        previous, self.default = self.default, default
        is_back = default is self.home and previous is not self._configured
        if default is not previous:
            previous.health.wake()
            if not is_back:
                previous.interrupt_streams()
