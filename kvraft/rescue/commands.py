"""`kvraft inspect`, `recover` and `restore`"""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from kvraft.config.flags import config_flags, or_refuse, read_flags
from kvraft.process.usage import check_python, refuse

CommandT = TypeVar("CommandT", bound=Callable[..., Any])


def _config_flags_of_restore(command: CommandT) -> CommandT:
    return config_flags(command, ("node_id", "cluster_name", "data_dir"))


_data_directory = click.Path(exists=True, file_okay=False, path_type=Path)


@click.command()
@click.argument("directories", nargs=-1, required=True, type=_data_directory, metavar="DATA_DIR...")
@click.option("--check", is_flag=True, help="Read the whole state, and compare it with its checksums.")
@click.option(
    "-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True, help="How."
)
def inspect(directories: tuple[Path, ...], check: bool, output: str) -> None:
    """Shows what lies in the data directories of nodes that are stopped, and changes nothing.

    Copies will do. LAST is the last entry of the log, APPLIED the one that the state on the disk stands for,
    at which REVISION and DIGEST are to be compared. Of several directories it says which one has the most.
    What is damaged is told, with the exit code that a node would end with.

    \b
    kvraft inspect /var/lib/kvraft
    kvraft inspect -o json node1 node2 | jq -r 'select(.survivor) | .directory'
    """
    check_python()
    from kvraft.rescue import terminal

    sys.exit(terminal.show_directories(directories, as_json=output == "json", reads_all=check))


@click.command()
@click.argument("directory", type=_data_directory, metavar="DATA_DIR")
@click.option(
    "--unsafe-new-cluster",
    is_flag=True,
    help="Make a new cluster of this one node, without what only the others had.",
)
@click.option("--yes", "words", metavar="WORDS", help="The words that it asks for, for scripts.")
def recover(directory: Path, unsafe_new_cluster: bool, words: str | None) -> None:
    """Goes on with one node when a majority of the others is lost for good.

    The node must be stopped. `kvraft inspect` tells which one has the most. What this may lose is said first,
    and has to be typed. The old node is kept in DATA_DIR/replaced.

    \b
    kvraft recover /var/lib/kvraft --unsafe-new-cluster
    kvraft recover /var/lib/kvraft --unsafe-new-cluster --yes 'acknowledged writes may be lost'
    """
    check_python()
    if not unsafe_new_cluster:
        refuse("say --unsafe-new-cluster: there is no safe way to go on without a majority")
    from kvraft.rescue import terminal

    sys.exit(terminal.recover(directory, words))


@click.command()
@click.argument("backup", type=click.Path(exists=True, dir_okay=False, path_type=Path), metavar="FILE")
@click.option(
    "--encryption-key",
    "key_file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The file that the backup was encrypted with.",
)
@click.option(
    "--erasures",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="What `kvctl audit export` wrote last: who was erased since is erased again.",
)
@click.option(
    "--accept-resurrection", is_flag=True, help="Users that were erased after the backup live again."
)
@_config_flags_of_restore
def restore(
    *,
    backup: Path,
    key_file: Path | None,
    erasures: Path | None,
    accept_resurrection: bool,
    file: Path | None,
    initial_members: tuple[str, ...],
    insecure: bool,
    **flags: str | None,
) -> None:
    """Makes a new cluster out of what `kvctl backup create` has written.

    Do it once, for one node, with an empty data directory and the configuration that it will have. Start it,
    and it serves; start the other initial members with empty data directories, and it sends them everything.

    \b
    kvraft restore monday.kvraft --config /etc/kvraft/kvraft.toml --node-id 1 --erasures erasures.jsonl
    """
    check_python()
    if erasures is None and not accept_resurrection:
        refuse(
            "give --erasures, so that nobody lives again who was erased after the backup, or say "
            "--accept-resurrection"
        )
    config, _ = or_refuse(lambda: read_flags(file, initial_members, insecure=insecure, flags=flags))
    from kvraft.rescue import terminal

    sys.exit(terminal.restore(backup, config, key_file=key_file, erasures=erasures))
