"""A sharded cluster of real nodes: one `Cluster` for each cell.

async with Cells(tmp_path, cells=2, auth=True) as cells, cells.client() as client:
    await cells.spread()
    ann, bob = await cells.user_in(0, "ann"), await cells.user_in(1, "bob")
    await cells.move(ann, 1)
    await cells[1].kill(await cells[1].leader())
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc

from kvraft.api.shards import shard_of
from kvraft.client import Client
from kvraft.local.cells import even_moves
from kvraft.machine import features
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1 import cell_pb2, cell_pb2_grpc
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually


class _FurtherCell(Cluster):
    async def provision(self) -> None:
        """Does nothing: the auth configuration comes from cell 0."""


class Cells:
    """Starts the cells and adds them to cell 0, which owns every shard until `spread` or `move`.

    `cells[n]` is the `Cluster` of cell n; node IDs start at 1 in each. Certificates and tokens are those of
    `cells[0]` and valid in every cell.
    """

    def __init__(
        self,
        directory: Path,
        *,
        cells: int = 2,
        nodes: int = 1,
        flags: Iterable[str] = (),
        auth: bool = False,
        joined: bool = True,
    ) -> None:
        """`nodes` is per cell. `auth`: mTLS and RBAC, as in `Cluster`. Without `joined`, the cells run but
        the cluster is unsharded until `add`."""
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self._nodes = nodes
        self._flags = [f"--media-store={directory / 'media'}", *flags]
        self._joined = joined
        self.stack = AsyncExitStack()
        self.clusters = {0: Cluster(directory / "cell0", nodes=nodes, flags=self._flags, auth=auth)}
        for cell_id in range(1, cells):
            self._configure(cell_id)

    async def __aenter__(self) -> Cells:
        async with AsyncExitStack() as stack:
            self.stack = stack
            for result in await asyncio.gather(*map(self._enter, self), return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
            if self._joined:
                for cell_id in list(self.clusters)[1:]:
                    await self.add(cell_id)
            self.stack = stack.pop_all()
        return self

    async def __aexit__(self, *error: Any) -> None:
        await self.stack.__aexit__(*error)

    def __getitem__(self, cell_id: int) -> Cluster:
        return self.clusters[cell_id]

    def __iter__(self) -> Iterator[Cluster]:
        return iter(self.clusters.values())

    @property
    def endpoints(self) -> str:
        """The nodes of cell 0. `cells[n].endpoints` are those of cell n."""
        return self[0].endpoints

    def client(self, cell_id: int = 0, **options: Any) -> Client:
        """A client that is given the nodes of one cell; by default with the least-privilege role."""
        return self[cell_id].client(**options)

    def admin(self, cell_id: int = 0, **options: Any) -> Client:
        """A client with every permission."""
        return self[cell_id].admin(**options)

    def peer_addresses(self, cell_id: int) -> list[str]:
        return [member.peer_address for member in self[cell_id].members.values()]

    async def start(self, cell_id: int, *flags: str, nodes: int = 0) -> Cluster:
        """Starts a further cell, without adding it. It may have fewer `nodes` than the others."""
        cluster = self._configure(cell_id, *flags, nodes=nodes)
        await self._enter(cluster)
        return cluster

    def rebuild(self, cell_id: int, *, nodes: int = 1, same_addresses: bool = False) -> Cluster:
        """Replaces a cell with nodes that have no data and are not running. The old ones are left alone."""
        old = self[cell_id]
        new = _FurtherCell(old.directory.with_name(f"{old.directory.name}r"), nodes=nodes)
        new.flags, new.certificates, new.auth = old.flags, old.certificates, old.auth
        if same_addresses:
            new.members = old.members
        self.clusters[cell_id] = new
        return new

    async def boot(self, cluster: Cluster) -> None:
        """Starts the nodes of `rebuild`."""
        await self._enter(cluster, features.CELL_RESTORE)

    async def add(self, cell_id: int) -> None:
        """Adds a cell, starting it if it is new, and waits until all running nodes know it."""
        if cell_id not in self.clusters:
            await self.start(cell_id)
        added = await self.call("AddCell", cell_id=cell_id, peer_addresses=self.peer_addresses(cell_id))
        await self._propagated(added.shard_map)

    async def call(self, method: str, *, at: str | None = None, **fields: Any) -> Any:
        """Calls a method of CellService as the administrator, at an address or at the leader of cell 0.
        Retries on UNAVAILABLE; raises other errors as `grpc.aio.AioRpcError`."""
        request = getattr(cell_pb2, f"{method}Request")(**fields)
        responses: list[Any] = []
        errors: list[grpc.aio.AioRpcError] = []

        async def succeeds() -> bool:
            address = at or self[0].members[await self[0].leader()].client_address
            try:
                async with self[0].connections.use(address, lambda: self._channel(address)) as channel:
                    stub = cell_pb2_grpc.CellServiceStub(channel)
                    responses.append(await getattr(stub, method)(request, timeout=PATIENCE_S))
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.UNAVAILABLE:
                    raise
                errors.append(error)
            return bool(responses)

        try:
            await eventually(succeeds, f"{method} succeeds")
        except AssertionError as timeout:
            raise timeout from (errors[-1] if errors else None)
        return responses[0]

    async def shard_map(self) -> cell_pb2.ShardMap:
        """The current map, read from cell 0."""
        return (await self.call("GetShardMap", linearizable=True)).shard_map

    async def statuses(self) -> dict[int, cell_pb2.CellStatus]:
        return {each.cell.cell_id: each for each in (await self.call("ListCells")).cells}

    async def owner(self, owner_id: str) -> int:
        """The cell that owns a user or group."""
        owners = (await self.shard_map()).owners
        return owners[shard_of(owner_id)] if owners else 0

    async def user_in(self, cell_id: int, prefix: str = "user") -> str:
        """An ID, for a user or group, that a cell owns."""
        return (await self.users_in(cell_id, 1, prefix))[0]

    async def users_in(self, cell_id: int, count: int, prefix: str = "user") -> list[str]:
        owners = (await self.shard_map()).owners
        assert cell_id in owners, f"cell {cell_id} owns no shard: call spread() or move() first"
        ids = (f"{prefix}{number}" for number in itertools.count())
        return list(itertools.islice((each for each in ids if owners[shard_of(each)] == cell_id), count))

    async def move(self, owner_id: str, cell_id: int, *, wait: bool = True) -> None:
        """Moves the shard of a user or group."""
        await self.move_shards(shard_of(owner_id), cell_id, wait=wait)

    async def move_shards(self, first: int, cell_id: int, count: int = 1, *, wait: bool = True) -> None:
        await self.call("MoveShards", first_shard=first, shard_count=count, destination=cell_id)
        if wait:
            owners = (await self.moved()).owners[first : first + count]
            assert set(owners) == {cell_id}, f"the move ended with the owners {owners}"

    async def spread(self) -> None:
        """Gives each open cell an equal range of shards, in the order of their IDs."""
        shard_map = await self.shard_map()
        cell_ids = [each.cell_id for each in shard_map.cells if each.state == cell_pb2.CELL_STATE_OPEN]
        for first, count, cell_id in even_moves(shard_map.owners, cell_ids):
            await self.move_shards(first, cell_id, count, wait=False)
        await self.moved()

    async def moved(self) -> cell_pb2.ShardMap:
        """Waits until no move is queued or running, and all running nodes know the result."""
        shard_map = cell_pb2.ShardMap()

        async def no_moves() -> bool:
            shard_map.CopyFrom(await self.shard_map())
            return not shard_map.moves

        await eventually(no_moves, "the moves end")
        await self._propagated(shard_map)
        return shard_map

    async def settled(self) -> None:
        """Waits until no cell has an outbox entry or a part of a move. All cells must be running."""

        async def at_rest() -> bool:
            statuses = (await self.statuses()).values()
            return not any(each.error or each.outbox_entries or each.moves for each in statuses)

        await self.moved()
        await eventually(at_rest, "outboxes are empty and moves are cleaned up")

    async def assert_equal_states(self) -> None:
        """Within each cell."""
        for cluster in self:
            await cluster.assert_equal_states()

    def _configure(self, cell_id: int, *flags: str, nodes: int = 0) -> Cluster:
        all_flags = [*self._flags, f"--cell={cell_id}", *flags]
        cluster = _FurtherCell(self.directory / f"cell{cell_id}", nodes=nodes or self._nodes, flags=all_flags)
        cluster.certificates, cluster.auth = self[0].certificates, self[0].auth
        self.clusters[cell_id] = cluster
        return cluster

    async def _enter(self, cluster: Cluster, level: int = features.LATEST) -> None:
        async def has_level() -> bool:
            levels = [status.feature_level for status in await cluster.statuses()]
            return len(levels) == len(cluster.members) and min(levels) >= level

        await self.stack.enter_async_context(cluster)
        await eventually(has_level, "a new cell records its feature level")

    async def _propagated(self, shard_map: cell_pb2.ShardMap) -> None:
        for cell in shard_map.cells:
            cluster = self[cell.cell_id]
            running = [node_id for node_id, process in cluster.processes.items() if process.poll() is None]
            if cell.state != cell_pb2.CELL_STATE_REMOVED and 2 * len(running) > len(cluster.members):
                for node_id in running:
                    await self._has_version(cluster.members[node_id].client_address, shard_map.version)

    async def _has_version(self, address: str, version: int) -> None:
        async def has_it() -> bool:
            return (await self.call("GetShardMap", at=address)).shard_map.version >= version

        await eventually(has_it, f"{address} has version {version} of the shard map")

    def _channel(self, address: str) -> grpc.aio.Channel:
        options = [("grpc.use_local_subchannel_pool", 1)]  # no shared reconnect backoff
        if (auth := self[0].auth) is None:
            return grpc.aio.insecure_channel(address, options)
        return grpc.aio.secure_channel(address, CallerCredentials(auth.admin_tls).current, options)
