"""What is compared.

Every write is answered when a majority has called fsync for it, but where the name says otherwise. kvraft
applies each write of its libraries and its gateway exactly once, and queues a message that is
sent again within a day once; of the others, JetStream does so for messages with an id, within two minutes.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.load import PAYLOAD_BYTES
from bench.peers import etcd, jetstream, kvraft, rabbitmq, redis
from bench.peers.system import Nodes, System
from bench.peers.workloads import Workload

_KEYS = ("put", "get")
_ALL = ("put", "get", "send")
_WITH_DELIVERY = (*_ALL, "deliver")
_FAILOVER = Path(__file__).parents[2] / "protos" / "service_config_failover.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class Contender:
    """A system and the client that calls it."""

    key: str
    """Selects it on the command line."""
    name: str
    system: System
    load: Sequence[str]
    """The program that makes it, with what says how."""
    operations: Sequence[str]
    mailboxes: int = kvraft.MAILBOXES
    is_behind_front: bool = False
    has_connections: bool = True
    """Whether the load can use a given number of connections."""

    def supports(self, workload: Workload) -> bool:
        return workload.operation in self.operations and (self.has_connections or workload.connections == 1)

    def command(self, nodes: Nodes, workload: Workload, seconds: float) -> list[str]:
        """Returns the command that measures it once and prints a line of JSON."""
        return [
            *self.load,
            f"--endpoints={','.join(nodes.endpoints)}",
            *([f"--front={nodes.front}"] if self.is_behind_front else []),
            *nodes.credentials,
            *([f"--connections={workload.connections}"] if workload.connections > 1 else []),
            f"--operation={workload.operation}",
            f"--callers={workload.callers}",
            f"--seconds={seconds}",
            f"--mailboxes={workload.mailboxes or self.mailboxes}",
        ]


def _load(system: str) -> Sequence[str]:
    return ("generator", f"--system={system}", f"--value-bytes={PAYLOAD_BYTES}")


CONTENDERS = (
    Contender(key="etcd", name="etcd", system=etcd.ETCD, load=_load("etcd"), operations=_KEYS),
    Contender(
        key="jetstream",
        name="JetStream, `sync_interval: always`",
        system=jetstream.FSYNCED,
        load=_load("jetstream"),
        operations=("send",),
    ),
    Contender(
        key="jetstream-ids",
        name="JetStream, the same with ids",
        system=jetstream.FSYNCED,
        load=_load("jetstream-dedup"),
        operations=("send", "deliver"),
    ),
    Contender(
        key="jetstream-default",
        name="JetStream, before fsync",
        system=jetstream.BY_DEFAULT,
        load=_load("jetstream"),
        operations=("send",),
    ),
    Contender(
        key="rabbitmq",
        name="RabbitMQ, quorum queues",
        system=rabbitmq.RABBITMQ,
        load=_load("rabbitmq"),
        operations=("send",),
        mailboxes=10,  # each is a Raft group: a hundred take half as much again
        has_connections=False,
    ),
    Contender(
        key="redis",
        name="Redis, `WAITAOF 1 1`",
        system=redis.REDIS,
        load=_load("redis"),
        operations=("put",),
        has_connections=False,
    ),
    Contender(
        key="unary",
        name="kvraft, generated client",
        system=kvraft.KVRAFT,
        load=_load("kvraft"),
        operations=_WITH_DELIVERY,
    ),
    Contender(
        key="balanced",
        name="kvraft, generated client, all nodes in turn",
        system=kvraft.KVRAFT,
        load=(*_load("kvraft-balanced"), f"--service-config={_FAILOVER}"),
        operations=_ALL,
    ),
    Contender(
        key="secure",
        name="kvraft, generated client, mTLS and RBAC",
        system=kvraft.SECURED,
        load=_load("kvraft"),
        operations=_ALL,
    ),
    Contender(
        key="lease",
        name="kvraft, generated client, lease reads (opt-in, relies on clocks)",
        system=kvraft.WITH_LEASE_READS,
        load=_load("kvraft"),
        operations=_KEYS,
    ),
    Contender(
        key="messenger",
        name="kvraft, generated client, history and push",
        system=kvraft.MESSENGER,
        load=(*_load("kvraft"), "--keep-history"),
        operations=("send",),
    ),
    Contender(
        key="grpcio",
        name="kvraft, generated client, grpcio transport",
        system=kvraft.ON_GRPCIO,
        load=_load("kvraft"),
        operations=_WITH_DELIVERY,
    ),
    Contender(
        key="gateway",
        name="kvraft, through the gateway",
        system=kvraft.KVRAFT,
        load=_load("kvraft"),
        operations=_ALL,
        is_behind_front=True,
    ),
    Contender(
        key="go",
        name="kvraft, Go library",
        system=kvraft.KVRAFT,
        load=_load("kvraft-pipeline"),
        operations=_WITH_DELIVERY,
    ),
    Contender(
        key="python",
        name="kvraft, Python library",
        system=kvraft.KVRAFT,
        load=(sys.executable, "-m", "bench.python_load"),
        operations=_ALL,
        has_connections=False,
    ),
)
"""In the table of a workload, ratios refer to the first contender."""


def before(program: str) -> list[Contender]:
    """Returns the contenders for another version of kvraft, given its `kvraft` command."""
    system = kvraft.before(program)
    return [
        Contender(key=key, name=f"before, {way}", system=system, load=_load(load), operations=_WITH_DELIVERY)
        for key, way, load in (
            ("before-unary", "generated client", "kvraft"),
            ("before-go", "Go library", "kvraft-pipeline"),
        )
    ]


_NAMES = {each.key: each.name for each in (*CONTENDERS, *before("kvraft"))}
KEYS = tuple(_NAMES)
PAIRS = tuple(
    (_NAMES[key], _NAMES[reference])
    for key, references in {
        "unary": ("etcd", "jetstream-ids", "grpcio", "before-unary"),
        "balanced": ("unary",),
        "secure": ("unary",),
        "lease": ("etcd", "unary"),
        "messenger": ("unary",),
        "grpcio": ("etcd", "jetstream-ids"),
        "go": ("etcd", "jetstream-ids", "before-go"),
    }.items()
    for reference in references
)
"""The ratios in the report's summary: the name of a contender and the name of its reference."""
