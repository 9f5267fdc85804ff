"""A leader without a log or peers that applies its commands in turns, as a real one does, under a meter.

Its turns end by counted work instead of time, and its clock moves only when a case waits for a deadline.
"""

from __future__ import annotations

import asyncio
import copy
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from kvraft.internal.v1 import command_pb2
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Answer, Failed
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.reads.views import Views
from kvraft.node.replica.applying import Applying
from kvraft.node.replica.expiry import GRACE_MS, Expiry
from kvraft.node.replica.turn_timer import TurnTimer
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.refusals import request_error
from kvraft.node.writes.waiter import OnAnswer
from kvraft.raft.types import Entry, EntryKind, Index
from kvraft.storage.interfaces import StateView
from kvraft.storage.state.history import History
from kvraft.storage.state.store import LayeredState
from tests.support.fakes.memory_engine import MemoryEngine
from tests.unit.rpc.fake_node import FakeNode
from tests.unit.rpc.worst_cases.meter import Counted, Meter

START_MS = 1_800_000_000_000


class CountedNode(FakeNode):
    """It starts from a copy of an engine, or with an empty state."""

    has_memory = True
    """It never waits for a flush."""

    def __init__(self, meter: Meter, engine: MemoryEngine | None = None) -> None:
        super().__init__()
        self.meter, self.settings = meter, NodeSettings()
        self.engine = MemoryEngine() if engine is None else copy.copy(engine)
        members = replace(self.roster.configuration, level=features.LATEST)
        self._layers = LayeredState(self.engine, configuration=members)
        self.store: Any = Counted(self._layers, meter)
        self.state = self.store
        self.machine = Machine(self.store)
        if engine is None:
            self.machine.initialize(features.LATEST)
        self.wall_ms = max(START_MS, self.machine.clock_ms)
        self._restart_history()
        self.watches.replace_state(self.store, self.revision)
        self.views = Views(lambda: self.machine.reader(self.state.view()))
        self.cells.read_turns = ReadTurns(meter.now_s)
        self.proposals = SimpleNamespace(term_applied=lambda _: None, applied=self._applied)
        self.membership, self.fence, self.entry_traces = Mock(), Mock(), Mock()
        self.maintenance = Mock(replay_s=0.0, room=None)
        self.applying = Applying(self)
        self.applying.timer = TurnTimer(meter.now_s)
        self._expiry, self._expiry_ms = Expiry(0), 0
        self._waiting: deque[tuple[bytes, OnAnswer]] = deque()
        self._began = meter.now()
        self._answers: list[Answer] = []
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self.lead()

    def start_broadcasts(self) -> None:
        """Each command is followed by a check for what is due."""

    def saved(self) -> MemoryEngine:
        """Returns an engine with the current state. The node must not be used afterward."""
        self.store.flush_now()
        return self.engine

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    async def settle(self) -> None:
        """Returns when the leader finds nothing more that is due."""
        while True:
            await self._is_idle.wait()
            self._expiry_ms += 1
            erased = self.maintenance.erasures.applied.call_args
            self.maintenance.erasures.reset_mock()
            self._expiry.tick(
                self,
                self._expiry_ms,
                self.wall_ms,
                leaps=False,
                answers_before=erased.args[0] if erased else 0,
                level=features.LATEST,
                slack_ms=-GRACE_MS,
            )
            if self._is_idle.is_set():
                return

    # --- what the services call -----------------------------------------------------------------

    async def write(
        self, command: bytes, *, grows_state: bool, work: int = 0, options: object = None
    ) -> Answer:
        done: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.submit(
            command,
            grows_state=grows_state,
            now_ms=0,
            on_answer=lambda answer: done.done() or done.set_result(answer),
        )
        answer: Answer = await done
        if isinstance(answer.result, Failed):
            raise request_error(answer.result)
        return answer

    def submit(
        self, command: bytes, *, grows_state: bool, now_ms: int, on_answer: Callable[[Any], Any], **_: object
    ) -> None:
        self._waiting.append((command, on_answer))
        if self._is_idle.is_set():
            self._is_idle.clear()
            asyncio.get_running_loop().call_soon(self._turn)

    def gather(self) -> None:
        """A turn is already due."""

    async def moment(self) -> StateView:
        await self._is_idle.wait()
        return self.store.view()

    def erasure(self, erasure_id: int, remote_ms: int = 0) -> Any:
        return SimpleNamespace(
            applied=True, log_clean=False, state_clean=False, clean_ms=None, rewrite_ms=None
        )

    # --- turns ----------------------------------------------------------------------------------

    def _turn(self) -> None:
        """Applies a part of an entry. An entry has all commands that waited when it began."""
        if not self.applying:
            group = command_pb2.CommandGroup(
                origin_id=self.node_id, commands=[each for each, _ in self._waiting]
            )
            batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=self.wall_ms, groups=[group])
            index = Index(self.store.applied.index + 1)
            self.applying.add(
                [Entry(index=index, term=self.term, kind=EntryKind.COMMAND, data=batch.SerializeToString())],
                1,
            )
            self._began = self.meter.now()
        self.applying.apply_some(1)
        self.is_amid_entry = self.applying.is_amid_entry
        if not self.applying:
            self.meter.end_command(self._began)
            while self._answers:
                self._waiting.popleft()[1](self._answers.pop(0))
            if self.store.history.memory_bytes >= self.settings.flush_bytes:
                self._restart_history()  # a real node flushes it
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._turn)
        else:
            self._is_idle.set()

    def _applied(self, _group_id: int, answers: list[Answer]) -> None:
        self._answers = answers

    def _restart_history(self) -> None:
        self._layers.history = History(None)
        self._layers.history.begin(self.revision, self.settings.history_limits)
