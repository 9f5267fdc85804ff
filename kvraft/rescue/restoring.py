"""A cluster out of a backup.

One node is made: the first of the new cluster, which serves alone as soon as it starts. The other initial
members start with empty data directories and are sent everything (`kvraft.peers.founding`), so that no two
nodes can be restored from different files.

The new cluster has an id of its own, and refuses nodes of the old one. `kvraft.machine.new_beginning` says
what becomes of revisions, queues, sessions, leases and clients. Users that were erased after the backup are
erased again, and all tokens end, since one may have been revoked.
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import shutil
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from pathlib import Path

from kvraft.api.limits import NUMBER_MAX
from kvraft.api.shard_ranges import format_ranges
from kvraft.backup.cell_set import CellSet
from kvraft.backup.erasures import check_continuous, erased_after, lists_in
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup, read_parts, verify
from kvraft.config.settings import ServerConfig
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features, shards
from kvraft.machine.users.auth import audit, rbac
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import users_after
from kvraft.machine.users.queues import push_feed
from kvraft.node import levels
from kvraft.node.initial_members import first_members, new_incarnation
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, SnapshotMetadata, Term
from kvraft.rescue import cells, moved_shards
from kvraft.rescue.new_cluster import begin_cluster
from kvraft.storage.data_directory import FORMAT_VERSION, MIGRATED_FORMATS, DataDirectory
from kvraft.storage.errors import DataDirectoryError, StorageError
from kvraft.storage.interfaces import Identity, StateReader
from kvraft.storage.state import open_received, receive_state
from kvraft.v1 import admin_pb2, auth_pb2, user_data_pb2

CHECKED_ROWS = 1_000
NOTE = "erased again: the backup was older"
"""In the audit entry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Restored:
    """What came of a backup."""

    backup: Backup
    identity: Identity
    revision: int
    erased_users: int
    ended_tokens: int
    must_rejoin: bool
    archive_end: datetime | None = None
    """The calendar time up to which the log archive could be read."""


def restore(
    path: Path,
    config: ServerConfig,
    *,
    key: bytes | None,
    erasures: Sequence[Path],
    accept_resurrection: bool = False,
    rejoin: bool = False,
    taken: Collection[int] = (),
    delete_push_tokens: bool = False,
) -> Restored:
    """Makes the first node of a new cluster, in a data directory that is empty. With `rejoin`, it is one cell
    of a running cluster, which also gets the shards `taken` from the backup's other files. Raises BackupError
    and DataDirectoryError, both without having changed anything, StorageError, OSError."""
    holders = _holders(path, config.cell, key, taken) if taken else {}
    is_new = bool(holders) and config.cell not in CellSet.read(path).digests  # added after the backup
    file, backup = cells.find_backup(path, min(holders) if is_new else config.cell, key, rejoin=rejoin)
    check_supported(backup)
    if rejoin and backup.cluster_name != config.cluster_name:
        raise BackupError(f"the backup is of cluster {backup.cluster_name}, not of {config.cluster_name}")
    sources = {each: cells.find_backup(path, each, key, rejoin=True) for each in holders}
    erasures = lists_in(erasures, backup.cluster_name)
    oldest = min((backup, *(each for _, each in sources.values())), key=lambda each: each.clock)
    erased = set[bytes]()
    for each in erasures:
        erased |= erased_after(each, oldest, accept_resurrection=accept_resurrection)
    if not accept_resurrection:
        cells.check_covered(backup, erasures)
        check_continuous(erasures, oldest, partial(_audit_hashes, path, key))
    with new_node(config.data_dir) as target:
        generation = (
            _empty_state(backup, target / "state") if is_new else receive(file, key, backup, target / "state")
        )
        with contextlib.closing(open_received(target / "state", generation)) as state:
            for cell_id, (source_file, source) in sources.items():
                with _loaded(source_file, key, source, target / "source") as rows:
                    moved_shards.Importer(state, oldest.clock).take(rows, config.cell, holders[cell_id])
        return begin(
            target,
            generation,
            config,
            backup,
            erased,
            rejoin=rejoin,
            is_whole=not rejoin,
            delete_push_tokens=delete_push_tokens,
        )


@contextlib.contextmanager
def new_node(data_dir: Path) -> Iterator[Path]:
    """Yields a directory that becomes the contents of an empty data directory, unless the block raises."""
    with contextlib.closing(DataDirectory.open(data_dir)) as directory:
        if directory.is_initialised:
            raise DataDirectoryError(f"{data_dir} already holds a node: use an empty directory")
        target = directory.begin_exchange()
        try:
            yield target
        except BaseException:
            directory.abandon_exchange()
            raise
        shutil.rmtree(directory.exchange())  # there was nothing


def begin(
    target: Path,
    generation: int,
    config: ServerConfig,
    backup: Backup,
    erased: Collection[bytes],
    *,
    rejoin: bool,
    is_whole: bool,
    delete_push_tokens: bool,
    further: Sequence[user_data_pb2.UserDataCommand] = (),
) -> Restored:
    """Begins a cluster from a backup's state, without the users whose IDs have the SHA-256 `erased`.
    `is_whole`: no cell keeps its data. The `further` commands are applied last."""
    with contextlib.closing(open_received(target / "state", generation)) as state:
        # A cell that rejoins may keep the shards that a move had frozen.
        served = shards.served(state, shards.COMPLETE if rejoin else shards.SERVED)
        erasures = list(_erasures(served, erased))
        revocations = list(_revocations(state)) if is_whole and not config.cell else []
        deletions = list(_push_token_deletions(served)) if delete_push_tokens else []
    level = max(backup.feature_level, 1)  # 0.1.0 had none
    # A cell must not be ahead of the cluster that it rejoins.
    identity = _identity(config, max(level, features.CELL_RESTORE) if rejoin else levels.OWN.level_max)
    term, commands = Term(backup.term), [*erasures, *revocations, *deletions, *map(_command, further)]
    revision = begin_cluster(
        target,
        generation,
        identity,
        term,
        commands,
        previous_level=level,
        cell=backup.cell,
        rejoins=rejoin,
        with_all_cells=is_whole,
    )
    return Restored(
        backup=backup,
        identity=identity,
        revision=revision,
        erased_users=len(erasures),
        ended_tokens=len(revocations),
        must_rejoin=rejoin,
    )


def rehearse(file: Path, key: bytes | None, scratch: Path) -> None:
    """Restores a backup into temporary files and checks every invariant of the state. The directory `scratch`
    is created and deleted. Raises BackupError, OSError."""
    with file.open("rb") as opened:
        backup = verify(opened, key)
    check_supported(backup)
    try:
        with _loaded(file, key, backup, scratch) as state:
            check_invariants(state, str(file))
    except StorageError as error:
        raise BackupError(f"{file} cannot be loaded: {error}") from error


def check_invariants(state: StateReader, name: str) -> None:
    """Raises BackupError if a state violates one."""
    check = StateCheck(state)
    while check.step(CHECKED_ROWS) and not check.findings:
        pass
    if check.findings:
        law, subject, detail = check.findings[0]
        raise BackupError(f"{name} is readable but violates a state invariant: {law}, {subject}: {detail}")


@contextlib.contextmanager
def _loaded(file: Path, key: bytes | None, backup: Backup, scratch: Path) -> Iterator[StateReader]:
    """Yields the state of a backup, in a directory that is deleted afterwards."""
    shutil.rmtree(scratch, ignore_errors=True)
    try:
        scratch.mkdir(mode=0o700)
        generation = receive(file, key, backup, scratch / "state")
        with contextlib.closing(open_received(scratch / "state", generation)) as state:
            yield state
    finally:
        shutil.rmtree(scratch, ignore_errors=True)


def _holders(path: Path, cell_id: int, key: bytes | None, taken: Collection[int]) -> dict[int, set[int]]:
    """Returns the shards to take from the file of each other cell."""
    cell_set, left, holders = CellSet.read(path), set(taken), dict[int, set[int]]()
    for each in sorted(cell_set.digests, key=lambda each: each != cell_id):
        if left:
            holders[each] = moved_shards.held(cell_set.file(each), key, left)
            left -= holders[each]
    if left:
        raise BackupError(f"no file of the backup holds the shards {format_ranges(left)}")
    return {each: held for each, held in holders.items() if held and each != cell_id}


def _audit_hashes(path: Path, key: bytes | None, cell_id: int) -> set[bytes]:
    """Returns the hashes of a cell's audit entries in a backup."""
    if path.is_dir():
        cell_set = CellSet.read(path)
        if cell_id not in cell_set.digests:
            return set()
        path = cell_set.file(cell_id)
    hashes = [b""]
    with path.open("rb") as opened:
        for part in read_parts(opened, key):
            for row_key, row in zip(part.rows.keys, part.rows.values, strict=True):
                if keys.AUDIT[0] <= row_key < keys.AUDIT[1]:
                    entry = audit.decode(row)
                    entry.previous_sha256 = entry.previous_sha256 or hashes[-1]  # format 2 has no chain
                    hashes.append(hashlib.sha256(entry.SerializeToString(deterministic=True)).digest())
    return set(hashes)


def _empty_state(backup: Backup, directory: Path) -> int:
    """Like `receive`, without any rows."""
    directory.mkdir(mode=0o700)
    receiver = receive_state(directory)
    receiver.finish(_metadata(backup), 0)
    return receiver.generation


def _metadata(backup: Backup) -> SnapshotMetadata:
    return SnapshotMetadata(index=Index(backup.index), term=Term(backup.term), configuration=Configuration())


def check_supported(backup: Backup) -> None:
    """Raises BackupError unless this version can restore a backup."""
    if backup.data_format not in (*MIGRATED_FORMATS, FORMAT_VERSION):
        kind = "a newer" if backup.data_format > FORMAT_VERSION else "an unreleased"
        raise BackupError(
            f"the backup has data format {backup.data_format}, but this version supports format "
            f"{FORMAT_VERSION}: it was written by {kind} build of kvraft ({backup.version})"
        )
    try:
        levels.check(Configuration(level=backup.feature_level), levels.OWN)
    except levels.FeatureLevelError as error:
        raise BackupError(f"the backup cannot be restored: {error}") from None


def receive(file: Path, key: bytes | None, backup: Backup, directory: Path) -> int:
    """Writes the rows into new files, in the current format. Returns the generation."""
    directory.mkdir(mode=0o700)
    receiver = receive_state(directory)
    with file.open("rb") as opened:
        for part in read_parts(opened, key):
            if part.HasField("rows"):
                receiver.write_rows(list(zip(part.rows.keys, part.rows.values, strict=True)))
    metadata = _metadata(backup)
    receiver.finish(metadata, backup.state_digest)
    if backup.data_format == FORMAT_VERSION:
        return receiver.generation
    from kvraft.migrations.conversion import convert_backup  # imports the state machines of earlier releases

    return convert_backup(backup, directory, receiver.generation, metadata)


def _erasures(state: StateReader, erased: Collection[bytes]) -> Iterator[bytes]:
    """Yields the commands that erase these users, as far as they are there."""
    for user_id in users_after(state, "") if erased else ():
        if hashlib.sha256(user_id.encode()).digest() in erased:
            request = admin_pb2.EraseUserRequest(user_id=user_id, note=NOTE)
            yield _command(user_data_pb2.UserDataCommand(erase_user=request))


def _revocations(state: StateReader) -> Iterator[bytes]:
    """Yields the commands that end every token."""
    for token in rbac.rows(state, keys.TOKENS, auth_pb2.Token):
        request = auth_pb2.DeleteTokenRequest(token_id=token.token_id)
        yield _command(user_data_pb2.UserDataCommand(delete_token=request))


def _push_token_deletions(state: StateReader) -> Iterator[bytes]:
    for user_id in users_after(state, ""):
        for device_id, _ in push_feed.of_user(state, user_id):
            ids = {"user_id": user_id, "device_id": device_id}
            yield _command(user_data_pb2.UserDataCommand(delete_push_token=ids))


def _command(user_data: user_data_pb2.UserDataCommand) -> bytes:
    return command_pb2.Command(user_data=user_data).SerializeToString()


def _identity(config: ServerConfig, level: int) -> Identity:
    """Returns that of the first node, which votes alone until the others have come."""
    incarnation = new_incarnation()
    founders = first_members(config.initial_members)
    learners = tuple(replace(each, is_voter=False) for each in founders.records)
    members = tuple(
        replace(each, is_voter=True, incarnation=incarnation) if each.node_id == config.node_id else each
        for each in learners
    )
    return Identity(
        cluster_id=secrets.randbelow(NUMBER_MAX),
        cluster_name=config.cluster_name,
        node_id=config.node_id,
        incarnation=incarnation,
        founders=replace(founders, records=members, level=level),
    )
