"""The flags of a node's configuration, one for each key: `kvraft serve`, `config` and `restore` take them."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any, TypeVar

import click

from kvraft.api import removed
from kvraft.config.settings import ServerConfig, flag, load_config
from kvraft.config.values import KEYS, ConfigError
from kvraft.process import ignored_flags
from kvraft.process.usage import UserPath, refuse

CommandT = TypeVar("CommandT", bound=Callable[..., Any])

TOPICS: Mapping[str, Mapping[str, str]] = {
    "Cluster": {
        "node_id": "Member ID of this node. IDs are never reused. Required unless joining.",
        "cluster_name": "Cluster name, the same on every node. Required unless joining.",
        "cell": "ID of this node's cell (Raft group) in a sharded cluster. A cell other than 0 serves no "
        "data until `kvctl cell add` adds it. Cannot be changed later.",
        "initial_members": "ID and advertised client and peer addresses of each member of a new cluster. "
        "Repeat the flag for each member. Required unless joining.",
        "join": "Join an existing cluster with this invitation from `kvctl member add`. It replaces the "
        "node ID, cluster name, cell and initial members.",
    },
    "Network": {
        "client_address": "Listen address for clients, such as 0.0.0.0:7001 (default: the advertised "
        "address).",
        "peer_address": "Listen address for peers (default: the advertised address).",
        "client_connections_max": "Maximum concurrent client connections. The open file limit may lower it.",
        "queue_timeout_ms": "Maximum time in milliseconds that a write without a deadline waits in the "
        "node's queue before it fails with OVERLOADED (0: no limit).",
        "transport": "gRPC implementation for clients and peers: nghttp2, grpcio, or auto, which selects the "
        "faster nghttp2 if it was built at installation. Members may differ.",
    },
    "Security": {
        "tls_cert_file": "PEM certificate of the client port, which then accepts only TLS.",
        "tls_key_file": "PEM private key of the client port's certificate.",
        "tls_client_ca_file": "PEM file of client CAs. Enables mTLS: clients need a certificate signed by "
        "one of them.",
        "peer_tls_cert_file": "PEM certificate for mTLS on incoming and outgoing peer connections.",
        "peer_tls_key_file": "PEM private key of the peer certificate.",
        "peer_tls_ca_file": "PEM file of peer CAs. Peers need a certificate signed by one of them.",
        "tls_issuer_file": "PEM file of the CA that renews the client port's certificate. If it exists and "
        "did not sign the current one, the node raises `TLS_MISCONFIGURED`.",
        "peer_tls_issuer_file": "The same for the peer certificate.",
        "insecure": "Allow plaintext on addresses other than loopback.",
        "require_auth": "While auth is disabled, report not ready and serve only administrators and "
        "`local_socket`. If unset, a node that listens beyond loopback serves only clients with a "
        "certificate or a principal's token. False serves everyone.",
        "initial_auth_file": "JSON file of principals, token digests, JWT issuers and `absent_after`, as "
        "written by `kvraft init`. A new cluster applies it once and enables auth. Implies `require_auth`.",
        "local_socket": "Path of the admin socket, a Unix socket that grants all permissions without a token "
        "(default: `admin.sock` in the data directory).",
    },
    "Replication": {
        "election_timeout_ms": "Election timeout in milliseconds. An election starts after 1 to 2 timeouts "
        "without a leader. Must be at least twice the heartbeat interval, and should be several round-trip "
        "times.",
        "heartbeat_interval_ms": "Interval between leader heartbeats, in milliseconds.",
        "lease_reads": "Let the leader serve linearizable reads without a round trip. Assumes that the "
        "rates of the nodes' clocks differ by at most 10%. Set it on all nodes.",
        "thrift_ms": "Maximum time in milliseconds that a busy leader batches entries for followers "
        "outside the fastest majority. If a fast follower stalls, requests see this delay once. 0 disables "
        "the delay and uses more CPU.",
        "log_retained_bytes": "Bytes of log retained for lagging members. Members further behind receive a "
        "snapshot.",
    },
    "Storage": {
        "data_dir": "Directory for this node's log and state, absolute or relative to the working "
        "directory. Required.",
        "disk_reserve_bytes": "Minimum free disk space in bytes. Below it, writes that grow the state fail "
        "with NO_SPACE.",
        "state_quota_bytes": "Maximum state size in bytes (0: no quota).",
        "memory_bytes_max": "Maximum bytes of unflushed writes in memory. Further writes wait for the flush. "
        "With auto, the limit is 128 MiB, or 1/64 of the memory if the machine, the cgroup or RLIMIT_DATA "
        "allows less than 2 GiB.",
        "flush_interval_ms": "Interval between flushes to the state file, in milliseconds. Affects restart "
        "time, not durability.",
        "flush_replay_ms": "Postpone periodic flushes until a restart would replay for this long, in "
        "milliseconds, which saves most disk writes. 0 disables it, and is the default if "
        "`flush_interval_ms` is set.",
        "segment_bytes": "Size of a log segment file in bytes.",
        "erasure_delay_ms": "Delay in milliseconds between erasing a user and the file rewrite that "
        "removes the user's bytes from disk. If unset, it is 30 minutes, or as long as rewrites need to stay "
        "within 5% of the node's time.",
        "erasure_deadline_ms": "Time in milliseconds within which an erased user's bytes leave the disk, "
        "even if rewrites then exceed 5% of the node's time. A node that misses it raises an alarm. It "
        "counts from the end of `erasure_delay_ms`, if that is set.",
        "scan_interval_ms": "Interval in milliseconds at which the node scans its state for damage, with a "
        "tenth of a CPU core. The members take turns. 0 disables these scans.",
    },
    "Watch history": {
        "history_revisions_max": "Maximum revisions retained for watches. The first history limit reached "
        "applies.",
        "history_bytes_max": "Maximum size of the watch history on disk, in bytes.",
        "history_age_ms_max": "Maximum age of the watch history, in milliseconds.",
    },
    "Backups": {
        "backup_directory": "Enable scheduled backups to this directory. Set it on every node, "
        "preferably to storage that they share.",
        "backup_volume": "Name of the volume that holds the backups and the log archive. After it changes, "
        "the node marks the directory once. The Helm chart sets it to the claim's name.",
        "backup_interval_ms": "Interval between scheduled backups, in milliseconds.",
        "backup_keep": "Number of most recent, daily and weekly scheduled backups to retain.",
        "backup_key_file": "Encrypt scheduled backups with the key in this file (at least 32 random bytes).",
        "backup_command": "Command to run for each new backup or changed erasure list, with the file's "
        "path as its last argument.",
        "backup_partial_command": "Like `backup_command`, for the partial backups that a sharded cluster "
        "writes while a cell is unavailable.",
        "backup_archive_interval_ms": "Archive the log at this interval, for `kvraft restore --until`. 0 "
        "disables the archive. It needs `backup_key_file`, and `backup_directory` or `backup_archive_store`. "
        "With those, the default is 10 s.",
        "backup_archive_keep_ms": "How far back the log archive can restore, in milliseconds.",
        "backup_archive_store": "Store for the log archive, shared by all nodes of all cells: a directory or "
        "s3://BUCKET[/PREFIX] (default: `backup_directory`).",
        "backup_s3_endpoint": "URL of an S3-compatible server for the log archive (default: Amazon S3). "
        "Credentials come from the standard AWS variables.",
        "backup_s3_region": "Region of the log archive's bucket.",
    },
    "Media": {
        "media_store": "Store for media files, shared by all nodes: a directory or s3://BUCKET[/PREFIX] "
        "(default: `media` in the data directory, which accepts uploads only in a cluster of one node).",
        "media_s3_endpoint": "URL of an S3-compatible server (default: Amazon S3). Credentials come from "
        "the standard AWS environment variables.",
        "media_s3_region": "Region of the S3 bucket (default: AWS_REGION, or else us-east-1).",
        "media_file_bytes_max": "Maximum size of a media file in bytes.",
        "media_quota_bytes": "Maximum total size of one user's media files in bytes (0: no quota).",
        "media_lifetime_ms": "Default and maximum lifetime of a media file, in milliseconds (0: unlimited).",
        "media_unattached_ms": "Time in milliseconds after which a media file that no message references "
        "is deleted.",
        "media_upload_timeout_ms": "Abort an upload that delivers less than 64 KiB in this many "
        "milliseconds.",
        "media_uploads_max": "Maximum concurrent uploads on this node. Each buffers up to 4 MiB.",
    },
    "Monitoring": {
        "ops_address": "HTTP listen address for metrics and health probes (default: disabled).",
        "slow_call_ms": "Log calls slower than this many milliseconds, with a latency breakdown.",
        "tracing_endpoint": "URL of an OpenTelemetry collector (OTLP over HTTP) that receives traces "
        "(default: disabled).",
        "tracing_ratio": "Fraction of calls to trace, from 0 to 1, among those without a trace context.",
        "log_level": "Minimum level logged to stderr: debug, info, warning or error.",
        "log_format": "Log format: text or json.",
    },
}
"""The help of every setting, by topic. Also the source of docs/reference/configuration.md."""

_FLAG_HELP = {key: text for topic in TOPICS.values() for key, text in topic.items()}


def default_of(key: str) -> object:
    """Returns the default of a setting, or None if it has none."""
    field = next(each for each in fields(ServerConfig) if each.name == key)
    default = field.default if field.default_factory is MISSING else field.default_factory()
    return None if default in (MISSING, "", {}) else default


class ConfigCommand(click.Command):
    """A command that takes every node setting, and groups them by topic in its help."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Writes the general options, then one section per topic."""
        records = {
            each.name: record for each in self.get_params(ctx) if (record := each.get_help_record(ctx))
        }
        with formatter.section("Options"):
            formatter.write_dl([record for name, record in records.items() if name not in _FLAG_HELP])
        for topic, keys in TOPICS.items():
            with formatter.section(topic):
                formatter.write_dl([records[key] for key in keys])


def config_flags(command: CommandT, keys: Collection[str] = _FLAG_HELP.keys()) -> CommandT:
    """Returns a flag for each key, as text: `kvraft.config.settings` reads and checks them all."""
    for key, text in reversed(_FLAG_HELP.items()):
        if key not in keys or key in ("initial_members", "insecure"):
            continue
        default = default_of(key)
        if KEYS[key].metavar == "BOOLEAN":
            names = f"{flag(key)}/{flag(f'no_{key}')}"
            command = click.option(names, key, default=None, help=text)(command)
            continue
        command = click.option(
            flag(key),
            key,
            metavar=KEYS[key].metavar,
            help=text if default is None else f"{text} [default: {default}]",
        )(command)
    command = click.option(
        "--config",
        "file",
        type=UserPath(path_type=Path),
        envvar="KVRAFT_CONFIG",
        help="TOML file of node settings (environment variable: KVRAFT_CONFIG).",
    )(command)
    command = ignored_flags.accept(removed.NODE)(command)
    command = click.option(flag(removed.DEFAULTS), hidden=True)(command)
    command = click.option("--insecure", is_flag=True, default=None, help=_FLAG_HELP["insecure"])(command)
    return click.option(
        flag("initial_members"),
        "initial_members",
        multiple=True,
        metavar="ID=CLIENT,PEER",
        help=_FLAG_HELP["initial_members"],
    )(command)


def read_flags(flags: Mapping[str, Any]) -> tuple[ServerConfig, Mapping[str, str]]:
    """Returns the configuration, and where each key of it was found, given the values of `config_flags`.
    Raises ConfigError."""
    texts = {key: text for key, text in flags.items() if key in KEYS and isinstance(text, str)}
    texts |= {key: str(on).lower() for key, on in flags.items() if key in KEYS and isinstance(on, bool)}
    if flags.get(removed.DEFAULTS) is not None:
        texts[removed.DEFAULTS] = flags[removed.DEFAULTS]
    if flags["initial_members"]:
        texts["initial_members"] = " ".join(flags["initial_members"])
    return load_config(
        file=flags["file"], environment=os.environ, flags=texts, ignored_flags=ignored_flags.given()
    )


def read_flags_or_refuse(flags: Mapping[str, Any]) -> tuple[ServerConfig, Mapping[str, str]]:
    """Like `read_flags`, but exits if the configuration is invalid."""
    try:
        return read_flags(flags)
    except ConfigError as error:
        refuse(str(error))
