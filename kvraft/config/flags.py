"""The flags of a node's configuration, one for each key: `kvraft serve`, `config` and `restore` take them."""

from __future__ import annotations

import copy
import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any, TypeVar

import click

from kvraft.config.settings import ServerConfig, flag, load_config
from kvraft.config.values import KEYS, ConfigError
from kvraft.process.usage import refuse

CommandT = TypeVar("CommandT", bound=Callable[..., Any])
T = TypeVar("T")

_FLAG_HELP = {
    "node_id": "Which member this node is.",
    "cluster_name": "The name of the cluster, the same on every node.",
    "data_dir": "Where this node keeps its log and state.",
    "join": "Join a cluster that is there, with what `kvctl member add` printed.",
    "client_address": "Listen here for clients; default: the address in the list of members.",
    "peer_address": "Listen here for the other members; default: the address in the list of members.",
    "election_timeout_ms": "A new leader is sought after this long without one.",
    "heartbeat_interval_ms": "How often a leader is heard of.",
    "thrift_ms": "How long a busy leader may spare followers that a majority does not need.",
    "flush_interval_ms": "How often the state is written to its files.",
    "segment_bytes": "Size of a file of the log.",
    "erasure_delay_ms": "How long after a user is erased the files are made anew.",
    "log_retained_bytes": "Log kept for members that were away.",
    "client_connections_max": "Connections that clients may have at a time.",
    "disk_reserve_bytes": "With less free disk, writes that grow the state are refused.",
    "state_quota_bytes": "So large may the state become; 0: as the disk lets.",
    "memory_bytes_max": "Applied writes held in memory until they are flushed.",
    "history_revisions_max": "Revisions whose changes are kept for watches.",
    "history_bytes_max": "Disk that these changes may take.",
    "history_age_ms_max": "How long these changes are kept.",
    "tls_cert_file": "Certificate of the client port, which then speaks TLS alone.",
    "tls_key_file": "Its key.",
    "tls_client_ca_file": "Authorities of callers: nobody else is let in.",
    "peer_tls_cert_file": "Certificate of this node among the members.",
    "peer_tls_key_file": "Its key.",
    "peer_tls_ca_file": "Authorities of the members: nobody else is let in.",
    "local_socket": "A Unix socket whose callers may do everything, also without a token.",
    "backup_directory": "The cluster puts a backup here by itself; the same on all nodes, or on one.",
    "backup_interval_ms": "How often.",
    "backup_keep": "How many of them stay.",
    "backup_key_file": "Encrypts them; 32 random bytes or more.",
    "backup_command": "Run with the path of each new backup behind it.",
    "ops_address": "Serve metrics and health here, by HTTP.",
    "slow_call_ms": "Calls that take longer are logged, with where their time went.",
    "tracing_endpoint": "Send traces to this collector of OpenTelemetry (OTLP by HTTP).",
    "tracing_ratio": "Of calls whose callers trace nothing, so many are traced.",
    "log_level": "How much is logged to stderr.",
    "log_format": "For people or for machines.",
}


class _RenamedOption(click.Option):
    """An option that accepts its former names but shows only the first name in the help."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        shown = copy.copy(self)
        shown.opts = self.opts[:1]
        return click.Option.get_help_record(shown, ctx)


def config_flags(command: CommandT, keys: Collection[str] = _FLAG_HELP.keys()) -> CommandT:
    """Returns a flag for each key, as text: `kvraft.config.settings` reads and checks them all."""
    defaults = {field.name: field.default for field in fields(ServerConfig) if field.default is not MISSING}
    for key, text in reversed(_FLAG_HELP.items()):
        if key not in keys:
            continue
        default = defaults.get(key)
        command = click.option(
            flag(key),
            key,
            metavar=KEYS[key].metavar,
            help=text if default is None else f"{text} [default: {default}]",
        )(command)
    command = click.option(
        "--config",
        "file",
        type=click.Path(path_type=Path),
        envvar="KVRAFT_CONFIG",
        help="TOML file with any of the keys of `kvraft serve` (KVRAFT_CONFIG).",
    )(command)
    command = click.option("--insecure", is_flag=True, help="Allow plaintext beyond this machine.")(command)
    return click.option(
        flag("initial_members"),
        "--member",
        "initial_members",
        cls=_RenamedOption,
        multiple=True,
        metavar="ID=CLIENT,PEER",
        help="A first member of a new cluster, and its two addresses; once for each.",
    )(command)


def read_flags(
    file: Path | None, initial_members: tuple[str, ...], *, insecure: bool, flags: Mapping[str, str | None]
) -> tuple[ServerConfig, Mapping[str, str]]:
    """Returns the configuration, and where each key of it was found. Raises ConfigError."""
    texts = {key: text for key, text in flags.items() if text is not None}
    if initial_members:
        texts["initial_members"] = " ".join(initial_members)
    if insecure:
        texts["insecure"] = "true"
    return load_config(file=file, environment=os.environ, flags=texts)


def or_refuse(load: Callable[[], T]) -> T:
    """Returns what is loaded, or ends the process with what is wrong."""
    try:
        return load()
    except ConfigError as error:
        refuse(str(error))
