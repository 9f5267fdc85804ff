"""kvctl backup"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import click

from kvctl import library
from kvctl.arguments.parameters import FILE_THAT_EXISTS
from kvctl.cluster.connection import checked, connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, refuse, unavailable_error
from kvctl.groups import CommandGroup
from kvctl.input_output import BACKUP_OUTPUT, INPUT_OR_DIRECTORY, BackupOutput
from kvctl.printing.output import Columns, show, show_each, warn
from kvctl.printing.progress import bar, position_in, size_of
from kvctl.process import signals
from kvctl.process.files import STDIN, STDOUT, open_input, open_output
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import known_map
from kvctl.sharding.shard_plan import ids_text
from kvraft.api import text_files
from kvraft.api.units import size_text
from kvraft.process.output_files import is_stream
from kvraft.process.seeking import can_seek

if TYPE_CHECKING:
    from kvctl.cluster.restore_points import RestorePoint
    from kvraft.backup.parts import Backup

_KEY = click.option(
    "--encryption-key",
    type=FILE_THAT_EXISTS,
    metavar="FILE",
    help="Key file that encrypts or decrypts the backup: at least 32 random bytes. Store it "
    "separately from the backup.",
)
_FILE = click.argument("file", type=INPUT_OR_DIRECTORY)
_S3_ENDPOINT = click.option(
    "--s3-endpoint", metavar="URL", help="Server of an s3:// location, unless it is Amazon S3."
)
_S3_REGION = click.option("--s3-region", metavar="REGION", help="Region of an s3:// location.")
_PROBLEMS_SHOWN = 10
"""With a wrong key, every file is one."""
_COLUMNS: Columns[RestorePoint] = {
    "CLUSTER": lambda each: each.cluster,
    "CELL": lambda each: "all" if each.cell_id is None else each.cell_id,
    "KIND": lambda each: each.kind,
    "FROM": lambda each: each.first_time,
    "UNTIL": lambda each: each.last_time,
    "SIZE": lambda each: size_text(each.size_bytes),
    "NAME": lambda each: each.name,
    "DEPLOYMENT": lambda each: f"{each.deployment_id:016x}" if each.deployment_id else "",
    "RESTORED FROM": lambda each: f"{each.parent_id:016x}" if each.parent_id else "",
}


@click.group(cls=CommandGroup)
def backup() -> None:
    """Create, list, verify and inspect backups.

    Use 'kvraft restore' to create a cluster from a backup.

    \b
    kvctl backup create monday.kvraft
    kvctl backup verify monday.kvraft
    """


@backup.command(cls=Command)
@click.argument("file", type=BACKUP_OUTPUT)
@_KEY
@click.option(
    "--allow-partial",
    is_flag=True,
    help="If a cell is unavailable, back up the others and exit with code 10.",
)
def create(
    settings: Settings, *, file: BackupOutput, encryption_key: Path | None, allow_partial: bool
) -> None:
    """Write a backup of the whole cluster state to FILE.

    The backup is a snapshot at one revision and includes every previously acknowledged write. The cluster
    stays available; to avoid load on the leader, give a follower in --endpoints.

    FILE appears only when complete, is readable only by its owner, and is verified after writing. Use - for
    stdout. A backup to stdout, a pipe or /dev/fd/N is verified while it is written.

    On a sharded cluster, FILE is a new directory with one file for each cell. The files are consistent with
    each other. Every cell must be reachable, and no shard may be moving. With --allow-partial, the backup
    omits unavailable cells; each of its files can then only restore its own cell into the running cluster.

    \b
    kvctl backup create monday.kvraft
    kvctl backup create - | ssh vault 'cat > monday.kvraft'
    """
    from kvctl.sharding.cell_backup import availability

    key = _read(encryption_key)
    with connect(settings) as client:
        if not known_map(client).is_sharded:
            if file.names_directory:
                raise click.UsageError(
                    f"{file.path}/ names a directory, but the backup of an unsharded cluster is a file"
                )
            _create_file(settings, client, file.path, key)
            return
        available, missing = availability(client) if allow_partial else ([], [])
    if missing and not available:
        raise unavailable_error("no cell is available")
    try:
        _create_directory(settings, file.path, key, available if missing else (), missing)
    except Failure as failure:
        if failure.exit_code is ExitCode.UNAVAILABLE and not allow_partial:
            warn("to back up the other cells while one is down, add --allow-partial")
        raise


def _create_directory(
    settings: Settings, path: Path, key: bytes | None, only: Sequence[library.Cell], missing: Sequence[int]
) -> None:
    from kvctl.sharding.cell_backup import save_cells, whole_directory
    from kvraft.backup import cell_set

    if path == STDOUT:
        raise click.UsageError(
            "the backup of a sharded cluster is a directory, and cannot be written to stdout"
        )
    with whole_directory(path) as unfinished, _explaining(path):
        with bar("saving", lambda: 1.0) as tell, checked():
            hold_id, cell_ids = signals.run(save_cells(settings, unfinished, key, tell, only))
        saved = {each: _verified(unfinished / cell_set.file_name(each), key) for each in cell_ids}
        with open_output(unfinished / cell_set.MANIFEST, is_private=True) as out:
            out.write(cell_set.manifest_of(hold_id, saved, missing))
        written = cell_set.CellSet.read(unfinished)
        for cell_id, found in saved.items():
            written.check(cell_id, found)
    _show_cells(settings, saved, missing)


def _create_file(settings: Settings, client: library.SyncClient, file: Path, key: bytes | None) -> None:
    if is_stream(file):
        _create_stream(settings, client, file, key)
        return

    with (
        open_output(file, is_private=True, may_compress=False) as out,
        bar("saving", lambda: 1.0) as tell,
        checked(),
    ):
        for chunk in client.cluster.backup(key=key):
            out.write(chunk.data)
            tell(chunk.progress, "")
    with _explaining(file):
        saved = _verified(file, key)
    _show_file(settings, saved)


def _create_stream(settings: Settings, client: library.SyncClient, file: Path, key: bytes | None) -> None:
    """A stream cannot be read again, so this verifies the bytes on their way."""
    from kvraft.backup.parts import verify

    with open_output(file) as out, _explaining(file), checked():
        saved = verify(io.BufferedReader(_Tee(iter(client.cluster.backup(key=key)), out)), key)
    if file != STDOUT:
        _show_file(settings, saved)


class _Tee(io.RawIOBase):
    """Reads the chunks of a backup as a file, and copies them to `out`."""

    def __init__(self, chunks: Iterator[library.BackupChunk], out: IO[bytes]) -> None:
        super().__init__()
        self._chunks = chunks
        self._out = out
        self._current = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (size := self._current.readinto(buffer)) and (chunk := next(self._chunks, None)):
            self._out.write(chunk.data)
            self._current = io.BytesIO(chunk.data)
        return size


@backup.command("list", cls=Command)
@click.argument("location")
@_S3_ENDPOINT
@_S3_REGION
def list_(settings: Settings, *, location: str, s3_endpoint: str | None, s3_region: str | None) -> None:
    """List scheduled backups and restorable periods.

    LOCATION is a backup directory or s3://BUCKET[/PREFIX]. The command needs neither the cluster nor the key,
    so it finds missing and empty files but no other damage: 'kvctl backup verify' does. A gap in the archive,
    or a restore, starts a new period. The name of a period ends with the ID of its history.

    \b
    kvctl backup list /mnt/backups
    """
    from kvctl.cluster import restore_points
    from kvraft.media.bucket import MissingBucketError

    try:
        found = restore_points.find(location, s3_endpoint, s3_region)
    except (FileNotFoundError, NotADirectoryError, MissingBucketError) as error:
        refuse(f"cannot list {location}: {error}", "BACKUP_REFUSED")
    except OSError as error:
        raise OSError(f"cannot list {location}: {error}") from None
    if not found:
        refuse(f"{location} holds no backups", "BACKUP_REFUSED")
    show_each(settings, found, _COLUMNS)


@backup.command(cls=Command)
@click.argument("file")
@_KEY
@click.option(
    "--old-key",
    "old_keys",
    type=FILE_THAT_EXISTS,
    multiple=True,
    metavar="FILE",
    help="Key file that was in use before a key change. Repeatable.",
)
@_S3_ENDPOINT
@_S3_REGION
def verify(
    settings: Settings,
    *,
    file: str,
    encryption_key: Path | None,
    old_keys: Sequence[Path],
    s3_endpoint: str | None,
    s3_region: str | None,
) -> None:
    """Verify a backup or a log archive.

    Reads the whole file and needs no cluster. Exits with code 1 if the file is corrupt, truncated, encrypted
    with a different key, or not a backup. For the directory of a sharded cluster, also verifies that every
    cell has a file and that all files belong to the same backup. Exits with code 10 if it is sound but
    partial, and with code 2 if it cannot be read.

    FILE may also be a directory or s3://BUCKET[/PREFIX] that holds a log archive. The command then reads all
    files of the archive, lists the periods that are intact, and exits with code 1 if a file is unusable or
    missing, or if no key opens the newest history. 'kvraft restore --dry-run' also replays them. Without
    --old-key, files from before a key change cause a warning: only their checksums are verified, and their
    periods are not listed.

    \b
    kvctl backup verify monday.kvraft
    kvctl backup verify /mnt/backups --encryption-key backup.key
    """
    from kvraft.backup.frames import with_any_key

    key, earlier = _read(encryption_key), [text_files.read_key(each) for each in old_keys]
    if not file.startswith("s3://"):
        path = INPUT_OR_DIRECTORY.convert(file, verify.params[0], click.get_current_context())
        if path == STDIN and earlier:
            raise click.UsageError("--old-key needs a file, because stdin can be read only once")
        if not (path.is_dir() and any(each.suffix == ".archive" for each in (path, *path.iterdir()))):
            _examine(settings, path, lambda each: with_any_key(partial(_verified, each), [key, *earlier]))
            return
        file = str(path)
    if key is None:
        raise click.UsageError("a log archive is encrypted: specify its key file with --encryption-key")
    _verify_archives(settings, file, [key, *earlier], s3_endpoint, s3_region)


def _verify_archives(
    settings: Settings, location: str, keys: Sequence[bytes], s3_endpoint: str | None, s3_region: str | None
) -> None:
    from kvctl.cluster import restore_points
    from kvraft.media.bucket import MissingBucketError

    found, problems = list["RestorePoint"](), list[str]()
    try:
        for name, store in restore_points.stores(location, s3_endpoint, s3_region).items():
            with bar("checking", lambda: 1.0) as tell:
                periods, faults, warnings = restore_points.verify(name, store, keys, lambda at: tell(at, ""))
            for warning in warnings:
                warn(f"{store}: {warning}")
            found, problems = found + periods, problems + [f"{store}/{each}" for each in faults]
    except OSError as error:
        # Code 1 would say that the archive is damaged or does not exist.
        if not problems and not isinstance(error, MissingBucketError):
            raise OSError(f"cannot read {location}, so it was not verified: {error}") from None
        problems.append(f"cannot read {location}: {error}")
    show_each(settings, found, _COLUMNS)
    for problem in problems[1:_PROBLEMS_SHOWN]:
        warn(problem)
    if problems or not found:
        more = f" ({len(problems):,} problems in all)" if len(problems) > 1 else ""
        problem = problems[0] + more if problems else f"{location} holds no log archive"
        refuse(problem, "BACKUP_REFUSED")


@backup.command("show", cls=Command)
@_FILE
@_KEY
def show_(settings: Settings, *, file: Path, encryption_key: Path | None) -> None:
    """Show a backup's cluster, revision and creation time.

    Reads only the start and end of the file and needs no cluster. Exits with code 10 if the backup is
    partial.

    \b
    kvctl backup show monday.kvraft
    kvctl backup show monday.kvraft -o json | jq .revision
    """
    from kvraft.backup.parts import describe, verify

    key = _read(encryption_key)

    def described(each: Path) -> Backup:
        with open_input(each) as opened:
            return describe(opened, key) if can_seek(opened) else verify(opened, key)

    _examine(settings, file, described)


def _examine(settings: Settings, path: Path, read: Callable[[Path], Backup]) -> None:
    """Reads and prints a backup file, or each file of a backup directory."""
    from kvraft.backup.cell_set import CellSet

    found: dict[int, Backup] = {}
    with _explaining(path):
        if not path.is_dir():
            _show_file(settings, read(path))
            return
        cell_set = CellSet.read(path)
        for cell_id in cell_set.digests:
            file = cell_set.file(cell_id)
            with _explaining(file):
                found[cell_id] = read(file)
            cell_set.check(cell_id, found[cell_id])
    _show_cells(settings, found, cell_set.missing)


def _show_file(settings: Settings, found: Backup) -> None:
    show(settings, found, _text(found), without=("hold_id",))
    if found.cell is not None:
        warn(f"this file holds only cell {found.cell.cell_id} of a sharded cluster; it is not a full backup")


def _show_cells(settings: Settings, found: dict[int, Backup], missing: Sequence[int]) -> None:
    lines = [f"cell {cell_id}: {_text(each)}" for cell_id, each in found.items()]
    answer = {"cells": list(found.values())} | ({"missing_cells": list(missing)} if missing else {})
    show(settings, answer, *lines, without=("hold_id",))
    if missing:
        raise Failure(
            f"the backup is partial; missing cells: {ids_text(missing)}. Keep the last backup that has them",
            exit_code=ExitCode.PARTIAL,
            reason="BACKUP_PARTIAL",
        )


def _read(encryption_key: Path | None) -> bytes | None:
    return None if encryption_key is None else text_files.read_key(encryption_key)


def _verified(file: Path, key: bytes | None) -> Backup:
    from kvraft.backup.parts import verify

    with open_input(file) as opened, bar("checking", lambda: size_of(opened)) as tell:
        return verify(opened, key, lambda _: tell(position_in(opened), ""))


@contextmanager
def _explaining(file: Path) -> Iterator[None]:
    """Says whose file it is that is refused."""
    from kvraft.backup.errors import BackupError

    try:
        yield
    except BackupError as error:
        raise Failure(f"{file}: {error}", exit_code=ExitCode.NOT_FOUND, reason="BACKUP_REFUSED") from None


def _text(backup: Backup) -> str:
    when = backup.clock.isoformat(timespec="seconds")
    return (
        f"cluster {backup.cluster_name} ({backup.cluster_id:016x}) at revision {backup.revision}, {when}: "
        f"{backup.row_count:,} rows, {backup.key_count:,} of them keys; digest {backup.state_digest:016x}"
    )
