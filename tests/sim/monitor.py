"""What `kvraft.server` does beside a replica's turns: health checks, tests of an idle disk, and samples of
its delay."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING

from kvraft.machine import features
from kvraft.node.disk_threads import IDLE_S
from kvraft.server.delays import SLEEPS_S, delays_ms
from kvraft.server.ops import readiness
from tests.sim.timeline import SECOND_US

if TYPE_CHECKING:
    from tests.sim.host import Host


def start(host: Host) -> None:
    """Monitors the host's current process."""
    host.replica.health.start(lambda: host.world.on_health_change(host))
    _sample_later(host)


def _sample_later(host: Host) -> None:
    host.world.timeline.after(int(sum(SLEEPS_S) * SECOND_US), host.post, host.life, lambda: _sample(host))


def _sample(host: Host) -> None:
    replica, disk = host.replica, host.disk
    is_busy = replica.health.test_write or replica.awaited_write
    if not is_busy and host.world.timeline.now_us - disk.written_us >= IDLE_S * SECOND_US:
        replica.health.test_write = object()
        disk.test(lambda: setattr(replica.health, "test_write", None))
    late_s = host.world.cpu_delay_s(host)
    replica.leader_transfers.note_delays(*delays_ms(write_s=disk.write_s, late_s=late_s, cpu_s=0.01))
    _sample_later(host)


def as_node(host: Host) -> SimpleNamespace:
    return SimpleNamespace(
        replica=host.replica,
        node_id=host.node_id,
        leader_id=host.replica.leader_id,
        refusal=None,
        feature_level=features.SERVED,  # callers bypass admission, to produce the logs of every level
        cells=SimpleNamespace(identity=SimpleNamespace(refusal=None)),
        is_stopping=False,
    )


def failed_checks(host: Host) -> set[str]:
    """Returns those of `/readyz`."""
    return {name for name, passes in readiness.checks(as_node(host)).items() if not passes}


def is_serving(host: Host) -> bool:
    """Returns the status of the gRPC health service."""
    return readiness.is_serving(as_node(host))
