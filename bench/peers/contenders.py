"""What is compared.

Every write is answered when a majority has called fsync for it, but where the name says otherwise. kvraft
applies each write of its libraries and its gateway exactly once, and queues a message that is
sent again within a day once; of the others, JetStream does so for messages with an id, within two minutes.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass

from bench.load import PAYLOAD_BYTES
from bench.peers import etcd, jetstream, kvraft, rabbitmq, redis
from bench.peers.system import Nodes, System

_KEYS = ("put", "get")
_ALL = ("put", "get", "send")


@dataclass(frozen=True, slots=True, kw_only=True)
class Contender:
    """A way to do one thing."""

    name: str
    system: System
    load: Sequence[str]
    """The program that makes it, with what says how."""
    operations: Sequence[str]
    mailboxes: int = kvraft.MAILBOXES
    is_behind_front: bool = False

    def command(self, nodes: Nodes, operation: str, callers: int, seconds: float) -> list[str]:
        """Returns what measures it once, and prints a line of JSON."""
        return [
            *self.load,
            f"--endpoints={','.join(nodes.endpoints)}",
            *([f"--front={nodes.front}"] if self.is_behind_front else []),
            f"--operation={operation}",
            f"--callers={callers}",
            f"--seconds={seconds}",
            f"--mailboxes={self.mailboxes}",
        ]


def _load(system: str) -> Sequence[str]:
    return ("generator", f"--system={system}", f"--value-bytes={PAYLOAD_BYTES}")


CONTENDERS = (
    Contender(name="etcd", system=etcd.ETCD, load=_load("etcd"), operations=_KEYS),
    Contender(
        name="JetStream, `sync_interval: always`",
        system=jetstream.FSYNCED,
        load=_load("jetstream"),
        operations=("send",),
    ),
    Contender(
        name="JetStream, the same with ids",
        system=jetstream.FSYNCED,
        load=_load("jetstream-dedup"),
        operations=("send",),
    ),
    Contender(
        name="JetStream, before fsync",
        system=jetstream.BY_DEFAULT,
        load=_load("jetstream"),
        operations=("send",),
    ),
    Contender(
        name="RabbitMQ, quorum queues",
        system=rabbitmq.RABBITMQ,
        load=_load("rabbitmq"),
        operations=("send",),
        mailboxes=10,  # each is a Raft group: a hundred take half as much again
    ),
    Contender(name="Redis, `WAITAOF 1 1`", system=redis.REDIS, load=_load("redis"), operations=("put",)),
    Contender(name="kvraft, generated client", system=kvraft.KVRAFT, load=_load("kvraft"), operations=_ALL),
    Contender(
        name="kvraft, through the gateway",
        system=kvraft.KVRAFT,
        load=_load("kvraft"),
        operations=_ALL,
        is_behind_front=True,
    ),
    Contender(
        name="kvraft, Go library", system=kvraft.KVRAFT, load=_load("kvraft-pipeline"), operations=_ALL
    ),
    Contender(
        name="kvraft, Python library",
        system=kvraft.KVRAFT,
        load=(sys.executable, "-m", "bench.python_load"),
        operations=_ALL,
    ),
)
"""The first of those that do the same is what the others are compared with."""


def before(program: str) -> list[Contender]:
    """Returns the ways to another version of kvraft, by its `kvraft` command."""
    system = kvraft.before(program)
    return [
        Contender(name=f"before, {way}", system=system, load=_load(load), operations=_ALL)
        for way, load in (("generated client", "kvraft"), ("Go library", "kvraft-pipeline"))
    ]
