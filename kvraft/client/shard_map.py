"""The shard map and the status of cells, as returned by `client.cells`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from kvraft.api.shards import new_id, shard_of
from kvraft.client.cell_results import CellMember, CellState, MovePhase, MoveProgress, ShardUsage  # noqa: F401 - for old pickles
from kvraft.client.conversion import convert
from kvraft.v1 import cell_pb2


@dataclass(frozen=True, slots=True)
class Cell:
    """One Raft group of a sharded cluster."""

    cell_id: int
    state: CellState
    members: tuple[CellMember, ...] = ()
    region: str = ""
    """Its region label, if it has one."""
    incarnation: int = 0
    """Increases each time the cell rejoins after a restore or recovery."""

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The client addresses of its nodes."""
        return tuple(member.client_address for member in self.members if member.client_address)

    @classmethod
    def of(cls, message: cell_pb2.Cell) -> Cell:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class ShardMove:
    """A queued or running move of consecutive shards."""

    move_id: int
    """ID of the current attempt."""
    first_shard: int
    shard_count: int
    source: int
    destination: int
    committed: bool = False
    """Whether ownership has passed to the destination. The move can then no longer be aborted."""
    retries: int = 0
    """Number of attempts that failed and were restarted."""

    @property
    def shards(self) -> range:
        """The shards that move."""
        return range(self.first_shard, self.first_shard + self.shard_count)

    @classmethod
    def of(cls, message: cell_pb2.ShardMove) -> ShardMove:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class RegionRange:
    """Consecutive shards that belong in one region."""

    first_shard: int
    shard_count: int
    region: str

    @property
    def shards(self) -> range:
        """The shards that have the label."""
        return range(self.first_shard, self.first_shard + self.shard_count)


@dataclass(frozen=True, slots=True)
class ShardMap:
    """The cells of a cluster and the owner of each shard. It is empty if the cluster is not sharded."""

    version: int = 0
    """Increases with each change."""
    cells: tuple[Cell, ...] = ()
    """The cells by ID, including removed ones."""
    owners: tuple[int, ...] = ()
    """The ID of the owning cell of each of the 1,024 shards."""
    moves: tuple[ShardMove, ...] = ()
    regions: tuple[RegionRange, ...] = ()
    """The shards that have a region, in ascending order. Any cell may own the others."""

    @property
    def is_sharded(self) -> bool:
        """Whether a cell has ever been added to the cluster."""
        return bool(self.cells)

    @property
    def live_cells(self) -> tuple[Cell, ...]:
        """The cells that have not been removed."""
        return tuple(cell for cell in self.cells if cell.state is not CellState.REMOVED)

    def cell_of(self, owner_id: str) -> int:
        """Returns the ID of the cell that owns a user or group."""
        return self.owners[shard_of(owner_id)] if self.owners else 0

    def shards_of(self, cell_id: int) -> tuple[int, ...]:
        """Returns the shards that a cell owns, in ascending order."""
        return tuple(shard for shard, owner in enumerate(self.owners) if owner == cell_id)

    def region_of_shard(self, shard: int) -> str:
        """Returns the region label of a shard, or an empty string."""
        return next((each.region for each in self.regions if shard in each.shards), "")

    def region_of(self, owner_id: str) -> str:
        """Returns the region label of a user's or group's shard, or an empty string."""
        return self.region_of_shard(shard_of(owner_id))

    def new_id(self, region: str, prefix: str = "") -> str:
        """Returns a user or group ID whose shard is labeled with a region: `prefix` and a random UUID. Raises
        ValueError if no shard has that label."""
        shards = [shard for each in self.regions if each.region == region for shard in each.shards]
        if not shards:
            known = ", ".join(sorted({each.region for each in self.regions})) or "none"
            raise ValueError(f"no shard is labeled with region {region!r} (regions with shards: {known})")
        return new_id(shards, prefix)

    @classmethod
    def of(cls, message: cell_pb2.ShardMap) -> ShardMap:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class CellStatus:
    """The status of a cell."""

    cell: Cell
    error: str
    """Why the cell could not be reached. If not empty, only `cell` and `shard_count` are valid."""
    shard_count: int
    leader_id: int
    revision: int
    feature_level: int
    time: datetime
    """The cell's current time."""
    outbox_entries: int
    """Number of cross-shard effects that wait for delivery."""
    moves: tuple[MoveProgress, ...]
    mismatched: bool = False
    """Whether `error` means that the nodes respond, but do not hold the cell that the map describes."""

    @classmethod
    def of(cls, message: cell_pb2.CellStatus) -> CellStatus:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class CellUsage:
    """The size and load of a cell, by shard."""

    cell_id: int
    shards: tuple[ShardUsage, ...]
    """The shards that it serves, in ascending order."""
    other_bytes: int
    """Size of the keys and values that belong to no shard, such as those of the key-value store."""
    other_commands_per_second: float
    """Rate of the commands that belong to no shard."""
    available_bytes: int
    """How many bytes of keys and values it can add before a space alarm is raised."""
    is_counting: bool = False
    """Whether the sizes are too low, because data of an earlier release is still being counted."""

    @property
    def size_bytes(self) -> int:
        """Size of all its keys and values."""
        return self.other_bytes + sum(each.size_bytes for each in self.shards)

    @property
    def commands_per_second(self) -> float:
        """Rate of all its commands."""
        return self.other_commands_per_second + sum(each.commands_per_second for each in self.shards)

    @classmethod
    def of(cls, cell_id: int, message: cell_pb2.GetShardUsageResponse) -> CellUsage:
        return convert(cls, message, cell_id=cell_id)


@dataclass(frozen=True, slots=True)
class HoldResult:
    """The result of beginning or ending a hold."""

    shard_map: ShardMap
    held: bool
    """When a hold is ended: whether it was still in effect in every cell."""
