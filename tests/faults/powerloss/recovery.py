"""Recovers a node from a disk image. Its storage is opened as in `kvraft.server.main`, and a real `Replica`
starts on it and applies the log.
"""

from __future__ import annotations

import contextlib
import random
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from kvraft.api.digest import MASK, row_hash
from kvraft.machine import keys, kv
from kvraft.machine.records import KvRecord
from kvraft.node.protocols.divergence import DigestMessage
from kvraft.node.protocols.forwarding import ForwardAnswer, ForwardRequest
from kvraft.node.replica.replica import Replica
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.events import Received
from kvraft.raft.messages import AppendEntries, Message
from kvraft.raft.ready import SendSnapshot
from kvraft.raft.settings import Settings
from kvraft.raft.types import HardState, Index, NodeId, Term
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import CorruptionError, DataDirectoryError, StorageError
from kvraft.storage.interfaces import Identity, LogWrite, RecoveredLog, StateReader, StateStore, StateView
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_state

Rows = dict[bytes, KvRecord]
Model = Callable[[StateReader, int], str]
"""Returns what is wrong with the state at a revision, for a workload with more than puts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovered:
    """A node that started."""

    hard_state: HardState
    """As recovered from the log, before the node ran."""
    last_index: Index
    flushed_index: Index
    """The state's applied index when it was opened."""
    revision: int
    rows: Rows
    torn_bytes: int
    digest_matches: bool
    """Whether the state's digest matches its rows."""
    puts: list[tuple[int, bytes, bytes]]
    """Revision, key and value of each put in the history, from its oldest revision on."""
    problem: str
    """The problem that the `Model` reported, if any."""


@dataclass(frozen=True, slots=True)
class Refused:
    """A node that refused to start."""

    error: str


def recover(
    data_directory: Path, identity: Identity, segment_bytes: int, model: Model | None = None
) -> Recovered | Refused:
    """Starts a node on the directory, applies its whole log, and stops it."""
    try:
        with contextlib.ExitStack() as stack:
            directory = stack.enter_context(contextlib.closing(DataDirectory.open(data_directory)))
            if directory.is_initialised:
                log = SegmentedLog.open(directory.log_directory, segment_bytes=segment_bytes)
            else:
                log = SegmentedLog.create(directory.log_directory, identity, segment_bytes=segment_bytes)
            stack.callback(log.close)
            assert log.identity == identity, (log.identity, identity)
            installed = log.recovered.installed_snapshot
            state = open_state(
                directory.state_directory,
                FIRST_GENERATION if installed is None else installed.generation,
                configuration=identity.founders,
            )
            stack.callback(state.close)
            return _start(log, state, model)
    except (CorruptionError, DataDirectoryError, StorageError) as error:
        return Refused(f"{type(error).__name__}: {error}")


def _start(log: SegmentedLog, state: LayeredState, model: Model | None) -> Recovered:
    recovered, flushed_index = log.recovered, state.applied.index
    disk = _Disk(log)
    replica = Replica(
        node_id=NodeId(log.identity.node_id),
        settings=NodeSettings(),
        raft_settings=Settings(),
        log=log,
        state=state,
        peers=_UnreachablePeers(),
        disk=disk,
        on_role_change=lambda _: None,
        rng=random.Random(0),
        now_ms=0,
    )
    now_ms = 0
    if len(log.identity.founders.voters) == 1:
        now_ms = 10 * Settings().election_timeout_ms  # it elects itself, and commits its log
    else:
        _commit_all(replica, recovered)
    while True:
        replica.turn(now_ms, 0)
        disk.report_completions(replica)
        if not replica.has_work and replica.state.applied.index >= recovered.last_index:
            break
    rows = dict(kv.scan(state, b"", b""))
    digest = sum(row_hash(key, value) for key, value in state.scan(b"", None)) & MASK
    return Recovered(
        hard_state=recovered.hard_state,
        last_index=recovered.last_index,
        flushed_index=flushed_index,
        revision=replica.machine.revision,
        rows=rows,
        torn_bytes=recovered.torn_bytes,
        digest_matches=digest == state.applied.digest,
        puts=[] if model else list(_puts(state)),
        problem=model(state, replica.machine.revision) if model else "",
    )


def _puts(state: LayeredState) -> Iterator[tuple[int, bytes, bytes]]:
    first = state.history.oldest_revision
    while revisions := state.read_history(first):
        for revision, changes in revisions:
            for key, row, _ in changes:
                assert row is not None, key
                yield revision, keys.kv_user_key(key), KvRecord.decode(row).value
        first = revisions[-1][0] + 1


def _commit_all(replica: Replica, recovered: RecoveredLog) -> None:
    """Simulates a leader of a new term that has the same log, and commits all of it."""
    last_term = recovered.term_starts[-1][1] if recovered.term_starts else recovered.base_term
    leader = next(each for each in replica.raft.configuration.voters if each != replica.node_id)
    replica.enqueue(
        Received(
            AppendEntries(
                sender=leader,
                target=replica.node_id,
                term=Term(recovered.hard_state.term + 1),
                prev_log_index=recovered.last_index,
                prev_log_term=last_term,
                entries=(),
                leader_commit=recovered.last_index,
            )
        )
    )


class _Disk:
    """A synchronous `kvraft.node.ports.Disk`. It reports completions between turns."""

    def __init__(self, log: SegmentedLog) -> None:
        self._log = log
        self._completions: deque[Callable[[Replica], None]] = deque()

    def report_completions(self, replica: Replica) -> None:
        while self._completions:
            self._completions.popleft()(replica)

    log_is_stalled = False

    def write_log(self, write: LogWrite) -> None:
        self._log.append(write)
        self._completions.append(Replica.log_written)

    def flush_state(self, state: StateStore) -> None:
        state.flush()
        self._completions.append(lambda replica: replica.maintenance.state_flushed())

    def compact_log(self, base_index: Index) -> None:
        self._log.compact(base_index)
        self._completions.append(lambda replica: replica.maintenance.log_compacted())

    def open_state(self, generation: int) -> StateStore:
        raise AssertionError(f"unexpected snapshot {generation}")

    def discard_snapshot(self, generation: int) -> None:
        raise AssertionError(f"unexpected snapshot {generation}")


class _UnreachablePeers:
    """A `kvraft.node.ports.Peers` for which all peers are unreachable."""

    def send(self, message: Message) -> None:
        pass

    def forward(self, leader: NodeId, request: ForwardRequest) -> bool:
        return False

    def answer(self, follower: NodeId, answer: ForwardAnswer) -> None:
        pass

    def log_refused(self, peer: NodeId, why: str, count: int) -> None:
        raise AssertionError(f"node {peer} {why}")

    def follow(self, members: Configuration) -> None:
        pass

    def disconnect(self, node_id: NodeId) -> None:
        pass

    def log_diverged(self, node: NodeId, index: Index) -> None:
        raise AssertionError(f"the state of node {node} differs at {index}")

    def send_digest(self, peer: NodeId, message: DigestMessage) -> None:
        pass

    def send_snapshot(self, order: SendSnapshot, view: StateView) -> None:
        view.close()
