"""`kvraft inspect`, `recover` and `restore`"""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Sequence
from dataclasses import fields, replace
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvraft.api import text_files
from kvraft.api.shard_ranges import parse_ranges
from kvraft.config.flags import read_flags_or_refuse, setting_flags
from kvraft.config.settings import ServerConfig
from kvraft.process.usage import EXISTING_DIRECTORY, EXISTING_FILE, UserPath, check_python, refuse

if TYPE_CHECKING:
    from kvraft.restore.options import Options

_NODE_KEYS = ("node_id", "cluster_name", "cell", "data_dir", "initial_members", "insecure")


def _shard_ranges(_context: click.Context, _parameter: click.Parameter, text: str) -> list[int]:
    try:
        return parse_ranges(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


_MISREAD = re.compile(r"[\d-]{8,10}[T ]\d\d(-|(:\d\d)?[.,])")
"""ISO 8601 reads `14-05` as 14:00 at five hours behind UTC, and Python `14.05` as 14:00, but a person means
14:05."""


def parse_until(text: str, flag: str = "--until") -> int | None:
    """Returns milliseconds, or None for `latest`."""
    from kvraft.backup.archive.names import milliseconds

    if text.strip().lower() == "latest":
        return None
    time = None
    spelled = re.sub(r" *(UTC|GMT)$", "Z", re.sub(r" +(?=[Z+-][\d:]*$)", "", text.strip().upper()))
    with contextlib.suppress(ValueError):
        time = None if _MISREAD.match(spelled) else datetime.fromisoformat(spelled)
    if time is None or time.tzinfo is None or not 1970 < time.year < 9999:
        refuse(f"{flag} must be `latest` or a time with a zone, such as 2026-12-20T14:05:00Z, not {text!r}")
    return milliseconds(time)


def parse_history_ids(
    _context: click.Context, _parameter: click.Parameter, texts: Sequence[str]
) -> list[int]:
    """Returns the values of `--history`."""
    ids = [each for text in texts for each in text_files.split_list(text.lower()) or [text]]
    if not all(re.fullmatch("[0-9a-f]{16}", each) for each in ids):
        raise click.BadParameter("it must be the 16 hexadecimal digits that `kvctl backup list` shows")
    return [int(each, 16) for each in ids]


def _kinds(_context: click.Context, _parameter: click.Parameter, texts: Sequence[str]) -> list[str]:
    kinds = [each for text in texts for each in text_files.split_list(text.lower()) or [text]]
    if not set(kinds) <= {"grants", "devices", "all"}:
        raise click.BadParameter("it must list `grants`, `devices` or `all`")
    return kinds


skip_later_option = click.option(
    "--skip-later",
    metavar="KIND,...",
    multiple=True,
    callback=_kinds,
    help="In a restore from the log archive, do not repeat these later changes: `grants` that widen access, "
    "removals and identity keys of `devices`, or `all` except erasures and logouts.",
)


def _pairs(_context: click.Context, _parameter: click.Parameter, texts: Sequence[str]) -> dict[str, str]:
    return {name: value for name, _, value in (each.rpartition("=") for each in texts)}


def _digests(_context: click.Context, _parameter: click.Parameter, texts: Sequence[str]) -> dict[str, bytes]:
    if not all(re.fullmatch(".+=[0-9a-f]{64}", each) for each in texts):
        raise click.BadParameter("it must be PRINCIPAL=SHA256, with the digest in hexadecimal")
    return {each[:-65]: bytes.fromhex(each[-64:]) for each in texts}


@click.command()
@click.argument("directories", nargs=-1, required=True, type=EXISTING_DIRECTORY, metavar="DATA_DIR...")
@click.option("--check", is_flag=True, help="Verify the checksums of the entire state and watch history.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"], case_sensitive=False),
    default="table",
    show_default=True,
    help="Output format.",
)
def inspect(directories: tuple[Path, ...], check: bool, output: str) -> None:
    """Examine the data directories of stopped nodes.

    This command is read-only and also works on copies. LAST is the last log entry. APPLIED is the last entry
    in the state file; compare REVISION and DIGEST only at equal APPLIED. Given several directories, it names
    the most up-to-date one, and what a recovery would lose. Include damaged nodes, because their logs count.
    Damage is reported with the exit code that `kvraft serve` would return. Code 5 means that the check could
    not finish, and says nothing about the data.

    \b
    kvraft inspect /var/lib/kvraft
    kvraft inspect -o json node1 node2 | jq -r 'select(.survivor) | .directory'
    """
    check_python()
    from kvraft.restore import terminal

    sys.exit(terminal.show_directories(directories, as_json=output == "json", reads_all=check))


@click.command()
@click.argument("directory", type=EXISTING_DIRECTORY, metavar="DATA_DIR")
@click.option(
    "--unsafe-new-cluster",
    is_flag=True,
    help="Create a single-node cluster from this node, losing writes that only other nodes had. Required.",
)
@click.option(
    "--yes",
    "words",
    metavar="WORDS",
    help="Skip the prompt by passing the confirmation phrase, 'acknowledged writes may be lost'.",
)
@click.option(
    "--config",
    "file",
    type=EXISTING_FILE,
    help="Configuration with which the node will start. The new cluster then expects its other "
    "initial_members, which need no invitation.",
)
@click.option(
    "--log-from",
    type=EXISTING_DIRECTORY,
    metavar="OTHER_DIR",
    help="Also apply the later entries in the log of this node, whose state may be damaged. The directory "
    "is only read, and can be a copy.",
)
def recover(
    directory: Path, unsafe_new_cluster: bool, words: str | None, file: Path | None, log_from: Path | None
) -> None:
    """Rebuild a cluster from one node after quorum loss.

    Use this only if a majority of the voters is permanently lost. Stop the surviving nodes and choose the
    most up-to-date one with `kvraft inspect`. The command describes the possible data loss and asks for
    confirmation. The previous data is kept in DATA_DIR/replaced. A cell of a sharded cluster serves after
    `kvctl cell rejoin`.

    \b
    kvraft recover /var/lib/kvraft --unsafe-new-cluster
    kvraft recover /var/lib/kvraft --unsafe-new-cluster --yes 'acknowledged writes may be lost'
    """
    check_python()
    if not unsafe_new_cluster:
        refuse("--unsafe-new-cluster is required: recovery after quorum loss can lose acknowledged writes")
    config = None
    if file is not None:
        config = read_flags_or_refuse(ServerConfig, {"file": file})
        if not config.initial_members:
            refuse("--config requires initial_members")
    from kvraft.restore import terminal

    sys.exit(terminal.recover(directory, words, config, log_from))


@click.command()
@click.argument("backup", type=UserPath(exists=True, path_type=Path), required=False, metavar="[FILE]")
@click.option(
    "--until",
    metavar="TIME|latest",
    help="Restore from the log archive, up to a time such as 2026-12-20T14:05:00Z or to its end.",
)
@click.option(
    "--encryption-key",
    "key_file",
    type=EXISTING_FILE,
    help="File with the key that encrypted the backup (default with --until: `backup_key_file`).",
)
@click.option(
    "--erasures",
    type=UserPath(exists=True, path_type=Path),
    multiple=True,
    help="Latest output of `kvctl audit export`, an erasure list, or the `backup_directory` with all lists. "
    "Users erased after the backup are erased again. Repeatable.",
)
@click.option(
    "--accept-resurrection",
    is_flag=True,
    help="Allow a restore without complete --erasures. Erased users return unless a list or the archive "
    "names them.",
)
@click.option(
    "--rejoin",
    is_flag=True,
    help="Restore only this cell of a sharded cluster whose other cells keep their data. It serves after "
    "`kvctl cell rejoin`.",
)
@click.option(
    "--take-shards",
    "taken",
    metavar="RANGES",
    default="",
    callback=_shard_ranges,
    help="With --rejoin or --until, also restore these shards, which moved to this cell after the backup, "
    "such as 7,512-575.",
)
@click.option(
    "--delete-push-tokens",
    is_flag=True,
    help="Delete all push tokens, so that a device whose logout was lost gets no alerts. Other devices get "
    "none until they set their token again.",
)
@skip_later_option
@click.option(
    "--history",
    "history_ids",
    metavar="ID",
    multiple=True,
    callback=parse_history_ids,
    help="The history that this restore replaces, if several clusters have written to the archive. Repeat it "
    "for other cells.",
)
@click.option(
    "--new-deployment",
    metavar="NAME",
    default="",
    help="Restore a copy that cannot reach the original, for a rehearsal or another site. Give all its cells "
    "the same NAME.",
)
@click.option(
    "--accept-inconsistency",
    is_flag=True,
    help="With --until, restore each cell as far as it can, even if some messages are then on only one side "
    "of a conversation.",
)
@click.option(
    "--dry-run", "is_dry_run", is_flag=True, help="Restore into a temporary directory, and print the result."
)
# For `kvraft init`:
@click.option("--from", "location", hidden=True)
@click.option("--from-s3-endpoint", hidden=True)
@click.option("--from-s3-region", hidden=True)
@click.option("--new-token", "new_tokens", multiple=True, callback=_digests, hidden=True)
@click.option("--new-principal", "new_principals", multiple=True, callback=_pairs, hidden=True)
@click.option("--new-cell", "new_cells", multiple=True, hidden=True)
@setting_flags(ServerConfig, _NODE_KEYS, file_variable="KVRAFT_CONFIG")
def restore(
    *,
    backup: Path | None,
    until: str | None,
    location: str | None,
    from_s3_endpoint: str | None,
    from_s3_region: str | None,
    key_file: Path | None,
    new_cells: Sequence[str],
    **flags: Any,
) -> None:
    """Create a new cluster from a backup or the log archive.

    FILE is a scheduled backup or one from `kvctl backup create`. Restore it on one node only, with that
    node's configuration and an empty data directory. Then start that node, and start the other initial
    members with empty data directories; they receive the data by replication.

    For a sharded cluster, FILE is the backup directory. The node's `cell` setting selects the file. Run
    this command once for each cell, or with --rejoin for one lost cell.

    With --until, the configuration names the archive and its key, unless FILE is a directory that holds a
    copy of NAME.archive. The cells of a sharded cluster then serve after `kvctl cell rejoin`.
    `kvraft init DIR --restore` runs this command on the machines of a deployment.

    \b
    kvraft restore --until latest --config /etc/kvraft/kvraft.toml --node-id 1
    kvraft restore monday.kvraft --config /etc/kvraft/kvraft.toml --node-id 1 --erasures erasures.jsonl
    kvraft restore monday --config cell1.toml --node-id 1 --erasures erasures.jsonl --rejoin
    """
    check_python()
    from google.protobuf import json_format

    from kvraft.restore import terminal
    from kvraft.restore.options import Options
    from kvraft.v1.cell_pb2 import Cell

    given = {each.name: flags.pop(each.name) for each in fields(Options) if each.name in flags}
    options = Options(**given, new_cells=[json_format.Parse(each, Cell()) for each in new_cells])
    _check(options, backup, until)
    config = read_flags_or_refuse(ServerConfig, flags)
    if until is None:
        assert backup is not None
        sys.exit(terminal.restore(backup, config, key_file, options))
    until_ms, (own, key) = parse_until(until), _archive(backup, key_file, config)
    if location:
        config = replace(
            config, backup_s3_endpoint=from_s3_endpoint or None, backup_s3_region=from_s3_region or None
        )
    sys.exit(terminal.restore_until(location or own, config, until_ms, key, options))


def _check(options: Options, backup: Path | None, until: str | None) -> None:
    if options.taken and not options.rejoin and until is None:
        refuse("--take-shards needs --rejoin or --until")
    if options.new_deployment and options.rejoin:
        refuse("--new-deployment cannot be used with --rejoin, which returns a cell to its running cluster")
    if backup is None and until is None:
        refuse("pass a backup FILE, or --until to restore from the log archive")
    if options.skip_later and until is None:
        refuse("--skip-later needs the log archive: the restore of a backup repeats only erasures")
    if options.rejoin and set(options.skip_later) - {"devices"}:
        refuse(
            "the restore of one cell allows only --skip-later devices, because it takes its permissions and "
            "suspensions from the other cells"
        )
    if until is None and not options.erasures and not options.accept_resurrection:
        refuse(
            "the backup may contain users who were erased later: pass --erasures to erase them again, or "
            "--accept-resurrection to restore them"
        )


def _archive(given: Path | None, key_file: Path | None, config: ServerConfig) -> tuple[str, Path]:
    """Returns the location of the archive, and its key."""
    if given is not None and not given.is_dir():
        refuse(f"--until needs the directory that holds {config.cluster_name}.archive, not the file {given}")
    if not (location := str(given or config.archive_location)):
        refuse("--until needs the archive's directory as FILE, or a configuration that names it")
    if (key_file := key_file or config.backup_key_file) is None:
        refuse("--until needs the archive's key: pass --encryption-key, or set backup_key_file")
    return location, key_file
