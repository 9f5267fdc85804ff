"""Data directories of nodes that have stopped."""

from __future__ import annotations

import contextlib
from pathlib import Path

from kvraft.internal.v1 import command_pb2
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.raft.configuration import Configuration, Member, NodeId
from kvraft.raft.types import Entry, EntryKind, HardState, Index, SnapshotMetadata, Standing, Term
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.interfaces import HistoryLimits, Identity, InstalledSnapshot, LogWrite
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, open_state

SEGMENT_BYTES = 1 << 16
MEMBERS = Configuration(
    tuple(
        Member(
            node_id=NodeId(node_id),
            is_voter=True,
            client_address=f"127.0.0.1:{7_000 + node_id}",
            peer_address=f"127.0.0.1:{8_000 + node_id}",
        )
        for node_id in (1, 2, 3)
    ),
    NodeId(3),
)


def put(index: int, term: int) -> Entry:
    """The entry that puts key `index`."""
    command = command_pb2.Command(put={"key": b"%03d" % index, "value": b"v"}).SerializeToString()
    group = command_pb2.CommandGroup(origin_id=1, group_id=1, commands=[command])
    batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=1_000, groups=[group])
    return Entry(Index(index), Term(term), EntryKind.COMMAND, batch.SerializeToString())


def make_node(
    path: Path,
    node_id: int = 1,
    *,
    last: int = 10,
    applied: int = 5,
    term: int = 1,
    cluster_id: int = 7,
    standing: Standing = Standing.MEMBER,
    next_term_from: int = 0,
    is_compacted: bool = False,
    has_history: bool = False,
) -> Path:
    """A node whose log ends with entry `last`, of which `applied` are in the state on its disk."""
    identity = Identity(
        cluster_id=cluster_id, cluster_name="chat", node_id=node_id, incarnation=node_id, founders=MEMBERS
    )
    entries = tuple(put(index, term + (0 < next_term_from <= index)) for index in range(1, last + 1))
    term += bool(next_term_from)
    with contextlib.closing(DataDirectory.open(path)) as directory:
        log = SegmentedLog.create(directory.log_directory, identity, segment_bytes=SEGMENT_BYTES)
        log.append(LogWrite(hard_state=HardState(Term(term), None, standing), entries=entries))
        if is_compacted:
            metadata = SnapshotMetadata(
                index=Index(applied), term=entries[applied - 1].term, configuration=MEMBERS
            )
            log.rebase(InstalledSnapshot(metadata=metadata, generation=FIRST_GENERATION))
        log.close()
        state = open_state(directory.state_directory, FIRST_GENERATION, configuration=MEMBERS)
        machine = Machine(state)
        if has_history:
            state.history.begin(0, HistoryLimits(revisions_max=100, bytes_max=1 << 20, age_ms_max=1_000))
            state.history.record([(1, [(b"key", b"row", None)])], 0)
        for entry in entries[:applied]:
            list(machine.apply(entry.data, entry.term))
            state.mark_applied(entry.index, entry.term)
        if state.freeze():
            state.flush()
            state.flush_done()
        state.close()
    return path
