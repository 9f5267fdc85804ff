"""The settings that `kvraft gateway`, `kvraft console` and `kvraft etcd` share."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from kvraft.api.addresses import is_loopback
from kvraft.api.authorization import LAST_OPEN_LEVEL
from kvraft.api.origins import is_among
from kvraft.config.clients import ClientSettings
from kvraft.config.reader import Keys
from kvraft.config.values import ADDRESS, BOOLEAN, FILE, SECRET_FILE, integer, seconds
from kvraft.process.logs import configure_logs
from kvraft.tls import expiry
from kvraft.tls.files import TlsFiles

if TYPE_CHECKING:
    from starlette.requests import Request

STOP_GRACE_S = 5
"""The shutdown timeout for responses in flight."""


@dataclass(frozen=True, kw_only=True)
class WebSettings(ClientSettings):
    """The settings of a process that serves clients on behalf of a cluster."""

    listen: Annotated[str, ADDRESS]
    """Address on which to accept client connections."""
    tls_cert_file: Annotated[Path | None, FILE] = None
    """Server certificate (PEM) presented to clients. The port then accepts only TLS (default: plaintext)."""
    tls_key_file: Annotated[Path | None, SECRET_FILE] = None
    """Private key (PEM) of `tls_cert_file`."""
    tls_client_ca_file: Annotated[Path | None, FILE] = None
    """PEM file of client CAs. Enables mTLS: clients need a certificate signed by one of them."""
    timeout_s: Annotated[float, seconds(0.1, 600), "timeout"] = 5.0
    """Default timeout of a request to the cluster."""
    connections_max: Annotated[int, integer(1, 1_000_000_000)] = 12_000
    """Maximum number of concurrent client connections."""
    insecure: Annotated[bool, BOOLEAN] = False
    """Allow plaintext on non-loopback addresses; a gateway then also sends tokens to nodes without TLS. Use
    only behind a proxy or service mesh that encrypts traffic."""
    require_auth: Annotated[bool | None, BOOLEAN] = None
    """Refuse requests while the cluster's auth is disabled (default: true, unless `listen` is a loopback
    address or `tls_client_ca_file` is set)."""

    @classmethod
    def ignored_variables(cls, environment: Mapping[str, str], in_file: Keys, in_flags: Keys) -> Keys:
        """Adds the variables that secure a node's port, because a node may share this environment."""
        of_node = {"insecure", "tls_cert_file", "tls_key_file", "tls_client_ca_file"}
        return {*super().ignored_variables(environment, in_file, in_flags), *of_node}

    @property
    def may_require_auth(self) -> bool:
        """Whether callers are refused while auth is disabled, at least after the upgrade is finalized."""
        if self.require_auth is not None:
            return self.require_auth
        return self.tls_client_ca_file is None and not is_loopback(self.listen)

    def requires_auth_at(self, level: int) -> bool:
        """Returns whether callers are refused while auth is disabled, at a feature level. A lower one
        than `LAST_OPEN_LEVEL` comes from a new node that has not caught up."""
        return self.may_require_auth and (bool(self.require_auth) or level != LAST_OPEN_LEVEL)

    @property
    def server_tls(self) -> TlsFiles:
        """The TLS files for callers' connections. None is set if those are plaintext."""
        return TlsFiles(
            ca_file=self.tls_client_ca_file, cert_file=self.tls_cert_file, key_file=self.tls_key_file
        )

    def check(self) -> None:
        """Also refuses a port that would receive tokens over the network in plaintext."""
        super().check()
        self.check_together("tls_cert_file", "tls_key_file")
        self.check_needs("tls_client_ca_file", "tls_cert_file")
        if not (self.tls_cert_file or self.insecure or is_loopback(self.listen)):
            self.refuse(
                "listen",
                "is not a loopback address, so tokens would cross the network in plaintext; set "
                "--tls-cert-file and --tls-key-file, or use --insecure behind a TLS proxy",
            )


def begin(settings: WebSettings) -> None:
    """Sets up logging, and logs the certificates that expire soon."""
    configure_logs(level=settings.log_level, log_format=settings.log_format)
    expiry.log_warnings(links_of(settings))


def links_of(settings: WebSettings) -> expiry.Links:
    """Returns the TLS files of both sides."""
    return {"clients": settings.server_tls, "nodes": settings.tls}


def is_foreign(request: "Request", origins: Collection[str] = ()) -> bool:
    """Returns whether this is a cross-origin write, which browsers send, from outside `origins`."""
    site, origin = request.headers.get("sec-fetch-site"), request.headers.get("origin")
    if request.method in ("GET", "HEAD", "OPTIONS") or "*" in origins:
        return False
    if origin is not None and is_among(origin, origins):
        return False
    if site is not None:
        return site not in ("same-origin", "none")
    return origin is not None and not is_among(origin, [f"{request.url.scheme}://{request.url.netloc}"])
