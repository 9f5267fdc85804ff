"""The settings that the gateway, the console, the etcd proxy and the push worker share."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

from kvraft.config.reader import LOG_FORMAT, LOG_LEVEL, BaseSettings, Keys, environment_variable
from kvraft.config.values import FILE, SECRET_FILE, list_of, seconds
from kvraft.process.logs import LogFormat, LogLevel
from kvraft.tls.files import TlsFiles

_ENDPOINTS = replace(list_of("a list of addresses", "HOST:PORT,...", ",".join), is_repeatable=False)
_TLS_KEYS = {"ca_file", "cert_file", "key_file"}


@dataclass(frozen=True, kw_only=True)
class ClientSettings(BaseSettings):
    """The settings of a process that connects to a cluster."""

    endpoints: Annotated[str, _ENDPOINTS]
    """Comma-separated client addresses of the cluster's nodes. Required."""
    ca_file: Annotated[Path | None, FILE] = None
    """CA certificate (PEM) used to verify the nodes. Enables TLS to the nodes (default: plaintext)."""
    cert_file: Annotated[Path | None, FILE] = None
    """Client certificate (PEM) presented to the nodes for mTLS. Requires `ca_file` and `key_file`."""
    key_file: Annotated[Path | None, SECRET_FILE] = None
    """Private key (PEM) of `cert_file`."""
    log_level: Annotated[LogLevel, LOG_LEVEL] = "info"
    """Minimum level logged to stderr: debug, info, warning or error."""
    log_format: Annotated[LogFormat, LOG_FORMAT] = "text"
    """Log format: text or json."""
    watchdog_s: Annotated[float, seconds(), "watchdog_sec"] = 0
    """Time after which systemd restarts a process that hangs (0: never). The units set it."""

    @property
    def tls(self) -> TlsFiles | None:
        """The TLS files for connections to the nodes; None if those are plaintext."""
        if self.ca_file is None:
            return None
        return TlsFiles(ca_file=self.ca_file, cert_file=self.cert_file, key_file=self.key_file)

    @classmethod
    def ignored_variables(cls, environment: Mapping[str, str], in_file: Keys, in_flags: Keys) -> Keys:
        """Returns the keys of kvctl's variables that do not apply. An operator's shell often has them, and
        they describe one cluster, so its credentials are only defaults for KVRAFT_ENDPOINTS."""
        shared, explicit = {"endpoints", "token_file", *_TLS_KEYS}, {*in_file, *in_flags}
        ignored = {key for key in shared if not environment.get(environment_variable(key))}
        if "endpoints" in ignored or "endpoints" in in_flags:
            return shared
        return ignored | (explicit & {"token_file"}) | (_TLS_KEYS if explicit & _TLS_KEYS else set())

    def check(self) -> None:
        """Refuses incomplete TLS settings, and endpoints that do not suit them."""
        from kvraft.client.wire.endpoint import parse_endpoints  # a node starts without the client

        self.check_together("cert_file", "key_file")
        self.check_needs("cert_file", "ca_file")
        try:
            parse_endpoints(self.endpoints, encrypted=self.ca_file is not None)
        except ValueError:
            scheme = "http:// (https:// needs ca_file)" if self.ca_file is None else "https://"
            self.refuse(
                "endpoints", f"must list host:port, [IPv6]:port or unix:PATH, optionally after {scheme}"
            )
