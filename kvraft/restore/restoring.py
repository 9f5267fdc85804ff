"""A cluster out of a backup.

One node is made: the first of the new cluster, which serves alone as soon as it starts. The other initial
members start with empty data directories and are sent everything (`kvraft.peers.founding`), so that no two
nodes can be restored from different files.

The new cluster has an id of its own, and refuses nodes of the old one. `kvraft.machine.restored_state` says
what becomes of revisions, queues, sessions, leases and clients. Users that were erased after the backup are
erased again, and all tokens end, since one may have been revoked.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import secrets
import shutil
import tempfile
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain
from pathlib import Path

from kvraft.api.limits import NUMBER_MAX
from kvraft.api.shard_ranges import format_ranges
from kvraft.backup.archive.files import Erasure
from kvraft.backup.archive.names import milliseconds
from kvraft.backup.cell_set import CellSet
from kvraft.backup.directory import deployment_of
from kvraft.backup.erasures import check_continuous, erased_after, lists_in
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.backup.origin import Origin
from kvraft.backup.parts import Backup, read_rows, verify
from kvraft.config.settings import ServerConfig
from kvraft.machine import features, shards
from kvraft.machine.users.auth import audit, rbac
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import users_after
from kvraft.machine.users.queues import push_feed
from kvraft.node.membership.initial_members import new_incarnation
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, SnapshotMetadata, Term
from kvraft.restore import cells, moved_shards
from kvraft.restore.later_access import Change
from kvraft.restore.new_cluster import begin_cluster, initial_members
from kvraft.restore.options import Options
from kvraft.restore.repairs import Repairs, users_in
from kvraft.storage.data_directory import FORMAT_VERSION, MIGRATED_FORMATS, DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.storage.interfaces import Identity, StateReader
from kvraft.storage.state import open_received, receive_state
from kvraft.v1 import auth_pb2
from kvraft.v1.user_data_pb2 import UserDataCommand

CHECKED_ROWS = 1_000
NEW_TOKEN_DAYS = 90


@dataclass(frozen=True, slots=True, kw_only=True)
class Restored:
    """The result of a restore."""

    backup: Backup
    identity: Identity
    origin: Origin
    revision: int
    erased_users: int
    ended_tokens: int
    must_rejoin: bool
    warnings: Sequence[str] = ()
    archive_end: datetime | None = None
    """The calendar time up to which the log archive could be read."""
    repeated: Sequence[Change] = ()
    skipped: Sequence[Change] = ()
    """The later changes that the operator has left out."""


def restore(path: Path, config: ServerConfig, key: bytes | None, options: Options) -> Restored:
    """Makes the first node of a new cluster, in a data directory that is empty. Raises BackupError and
    DataDirectoryError, both without having changed anything, StorageError, OSError."""
    rejoin = options.rejoin
    holders = _holders(path, config.cell, key, options.taken) if options.taken else {}
    is_new = bool(holders) and config.cell not in CellSet.read(path).digests  # added after the backup
    file, backup = cells.find_backup(path, min(holders) if is_new else config.cell, key, rejoin=rejoin)
    check_supported(backup)
    if rejoin and backup.cluster_name != config.cluster_name:
        raise BackupError(f"the backup is of cluster {backup.cluster_name}, not of {config.cluster_name}")
    sources = {each: cells.find_backup(path, each, key, rejoin=True) for each in holders}
    lists = lists_in(options.erasures, backup.cluster_name)
    oldest = min((backup, *(each for _, each in sources.values())), key=lambda each: each.clock)
    listed = listed_erasures(lists, oldest, options)
    if not options.accept_resurrection:
        cells.check_covered(backup, lists)
        check_continuous(lists, oldest, partial(_audit_hashes, path, key))
    deployment_id = deployment_of(path, key)
    with new_node(config.data_dir, options) as target:
        generation = (
            _empty_state(backup, target / "state") if is_new else receive(file, key, backup, target / "state")
        )
        with contextlib.closing(open_received(target / "state", generation)) as state:
            for cell_id, (source_file, source) in sources.items():
                with _loaded(source_file, key, source, target / "source") as rows:
                    moved_shards.Importer(state, oldest.clock).take(rows, config.cell, holders[cell_id])
            # A cell that rejoins may keep the shards that a move had frozen.
            served = shards.served(state, shards.COMPLETE if rejoin else shards.SERVED)
            repairs = Repairs(erasures=_erased_users(served, listed, deployment_id, options.history_ids))
        is_here = (
            rejoin
            or not backup.peer_addresses
            or not peer_addresses(config).isdisjoint(backup.peer_addresses)
        )
        origin = new_origin(backup, deployment_id if is_here else None, options)
        return begin(
            target, generation, config, backup, repairs, origin=origin, rejoins=rejoin, options=options
        )


def listed_erasures(lists: Sequence[Path], backup: Backup, options: Options) -> dict[int, set[Erasure]]:
    """Returns the erasures after a backup in lists and audit exports, by deployment; 0 if a line names
    none."""
    found = defaultdict[int, set[Erasure]](set)
    for file in lists:
        for line in erased_after(file, backup, accept_resurrection=options.accept_resurrection):
            found[line.deployment_id].add((milliseconds(line.time), line.revision, line.user_id_sha256))
    return found


def _erased_users(
    state: StateReader, listed: Mapping[int, set[Erasure]], own_id: int | None, named_ids: Collection[int]
) -> dict[str, int]:
    """Another deployment may be a rehearsal, or may have taken over at another site."""
    counted = set(listed) if own_id is None else {0, own_id, *named_ids}
    found = users_in(state, (erasure for each in counted for erasure in listed.get(each, ())))
    others = [each for each in listed.keys() - counted if users_in(state, listed[each]).keys() - found]
    if others and not named_ids:
        raise AmbiguousError(
            f"the erasure lists also name users whom the deployment {others[0]:016x} has erased. If it has "
            f"served your users, add --history {others[0]:016x}. If it was a rehearsal, add --history "
            f"{own_id or 0:016x}"
        )
    return found


def peer_addresses(config: ServerConfig) -> set[str]:
    """Returns those of the restored cell."""
    return {each.peer_address for each in config.initial_members.values()}


def new_origin(parent: Backup, deployment_id: int | None, options: Options) -> Origin:
    """Returns that of a cell that is restored from a state, and continues a deployment or else begins one."""
    history_id = secrets.randbelow(NUMBER_MAX)
    return Origin(
        history_id=history_id,
        deployment_id=history_id if deployment_id is None or options.new_deployment else deployment_id,
        parent_id=parent.history_id or parent.cluster_id,
        fork_index=parent.index,
        fork_time_ms=milliseconds(parent.clock),
    )


@contextlib.contextmanager
def new_node(data_dir: Path, options: Options) -> Iterator[Path]:
    """Yields a directory that becomes the contents of an empty data directory, unless the block raises. A dry
    run uses the same disk if it can, and leaves the data of a running node alone."""
    if options.is_dry_run:
        beside = next((each for each in (data_dir, data_dir.parent) if os.access(each, os.W_OK)), None)
        with tempfile.TemporaryDirectory(prefix="dry-run-", dir=beside) as scratch:
            yield Path(scratch)
        return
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
    repairs: Repairs,
    *,
    origin: Origin,
    rejoins: bool,
    options: Options,
) -> Restored:
    """Begins a cluster from a backup's state. `rejoins`: it waits for a rejoin. Raises BackupError if a
    repair fails."""
    is_home = not options.rejoin and not config.cell
    with contextlib.closing(open_received(target / "state", generation)) as state:
        seed = backup.cell.hold_id.to_bytes(8) if backup.cell is not None and not rejoins else b""
        if shards.cell(state) is not None and (seed := seed + options.new_deployment.encode()):
            cells.disconnect(state, seed, options.new_cells)
            state.mark_applied(state.applied.index, state.applied.term)
            state.flush_now()
        served = shards.served(state, shards.COMPLETE if rejoins else shards.SERVED)
        ended = list(_revocations(state)) if is_home else []
        deletions = list(_push_token_deletions(served)) if options.delete_push_tokens else []
        issued, warnings = _new_tokens(state, repairs.commands, options) if is_home else ([], [])
    repairs = replace(repairs, commands=[*ended, *deletions, *repairs.commands, *issued])
    level = max(backup.feature_level, 1)  # 0.1.0 had none
    # A cell must not be ahead of the cluster that it rejoins.
    identity = _identity(
        config, max(level, features.CELL_RESTORE) if rejoins else levels.OWN.level_max, origin
    )
    revision, failures = begin_cluster(
        *(target, generation, identity, Term(backup.term), repairs),
        previous_level=level,
        rejoins=rejoins,
        with_all_cells=not options.rejoin,
    )
    if failures and not options.accept_resurrection:
        raise BackupError(
            f"a later change cannot be repeated: {failures[0]}. To restore without it, and repeat it "
            "yourself, add --accept-resurrection"
        )
    return Restored(
        backup=backup,
        identity=identity,
        origin=origin,
        revision=revision,
        erased_users=len(repairs.erasures),
        ended_tokens=len(ended),
        must_rejoin=rejoins,
        warnings=[*warnings, *(f"a later change was not repeated: {each}" for each in failures)],
    )


def rehearse(file: Path, key: bytes | None, scratch: Path) -> None:
    """Restores a backup into temporary files and checks every invariant of the state. The directory `scratch`
    is created and deleted. Raises BackupError, StorageError, OSError."""
    with file.open("rb") as opened:
        backup = verify(opened, key)
    check_supported(backup)
    with _loaded(file, key, backup, scratch) as state:
        check_invariants(state, str(file))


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
    for row_key, row in chain.from_iterable(read_rows(path, key)):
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
    for rows in read_rows(file, key):
        receiver.write_rows(rows)
    metadata = _metadata(backup)
    receiver.finish(metadata, backup.state_digest)
    if backup.data_format == FORMAT_VERSION:
        return receiver.generation
    from kvraft.migrations.conversion import convert_backup  # imports the state machines of earlier releases

    return convert_backup(backup, directory, receiver.generation, metadata)


def _revocations(state: StateReader) -> Iterator[UserDataCommand]:
    """Yields the commands that end every token."""
    for token in rbac.rows(state, keys.TOKENS, auth_pb2.Token):
        yield UserDataCommand(delete_token={"token_id": token.token_id})


def _push_token_deletions(state: StateReader) -> Iterator[UserDataCommand]:
    for user_id in users_after(state, ""):
        for device_id, _ in push_feed.of_user(state, user_id):
            yield UserDataCommand(delete_push_token={"user_id": user_id, "device_id": device_id})


def _new_tokens(
    state: StateReader, earlier: Sequence[UserDataCommand], options: Options
) -> tuple[list[UserDataCommand], list[str]]:
    """Returns the commands that issue the new tokens after the `earlier` commands, and warnings."""
    names = {each.name for each in rbac.rows(state, keys.PRINCIPALS, auth_pb2.Principal)}
    names -= {each.delete_principal.principal for each in earlier}
    added = {name: role for name, role in options.new_principals.items() if name not in names}
    commands = [
        UserDataCommand(update_principal={"principal": {"name": n, "roles": [r]}}) for n, r in added.items()
    ]
    expire_time, warnings = datetime.now(UTC) + timedelta(days=NEW_TOKEN_DAYS), []
    for name, digest in options.new_tokens.items():
        if name in names or name in added:
            fields = {"principal": name, "sha256": digest, "expire_time": expire_time, "note": "restore"}
            commands.append(UserDataCommand(create_token=fields))
        else:
            warnings.append(f"the new token of {name} is not valid, because there is no such principal")
    return commands + ([UserDataCommand(enable_auth={})] if added else []), warnings


def _identity(config: ServerConfig, level: int, origin: Origin) -> Identity:
    """Returns the identity of the first node, which is the only voter until the others join."""
    incarnation = new_incarnation()
    return Identity(
        cluster_id=origin.history_id,
        cluster_name=config.cluster_name,
        node_id=config.node_id,
        incarnation=incarnation,
        founders=replace(initial_members(config, incarnation), level=level, origin=origin.encode()),
    )
