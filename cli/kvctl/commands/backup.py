"""kvctl backup"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvctl.connection import checked, connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.files import whole
from kvctl.groups import CommandGroup
from kvctl.output import show
from kvctl.parameters import FILE, FILE_THAT_EXISTS
from kvctl.progress import bar
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.backup.parts import Backup

_KEY = click.option(
    "--encryption-key",
    type=FILE_THAT_EXISTS,
    metavar="FILE",
    help="Key file that encrypts or decrypts the backup: at least 32 random bytes. Store it "
    "separately from the backup.",
)
_FILE = click.argument("file", type=FILE_THAT_EXISTS)
STDOUT = Path("-")


@click.group(cls=CommandGroup)
def backup() -> None:
    """Create, verify and inspect backups.

    Use 'kvraft restore' to create a cluster from a backup.

    \b
    kvctl backup create monday.kvraft
    kvctl backup verify monday.kvraft
    """


@backup.command(cls=Command)
@click.argument("file", type=FILE)
@_KEY
@pass_settings
def create(settings: Settings, *, file: Path, encryption_key: Path | None) -> None:
    """Write a backup of the whole cluster state to FILE.

    The backup is a snapshot at one revision and includes every previously acknowledged write. The cluster
    stays available; to avoid load on the leader, give a follower in --endpoints.

    FILE appears only when complete, is readable only by its owner, and is verified after writing. Use - for
    stdout.

    \b
    kvctl backup create monday.kvraft
    kvctl backup create - | ssh vault 'cat > monday.kvraft'
    """
    key = _read(encryption_key)
    if file == STDOUT:
        with connect(settings) as client, whole(None) as out, checked():
            for chunk in client.cluster.backup(key=key):
                out.write(chunk.data)
        return

    with (
        connect(settings) as client,
        whole(file, is_private=True, packs=False) as out,
        bar("saving", lambda: 1.0) as tell,
        checked(),
    ):
        for chunk in client.cluster.backup(key=key):
            out.write(chunk.data)
            tell(chunk.progress, "")
    with _explaining(file):
        saved = _verified(file, key)
    show(settings, saved, _text(saved))


@backup.command(cls=Command)
@_FILE
@_KEY
@pass_settings
def verify(settings: Settings, *, file: Path, encryption_key: Path | None) -> None:
    """Verify a backup's checksums and state digest.

    Reads the whole file and needs no cluster. Exits with code 1 if the file is corrupt, truncated, encrypted
    with a different key, or not a backup.

    \b
    kvctl backup verify monday.kvraft
    """
    with _explaining(file):
        found = _verified(file, _read(encryption_key))
    show(settings, found, _text(found))


@backup.command("show", cls=Command)
@_FILE
@_KEY
@pass_settings
def show_(settings: Settings, *, file: Path, encryption_key: Path | None) -> None:
    """Show a backup's cluster, revision and creation time.

    Reads only the start and end of the file and needs no cluster.

    \b
    kvctl backup show monday.kvraft
    kvctl backup show monday.kvraft -o json | jq .revision
    """
    from kvraft.backup.parts import describe

    with _explaining(file), file.open("rb") as opened:
        found = describe(opened, _read(encryption_key))
    show(settings, found, _text(found))


def _read(encryption_key: Path | None) -> bytes | None:
    return None if encryption_key is None else encryption_key.read_bytes()


def _verified(file: Path, key: bytes | None) -> Backup:
    from kvraft.backup.parts import verify

    with file.open("rb") as opened, bar("checking", lambda: file.stat().st_size) as tell:
        return verify(opened, key, lambda _: tell(opened.tell(), ""))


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
