"""The flags and settings that `kvraft gateway`, `kvraft console` and `kvraft etcd` share."""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args

import click
import structlog

from kvraft.api.addresses import is_loopback, parse_address
from kvraft.api.authorization import LAST_OPEN_LEVEL
from kvraft.api.origins import is_among
from kvraft.api.units import parse_duration_ms
from kvraft.process.logs import LogFormat, LogLevel, configure_logs
from kvraft.process.usage import EXISTING_FILE, refuse
from kvraft.tls import expiry
from kvraft.tls.files import TlsError, TlsFiles

if TYPE_CHECKING:
    from starlette.requests import Request

logger = structlog.get_logger(__name__)

Command = Callable[..., Any]

STOP_GRACE_S = 5
"""The shutdown timeout for responses in flight."""


class Seconds(click.FloatRange):
    """A number of seconds, or a duration with units."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if isinstance(value, str) and value[-1:].isalpha():
            try:
                value = float(parse_duration_ms(value, default_unit="s") / 1_000)
            except ValueError as error:
                self.fail(str(error), param, ctx)
        return super().convert(value, param, ctx)


_FLAGS = (
    click.option(
        "--endpoints",
        envvar="KVRAFT_ENDPOINTS",
        required=True,
        metavar="HOST:PORT,...",
        help="Comma-separated client addresses of the cluster's nodes. Default: $KVRAFT_ENDPOINTS, and then "
        "$KVRAFT_CA_FILE, $KVRAFT_CERT_FILE and $KVRAFT_KEY_FILE unless a flag names one of these files.",
    ),
    click.option(
        "--ca-file",
        type=EXISTING_FILE,
        help="CA certificate (PEM) used to verify the nodes. Enables TLS to the nodes. Default: plaintext.",
    ),
    click.option(
        "--cert-file",
        type=EXISTING_FILE,
        help="Client certificate (PEM) presented to the nodes for mTLS. Requires --ca-file and --key-file.",
    ),
    click.option("--key-file", type=EXISTING_FILE, help="Private key (PEM) for --cert-file."),
    click.option(
        "--tls-cert-file",
        type=EXISTING_FILE,
        help="Server certificate (PEM) presented to clients. If set, --listen accepts only TLS. "
        "Default: plaintext.",
    ),
    click.option("--tls-key-file", type=EXISTING_FILE, help="Private key (PEM) for --tls-cert-file."),
    click.option(
        "--tls-client-ca-file",
        type=EXISTING_FILE,
        help="Require client certificates signed by this CA (PEM), for mTLS. Default: no client "
        "certificate is required.",
    ),
    click.option(
        "--timeout",
        "timeout_s",
        type=Seconds(0.1, 600),
        metavar="DURATION",
        default=5.0,
        show_default=True,
        help="Default timeout of a request to the cluster, in seconds or with a unit, such as 500ms.",
    ),
    click.option(
        "--connections-max",
        type=click.IntRange(1),
        default=12_000,
        show_default=True,
        help="Maximum number of concurrent client connections.",
    ),
    click.option(
        "--log-level",
        type=click.Choice(get_args(LogLevel), case_sensitive=False),
        default="info",
        show_default=True,
        help="Minimum severity of log messages.",
    ),
    click.option(
        "--log-format",
        type=click.Choice(get_args(LogFormat), case_sensitive=False),
        default="text",
        show_default=True,
        help="Format of log messages.",
    ),
    click.option(
        "--insecure",
        is_flag=True,
        help="Allow plaintext on non-loopback addresses; a gateway then also sends tokens to nodes "
        "without TLS. Use only behind a proxy or service mesh that encrypts traffic.",
    ),
    click.option(
        "--require-auth/--no-require-auth",
        default=None,
        envvar="KVRAFT_REQUIRE_AUTH",
        help="Refuse requests while the cluster's auth is disabled. Default: $KVRAFT_REQUIRE_AUTH, or true "
        "unless --listen is a loopback address or --tls-client-ca-file is set.",
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class WebSettings:
    """The values of the flags."""

    endpoints: str
    listen: str
    ca_file: Path | None
    """The CA of the nodes; None if connections to them are plaintext."""
    cert_file: Path | None
    key_file: Path | None
    tls_cert_file: Path | None
    tls_key_file: Path | None
    tls_client_ca_file: Path | None
    timeout_s: float
    connections_max: int
    log_level: LogLevel
    log_format: LogFormat
    insecure: bool
    require_auth: bool | None = None
    """None if it is not set."""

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
    def tls(self) -> TlsFiles | None:
        """The TLS files for connections to the nodes. Raises TlsError."""
        if self.ca_file is None:
            return None
        return TlsFiles(ca_file=self.ca_file, cert_file=self.cert_file, key_file=self.key_file)

    @property
    def server_tls(self) -> TlsFiles:
        """The TLS files for callers' connections. None is set if those are plaintext."""
        return TlsFiles(
            ca_file=self.tls_client_ca_file, cert_file=self.tls_cert_file, key_file=self.tls_key_file
        )


def _with_tls_from_environment(command: Command) -> Command:
    """The variables describe one cluster together, so they do not apply to endpoints from another source."""

    @functools.wraps(command)
    def run(**flags: Any) -> Any:
        names = ("ca_file", "cert_file", "key_file")
        source = click.get_current_context().get_parameter_source("endpoints")
        if source is click.core.ParameterSource.ENVIRONMENT and not any(flags[each] for each in names):
            try:
                tls = TlsFiles.from_environment() or TlsFiles()
            except TlsError as error:
                refuse(str(error))
            flags |= {each: getattr(tls, each) for each in names}
        return command(**flags)

    return run


def web_flags(listen: str) -> Callable[[Command], Command]:
    """Returns a decorator that adds these flags to a command. `listen` is the default address."""

    def decorate(command: Command) -> Command:
        command = _with_tls_from_environment(command)
        for flag in reversed(_FLAGS):
            command = flag(command)
        where = click.option(
            "--listen",
            default=listen,
            show_default=True,
            metavar="HOST:PORT",
            help="Address on which to accept client connections.",
        )
        return where(command)

    return decorate


def begin(settings: WebSettings) -> None:
    """Sets up logging, and exits if the flags are unsafe."""
    try:
        parse_address(settings.listen)
    except ValueError as error:
        refuse(f"--listen: {error}")
    if (settings.tls_cert_file is None) != (settings.tls_key_file is None):
        refuse("--tls-cert-file and --tls-key-file must be set together")
    if settings.tls_cert_file is None and settings.tls_client_ca_file is not None:
        refuse("--tls-client-ca-file needs --tls-cert-file and --tls-key-file")
    if settings.tls_cert_file is None and not settings.insecure and not is_loopback(settings.listen):
        refuse(
            f"--listen {settings.listen} is not a loopback address, so tokens would cross the network "
            "in plaintext; set --tls-cert-file and --tls-key-file, or use --insecure behind a TLS "
            "proxy"
        )
    if settings.ca_file is None and (settings.cert_file or settings.key_file):
        refuse("--cert-file and --key-file need --ca-file; without it, nodes would be called in plaintext")
    configure_logs(level=settings.log_level, log_format=settings.log_format)
    with suppress(TlsError):  # the command reports it
        expiry.log_warnings(links_of(settings))


def links_of(settings: WebSettings) -> expiry.Links:
    """Returns the TLS files of both sides. Raises TlsError."""
    return {"clients": settings.server_tls, "nodes": settings.tls}


def is_foreign(request: Request, origins: Collection[str] = ()) -> bool:
    """Returns whether this is a cross-origin write, which browsers send, from outside `origins`."""
    site, origin = request.headers.get("sec-fetch-site"), request.headers.get("origin")
    if request.method in ("GET", "HEAD", "OPTIONS") or "*" in origins:
        return False
    if origin is not None and is_among(origin, origins):
        return False
    if site is not None:
        return site not in ("same-origin", "none")
    return origin is not None and not is_among(origin, [f"{request.url.scheme}://{request.url.netloc}"])
