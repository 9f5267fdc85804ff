"""A node's configuration: a TOML file, overridden by KVRAFT_* variables, and those by flags.

Each value is validated as it is read, so that an error can name its source. Rules that involve several values
are checked at the end. docs/reference/configuration.md lists every key.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Literal, NoReturn

from kvraft.api import removed, text_files
from kvraft.api.addresses import MemberAddresses, is_loopback
from kvraft.api.invitation import Invitation
from kvraft.api.limits import NUMBER_MAX
from kvraft.backup.retention import Retention
from kvraft.config.values import KEYS, ConfigError, did_you_mean
from kvraft.media.settings import S3_SCHEME, MediaSettings
from kvraft.node.settings import NodeSettings
from kvraft.process.logs import LogFormat, LogLevel
from kvraft.raft.settings import Settings
from kvraft.wire.transports import TransportSetting, why_unavailable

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


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerConfig:
    """All settings of `kvraft serve`."""

    node_id: int
    cluster_name: str
    cell: int = 0
    """The Raft group of a sharded cluster to which this node belongs."""
    data_dir: Path
    """Absolute."""
    client_address: str
    """host:port to listen at for clients."""
    peer_address: str
    """host:port to listen at for the other members."""
    initial_members: Mapping[int, MemberAddresses] = field(default_factory=dict)
    """By node id, ascending, this node included: those a new cluster begins with. Who belongs to one that is
    there is in its log."""
    join: Invitation | None = None
    """Instead of them: the place of a new node in a cluster that is there."""
    election_timeout_ms: int = Settings().election_timeout_ms
    heartbeat_interval_ms: int = Settings().heartbeat_interval_ms
    thrift_ms: int = Settings().thrift_ms
    lease_reads: bool = False
    flush_interval_ms: int = NodeSettings().flush_interval_ms
    flush_replay_ms: int = 5_000
    segment_bytes: int = 64 << 20
    erasure_delay_ms: int | None = None
    erasure_deadline_ms: int = NodeSettings().erasure_deadline_ms
    scan_interval_ms: int = 86_400_000
    log_retained_bytes: int = NodeSettings().log_retained_bytes
    client_connections_max: int = 10_000
    """Fewer if the limit of open files leaves fewer."""
    transport: TransportSetting = "auto"
    disk_reserve_bytes: int = 256 << 20
    """With less free on the disk, writes that grow the state are refused."""
    state_quota_bytes: int = 0
    """Near this size of the state writes that grow it are refused; 0: as large as the disk lets."""
    memory_bytes_max: int | Literal["auto"] = "auto"
    history_revisions_max: int = NodeSettings().history_revisions_max
    history_bytes_max: int = NodeSettings().history_bytes_max
    history_age_ms_max: int = NodeSettings().history_age_ms_max
    local_socket: Path | None = None
    """A Unix socket whose callers may do everything; None: `admin.sock` in the data directory."""
    backup_directory: Path | None = None
    """The directory for scheduled backups; None disables them."""
    backup_volume: str = ""
    """Names the volume at the backup directories, so that a new one is not taken for a missing mount."""
    backup_interval_ms: int = 86_400_000
    backup_keep: Retention = field(default_factory=Retention)
    backup_key_file: Path | None = None
    backup_command: str = ""
    """Is run with the path of each new backup behind it."""
    backup_partial_command: str = ""
    """The same for partial backups, which `backup_command` might take for complete."""
    backup_archive_interval_ms: int = 0
    """How often the leader archives its log; 0: never."""
    backup_archive_keep_ms: int = 172_800_000
    backup_archive_store: str = ""
    """An absolute directory or an S3 URL; empty: `backup_directory`."""
    backup_s3_endpoint: str | None = None
    backup_s3_region: str | None = None
    media_store: str = ""
    """An absolute directory or an S3 URL; empty: `media` in the data directory, for a cluster of one node."""
    media_s3_endpoint: str | None = None
    media_s3_region: str | None = None
    media_file_bytes_max: int = MediaSettings().file_bytes_max
    media_quota_bytes: int = MediaSettings().quota_bytes
    media_lifetime_ms: int = MediaSettings().lifetime_ms
    media_unattached_ms: int = MediaSettings().unattached_ms
    media_upload_timeout_ms: int = MediaSettings().upload_timeout_ms
    media_uploads_max: int = MediaSettings().uploads_max
    ops_address: str | None = None
    """Where metrics and health are served by HTTP; None: nowhere."""
    slow_call_ms: int = 500
    """A call that takes longer is logged, with where its time went."""
    tracing_endpoint: str | None = None
    """The URL of a collector that takes OTLP by HTTP; None: nothing is traced."""
    tracing_ratio: float = 0.001
    """The sampling ratio for calls without a trace context."""
    log_level: LogLevel = "info"
    log_format: LogFormat = "text"
    tls_cert_file: Path | None = None
    """The client port's certificate. With it, the port accepts only TLS."""
    tls_key_file: Path | None = None
    tls_client_ca_file: Path | None = None
    """The CAs of clients. A client without a certificate from one of them is rejected."""
    peer_tls_cert_file: Path | None = None
    """The certificate for connections to and from other members."""
    peer_tls_key_file: Path | None = None
    peer_tls_ca_file: Path | None = None
    tls_issuer_file: Path | None = None
    """The CA that will sign the next certificate of the client port. It is never trusted."""
    peer_tls_issuer_file: Path | None = None
    insecure: bool = False
    """Plaintext also beyond this machine."""
    require_auth: bool | None = None
    """Whether clients are refused while auth is disabled; None: see `requires_credentials`."""
    queue_timeout_ms: int = NodeSettings().queue_timeout_ms
    initial_auth_file: Path | None = None
    """The principals, tokens and issuers of a new cluster (`kvraft.server.initial_auth`)."""
    notices: tuple[str, ...] = field(default=(), compare=False)
    """One message for each removed setting that was found. This is not a key."""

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


def load_config(
    *,
    file: Path | None,
    environment: Mapping[str, str],
    flags: Mapping[str, str],
    ignored_flags: Sequence[str] = (),
) -> tuple[ServerConfig, Mapping[str, str]]:
    """Reads and checks everything. Returns it, and where each key was found that was set. `flags` are texts
    by key, with members as in KVRAFT_INITIAL_MEMBERS. Raises ConfigError."""
    found = _Found()
    if file is not None:
        found.read_file(file)
    # Other names that begin with KVRAFT_ are not ours to judge: Kubernetes makes up KVRAFT_PORT for a
    # service called kvraft, and kvctl has its own.
    for key in (*KEYS, *removed.NODE, removed.DEFAULTS):
        if (variable := environment_variable(key)) in environment:
            found.read_text(f"environment variable {variable}", key, environment[variable])
    for key, text in flags.items():
        found.read_text(flag(key), key, text)
    found.notices += map(removed.notice, ignored_flags)
    return found.config(), found.sources


def reloaded(running: ServerConfig, found: ServerConfig) -> ServerConfig:
    """Returns the configuration to use after a reload. Raises ConfigError if a key outside `RELOADABLE` has
    changed."""
    changed = {key for key in KEYS if getattr(running, key) != getattr(found, key)}
    if others := sorted(changed - RELOADABLE):
        raise ConfigError(f"{', '.join(others)} changed, which needs a restart; no setting was applied")
    return found


def as_toml(config: ServerConfig, sources: Mapping[str, str]) -> Iterator[str]:
    """Yields a line for each key: as it stands in a file, and where it was found."""
    for key in KEYS:
        value = getattr(config, key)
        if key == "join" and value is not None:
            yield "# join = ...   (hidden: the invitation is a secret)"
        elif value in (None, "", {}):
            yield f"# {key} is not set"
        else:
            yield f"{key} = {_toml(value)}   # {sources.get(key, 'default')}"


def _toml(value: object) -> str:
    if isinstance(value, Mapping):
        tables = (
            f'id = {node_id}, client_address = "{each.client_address}", peer_address = "{each.peer_address}"'
            for node_id, each in value.items()
        )
        return f"[{', '.join(f'{{ {table} }}' for table in tables)}]"
    return json.dumps(value if isinstance(value, (bool, int, float)) else str(value), ensure_ascii=False)


def environment_variable(key: str) -> str:
    """Returns the variable that sets a key."""
    return f"KVRAFT_{key.upper()}"


def flag(key: str) -> str:
    """The flag of `kvraft serve` that sets a key."""
    return "--initial-member" if key == "initial_members" else f"--{key.replace('_', '-')}"


def _missing_tracing_package() -> str | None:
    """Returns the first package of the `tracing` extra that is not installed, if any."""
    for module, package in _TRACING_PACKAGES.items():
        try:
            if find_spec(module) is None:
                return package
        except ModuleNotFoundError:
            return package
    return None


class _Found:
    """The values found so far, and where each came from."""

    def __init__(self) -> None:
        self._values: dict[str, Any] = {}
        self.sources: dict[str, str] = {}
        """The source of each value."""
        self.notices: list[str] = []
        self._defaults_source: str | None = None

    def read_file(self, path: Path) -> None:
        try:
            table = text_files.parse_toml(text_files.read_settings(path))
        except OSError as error:
            raise ConfigError(f"{path}: cannot be read: {error.strerror}") from None
        except ValueError as error:
            raise ConfigError(f"{path}: invalid TOML: {error}") from None
        names: dict[str, str] = {}
        for name, value in table.items():
            key = name.lower()
            if table[names.setdefault(key, name)] != value:
                raise ConfigError(f"{path}: {names[key]} and {name} are the same setting; keep only {key}")
            if key in KEYS:
                self._read(f"{path}: {name}", key, value, KEYS[key].from_toml)
            elif key in (*removed.NODE, removed.DEFAULTS):
                self._note_removed(f"{path}: {name}", key)
            else:
                raise ConfigError(
                    f"{path}: unknown key {name!r}{did_you_mean(key, KEYS)}; valid keys are {', '.join(KEYS)}"
                )

    def read_text(self, source: str, key: str, text: str) -> None:
        if key in KEYS:
            self._read(source, key, text, KEYS[key].from_text)
        else:
            self._note_removed(source, key)

    def _note_removed(self, source: str, key: str) -> None:
        if key == removed.DEFAULTS:
            self._defaults_source = source
            self.notices.append(removed.defaults_notice(source))
        else:
            self.notices.append(removed.notice(source))

    def _read(self, source: str, key: str, value: object, read: Callable[[Any], Any]) -> None:
        try:
            self._values[key] = read(value)
        except ConfigError as error:
            raise ConfigError(f"{source}: {error}") from None
        except OSError as error:
            raise ConfigError(f"{source} is {value!r}, which cannot be accessed: {error.strerror}") from None
        except (ValueError, LookupError):
            raise ConfigError(f"{source} is {value!r}; it must be {KEYS[key].allowed}") from None
        self.sources[key] = source

    def config(self) -> ServerConfig:
        """Returns the whole, checked across its parts."""
        values = self._values
        if "join" in values:
            self._accept(values["join"])
        for key in (
            "node_id",
            "cluster_name",
            "data_dir",
            *(() if "join" in values else ("initial_members",)),
        ):
            if key not in values:
                raise ConfigError(
                    f"{key} is not set; set it in the configuration file, with {environment_variable(key)} "
                    f"or with {flag(key)}: {KEYS[key].allowed}"
                )
        node_id = values["node_id"]
        if "join" not in values:
            members: dict[int, MemberAddresses] = dict(sorted(values["initial_members"].items()))
            values["initial_members"] = members
            self._check_members(members)
            if node_id not in members:
                ids = ", ".join(map(str, members))
                self._refuse("node_id", f"is {node_id}, which is not a member; the members are {ids}")
            self._default("initial_members", members[node_id], "client_address", "peer_address")
        self._derive_defaults()
        config = ServerConfig(**values, notices=tuple(self.notices))
        self._check_timing(config)
        self._check_links(config)
        self._check_archive(config)
        for key in ("media_s3_endpoint", "media_s3_region"):
            if key in values and not config.media_store.startswith(S3_SCHEME):
                self._refuse(key, "is set, but media_store is not an s3:// URL")
        if config.initial_auth_file is not None and not config.require_auth:
            self._refuse(
                "initial_auth_file",
                "needs require_auth = true, or anonymous clients would be served until it is applied",
            )
        if config.tracing_endpoint is not None and (package := _missing_tracing_package()) is not None:
            self._refuse("tracing_endpoint", f"needs {package}: run pip install '.[tracing]' in the checkout")
        if config.transport == "nghttp2" and why_unavailable():
            self._refuse("transport", f"is nghttp2, but {why_unavailable()}")
        return config

    def _derive_defaults(self) -> None:
        """Adds the defaults that depend on other settings."""
        sources = self.sources
        if self._defaults_source is not None:
            self._derive("require_auth", True, self._defaults_source)
        if "initial_auth_file" in sources:
            self._derive("require_auth", True, sources["initial_auth_file"])
        if "flush_interval_ms" in sources:  # otherwise those flushes would be postponed
            self._derive("flush_replay_ms", 0, sources["flush_interval_ms"])
        if "backup_key_file" in sources and sources.keys() & {"backup_directory", "backup_archive_store"}:
            self._derive("backup_archive_interval_ms", _ARCHIVE_INTERVAL_MS_DEFAULT, "default")

    def _derive(self, key: str, value: object, source: str) -> None:
        """Sets a key, unless it is set explicitly."""
        if key not in self._values:
            self._values[key], self.sources[key] = value, source

    def _check_archive(self, config: ServerConfig) -> None:
        for key in ("backup_s3_endpoint", "backup_s3_region"):
            if key in self._values and not config.backup_archive_store.startswith(S3_SCHEME):
                self._refuse(key, "is set, but backup_archive_store is not an s3:// URL")
        key = "backup_archive_interval_ms"
        if not config.backup_archive_interval_ms:
            return
        if config.backup_archive_interval_ms < _ARCHIVE_INTERVAL_MS_MIN:
            self._refuse(key, f"must be 0 or at least {_ARCHIVE_INTERVAL_MS_MIN} milliseconds")
        if not config.archive_location:
            self._refuse(key, "needs backup_directory or backup_archive_store")
        if config.backup_key_file is None:
            self._refuse(key, "needs backup_key_file, because the archive also holds deleted messages")

    def _accept(self, invitation: Invitation) -> None:
        """Takes settings from the invitation. The configuration may omit them, but must not contradict
        them."""
        if "initial_members" in self._values:
            self._refuse(
                "join",
                "cannot be combined with initial_members; a node either bootstraps a cluster or joins one",
            )
        self._default("join", invitation, "node_id", "cluster_name", "client_address", "peer_address")
        self._default("join", invitation, "cell")
        for key in ("node_id", "cluster_name", "cell"):
            if self._values[key] != getattr(invitation, key):
                self._refuse(
                    key, f"is {self._values[key]!r}, but the invitation is for {getattr(invitation, key)!r}"
                )

    def _default(self, source: str, values: MemberAddresses | Invitation, *keys: str) -> None:
        """Takes the keys that are not set explicitly from `source`."""
        for key in keys:
            self._derive(key, getattr(values, key), self.sources[source])

    def _check_members(self, members: Mapping[int, MemberAddresses]) -> None:
        if not members:
            self._refuse("initial_members", "is empty; list every member, this node included")
        seen: set[str] = set()
        for member in members.values():
            for address in (member.client_address, member.peer_address):
                if address in seen:
                    self._refuse(
                        "initial_members", f"has {address} twice; client and peer addresses must be unique"
                    )
                seen.add(address)

    def _check_timing(self, config: ServerConfig) -> None:
        if 2 * config.heartbeat_interval_ms > config.election_timeout_ms:
            key = "election_timeout_ms" if "election_timeout_ms" in self.sources else "heartbeat_interval_ms"
            self._refuse(
                key,
                f"is invalid: the election timeout ({config.election_timeout_ms} ms) must be at least twice "
                f"the heartbeat interval ({config.heartbeat_interval_ms} ms)",
            )

    def _check_links(self, config: ServerConfig) -> None:
        """Requires a complete TLS configuration or an explicit opt-out, because a partial one protects
        nothing."""
        if config.client_address == config.peer_address:
            self._refuse(
                "peer_address", f"is {config.peer_address}, which is also client_address; use two ports"
            )
        self._check_complete("tls_cert_file", "tls_key_file", with_them="tls_client_ca_file")
        self._check_complete("peer_tls_cert_file", "peer_tls_key_file", "peer_tls_ca_file")
        self._check_complete("tls_cert_file", with_them="tls_issuer_file")
        self._check_complete("peer_tls_cert_file", with_them="peer_tls_issuer_file")
        if config.tls_client_ca_file is not None and config.tls_client_ca_file == config.peer_tls_ca_file:
            self._refuse(
                "peer_tls_ca_file",
                "is also tls_client_ca_file, so any client could impersonate a member; use separate CAs",
            )
        plaintext = {
            "client_address": config.tls_cert_file is None,
            "peer_address": config.peer_tls_cert_file is None,
        }
        if config.insecure:
            if not any(plaintext.values()):
                self._refuse("insecure", "is true, but both ports use TLS; remove the setting")
            return
        for key in (key for key, is_plaintext in plaintext.items() if is_plaintext):
            certificate = "tls_cert_file" if key == "client_address" else "peer_tls_cert_file"
            named = [(key, getattr(config, key))]
            named += [("initial_members", getattr(each, key)) for each in config.initial_members.values()]
            for where, address in named:
                if not is_loopback(address):
                    self._refuse(
                        where,
                        f"has {address}, which other machines can reach, and connections would be "
                        f"plaintext; set {certificate} and the related TLS settings (see `kvraft certs`), "
                        "use a loopback address such as 127.0.0.1, or, on a trusted network, set insecure "
                        "= true (--insecure)",
                    )

    def _check_complete(self, *keys: str, with_them: str = "") -> None:
        """Refuses some of these without the others; `with_them` may be left out, and needs them."""
        there = [key for key in (*keys, with_them) if key in self._values]
        missing = [key for key in keys if key not in self._values]
        if there and missing:
            self._refuse(there[0], f"is set, but {missing[0]} is not: set both or neither")

    def _refuse(self, key: str, problem: str) -> NoReturn:
        raise ConfigError(f"{self.sources[key]} {problem}")
