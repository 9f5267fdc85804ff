"""The interfaces through which a replica's components use it.

Each component extends `Core` with the parts that it needs. None imports `Replica`, which imports them all.
"""

from __future__ import annotations

from typing import Protocol

from kvraft.machine.machine import Machine
from kvraft.node.pacing import Pacer
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.waiter import OnAnswer
from kvraft.raft.events import Event
from kvraft.raft.raft import Raft
from kvraft.raft.types import NodeId
from kvraft.storage.interfaces import ReadableState, StateStore


class Core(Protocol):
    """The parts of a replica that every component may use."""

    node_id: NodeId
    settings: NodeSettings
    raft: Raft
    machine: Machine
    store: StateStore

    @property
    def leads(self) -> bool: ...

    def enqueue(self, event: Event) -> None: ...


class Proposer(Protocol):
    """A replica as seen by the components that read the state and submit commands as clients do."""

    machine: Machine
    pacer: Pacer

    @property
    def state(self) -> ReadableState: ...

    @property
    def leader_id(self) -> NodeId | None: ...

    @property
    def knows_all_committed(self) -> bool: ...

    def submit(self, command: bytes, *, grows_state: bool, now_ms: int, on_answer: OnAnswer) -> None: ...
