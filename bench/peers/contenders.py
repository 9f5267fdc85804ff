"""What is compared.

Every write is confirmed after an fsync on a majority. kvraft applies each write of its libraries exactly
once. It deduplicates messages for a day, and JetStream for two minutes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from bench.load import PAYLOAD_BYTES
from bench.peers import etcd, jetstream, kvraft, redis
from bench.peers.system import Nodes, System
from bench.peers.workloads import BASIC, ON_SESSIONS, OPERATIONS, Workload

_KEYS = ("put", "get")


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

    def command(self, nodes: Nodes, workload: Workload, seconds: float) -> list[str]:
        """Returns the command that measures it once and prints a line of JSON."""
        return [
            *self.load,
            f"--endpoints={','.join(nodes.endpoints)}",
            *nodes.credentials,
            *([f"--connections={workload.connections}"] if workload.connections > 1 else []),
            f"--operation={workload.operation}",
            f"--callers={workload.callers}",
            f"--seconds={seconds}",
            f"--mailboxes={kvraft.MAILBOXES}",
        ]


def _load(system: str) -> Sequence[str]:
    return ("generator", f"--system={system}", f"--value-bytes={PAYLOAD_BYTES}")


CONTENDERS = (
    Contender(
        key="etcd", name="etcd", system=etcd.ETCD, load=_load("etcd"), operations=(*_KEYS, *ON_SESSIONS)
    ),
    Contender(key="redis", name="Redis", system=redis.REDIS, load=_load("redis"), operations=("increment",)),
    Contender(
        key="jetstream",
        name="JetStream",
        system=jetstream.JETSTREAM,
        load=_load("jetstream"),
        operations=("send",),
    ),
    Contender(
        key="unary",
        name="kvraft, generated client",
        system=kvraft.KVRAFT,
        load=_load("kvraft"),
        operations=OPERATIONS,
    ),
    Contender(
        key="secure",
        name="kvraft, generated client, mTLS and RBAC",
        system=kvraft.SECURED,
        load=_load("kvraft"),
        operations=OPERATIONS,
    ),
    Contender(
        key="lease",
        name="kvraft, generated client, lease reads (opt-in, relies on clocks)",
        system=kvraft.WITH_LEASE_READS,
        load=_load("kvraft"),
        operations=_KEYS,
    ),
    Contender(
        key="grpcio",
        name="kvraft, generated client, grpcio transport",
        system=kvraft.ON_GRPCIO,
        load=_load("kvraft"),
        operations=OPERATIONS,
    ),
    Contender(
        key="go",
        name="kvraft, Go library",
        system=kvraft.KVRAFT,
        load=_load("kvraft-pipeline"),
        operations=OPERATIONS,
    ),
)
"""In the table of a workload, ratios refer to the first contender."""


def before(program: str) -> list[Contender]:
    """Returns the contenders for another version of kvraft, given its `kvraft` command."""
    plain, secured = kvraft.before(program), kvraft.before(program, is_secured=True)
    return [
        Contender(key=key, name=f"before, {way}", system=system, load=_load(load), operations=BASIC)
        for key, way, system, load in (
            ("before-unary", "generated client", plain, "kvraft"),
            ("before-secure", "generated client, mTLS and RBAC", secured, "kvraft"),
            ("before-go", "Go library", plain, "kvraft-pipeline"),
        )
    ]


_NAMES = {each.key: each.name for each in (*CONTENDERS, *before("kvraft"))}
KEYS = tuple(_NAMES)
PAIRS = tuple(
    (_NAMES[key], _NAMES[reference])
    for key, references in {
        "unary": ("etcd", "jetstream", "redis", "grpcio", "before-unary"),
        "secure": ("unary", "before-secure"),
        "lease": ("etcd", "unary"),
        "grpcio": ("etcd", "jetstream"),
        "go": ("etcd", "jetstream", "redis", "before-go"),
    }.items()
    for reference in references
)
"""The ratios in the report's summary: the name of a contender and the name of its reference."""
