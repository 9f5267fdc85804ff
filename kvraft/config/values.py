"""How the value of each key of the configuration is read: from TOML, and from the text of a flag or
variable."""

from __future__ import annotations

import os
import re
import shlex
import stat
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from difflib import get_close_matches
from pathlib import Path
from typing import Any, get_args

from kvraft.api import text_files
from kvraft.api.addresses import MemberAddresses, parse_address
from kvraft.api.invitation import Invitation
from kvraft.api.limits import LEASE_TTL_MS_MAX, MEDIA_BYTES_MAX
from kvraft.api.shards import CELL_ID_MAX
from kvraft.api.units import parse_duration_ms, parse_size
from kvraft.backup.retention import Retention
from kvraft.process.directories import absolute
from kvraft.process.logs import LogFormat, LogLevel
from kvraft.wire.transports import TransportSetting

_NODE_ID_MAX = (1 << 63) - 1
SOCKET_PATH_BYTES_MAX = 107
"""Linux's limit."""


class ConfigError(Exception):
    """The configuration is wrong. The message says where, what was found and what is allowed."""


@dataclass(frozen=True, slots=True)
class ValueKind:
    """How the value of a key is read. Both readers raise ValueError, and OSError for a path."""

    allowed: str
    metavar: str
    """The value's placeholder in usage messages."""
    from_toml: Callable[[Any], Any]
    from_text: Callable[[str], Any]


def _whole_number(minimum: int, maximum: int, multiple_of: int = 1) -> ValueKind:
    def from_toml(value: object) -> int:
        if type(value) is not int or not minimum <= value <= maximum or value % multiple_of:
            raise ValueError(value)
        return value

    allowed = f"an integer from {minimum:,} to {maximum:,}"
    if multiple_of > 1:
        allowed += f" that is a multiple of {multiple_of}"
    return ValueKind(allowed, "N", from_toml, lambda text: from_toml(int(text)))


def _with_units(plain: ValueKind, parse: Callable[[str], Decimal], metavar: str, allowed: str) -> ValueKind:
    """Extends a number by strings with a unit. Fractions of the base unit are dropped, but never to 0, which
    disables many limits."""

    def has_unit(value: object) -> bool:
        return isinstance(value, str) and value.rstrip()[-1:].isalpha()

    def from_toml(value: Any) -> Any:
        if not has_unit(value):
            return plain.from_toml(value)
        if 0 < (amount := parse(value.strip())) < 1:
            raise ValueError(value)
        return plain.from_toml(int(amount))

    def from_text(text: str) -> Any:
        return from_toml(text) if has_unit(text) else plain.from_text(text)

    return ValueKind(f"{plain.allowed} {allowed}", metavar, from_toml, from_text)


def _size(minimum: int, maximum: int, multiple_of: int = 1) -> ValueKind:
    plain = _whole_number(minimum, maximum, multiple_of)
    return _with_units(plain, parse_size, "SIZE", '(bytes), or a size in that range, such as "64MiB"')


def _or_auto(kind: ValueKind) -> ValueKind:
    """Extends a kind by the word `auto`."""

    def extend(read: Callable[[Any], Any]) -> Callable[[Any], Any]:
        return lambda value: "auto" if str(value).strip().lower() == "auto" else read(value)

    return ValueKind(f"{kind.allowed}, or auto", kind.metavar, extend(kind.from_toml), extend(kind.from_text))


def _duration(minimum_ms: int, maximum_ms: int) -> ValueKind:
    return _with_units(
        _whole_number(minimum_ms, maximum_ms),
        lambda text: parse_duration_ms(text, default_unit="ms"),
        "DURATION",
        f'(milliseconds), or a duration in that range, such as "{"30s" if maximum_ms >= 30_000 else "20ms"}"',
    )


def _string(allowed: str, metavar: str, parse: Callable[[str], Any]) -> ValueKind:
    """Returns a kind that is written as a string in a file too."""

    def read(value: object) -> Any:
        if not isinstance(value, str):
            raise ValueError(value)
        return parse(value)

    return ValueKind(allowed, metavar, read, read)


def _text(pattern: str, metavar: str, allowed: str) -> ValueKind:
    def parse(value: str) -> str:
        if re.fullmatch(pattern, value) is None:
            raise ValueError(value)
        return value

    return _string(allowed, metavar, parse)


def _one_of(words: Sequence[str], metavar: str) -> ValueKind:
    allowed = f"{', '.join(words[:-1])} or {words[-1]}"
    return _string(allowed, metavar, lambda text: text_files.keyword(text, words))


def _read_address(value: str) -> str:
    parse_address(value.strip())
    return value.strip()


def read_directory(value: str) -> Path:
    """Returns an absolute path. Raises ValueError, OSError."""
    if not value or "\0" in value:
        raise ValueError(value)
    try:
        os.fsencode(value)
    except UnicodeEncodeError:  # a name from a file, which the locale's encoding cannot represent
        value = os.fsdecode(value.encode())
    try:
        return absolute(Path(value).expanduser())
    except RuntimeError:
        raise ValueError(f"{value}: there is no such user") from None


def _read_store(value: str) -> str:
    if "://" not in value:
        return str(read_directory(value))
    if re.fullmatch(r"s3://[\w.-]{3,63}(/[\w-][\w.-]*)*/?", value, re.ASCII) is None:
        raise ValueError(value)
    return value


def _read_socket(value: str) -> Path:
    path = read_directory(value)
    if len(os.fsencode(path)) > SOCKET_PATH_BYTES_MAX:
        raise ValueError(value)
    return path


def _read_command(value: str) -> str:
    if not shlex.split(value):
        raise ValueError(value)
    return value


def _read_file_path(value: str) -> Path:
    path = read_directory(value)
    # Since Python 3.14, `Path.is_file` returns False for a file that is inaccessible.
    with suppress(FileNotFoundError, NotADirectoryError):
        if stat.S_ISREG(path.stat().st_mode):
            return path
    raise ConfigError(f"is {str(path)!r}, but there is no such file")


def _read_boolean(value: object) -> bool:
    if not isinstance(value, bool):
        raise ValueError(value)
    return value


def _read_ratio(value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 <= value <= 1:
        raise ValueError(value)
    return float(value)


def _read_members(value: object) -> dict[int, MemberAddresses]:
    if not isinstance(value, list) or not all(isinstance(table, dict) for table in value):
        raise ValueError(value)
    members: dict[int, MemberAddresses] = {}
    for table in value:
        for key in table:
            if key not in _MEMBER_KEYS:
                raise ConfigError(f"a member has the unknown key {key!r}{did_you_mean(key, _MEMBER_KEYS)}")
        fields: dict[str, Any] = {}
        for key, kind in _MEMBER_KEYS.items():
            if key not in table:
                raise ConfigError(f"a member has no {key}; each needs {', '.join(_MEMBER_KEYS)}")
            try:
                fields[key] = kind.from_toml(table[key])
            except ValueError:
                raise ConfigError(f"{key} of a member is {table[key]!r}; it must be {kind.allowed}") from None
        node_id = fields.pop("id")
        if node_id in members:
            raise ConfigError(f"node {node_id} is listed twice; member IDs must be unique")
        members[node_id] = MemberAddresses(**fields)
    return members


def _read_members_text(text: str) -> dict[int, MemberAddresses]:
    tables: list[dict[str, object]] = []
    for word in text.split():
        match = re.fullmatch(r"([0-9]+)=([^,=]+),([^,=]+),?", word)
        if match is None:
            raise ValueError(text)
        tables.append({"id": int(match[1]), "client_address": match[2], "peer_address": match[3]})
    return _read_members(tables)


_NODE_ID = _whole_number(1, _NODE_ID_MAX)
_ADDRESS = _string("host:port, or [IPv6]:port, with a port from 1 to 65,535", "HOST:PORT", _read_address)
_STORE = _string("the path of a directory, or s3://BUCKET[/PREFIX]", "LOCATION", _read_store)
_S3_ENDPOINT = _text(r"https?://[^\s/@]+(/\S*)?", "URL", "an http or https URL")
_S3_REGION = _text(r"[A-Za-z0-9_-]{1,64}", "NAME", "the name of a region, such as eu-west-1")
_DIRECTORY = _string(
    "the path of a directory (~user must name an existing user)", "DIRECTORY", read_directory
)

_BOOLEAN = ValueKind("true or false", "BOOLEAN", _read_boolean, text_files.boolean)
_PEM_FILE = _string("the path of a PEM file", "FILE", _read_file_path)
_LATER_PEM_FILE = _string("the path of a PEM file, which may be missing", "FILE", read_directory)

_MEMBER_KEYS = {"id": _NODE_ID, "client_address": _ADDRESS, "peer_address": _ADDRESS}

KEYS: Mapping[str, ValueKind] = {
    "node_id": _NODE_ID,
    "cluster_name": _text(
        r"[A-Za-z0-9._-]{1,64}", "NAME", "1 to 64 letters, digits, dots, underscores and hyphens"
    ),
    "cell": _whole_number(0, CELL_ID_MAX),
    "data_dir": _DIRECTORY,
    "client_address": _ADDRESS,
    "peer_address": _ADDRESS,
    "initial_members": ValueKind(
        "tables [[initial_members]] with id, client_address and peer_address (as a flag or variable: "
        "ID=CLIENT_ADDRESS,PEER_ADDRESS)",
        "ID=CLIENT,PEER",
        _read_members,
        _read_members_text,
    ),
    "join": _string("the complete invitation printed by `kvctl member add`", "INVITATION", Invitation.decode),
    "election_timeout_ms": _duration(50, 60_000),
    "heartbeat_interval_ms": _duration(10, 30_000),
    "thrift_ms": _duration(0, 100),
    "lease_reads": _BOOLEAN,
    "flush_interval_ms": _duration(100, 600_000),
    "flush_replay_ms": _duration(0, 600_000),
    "segment_bytes": _size(64 << 10, 1 << 30, multiple_of=4_096),
    "erasure_delay_ms": _duration(0, 1 << 40),
    "erasure_deadline_ms": _duration(1_000, 30 * 86_400_000),
    "scan_interval_ms": _duration(0, 366 * 86_400_000),
    "log_retained_bytes": _size(0, 1 << 50),
    "client_connections_max": _whole_number(1, 1_000_000),
    "transport": _one_of(get_args(TransportSetting), "NAME"),
    "disk_reserve_bytes": _size(0, 1 << 50),
    "state_quota_bytes": _size(0, 1 << 50),
    "memory_bytes_max": _or_auto(_size(32 << 20, 1 << 40)),
    "history_revisions_max": _whole_number(1, 1 << 40),
    "history_bytes_max": _size(0, 1 << 50),
    "history_age_ms_max": _duration(0, 1 << 50),
    "local_socket": _string(
        f"the path of a socket, at most {SOCKET_PATH_BYTES_MAX} bytes", "PATH", _read_socket
    ),
    "backup_directory": _DIRECTORY,
    "backup_volume": _text(r"\S{1,253}", "NAME", "1 to 253 characters without spaces"),
    "backup_interval_ms": _duration(5_000, LEASE_TTL_MS_MAX),
    "backup_keep": _string('retention counts, such as "last=7,daily=7,weekly=5"', "COUNTS", Retention.parse),
    "backup_key_file": _string("the path of a file", "FILE", _read_file_path),
    "backup_command": _string("a command", "COMMAND", _read_command),
    "backup_partial_command": _string("a command", "COMMAND", _read_command),
    "backup_archive_interval_ms": _duration(0, 30_000),
    "backup_archive_keep_ms": _duration(5_000, LEASE_TTL_MS_MAX),
    "backup_archive_store": _STORE,
    "backup_s3_endpoint": _S3_ENDPOINT,
    "backup_s3_region": _S3_REGION,
    "media_store": _STORE,
    "media_s3_endpoint": _S3_ENDPOINT,
    "media_s3_region": _S3_REGION,
    "media_file_bytes_max": _size(1, MEDIA_BYTES_MAX),
    "media_quota_bytes": _size(0, 1 << 50),
    "media_lifetime_ms": _duration(0, 100 * LEASE_TTL_MS_MAX),
    "media_unattached_ms": _duration(1_000, LEASE_TTL_MS_MAX),
    "media_upload_timeout_ms": _duration(500, 3_600_000),
    "media_uploads_max": _whole_number(1, 10_000),
    "ops_address": _ADDRESS,
    "slow_call_ms": _duration(1, 3_600_000),
    "tracing_endpoint": _text(r"https?://[^\s/]+(/\S*)?", "URL", "an http or https URL"),
    "tracing_ratio": ValueKind(
        "a number from 0 to 1", "RATIO", _read_ratio, lambda text: _read_ratio(float(text))
    ),
    "log_level": _one_of(get_args(LogLevel), "LEVEL"),
    "log_format": _one_of(get_args(LogFormat), "FORMAT"),
    "tls_cert_file": _PEM_FILE,
    "tls_key_file": _PEM_FILE,
    "tls_client_ca_file": _PEM_FILE,
    "peer_tls_cert_file": _PEM_FILE,
    "peer_tls_key_file": _PEM_FILE,
    "peer_tls_ca_file": _PEM_FILE,
    "tls_issuer_file": _LATER_PEM_FILE,
    "peer_tls_issuer_file": _LATER_PEM_FILE,
    "insecure": _BOOLEAN,
    "require_auth": _BOOLEAN,
    "queue_timeout_ms": _duration(0, 600_000),
    "initial_auth_file": _string("the path of a JSON file", "FILE", read_directory),
}
"""Every key, and how its value is read."""


def did_you_mean(key: str, known: Mapping[str, object]) -> str:
    """Returns a hint at the known key that is most like a wrong one, if one is."""
    close = get_close_matches(key, known, n=1)
    return f" (did you mean {close[0]}?)" if close else ""
