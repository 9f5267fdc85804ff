"""Chooses the node of another cell that gets this node's calls: its leader, unless that is unreachable."""

from __future__ import annotations

from dataclasses import dataclass, field

from kvraft.machine.cells import directory
from kvraft.v1.cell_pb2 import ShardMap


@dataclass(slots=True)
class Route:
    """The nodes of one cell, by peer address."""

    cell_id: int
    listed: list[str] = field(default_factory=list)
    """The addresses in `shard_map`."""
    shard_map: ShardMap | None = None
    addresses: list[str] = field(default_factory=list)
    preferred: str = ""
    leader: str = ""
    """According to the last reply."""
    unreachable: dict[str, float] = field(default_factory=dict)
    """The nodes that have failed to respond, and since when. Only a successful probe removes one."""
    streamed: str = ""
    """The address to which this node has last opened a stream of frames."""
    failing_since_s: float | None = None
    replied_s: float = 0.0

    @property
    def is_indirect(self) -> bool:
        """Whether calls must reach the leader through a follower."""
        return self.leader in self.unreachable

    def follow(self, shard_map: ShardMap) -> None:
        """Takes the addresses from a new map, if its entry for the cell has changed."""
        self.shard_map, found = shard_map, directory.find_cell(shard_map, self.cell_id)
        listed = [] if found is None else [member.peer_address for member in found.members]
        if listed != self.listed:
            if not set(listed) <= set(self.addresses):
                self.failing_since_s = None  # the new nodes have not been tried
            self.listed = self.addresses = listed
            self.preferred = self.preferred if self.preferred in listed else ""

    def note_leader(self, address: str) -> None:
        """Records the leader that a reply has named."""
        self.leader = address
        if address in self.addresses and not self.is_indirect:
            self.preferred = address

    def avoid(self, address: str) -> None:
        """Moves on from a node to the next one, skipping unreachable ones if there is another."""
        if self.preferred == address:
            at = self.addresses.index(address)
            others = self.addresses[at + 1 :] + self.addresses[:at]
            self.preferred = min(others, key=self.unreachable.__contains__, default=address)
