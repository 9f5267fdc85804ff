"""The configuration file. Reading it checks every value and loads every key."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar, cast, get_args

from cryptography.hazmat.primitives.asymmetric import ec, rsa

from kvraft.api import removed, text_files
from kvraft.api.addresses import parse_address
from kvraft.api.units import parse_duration_ms
from kvraft.process.logs import LogFormat, LogLevel
from kvraft.push import keys
from kvraft.tls.files import TlsFiles

WEB_PUSH_HOSTS = (
    "fcm.googleapis.com",
    "jmt17.google.com",  # some builds of Chrome and Chromium
    "push.services.mozilla.com",
    "push.apple.com",
    "notify.windows.com",
)
TTL_S_MAX = 28 * 86_400
"""FCM's limit. The others allow 30 days."""
HOST = r"[a-z0-9-]+(?:\.[a-z0-9-]+)*(?::[0-9]{1,5})?"
_ORIGIN = f"https://{HOST}", "an origin such as https://push.example.org"
_APPLE_ID = "[A-Z0-9]{10}", "10 capital letters and digits"
_PRIVATE_SUBJECT = re.compile(
    r"(mailto:.*@|https://)([^./]+|[0-9.]+|[^/]*\.(localhost|local|internal|invalid))(:\d+)?(/|$)",
    re.IGNORECASE,
)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ApnsConfig:
    """One app in one environment of APNs."""

    key: ec.EllipticCurvePrivateKey
    key_id: str
    team_id: str
    topic: str
    url: str


@dataclass(frozen=True, slots=True)
class FcmConfig:
    """A service account of one Firebase project."""

    key: rsa.RSAPrivateKey
    key_id: str
    email: str
    project_id: str
    token_url: str
    url: str


@dataclass(frozen=True, slots=True)
class WebPushConfig:
    """A VAPID identity."""

    key: ec.EllipticCurvePrivateKey
    subject: str
    allowed_hosts: tuple[str, ...]


ProviderConfig = ApnsConfig | FcmConfig | WebPushConfig


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The settings of a worker."""

    endpoints: str | None
    """None: the environment names the cluster, as for kvctl."""
    tls: TlsFiles | None
    token_file: Path | None
    metrics_address: str | None
    log_level: LogLevel
    log_format: LogFormat
    ttl_s: int
    badge_excludes_muted: bool = True
    ignored_keys: tuple[str, ...] = ()
    """The file's keys that have been removed."""
    providers: Mapping[str, ProviderConfig]
    """By the name with which devices set their tokens."""

    def warnings(self) -> list[str]:
        """Describes the settings that work with only some devices."""
        return [
            f"Safari gets no notifications unless providers.{name}.subject has a public domain"
            for name, each in self.providers.items()
            if isinstance(each, WebPushConfig) and _PRIVATE_SUBJECT.match(each.subject)
        ]


@dataclass(slots=True)
class _Table:
    """Reads the keys of one table, and remembers them to find unknown ones. All methods raise ValueError."""

    values: Mapping[str, Any]
    directory: Path
    prefix: str = ""
    known: list[str] = field(default_factory=list)

    def get(self, key: str, kind: type[T], default: T | None = None) -> T:
        self.known.append(key)
        if (value := self.values.get(key, default)) is None:
            raise ValueError(f"{self.prefix}{key} is missing")
        if not isinstance(value, kind):
            expected = {str: "a string", bool: "true or false", list: "a list", dict: "a table"}
            raise ValueError(f"{self.prefix}{key} must be {expected[cast(type, kind)]}")
        return value

    def text(self, key: str, pattern: str, expected: str, default: str | None = None) -> str:
        if not re.fullmatch(pattern, value := self.get(key, str, default)):
            raise ValueError(f"{self.prefix}{key} must be {expected}")
        return value

    def choice(self, key: str, choices: tuple[str, ...], default: str | None) -> Any:
        return self.text(key, "|".join(choices), f"one of {', '.join(choices)}", default)

    def parsed(self, key: str, parse: Callable[[str], T], default: str | None = None) -> T:
        text = self.get(key, str, default)
        try:
            return parse(text)
        except (ValueError, OSError) as error:
            raise ValueError(f"{self.prefix}{key}: {error}") from None

    def path(self, text: str) -> Path:
        if "PRIVATE KEY" in text:  # an error about the path would print it
            raise ValueError("give the name of a file, not the key itself")
        return self.directory / Path(text).expanduser()

    def optional_path(self, key: str) -> Path | None:
        return self.parsed(key, lambda text: self.path(text) if text else None, "")

    def check_unknown(self) -> None:
        for key in self.values.keys() - self.known:
            raise ValueError(f"unknown key {self.prefix}{key}; valid keys are {', '.join(self.known)}")


def read(path: Path) -> Config:
    """Relative paths in the file start at its directory. Raises ValueError, OSError."""
    text = text_files.read_settings(path)
    try:
        return _config(_Table(text_files.parse_toml(text), path.parent))
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None


def _config(table: _Table) -> Config:
    ignored_keys = tuple(key for key in table.values if key in removed.PUSH)
    table.values = {key: value for key, value in table.values.items() if key not in ignored_keys}
    files = {key: table.optional_path(key) for key in ("ca_file", "cert_file", "key_file")}
    if isinstance(listed := table.values.get("endpoints"), list):
        table.values = {**table.values, "endpoints": ",".join(map(str, listed))}
    providers = _Table(table.get("providers", dict, {}), table.directory, "providers.")
    config = Config(
        endpoints=table.get("endpoints", str, "") or None,
        tls=TlsFiles(**files) if any(files.values()) else None,
        token_file=table.optional_path("token_file"),
        metrics_address=table.parsed("metrics_address", _address, ""),
        log_level=table.choice("log_level", get_args(LogLevel), "info"),
        log_format=table.choice("log_format", get_args(LogFormat), "text"),
        ttl_s=table.parsed("ttl", _ttl_s, "1d"),
        badge_excludes_muted=table.get("badge_excludes_muted", bool, True),
        ignored_keys=ignored_keys,
        providers={name: _provider(providers, name) for name in providers.values},
    )
    table.check_unknown()
    if not config.providers:
        raise ValueError(
            "no provider is configured; add [providers.apns], [providers.fcm] or [providers.webpush]"
        )
    return config


def _address(text: str) -> str | None:
    return text if text and parse_address(text) else None


def _ttl_s(text: str) -> int:
    if not 1 <= (seconds := int(parse_duration_ms(text, default_unit="s") / 1_000)) <= TTL_S_MAX:
        raise ValueError("it must be from 1s to 28d")
    return seconds


def _provider(providers: _Table, name: str) -> ProviderConfig:
    table = _Table(providers.get(name, dict), providers.directory, f"providers.{name}.")
    readers: dict[str, Callable[[_Table], ProviderConfig]] = {
        "apns": _apns,
        "fcm": _fcm,
        "webpush": _web_push,
    }
    config = readers[table.choice("type", tuple(readers), name)](table)
    table.check_unknown()
    return config


def _apns(table: _Table) -> ApnsConfig:
    host = "api.sandbox.push.apple.com" if table.get("sandbox", bool, False) else "api.push.apple.com"
    return ApnsConfig(
        table.parsed("key_file", lambda text: keys.read_p256(table.path(text))),
        table.text("key_id", *_APPLE_ID),
        table.text("team_id", *_APPLE_ID),
        table.text("topic", r"[A-Za-z0-9.-]+", "the app's bundle ID"),
        table.text("url", *_ORIGIN, f"https://{host}"),
    )


def _fcm(table: _Table) -> FcmConfig:
    url = table.text("url", *_ORIGIN, "https://fcm.googleapis.com")

    def account(text: str) -> FcmConfig:
        content = text_files.read_settings(path := table.path(text))
        try:
            fields = _Table(dict(text_files.parse_json(content)), path)
            return FcmConfig(
                fields.parsed("private_key", keys.parse_rsa),
                fields.get("private_key_id", str),
                fields.get("client_email", str),
                fields.text("project_id", r"[a-z0-9.:-]+", "a project ID"),
                fields.text("token_uri", f"https://{HOST}/[!-~]*", "an HTTPS URL"),
                url,
            )
        except (ValueError, TypeError) as error:
            raise ValueError(f"{path} is not the JSON key of a service account: {error}") from None

    return table.parsed("key_file", account)


def _web_push(table: _Table) -> WebPushConfig:
    hosts = [str(each).lower() for each in table.get("allowed_hosts", list, list(WEB_PUSH_HOSTS))]
    if not hosts or not all(re.fullmatch(HOST, each) for each in hosts):
        raise ValueError(f"{table.prefix}allowed_hosts must list names such as push.example.org[:PORT]")
    return WebPushConfig(
        table.parsed("key_file", lambda text: keys.read_p256(table.path(text))),
        table.text("subject", r"mailto:\S+@\S+|https://\S+", "your contact, as a mailto: or https: URL"),
        tuple(each.removesuffix(":443") for each in hosts),
    )
