"""The faults, and the times within which kvraft must serve its callers and name the cause."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from tests.cluster.drills.faults.flows import Normal
from tests.cluster.drills.faults.network import HOSTS, NODES


@dataclass(frozen=True)
class Targets:
    served_s: float
    """For devices and the library."""
    generated_s: float
    named_s: float = 0


@dataclass(frozen=True)
class Fault:
    """A fault of one node of cell 0, or of all their disks."""

    title: str
    targets: Targets
    signal: str = ""
    """The pattern of the alarms and alerts that name it; see `Deployment.signals`. `{}` is the node's ID."""
    on_leader: bool = True
    unreachable: tuple[str, ...] = ()
    disk_delay_s: float = 0
    disk_period: int = 1
    """Only every such fsync is delayed."""
    on_all_disks: bool = False
    """Without another fault, it must cause no election."""
    hangs: bool = False
    normal: Normal = field(default_factory=Normal)

    @property
    def needs_cells(self) -> bool:
        return self.unreachable == ("cell1",)


_NODE, _LEADER, _ROUTE = Targets(5, 10, 30), Targets(6, 15, 30), Targets(10, 15, 120)
_DOWN, _STALLED = "cell0/(member-down|no-leader)/{}", "cell0/disk-stalled/{}"
_SLOW = Normal(3, write_s=1.4)
"""A write may wait for the one before it."""

FAULTS = {
    # The first fault coincides with the cluster's first backup.
    "slow-leader": Fault(
        "The leader's fsync takes 200 ms", Targets(30, 30), disk_delay_s=0.2, normal=Normal(0.15, outliers=2)
    ),
    "erratic-leader": Fault(
        "Every fourth fsync of the leader takes 500 ms",
        Targets(30, 30),
        disk_delay_s=0.5,
        disk_period=4,
        normal=Normal(0.3, outliers=1),
    ),
    "slow-disks": Fault(
        "Every node's fsync takes 700 ms", Targets(3, 3), disk_delay_s=0.7, on_all_disks=True, normal=_SLOW
    ),
    "slow-disks-hang": Fault(
        "The same, and the leader hangs",
        Targets(20, 25, 30),
        _DOWN,
        disk_delay_s=0.7,
        on_all_disks=True,
        hangs=True,
        normal=_SLOW,
    ),
    "follower-peers": Fault("A follower loses its peers", _NODE, _DOWN, on_leader=False, unreachable=NODES),
    "leader-peers": Fault("The leader loses its peers", _NODE, _DOWN, unreachable=NODES),
    "follower-disk": Fault(
        "A follower's disk stalls", _NODE, _STALLED, on_leader=False, disk_delay_s=math.inf
    ),
    "leader-disk": Fault("The leader's disk stalls", _NODE, _STALLED, disk_delay_s=math.inf),
    "hang": Fault("The leader hangs", _LEADER, _DOWN, hangs=True),
    "vanish": Fault("The leader vanishes", _LEADER, _DOWN, unreachable=HOSTS),
    "callers": Fault(
        "Callers cannot reach the leader",
        _ROUTE,
        "gateway/KvraftGatewayLeaderUnreachable",
        unreachable=("gateway", "callers"),
    ),
    "cell": Fault(
        "Another cell cannot reach the leader",
        _ROUTE,
        "cell1/cell-leader-unreachable/1",
        unreachable=("cell1",),
    ),
}
