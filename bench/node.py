"""A node's state machine over a real LMDB state, without Raft, the log or the network."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from kvraft.internal.v1.command_pb2 import Command, CommandBatch, CommandGroup
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.node.settings import NodeSettings
from kvraft.process.heap import collect_rarely
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.batching import pipeline_requests
from kvraft.storage.interfaces import HistoryLimits
from kvraft.storage.state import open_state
from kvraft.v1.pipeline_pb2 import WriteBatch

DEVICE = "phone"


class Node:
    """A leader that applies each proposal at once."""

    term = Term(1)

    def __init__(self, directory: Path) -> None:
        self.state = open_state(directory, 1, configuration=Configuration.of([1]))
        self.state.history.begin(
            0, HistoryLimits(revisions_max=1 << 20, bytes_max=1 << 30, age_ms_max=1 << 30)
        )
        self.machine = Machine(self.state)
        self.now_ms = 1_790_000_000_000
        self._sequence = 0
        self._client_id = self.set_up(register_client={})
        self.state.flush_now()

    def set_up(self, **command: Any) -> int:
        """Applies a command and returns its revision."""
        return self._apply(Command(**command).SerializeToString()).revision

    def write(self, commands: list[Any]) -> None:
        """Serves one batch of the Pipeline service."""
        self._sequence += 1
        number = {
            "client_id": self._client_id,
            "sequence": self._sequence,
            "first_unacknowledged": self._sequence,
        }
        batch = WriteBatch(request_id=number, commands=commands)
        builder = pipeline_requests.ListBuilder(batch)
        while not builder.step(self.state):
            pass
        write, _ = builder.result()
        result = self._apply(write.command).result
        assert isinstance(result, ListResult), result
        assert not any(isinstance(answer.result, Failed) for answer in result.answers), result

    def _apply(self, command: bytes) -> Answer:
        machine, state = self.machine, self.state
        self.now_ms += 1
        group = CommandGroup(commands=[command])
        entry = CommandBatch(version=BATCH_VERSION, time_ms=self.now_ms, groups=[group]).SerializeToString()
        (applied,) = machine.apply(entry, 1)
        state.history.record(machine.changes, machine.clock_ms)
        state.mark_applied(Index(state.applied.index + 1), self.term)
        if state.memory_bytes >= NodeSettings().flush_bytes:
            state.flush_now()
        assert applied is not None
        return applied.answers[0]


def prepare() -> None:
    """Makes this process serve requests as a node does."""
    CALL.set(Call(Calls(level=lambda: features.LATEST), "bench"))
    collect_rarely()
