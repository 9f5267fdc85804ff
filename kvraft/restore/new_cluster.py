"""A cluster of one node out of a survivor, when a majority of the old one is lost for good.

The new cluster starts with all of the survivor's entries, committed or not. See
`kvraft.machine.restored_state` for sessions, leases and revisions. It has a new ID, so it and any returning
old nodes refuse each other. The new files replace the old ones atomically: a crash leaves the old node or the
new one.
"""

from __future__ import annotations

import contextlib
import secrets
import time
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kvraft.api.digest import MASK, row_hash
from kvraft.api.limits import NUMBER_MAX
from kvraft.backup.origin import Origin
from kvraft.config.settings import ServerConfig
from kvraft.machine import features, shards
from kvraft.machine.cells import directory as shard_maps
from kvraft.machine.machine import Machine, read_memory, read_revision
from kvraft.machine.restored_state import await_rejoin, begin_anew, begin_incarnation
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time, policy
from kvraft.node.membership.initial_members import first_members, new_incarnation
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Configuration, Member, NodeId
from kvraft.raft.types import Entry, EntryKind, HardState, SnapshotMetadata, Standing, Term
from kvraft.restore.inspection import Log, entries_after
from kvraft.restore.numbering import first_revision
from kvraft.restore.repairs import Repairs
from kvraft.storage.chunks import chunks
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.storage.interfaces import Identity, InstalledSnapshot, LogStorage, LogWrite, StateStore
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_received, open_state, receive_state

_SEGMENT_BYTES = 1 << 16
"""The size of the new log's first segments; the node uses its configured size for later ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NewCluster:
    """The result of a recovery."""

    identity: Identity
    member: Member
    """Its one voter."""
    revision: int
    replaced: Path
    """The data directory of the old node."""
    waiting_cell: int | None = None
    """Its cell, if that has to rejoin a sharded cluster."""


def found_cluster(
    path: Path,
    config: ServerConfig | None = None,
    source: Log | None = None,
    *,
    accepts_mismatch: bool = False,
) -> NewCluster:
    """Makes the node whose data directory this is the one voter of a new cluster. With `config`, that has the
    initial members, and the node takes its ID. `source` is a more up-to-date log that continues its own.
    With `accepts_mismatch`, the new cluster gets the digest that the rows have.

    Raises DataDirectoryError, CorruptionError and UnknownCommandError, all without having changed anything,
    StorageError, OSError."""
    with contextlib.closing(DataDirectory.open(path)) as directory:
        if not directory.is_initialised:
            raise DataDirectoryError(f"{path} holds no node data")
        target = directory.begin_exchange()
        try:
            with contextlib.closing(SegmentedLog.open(directory.log_directory)) as log:
                installed = log.recovered.installed_snapshot
                generation = FIRST_GENERATION if installed is None else installed.generation
                state = open_state(directory.state_directory, generation, configuration=log.identity.founders)
                with contextlib.closing(state):
                    if config is not None:
                        _check_owner(config, directory, log.identity, state)
                    founded = _found(log, state, target, config, source, accepts_mismatch=accepts_mismatch)
        except BaseException:
            directory.abandon_exchange()
            raise
        return replace(founded, replaced=directory.exchange())


def _check_owner(config: ServerConfig, directory: DataDirectory, old: Identity, state: StateStore) -> None:
    cell_id = directory.cell_id if (cell := shards.cell(state)) is None else cell.cell_id
    if (old.cluster_name, cell_id) != (config.cluster_name, config.cell):
        raise DataDirectoryError(
            f"{directory.path} belongs to cell {cell_id} of cluster {old.cluster_name!r}, but the "
            f"configuration to cell {config.cell} of {config.cluster_name!r}"
        )


def _found(
    log: SegmentedLog,
    state: LayeredState,
    target: Path,
    config: ServerConfig | None,
    source: Log | None,
    *,
    accepts_mismatch: bool,
) -> NewCluster:
    old = log.identity
    if log.recovered.hard_state.standing is Standing.DIVERGED:
        raise DataDirectoryError(
            f"the state of node {old.node_id} has diverged from the majority's: choose another survivor"
        )
    _apply_all(log, state, source)
    incarnation = new_incarnation()
    configuration = _alone(state.applied.configuration, NodeId(old.node_id), incarnation)
    if config is not None:
        members = initial_members(config, incarnation)
        configuration = replace(members, level=configuration.level, origin=configuration.origin)
    (survivor,) = (each for each in configuration.records if each.is_voter)
    if (cell := shards.cell(state)) is None:  # the other cells of a sharded cluster may run an older version
        configuration = replace(configuration, level=levels.OWN.level_max)
    cluster_id, parent = secrets.randbelow(NUMBER_MAX), Origin.of(configuration.origin, old.cluster_id)
    origin = Origin(
        history_id=cluster_id,
        deployment_id=parent.deployment_id,
        parent_id=parent.history_id,
        fork_index=state.applied.index,
        fork_time_ms=calendar_time.at(state, read_memory(state)[1]),
        number=parent.number + 1,
    )
    configuration = replace(configuration, origin=origin.encode())
    identity = replace(
        old, cluster_id=cluster_id, node_id=survivor.node_id, incarnation=incarnation, founders=configuration
    )
    generation = _copy(state, target / "state", accepts_mismatch=accepts_mismatch)
    has_others = len(shard_maps.live_cells(shard_maps.read(state))) > 1
    rejoins = has_others and configuration.level >= features.CELL_RESTORE
    term, level = max(log.recovered.hard_state.term, state.applied.term), state.applied.configuration.level
    revision, _ = begin_cluster(
        target, generation, identity, term, Repairs(), previous_level=level, rejoins=rejoins
    )
    return NewCluster(
        identity=identity,
        member=survivor,
        revision=revision,
        replaced=target,
        waiting_cell=cell.cell_id if cell is not None and rejoins else None,
    )


def begin_cluster(
    target: Path,
    generation: int,
    identity: Identity,
    term: Term,
    repairs: Repairs,
    *,
    previous_level: int,
    rejoins: bool = False,
    with_all_cells: bool = False,
) -> tuple[int, list[str]]:
    """Makes a state that was copied into `target` the first one of another cluster, and the log that goes on
    from it, durable. `previous_level` is the feature level of the state. `rejoins` is set for a cell that
    waits for a rejoin; the other cells then keep their data, unless `with_all_cells`. Returns the revision,
    and the errors of the repairs that failed. Raises DataDirectoryError, StorageError."""
    with contextlib.closing(open_received(target / "state", generation)) as state:
        now_us = time.time_ns() // 1_000
        begin = partial(begin_incarnation, with_all_cells=with_all_cells) if rejoins else begin_anew
        begin(state, first_revision(read_revision(state), now_us), now_us // 1_000)
        applied = state.applied
        machine = Machine(state)
        machine.initialize(identity.founders.level, previous_level or identity.founders.level)
        policy.after_restore(state, identity.founders.level, previous_level)
        failures = repairs.apply(machine, state, identity.founders.level, now_us // 1_000)
        if rejoins:
            await_rejoin(state)
        state.mark_applied(applied.index, applied.term, identity.founders)
        # The history begins with the node that starts here.
        state.freeze(trims_history=True)
        state.flush()
        if (with_all_cells or not rejoins) and revocations.has_issuers(state):
            # JWTs dated within the second of the restore are refused; none issued after it returns may be.
            left_s = revocations.reissue_time_ms(now_us // 1_000) / 1_000 - time.time()
            time.sleep(min(1.0, max(0.0, left_s)))
    metadata = SnapshotMetadata(index=applied.index, term=applied.term, configuration=identity.founders)
    snapshot = InstalledSnapshot(metadata=metadata, generation=generation)
    with contextlib.closing(
        SegmentedLog.create(target / "log", identity, segment_bytes=_SEGMENT_BYTES)
    ) as new_log:
        new_log.append(LogWrite(installed_snapshot=snapshot, hard_state=HardState(term, None)))
    return machine.revision, failures


def _apply_all(log: LogStorage, state: StateStore, source: Log | None) -> None:
    """Applies all remaining log entries, because without a quorum it is unknown which were committed."""
    levels.check(state.applied.configuration, levels.OWN)
    machine = Machine(state)
    for entry in entries_after(log, state.applied.index):
        if source is not None and entry.index > source.base_index:
            break  # a later leader may have overwritten the rest
        apply_entry(machine, state, entry)
    if source is None:
        return
    with (
        contextlib.closing(DataDirectory.examine(source.path)) as directory,
        contextlib.closing(SegmentedLog.examine(directory.log_directory)) as other,
    ):
        if other.recovered != source.recovered:
            raise DataDirectoryError(f"the log in {source.path} has changed: run this command again")
        for entry in entries_after(other, state.applied.index):
            apply_entry(machine, state, entry)


def apply_entry(machine: Machine, state: StateStore, entry: Entry) -> None:
    """Applies the next entry as a node would. Raises FeatureLevelError, UnknownCommandError."""
    if entry.kind is EntryKind.COMMAND:
        for _ in machine.apply(entry.data, entry.term, state.applied.configuration.level):
            pass
    members = Configuration.decode(entry.data) if entry.kind is EntryKind.CONFIGURATION else None
    if members is not None:
        levels.check(members, levels.OWN)
        machine.initialize(members.level, state.applied.configuration.level)
    state.mark_applied(entry.index, entry.term, members)


def initial_members(config: ServerConfig, incarnation: int) -> Configuration:
    """Returns the initial members, of which this node is the only voter until the others join."""
    founders = first_members(config.initial_members)
    records = tuple(
        replace(each, incarnation=incarnation)
        if each.node_id == config.node_id
        else replace(each, is_voter=False)
        for each in founders.records
    )
    return replace(founders, records=records)


def _alone(configuration: Configuration, node_id: NodeId, incarnation: int) -> Configuration:
    """Returns the configuration with one voter, who is reached where the old cluster reached it."""
    member = configuration.member(node_id)
    if member is None:
        raise DataDirectoryError(
            f"node {node_id} was no longer a member of its cluster: choose another survivor"
        )
    alone = replace(member, is_voter=True, is_standby=False, incarnation=incarnation, build=levels.OWN)
    return replace(configuration, records=(alone,))


def _copy(state: LayeredState, directory: Path, *, accepts_mismatch: bool) -> int:
    """Writes all rows into new files, durable. Returns the generation."""
    directory.mkdir(mode=0o700)
    receiver, digest = receive_state(directory), 0
    with contextlib.closing(state.view()) as view:
        for chunk in chunks(view.consume(accepts_mismatch=accepts_mismatch)):
            digest += sum(row_hash(key, value) for key, value in chunk)
            receiver.write_rows(chunk)
    applied = state.applied
    receiver.finish(
        SnapshotMetadata(index=applied.index, term=applied.term, configuration=applied.configuration),
        digest & MASK,
    )
    return receiver.generation
