"""A node's settings. docs/reference/configuration.md lists every key."""

import hashlib
import json
import os
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Literal, get_args

from kvraft.api import removed
from kvraft.api.addresses import MemberAddresses, is_loopback
from kvraft.api.invitation import Invitation
from kvraft.api.limits import LEASE_TTL_MS_MAX, MEDIA_BYTES_MAX, NUMBER_MAX
from kvraft.api.shards import CELL_ID_MAX
from kvraft.backup.retention import Retention
from kvraft.config import reader, values
from kvraft.config.reader import LOG_FORMAT, LOG_LEVEL, BaseSettings, Found, Place
from kvraft.config.values import (
    ADDRESS,
    BOOLEAN,
    FILE,
    SECRET_FILE,
    ConfigError,
    Kind,
    duration,
    integer,
    matching,
    size,
)
from kvraft.media.settings import S3_SCHEME, MediaSettings
from kvraft.node.settings import NodeSettings
from kvraft.process.logs import LogFormat, LogLevel
from kvraft.raft.settings import Settings
from kvraft.wire.transports import TransportSetting, why_unavailable

_DAY_MS = 86_400_000
_RAFT, _NODE, _MEDIA = Settings(), NodeSettings(), MediaSettings()
_ARCHIVE_INTERVAL_MS_MIN = 100
_ARCHIVE_INTERVAL_MS_DEFAULT = 10_000
# `opentelemetry` is a namespace package: any one of its distributions makes it importable.
_TRACING_PACKAGES = {
    "opentelemetry.sdk.trace": "opentelemetry-sdk",
    "opentelemetry.exporter.otlp.proto.http": "opentelemetry-exporter-otlp-proto-http",
}
RELOADABLE = frozenset(
    {"disk_reserve_bytes", "state_quota_bytes", "slow_call_ms", "tracing_ratio", "log_level"}
)
"""Keys that a running node reloads. Certificates are reloaded whenever their files change."""
TOPICS = {
    "node_id": "Cluster",
    "client_address": "Network",
    "tls_cert_file": "Security",
    "election_timeout_ms": "Replication",
    "data_dir": "Storage",
    "history_revisions_max": "Watch history",
    "backup_directory": "Backups",
    "media_store": "Media",
    "ops_address": "Monitoring",
}
"""The headings in the help and the reference, each by its first key."""

_NODE_ID = integer(1, (1 << 63) - 1)


@dataclass(frozen=True, kw_only=True)
class _Member(BaseSettings):
    id: Annotated[int, _NODE_ID]
    client_address: Annotated[str, ADDRESS]
    peer_address: Annotated[str, ADDRESS]


def _by_id(members: list[_Member]) -> dict[int, MemberAddresses]:
    addresses: dict[int, MemberAddresses] = {}
    for each in sorted(members, key=lambda member: member.id):
        if each.id in addresses:
            raise values.ExplainedError(f"node {each.id} is listed twice; member IDs must be unique")
        addresses[each.id] = MemberAddresses(each.client_address, each.peer_address)
    return addresses


def _read_member_tables(tables: list[object], place: Place) -> dict[int, MemberAddresses]:
    return _by_id([reader.read_table(_Member, each, place / index) for index, each in enumerate(tables)])


def _read_member_words(texts: list[str]) -> dict[int, MemberAddresses]:
    members = []
    for word in " ".join(texts).split():
        if (match := re.fullmatch(r"([0-9]+)=([^,=]+),([^,=]+),?", word)) is None:
            raise ValueError(word)
        client, peer = ADDRESS.parse(match[2]), ADDRESS.parse(match[3])
        members.append(_Member(id=_NODE_ID.parse(match[1]), client_address=client, peer_address=peer))
    return _by_id(members)


def _read_store(value: str) -> str:
    if "://" not in value:
        return str(values.read_directory(value))
    if re.fullmatch(r"s3://[\w.-]{3,63}(/[\w-][\w.-]*)*/?", value, re.ASCII) is None:
        raise ValueError(value)
    return value


def _read_socket(value: str) -> Path:
    if len(os.fsencode(path := values.read_directory(value))) > values.SOCKET_PATH_BYTES_MAX:
        raise ValueError(value)
    return path


def _read_command(value: str) -> str:
    if not shlex.split(value):
        raise ValueError(value)
    return value


_MEMBERS = Kind(
    "tables [[initial_members]] with id, client_address and peer_address (as a flag or variable: "
    "ID=CLIENT_ADDRESS,PEER_ADDRESS)",
    "ID=CLIENT,PEER",
    _read_member_words,
    toml_types=(list,),
    is_repeatable=True,
    read_tables=_read_member_tables,
)
_CLUSTER_NAME = matching(
    r"[A-Za-z0-9._-]{1,64}", "1 to 64 letters, digits, dots, underscores and hyphens", "NAME"
)
_INVITATION = Kind("the complete invitation printed by `kvctl member add`", "INVITATION", Invitation.decode)
_TRANSPORT = values.one_of(get_args(TransportSetting), "NAME")
_SOCKET = Kind(f"the path of a socket, at most {values.SOCKET_PATH_BYTES_MAX} bytes", "PATH", _read_socket)
_MEMORY = size(32 << 20, 1 << 40).or_word("auto", "auto")
_VOLUME = matching(r"\S{1,253}", "1 to 253 characters without spaces", "NAME")
_RETENTION = Kind('retention counts, such as "last=7,daily=7,weekly=5"', "COUNTS", Retention.parse)
_COMMAND = Kind("a command", "COMMAND", _read_command)
_STORE = Kind("the path of a directory, or s3://BUCKET[/PREFIX]", "LOCATION", _read_store)
_S3_ENDPOINT = matching(r"https?://[^\s/@]+(/\S*)?", "an http or https URL without credentials", "URL")
_S3_REGION = matching(r"[A-Za-z0-9_-]{1,64}", "the name of a region, such as eu-west-1", "NAME")
_COLLECTOR = matching(r"https?://[^\s/]+(/\S*)?", "an http or https URL", "URL")


@dataclass(frozen=True, kw_only=True)
class ServerConfig(BaseSettings):
    """All settings of `kvraft serve`. Paths are absolute, and `initial_members` is sorted by ID."""

    REMOVED = (*removed.NODE, removed.DEFAULTS)

    node_id: Annotated[int, _NODE_ID]
    """Member ID of this node. IDs are never reused. Required unless joining."""
    cluster_name: Annotated[str, _CLUSTER_NAME]
    """Cluster name, the same on every node. Required unless joining."""
    cell: Annotated[int, integer(0, CELL_ID_MAX)] = 0
    """ID of this node's cell (Raft group) in a sharded cluster. A cell other than 0 serves no data until
    `kvctl cell add` adds it. Cannot be changed later."""
    initial_members: Annotated[Mapping[int, MemberAddresses], _MEMBERS] = field(default_factory=dict)
    """ID and advertised client and peer addresses of each member of a new cluster. Repeat the flag for each
    member. Required unless joining."""
    join: Annotated[Invitation | None, _INVITATION] = None
    """Join an existing cluster with this invitation from `kvctl member add`. It replaces the node ID, cluster
    name, cell and initial members."""

    client_address: Annotated[str, ADDRESS]
    """Listen address for clients, such as 0.0.0.0:7001 (default: the advertised address)."""
    peer_address: Annotated[str, ADDRESS]
    """Listen address for peers (default: the advertised address)."""
    client_connections_max: Annotated[int, integer(1, 1_000_000)] = 10_000
    """Maximum concurrent client connections. The open file limit may lower it."""
    queue_timeout_ms: Annotated[int, duration(0, 600_000)] = _NODE.queue_timeout_ms
    """Maximum time that a write without a deadline waits in the node's queue before it fails with OVERLOADED
    (0: no limit)."""
    transport: Annotated[TransportSetting, _TRANSPORT] = "auto"
    """gRPC implementation for clients and peers: nghttp2, grpcio, or auto, which selects the faster nghttp2
    if it was built at installation. Members may differ."""

    tls_cert_file: Annotated[Path | None, FILE] = None
    """PEM certificate of the client port, which then accepts only TLS."""
    tls_key_file: Annotated[Path | None, SECRET_FILE] = None
    """PEM private key of the client port's certificate."""
    tls_client_ca_file: Annotated[Path | None, FILE] = None
    """PEM file of client CAs. Enables mTLS: clients need a certificate signed by one of them."""
    peer_tls_cert_file: Annotated[Path | None, FILE] = None
    """PEM certificate for mTLS on incoming and outgoing peer connections."""
    peer_tls_key_file: Annotated[Path | None, SECRET_FILE] = None
    """PEM private key of the peer certificate."""
    peer_tls_ca_file: Annotated[Path | None, FILE] = None
    """PEM file of peer CAs. Peers need a certificate signed by one of them."""
    tls_issuer_file: Annotated[Path | None, values.PATH] = None
    """PEM file of the CA that renews the client port's certificate. If it exists and did not sign the current
    one, the node raises `TLS_MISCONFIGURED`."""
    peer_tls_issuer_file: Annotated[Path | None, values.PATH] = None
    """The same for the peer certificate."""
    insecure: Annotated[bool, BOOLEAN] = False
    """Allow plaintext on addresses other than loopback."""
    require_auth: Annotated[bool | None, BOOLEAN] = None
    """While auth is disabled, report not ready and serve only administrators and `local_socket`. If unset, a
    node that listens beyond loopback serves only clients with a certificate or a principal's token. False
    serves everyone."""
    initial_auth_file: Annotated[Path | None, values.PATH] = None
    """JSON file of principals, token digests, JWT issuers and `absent_after`, as written by `kvraft init`. A
    new cluster applies it once and enables auth. Implies `require_auth`."""
    local_socket: Annotated[Path | None, _SOCKET] = None
    """Path of the admin socket, a Unix socket that grants all permissions without a token (default:
    `admin.sock` in the data directory)."""

    election_timeout_ms: Annotated[int, duration(50, 60_000)] = _RAFT.election_timeout_ms
    """Election timeout. An election starts after 1 to 2 timeouts without a leader. Must be at least twice the
    heartbeat interval, and should be several round-trip times."""
    heartbeat_interval_ms: Annotated[int, duration(10, 30_000)] = _RAFT.heartbeat_interval_ms
    """Interval between leader heartbeats."""
    lease_reads: Annotated[bool, BOOLEAN] = False
    """Let the leader serve linearizable reads without a round trip. Assumes that the rates of the nodes'
    clocks differ by at most 10%. Set it on all nodes."""
    thrift_ms: Annotated[int, duration(0, 100)] = _RAFT.thrift_ms
    """Maximum time that a busy leader batches entries for followers outside the fastest majority. If a fast
    follower stalls, requests see this delay once. 0 disables the delay and uses more CPU."""
    log_retained_bytes: Annotated[int, size(0, 1 << 50)] = _NODE.log_retained_bytes
    """Bytes of log retained for lagging members. Members further behind receive a snapshot."""

    data_dir: Annotated[Path, values.DIRECTORY]
    """Directory for this node's log and state, absolute or relative to the working directory. Required."""
    disk_reserve_bytes: Annotated[int, size(0, 1 << 50)] = 256 << 20
    """Minimum free disk space. Below it, writes that grow the state fail with NO_SPACE."""
    state_quota_bytes: Annotated[int, size(0, 1 << 50)] = 0
    """Maximum state size (0: no quota)."""
    memory_bytes_max: Annotated[int | Literal["auto"], _MEMORY] = "auto"
    """Maximum bytes of unflushed writes in memory. Further writes wait for the flush. With auto, the limit is
    128 MiB, or 1/64 of the memory if the machine, the cgroup or RLIMIT_DATA allows less than 2 GiB."""
    flush_interval_ms: Annotated[int, duration(100, 600_000)] = _NODE.flush_interval_ms
    """Interval between flushes to the state file. Affects restart time, not durability."""
    flush_replay_ms: Annotated[int, duration(0, 600_000)] = 5_000
    """Postpone periodic flushes until a restart would replay for this long, which saves most disk writes. 0
    disables it, and is the default if `flush_interval_ms` is set."""
    segment_bytes: Annotated[int, size(64 << 10, 1 << 30, multiple_of=4_096)] = 64 << 20
    """Size of a log segment file."""
    erasure_delay_ms: Annotated[int | None, duration(0, 36_500 * _DAY_MS)] = None
    """Delay between erasing a user and the file rewrite that removes the user's bytes from disk. If unset, it
    is 30 minutes, or as long as rewrites need to stay within 5% of the node's time."""
    erasure_deadline_ms: Annotated[int, duration(1_000, 30 * _DAY_MS)] = _NODE.erasure_deadline_ms
    """Time within which an erased user's bytes leave the disk, even if rewrites then exceed 5% of the node's
    time. A node that misses it raises an alarm. It counts from the end of `erasure_delay_ms`, if that is
    set."""
    scan_interval_ms: Annotated[int, duration(0, 366 * _DAY_MS)] = _DAY_MS
    """Interval at which the node scans its state for damage, with a tenth of a CPU core. The members take
    turns. 0 disables these scans."""

    history_revisions_max: Annotated[int, integer(1, 1 << 40)] = _NODE.history_revisions_max
    """Maximum revisions retained for watches. The first history limit reached applies."""
    history_bytes_max: Annotated[int, size(0, 1 << 50)] = _NODE.history_bytes_max
    """Maximum size of the watch history on disk."""
    history_age_ms_max: Annotated[int, duration(0, 1 << 50)] = _NODE.history_age_ms_max
    """Maximum age of the watch history."""

    backup_directory: Annotated[Path | None, values.DIRECTORY] = None
    """Enable scheduled backups to this directory. Set it on every node, preferably to storage that they
    share."""
    backup_volume: Annotated[str, _VOLUME] = ""
    """Name of the volume that holds the backups and the log archive. After it changes, the node marks
    the directory once. The Helm chart sets it to the claim's name."""
    backup_interval_ms: Annotated[int, duration(5_000, LEASE_TTL_MS_MAX)] = _DAY_MS
    """Interval between scheduled backups."""
    backup_keep: Annotated[Retention, _RETENTION] = field(default_factory=Retention)
    """Number of most recent, daily and weekly scheduled backups to retain."""
    backup_key_file: Annotated[Path | None, SECRET_FILE] = None
    """Encrypt scheduled backups with the key in this file (at least 32 random bytes)."""
    backup_command: Annotated[str, _COMMAND] = ""
    """Command to run for each new backup or changed erasure list, with the file's path as its last
    argument."""
    backup_partial_command: Annotated[str, _COMMAND] = ""
    """Like `backup_command`, for the partial backups that a sharded cluster writes while a cell is
    unavailable."""
    backup_archive_interval_ms: Annotated[int, duration(0, 30_000)] = 0
    """Archive the log at this interval, for `kvraft restore --until`. 0 disables the archive. It needs
    `backup_key_file`, and `backup_directory` or `backup_archive_store`. With those, the default is 10 s."""
    backup_archive_keep_ms: Annotated[int, duration(5_000, LEASE_TTL_MS_MAX)] = 172_800_000
    """How far back the log archive can restore."""
    backup_archive_store: Annotated[str, _STORE] = ""
    """Store for the log archive, shared by all nodes of all cells: a directory or s3://BUCKET[/PREFIX]
    (default: `backup_directory`)."""
    backup_s3_endpoint: Annotated[str | None, _S3_ENDPOINT] = None
    """URL of an S3-compatible server for the log archive (default: Amazon S3). Credentials come from the
    standard AWS variables."""
    backup_s3_region: Annotated[str | None, _S3_REGION] = None
    """Region of the log archive's bucket."""

    media_store: Annotated[str, _STORE] = ""
    """Store for media files, shared by all nodes: a directory or s3://BUCKET[/PREFIX] (default: `media` in
    the data directory, which accepts uploads only in a cluster of one node)."""
    media_s3_endpoint: Annotated[str | None, _S3_ENDPOINT] = None
    """URL of an S3-compatible server (default: Amazon S3). Credentials come from the standard AWS environment
    variables."""
    media_s3_region: Annotated[str | None, _S3_REGION] = None
    """Region of the S3 bucket (default: AWS_REGION, or else us-east-1)."""
    media_file_bytes_max: Annotated[int, size(1, MEDIA_BYTES_MAX)] = _MEDIA.file_bytes_max
    """Maximum size of a media file."""
    media_quota_bytes: Annotated[int, size(0, 1 << 50)] = _MEDIA.quota_bytes
    """Maximum total size of one user's media files (0: no quota)."""
    media_lifetime_ms: Annotated[int, duration(0, 100 * LEASE_TTL_MS_MAX)] = _MEDIA.lifetime_ms
    """Default and maximum lifetime of a media file (0: unlimited)."""
    media_unattached_ms: Annotated[int, duration(1_000, LEASE_TTL_MS_MAX)] = _MEDIA.unattached_ms
    """Time after which a media file that no message references is deleted."""
    media_upload_timeout_ms: Annotated[int, duration(500, 3_600_000)] = _MEDIA.upload_timeout_ms
    """Abort an upload that delivers less than 64 KiB in this time."""
    media_uploads_max: Annotated[int, integer(1, 10_000)] = _MEDIA.uploads_max
    """Maximum concurrent uploads on this node. Each buffers up to 4 MiB."""

    ops_address: Annotated[str | None, ADDRESS] = None
    """HTTP listen address for metrics and health probes (default: disabled)."""
    slow_call_ms: Annotated[int, duration(1, 3_600_000)] = 500
    """Log calls slower than this, with a latency breakdown."""
    tracing_endpoint: Annotated[str | None, _COLLECTOR] = None
    """URL of an OpenTelemetry collector (OTLP over HTTP) that receives traces (default: disabled)."""
    tracing_ratio: Annotated[float, values.RATIO] = 0.001
    """Fraction of calls to trace, from 0 to 1, among those without a trace context."""
    log_level: Annotated[LogLevel, LOG_LEVEL] = "info"
    """Minimum level logged to stderr: debug, info, warning or error."""
    log_format: Annotated[LogFormat, LOG_FORMAT] = "text"
    """Log format: text or json."""

    @property
    def backups_kept(self) -> timedelta | None:
        """The longest time that a scheduled backup is kept; None if they are disabled."""
        kept = []
        if self.backup_directory is not None:
            kept.append(self.backup_keep.longest(timedelta(milliseconds=self.backup_interval_ms)))
        if self.backup_archive_interval_ms:  # the oldest restorable time needs an earlier base
            kept.append(timedelta(milliseconds=2 * self.backup_archive_keep_ms))
        return max(kept, default=None)

    @property
    def archive_location(self) -> str:
        """The directory or S3 URL that holds the log archive; empty if there is none."""
        return self.backup_archive_store or str(self.backup_directory or "")

    @property
    def media(self) -> MediaSettings:
        """The settings of the media store."""
        return MediaSettings(
            location=self.media_store or str(self.data_dir / "media"),
            is_private=not self.media_store,
            s3_endpoint=self.media_s3_endpoint,
            s3_region=self.media_s3_region,
            file_bytes_max=self.media_file_bytes_max,
            quota_bytes=self.media_quota_bytes,
            lifetime_ms=self.media_lifetime_ms,
            unattached_ms=self.media_unattached_ms,
            upload_timeout_ms=self.media_upload_timeout_ms,
            uploads_max=self.media_uploads_max,
            disk_reserve_bytes=self.disk_reserve_bytes,
        )

    @property
    def requires_credentials(self) -> bool:
        """Whether a client needs a certificate or a principal's token even while auth is disabled."""
        return self.require_auth is None and not is_loopback(self.client_address)

    @property
    def cluster_id(self) -> int:
        """The ID of the cluster to bootstrap or join. A new cluster's ID is a digest of its name, cell and
        initial members, so that they agree on it without communicating."""
        if self.join is not None:
            return self.join.cluster_id
        digest = hashlib.blake2b(self.cluster_name.encode(), digest_size=8)
        for node_id in sorted(self.initial_members):
            digest.update(b"\0" + node_id.to_bytes(8, "big"))
        if self.cell:
            digest.update(b"\1" + self.cell.to_bytes(2, "big"))
        return int.from_bytes(digest.digest(), "big") & NUMBER_MAX

    @classmethod
    def derive(cls, found: Found) -> None:
        """Adds the node's identity and addresses, and the defaults that depend on other settings."""
        sources = found.sources
        if "join" in sources:
            _take_from_invitation(found)
        else:
            _take_from_members(found)
        if "initial_auth_file" in sources:
            found.set_default("require_auth", True, sources["initial_auth_file"])
        if "flush_interval_ms" in sources:  # otherwise those flushes would be postponed
            found.set_default("flush_replay_ms", 0, sources["flush_interval_ms"])
        if "backup_key_file" in sources and sources.keys() & {"backup_directory", "backup_archive_store"}:
            found.set_default("backup_archive_interval_ms", _ARCHIVE_INTERVAL_MS_DEFAULT, "default")

    def check(self) -> None:
        """Checks the rules that involve several settings, or the installed software."""
        self._check_members()
        self._check_timing()
        self._check_links()
        self._check_archive()
        for key in ("media_s3_endpoint", "media_s3_region"):
            if key in self.sources and not self.media_store.startswith(S3_SCHEME):
                self.refuse(key, "is set, but media_store is not an s3:// URL")
        if self.initial_auth_file is not None and not self.require_auth:
            self.refuse(
                "initial_auth_file",
                "needs require_auth = true, or anonymous clients would be served until it is applied",
            )
        if self.tracing_endpoint is not None and (package := _missing_tracing_package()) is not None:
            self.refuse("tracing_endpoint", f"needs {package}: run pip install '.[tracing]' in the checkout")
        if self.transport == "nghttp2" and why_unavailable():
            self.refuse("transport", f"is nghttp2, but {why_unavailable()}")

    def _check_archive(self) -> None:
        for key in ("backup_s3_endpoint", "backup_s3_region"):
            if key in self.sources and not self.backup_archive_store.startswith(S3_SCHEME):
                self.refuse(key, "is set, but backup_archive_store is not an s3:// URL")
        key = "backup_archive_interval_ms"
        if not self.backup_archive_interval_ms:
            return
        if self.backup_archive_interval_ms < _ARCHIVE_INTERVAL_MS_MIN:
            self.refuse(key, f"must be 0 or at least {_ARCHIVE_INTERVAL_MS_MIN} milliseconds")
        if not self.archive_location:
            self.refuse(key, "needs backup_directory or backup_archive_store")
        if self.backup_key_file is None:
            self.refuse(key, "needs backup_key_file, because the archive also holds deleted messages")

    def _check_members(self) -> None:
        members = self.initial_members.values()
        counts = Counter(address for each in members for address in (each.client_address, each.peer_address))
        if twice := [address for address, count in counts.items() if count > 1]:
            self.refuse("initial_members", f"has {twice[0]} twice; client and peer addresses must be unique")

    def _check_timing(self) -> None:
        if 2 * self.heartbeat_interval_ms > self.election_timeout_ms:
            key = "election_timeout_ms" if "election_timeout_ms" in self.sources else "heartbeat_interval_ms"
            self.refuse(
                key,
                f"is invalid: the election timeout ({self.election_timeout_ms} ms) must be at least twice "
                f"the heartbeat interval ({self.heartbeat_interval_ms} ms)",
            )

    def _check_links(self) -> None:
        """Requires a complete TLS configuration or an explicit opt-out, because a partial one protects
        nothing."""
        if self.client_address == self.peer_address:
            self.refuse(
                "peer_address", f"is {self.peer_address}, which is also client_address; use two ports"
            )
        self.check_together("tls_cert_file", "tls_key_file")
        self.check_together("peer_tls_cert_file", "peer_tls_key_file", "peer_tls_ca_file")
        self.check_needs("tls_client_ca_file", "tls_cert_file")
        self.check_needs("tls_issuer_file", "tls_cert_file")
        self.check_needs("peer_tls_issuer_file", "peer_tls_cert_file")
        if self.tls_client_ca_file is not None and self.tls_client_ca_file == self.peer_tls_ca_file:
            self.refuse(
                "peer_tls_ca_file",
                "is also tls_client_ca_file, so any client could impersonate a member; use separate CAs",
            )
        if self.insecure and self.tls_cert_file and self.peer_tls_cert_file:
            self.refuse("insecure", "is true, but both ports use TLS; remove the setting")
        for key, certificate in {
            "client_address": "tls_cert_file",
            "peer_address": "peer_tls_cert_file",
        }.items():
            if not self.insecure and certificate not in self.sources:
                self._check_loopback(key, certificate)

    def _check_loopback(self, key: str, certificate: str) -> None:
        """Refuses this node's or a member's address of a plaintext port, unless it is a loopback address."""
        of_members = [("initial_members", getattr(each, key)) for each in self.initial_members.values()]
        for where, address in [(key, getattr(self, key)), *of_members]:
            if not is_loopback(address):
                self.refuse(
                    where,
                    f"has {address}, which other machines can reach, and connections would be plaintext; set "
                    f"{certificate} and the related TLS settings (see `kvraft certs`), use a loopback "
                    "address such as 127.0.0.1, or, on a trusted network, set insecure = true (--insecure)",
                )


KEYS: Mapping[str, Kind] = {key: each.kind for key, each in reader.declared(ServerConfig).items()}


def _take_from_invitation(found: Found) -> None:
    """Sets the node's identity and addresses. Only the addresses may differ from the invitation's."""
    invitation, source = found.values["join"], found.sources["join"]
    if "initial_members" in found.values:
        raise ConfigError(
            f"{source} cannot be combined with initial_members; a node bootstraps a cluster or joins one"
        )
    for key in ("node_id", "cluster_name", "cell", "client_address", "peer_address"):
        found.set_default(key, getattr(invitation, key), source)
    for key in ("node_id", "cluster_name", "cell"):
        if (own := found.values[key]) != (invited := getattr(invitation, key)):
            raise ConfigError(f"{found.sources[key]} is {own!r}, but the invitation is for {invited!r}")


def _take_from_members(found: Found) -> None:
    """Sets the listen addresses to those that the node advertises."""
    found.require("node_id", "cluster_name", "data_dir", "initial_members")
    node_id, members, sources = found.values["node_id"], found.values["initial_members"], found.sources
    if not members:
        raise ConfigError(f"{sources['initial_members']} is empty; list every member, this node included")
    if node_id not in members:
        ids = ", ".join(map(str, members))
        raise ConfigError(f"{sources['node_id']} is {node_id}, which is not a member; the members are {ids}")
    for key in ("client_address", "peer_address"):
        found.set_default(key, getattr(members[node_id], key), sources["initial_members"])


def as_toml(config: ServerConfig) -> Iterator[str]:
    """Yields a line of TOML for each key, with its source as a comment."""
    for key in KEYS:
        value = getattr(config, key)
        if key == "join" and value is not None:
            yield "# join = ...   (hidden: the invitation is a secret)"
        elif value in (None, "", {}):
            yield f"# {key} is not set"
        else:
            yield f"{key} = {_toml(value)}   # {config.sources.get(key, 'default')}"


def _toml(value: object) -> str:
    if isinstance(value, Mapping):
        tables = (
            f'id = {node_id}, client_address = "{each.client_address}", peer_address = "{each.peer_address}"'
            for node_id, each in value.items()
        )
        return f"[{', '.join(f'{{ {table} }}' for table in tables)}]"
    return json.dumps(value if isinstance(value, (bool, int, float)) else str(value), ensure_ascii=False)


def _missing_tracing_package() -> str | None:
    """Returns the first package of the `tracing` extra that is not installed, if any."""
    for module, package in _TRACING_PACKAGES.items():
        try:
            if find_spec(module) is None:
                return package
        except ModuleNotFoundError:
            return package
    return None
