"""The push worker's settings. Reading them also loads every key."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any

from cryptography.hazmat.primitives.asymmetric import ec, rsa

from kvraft.api import removed, text_files
from kvraft.config import reader, values
from kvraft.config.clients import ClientSettings
from kvraft.config.reader import BaseSettings, Found, Keys, Place
from kvraft.config.values import BOOLEAN, SECRET_FILE, ConfigError, ExplainedError, Kind, matching
from kvraft.push import keys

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
_PRIVATE_SUBJECT = re.compile(
    r"(mailto:.*@|https://)([^./]+|[0-9.]+|[^/]*\.(localhost|local|internal|invalid))(:\d+)?(/|$)",
    re.IGNORECASE,
)


@dataclass(frozen=True, kw_only=True)
class ServiceAccount(BaseSettings):
    """The fields of a Firebase service account's JSON key."""

    key: Annotated[rsa.RSAPrivateKey, Kind("an RSA private key", parse=keys.parse_rsa), "private_key"]
    key_id: Annotated[str, Kind("a string"), "private_key_id"]
    email: Annotated[str, Kind("a string"), "client_email"]
    project_id: Annotated[str, matching(r"[a-z0-9.:-]+", "a project ID")]
    token_url: Annotated[str, matching(f"https://{HOST}/[!-~]*", "an HTTPS URL"), "token_uri"]


def _read_account(value: str) -> ServiceAccount:
    path = SECRET_FILE.parse(value)
    try:
        document = dict(text_files.parse_json(text_files.read_settings(path)))
        used = {key: document[key] for key in reader.declared(ServiceAccount) if key in document}
        return reader.read_table(ServiceAccount, used, Place(path))
    except ConfigError as error:
        raise ExplainedError(str(error)) from None
    except (ValueError, TypeError) as error:
        raise ExplainedError(f"{path} is not the JSON key of a service account: {error}") from None


def _read_p256(value: str) -> ec.EllipticCurvePrivateKey:
    return keys.read_p256(SECRET_FILE.parse(value))


def _read_hosts(hosts: list[str]) -> tuple[str, ...]:
    if not hosts or not all(re.fullmatch(HOST, each.lower()) for each in hosts):
        raise ValueError(hosts)
    return tuple(each.lower().removesuffix(":443") for each in hosts)


_P256 = Kind("a PEM file with an unencrypted P-256 private key", "FILE", _read_p256)
_ORIGIN = matching(f"https://{HOST}", "an origin such as https://push.example.org")
_APPLE_ID = matching("[A-Z0-9]{10}", "10 capital letters and digits")
_CONTACT = matching(r"mailto:\S+@\S+|https://\S+", "your contact, as a mailto: or https: URL")
_HOSTS = values.list_of("a list of names such as push.example.org[:PORT]", "HOST", _read_hosts)


@dataclass(frozen=True, kw_only=True)
class ProviderConfig(BaseSettings):
    """A table under `providers`."""

    type: Annotated[str, Kind("a string")] = ""
    """Selects the subclass. The default is the table's name."""


@dataclass(frozen=True)
class ApnsConfig(ProviderConfig):
    """One app in one environment of APNs."""

    key: Annotated[ec.EllipticCurvePrivateKey, _P256, "key_file"]
    key_id: Annotated[str, _APPLE_ID]
    team_id: Annotated[str, _APPLE_ID]
    topic: Annotated[str, matching(r"[A-Za-z0-9.-]+", "the app's bundle ID")]
    url: Annotated[str, _ORIGIN] = "https://api.push.apple.com"
    sandbox: Annotated[bool, BOOLEAN] = False

    @classmethod
    def derive(cls, found: Found) -> None:
        """Selects the sandbox's URL."""
        if found.values.get("sandbox"):
            found.set_default("url", "https://api.sandbox.push.apple.com", found.sources["sandbox"])


@dataclass(frozen=True)
class FcmConfig(ProviderConfig):
    """One Firebase project."""

    account: Annotated[ServiceAccount, replace(SECRET_FILE, parse=_read_account), "key_file"]
    url: Annotated[str, _ORIGIN] = "https://fcm.googleapis.com"


@dataclass(frozen=True)
class WebPushConfig(ProviderConfig):
    """A VAPID identity."""

    key: Annotated[ec.EllipticCurvePrivateKey, _P256, "key_file"]
    subject: Annotated[str, _CONTACT]
    allowed_hosts: Annotated[tuple[str, ...], _HOSTS] = WEB_PUSH_HOSTS


_TYPES: dict[str, type[ProviderConfig]] = {"apns": ApnsConfig, "fcm": FcmConfig, "webpush": WebPushConfig}


def _read_providers(tables: dict[str, Any], place: Place) -> dict[str, ProviderConfig]:
    providers = {}
    for name, table in tables.items():
        lowered = {key.lower(): value for key, value in table.items()} if isinstance(table, dict) else {}
        if (cls := _TYPES.get(str(lowered.get("type", name)).lower())) is None:
            raise ConfigError(f"{place / name} must be a table whose type is apns, fcm or webpush")
        providers[name] = reader.read_table(cls, table, place / name)
    return providers


def _only_in_file(text: str) -> None:
    raise ValueError(text)


_PROVIDERS = Kind("tables in the file", parse=_only_in_file, toml_types=(dict,), read_tables=_read_providers)


@dataclass(frozen=True, kw_only=True)
class Config(ClientSettings):
    """All settings of `kvraft push`."""

    REMOVED = removed.PUSH
    PATHS_START_AT_FILE = True

    token_file: Annotated[Path | None, SECRET_FILE] = None
    """File with the worker's token. Reloaded when it changes."""
    metrics_address: Annotated[str | None, values.ADDRESS] = None
    """Address on which to serve /metrics, /livez and /readyz (default: disabled)."""
    ttl_s: Annotated[int, values.duration(1, TTL_S_MAX, "s"), "ttl"] = 86_400
    """How long providers store an alert."""
    badge_excludes_muted: Annotated[bool, BOOLEAN] = True
    """Omit muted chats from the badge."""
    providers: Annotated[Mapping[str, ProviderConfig], _PROVIDERS] = field(default_factory=dict)
    """By the name with which devices set their tokens."""

    @classmethod
    def ignored_variables(cls, environment: Mapping[str, str], in_file: Keys, in_flags: Keys) -> Keys:
        """Also ignores kvctl's variables if the file has endpoints. In another cluster, the worker would take
        the notifications of an app that its providers do not serve."""
        return super().ignored_variables({} if "endpoints" in in_file else environment, in_file, in_flags)

    def check(self) -> None:
        """Also refuses a worker without providers."""
        super().check()
        if not self.providers:
            raise ConfigError(
                "no provider is configured; add [providers.apns], [providers.fcm] or [providers.webpush]"
            )

    def warnings(self) -> list[str]:
        """Describes the settings that work with only some devices."""
        return [
            f"Safari gets no notifications unless providers.{name}.subject has a public domain"
            for name, each in self.providers.items()
            if isinstance(each, WebPushConfig) and _PRIVATE_SUBJECT.match(each.subject)
        ]
