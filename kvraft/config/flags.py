"""The flags of a node's configuration, one for each key: `kvraft serve`, `config` and `restore` take them."""

from __future__ import annotations

import copy
import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any, TypeVar

import click

from kvraft.api import advice
from kvraft.config.settings import ServerConfig, flag, load_config
from kvraft.config.values import KEYS, ConfigError
from kvraft.process.usage import UserPath, refuse

CommandT = TypeVar("CommandT", bound=Callable[..., Any])

TOPICS: Mapping[str, Mapping[str, str]] = {
    "Cluster": {
        "defaults": advice.DEFAULTS_HELP,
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
        "`local_socket`.",
        "pace_writes": "Limit each end user's expensive writes to a quarter of the node's time while others "
        "write.",
        "initial_auth_file": "JSON file of principals, token digests, JWT issuers and `absent_after`, as "
        "written by `kvraft init`. A new cluster applies it once and enables auth. Needs `require_auth`.",
        "strict_etcd_compaction": "Make the etcd proxy refuse a Compact that would have no effect, because "
        "the caller may not write all keys or the revision is already compacted. Set it on all nodes.",
        "strict_delete_range": "Refuse a DeleteRange that omits its range, instead of deleting every key. An "
        "empty range still covers all keys. Set it on all nodes.",
        "strict_update_mask": "Refuse an update of a contact or a group without an `update_mask`, instead of "
        "clearing the fields that it omits. Set it on all nodes.",
        "strict_import": "Make `kvctl msg import --history` exit with code 10 if an imported message differs "
        "from its line, instead of only warning, and leave the reactions that users have changed. Set it on "
        "all nodes.",
        "local_socket": "Path of a Unix socket that grants all permissions without a token.",
    },
    "Replication": {
        "election_timeout_ms": "Election timeout in milliseconds. An election starts after 1 to 2 timeouts "
        "without a leader. Must be at least twice the heartbeat interval, and should be several round-trip "
        "times.",
        "heartbeat_interval_ms": "Interval between leader heartbeats, in milliseconds.",
        "avoid_slow_nodes": "Transfer leadership from a slow leader to a faster voter, and reject requests "
        "at a lagging follower so that clients fail over. Set it on all nodes.",
        "lease_reads": "Let the leader serve linearizable reads without a round trip. Assumes that the "
        "rates of the nodes' clocks differ by at most 10%. Set it on all nodes. Needs feature level 6.",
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
        "With auto, the limit is 128 MiB, or 1/64 of the memory on a machine or in a container with less "
        "than 2 GiB.",
        "flush_interval_ms": "Interval between flushes to the state file, in milliseconds. Affects restart "
        "time, not durability.",
        "flush_replay_ms": "Postpone periodic flushes until a restart would replay for this long, in "
        "milliseconds, which saves most disk writes; 0 disables it.",
        "segment_bytes": "Size of a log segment file in bytes.",
        "erasure_delay_ms": "Delay in milliseconds between erasing a user and the file rewrite that "
        "removes the user's bytes from disk. If unset, it is 30 minutes, or as long as rewrites need to stay "
        "within 5% of the node's time.",
        "erasure_deadline_ms": "Time in milliseconds within which an erased user's bytes leave the disk, "
        "even if rewrites then exceed 5% of the node's time. A node that misses it raises an alarm. It "
        "counts from the end of `erasure_delay_ms`, if that is set.",
        "scan_interval_ms": "Interval in milliseconds at which the node scans its state for damage, with a "
        "tenth of a CPU core. The members take turns. 0 disables these scans.",
        "fence_damaged_state": "If the state is damaged, raise the alarm DIVERGED and keep voting, instead "
        "of exiting with code 6.",
        "confirm_damage": "Take rows that do not match their digest for damage only if another voter's scan "
        "finds no mismatch. If all have one, raise the alarm DIVERGED and keep serving. Needs "
        "fence_damaged_state.",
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
        "strict_backup_location": "Refuse a directory for backups or the log archive that was emptied or "
        "replaced, until you adopt it. A volume that is not mounted is always refused.",
        "backup_volume": "Name of the volume that holds the backups and the log archive. After it changes, "
        "the node accepts an empty directory at the same path. The Helm chart sets it to the claim's name.",
        "backup_interval_ms": "Interval between scheduled backups, in milliseconds.",
        "backup_keep": "Number of most recent, daily and weekly scheduled backups to retain.",
        "backup_key_file": "Encrypt scheduled backups with the key in this file (at least 32 random bytes).",
        "backup_command": "Command to run for each new backup or changed erasure list, with the file's "
        "path as its last argument.",
        "backup_partial_command": "Like `backup_command`, for the partial backups that a sharded cluster "
        "writes while a cell is unavailable.",
        "backup_erasure_copies": "Also run `backup_command` for this node's copy of the erasure list, which "
        "no other node's upload replaces.",
        "backup_archive_interval_ms": "Archive the log at this interval, for `kvraft restore --until`. 0 "
        "disables the archive. Requires `backup_key_file`.",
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
        "media_expires_with_message": "End the access that a message with neither history nor a TTL gives to "
        "a new file after 30 days, when the message expires. Needs feature level 8. Set it on all nodes.",
        "media_upload_timeout_ms": "Abort an upload that delivers less than 64 KiB in this many "
        "milliseconds.",
        "media_uploads_max": "Maximum concurrent uploads on this node. Each buffers up to 4 MiB.",
    },
    "Monitoring": {
        "stay_ready_on_stall": "Stay ready while the disk is stalled, if the disks of all other voters are "
        "about as slow.",
        "report_all_members": "Make kvctl's `status --check`, `alarm list` and `user erasure` cover the "
        "members that are not among its endpoints. Set it on all nodes.",
        "silence_unused_tokens": "Raise TOKEN_EXPIRING for an expired token only while it is presented, even "
        "if its principal has no later token.",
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


class _RenamedOption(click.Option):
    """An option that accepts its former names but shows only the first name in the help."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        shown = copy.copy(self)
        shown.opts = self.opts[:1]
        return click.Option.get_help_record(shown, ctx)


def config_flags(command: CommandT, keys: Collection[str] = _FLAG_HELP.keys()) -> CommandT:
    """Returns a flag for each key, as text: `kvraft.config.settings` reads and checks them all."""
    for key, text in reversed(_FLAG_HELP.items()):
        if key not in keys or key in ("initial_members", "insecure"):
            continue
        default = default_of(key)
        if isinstance(default, bool):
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
    command = click.option("--insecure", is_flag=True, default=None, help=_FLAG_HELP["insecure"])(command)
    return click.option(
        flag("initial_members"),
        "--member",
        "initial_members",
        cls=_RenamedOption,
        multiple=True,
        metavar="ID=CLIENT,PEER",
        help=_FLAG_HELP["initial_members"],
    )(command)


def read_flags(flags: Mapping[str, Any]) -> tuple[ServerConfig, Mapping[str, str]]:
    """Returns the configuration, and where each key of it was found, given the values of `config_flags`.
    Raises ConfigError."""
    texts = {key: text for key, text in flags.items() if key in KEYS and isinstance(text, str)}
    texts |= {key: str(on).lower() for key, on in flags.items() if key in KEYS and isinstance(on, bool)}
    if flags["initial_members"]:
        texts["initial_members"] = " ".join(flags["initial_members"])
    return load_config(file=flags["file"], environment=os.environ, flags=texts)


def read_flags_or_refuse(flags: Mapping[str, Any]) -> tuple[ServerConfig, Mapping[str, str]]:
    """Like `read_flags`, but exits if the configuration is invalid."""
    try:
        return read_flags(flags)
    except ConfigError as error:
        refuse(str(error))
