"""`kvraft gateway`"""

from __future__ import annotations

import math
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import click
import structlog

from kvraft.api import origins
from kvraft.api.addresses import AddressError, listen, parse_address
from kvraft.api.units import parse_size
from kvraft.gateway import former_settings
from kvraft.gateway.config_file import check_unchanged, config_option
from kvraft.process import exit_codes, signals
from kvraft.process.usage import EXISTING_FILE, refuse, refuse_missing_extra
from kvraft.proxy.web import Seconds, begin, web_flags
from kvraft.tls.files import TlsError, WatchedFiles

if TYPE_CHECKING:
    from kvraft.gateway.settings import GatewaySettings


def allowed_origins(texts: Sequence[str]) -> tuple[str, ...]:
    """Returns the origins as browsers send them. Raises ValueError."""
    try:
        return tuple(map(origins.normalize, origins.split(texts)))
    except ValueError as error:
        raise ValueError(f"--allow-origin: {error}") from None


def _memory_size(text: str) -> int:
    """Returns a number of bytes. Raises ValueError, also if the unit was probably forgotten."""
    if 0 < (size_bytes := int(parse_size(str(text)))) < 1 << 20:
        raise ValueError(f"{size_bytes} bytes are too few for a gateway; give a unit, as in 800MiB")
    return size_bytes


def _check(settings: GatewaySettings) -> None:
    """Prints the result of `--check` for settings with which the application was built. Raises ValueError."""
    if settings.metrics_address is not None:
        parse_address(settings.metrics_address)
    for notice in former_settings.notices():
        click.echo(notice, err=True)
    click.echo(f"good: gateway on {settings.listen}, nodes at {settings.endpoints}")


@click.command()
@config_option
@former_settings.accept
@click.option(
    "--check",
    is_flag=True,
    help="Validate the settings, name those that are ignored, and exit without connecting.",
)
@web_flags(listen="127.0.0.1:8080")
@click.option(
    "--allow-origin",
    "origins",
    multiple=True,
    metavar="ORIGIN",
    help="Web origin allowed to make cross-origin (CORS) requests, such as "
    "https://app.example.org, or * for any. Repeatable. Default: same origin only.",
)
@click.option(
    "--memory-max",
    type=_memory_size,
    default="0",
    metavar="SIZE",
    help="Refuse new streams and WebSockets while the gateway uses more memory than this, such as 800MiB. "
    "Needs Linux. Default: 0, which is unlimited.",
)
@click.option(
    "--policy-file",
    type=EXISTING_FILE,
    help="TOML file that limits methods, request rate, streams and request size (see "
    "docs/operating/gateway.md). Reloaded on SIGHUP. Default: 100 streams per token, and no other limit.",
)
@click.option(
    "--hook-url",
    metavar="URL",
    help="Endpoint of your back end that allows or refuses end users' messages, reactions and invitations "
    "(see docs/guides/authorization-hook.md). Implies --require-auth. Default: no hook.",
)
@click.option(
    "--hook-secret-file",
    type=EXISTING_FILE,
    help="File with the secrets that sign the hook's requests, one per line. Reloaded automatically.",
)
@click.option(
    "--hook-timeout",
    "hook_timeout_s",
    type=Seconds(0.01, 30),
    default=2.0,
    show_default=True,
    metavar="DURATION",
    help="Timeout of a request to the hook.",
)
@click.option("--hook-content", is_flag=True, help="Also send each request's content to the hook.")
@click.option(
    "--hook-fail-open-on-outage",
    is_flag=True,
    help="Allow a request if the hook does not respond or responds with 5xx, and a probe without the "
    "request's content fails too. Default: return a retryable error.",
)
@click.option(
    "--cache",
    "cached",
    multiple=True,
    metavar="PREFIX",
    help="Cache keys with this prefix in memory to serve STALE and AT_LEAST reads. Repeatable. "
    "Default: no cache.",
)
@click.option(
    "--sse-online",
    is_flag=True,
    help="Open a session for every device that reads messages over SSE, so that it counts as online. "
    "Acknowledgements with epoch 0 must then go through a gateway. Default: only with ?online=true.",
)
@click.option(
    "--metrics-address",
    metavar="HOST:PORT",
    help="Address on which to serve Prometheus metrics at /metrics. Default: disabled.",
)
@click.option(
    "--workers",
    type=click.IntRange(1, 256),
    default=1,
    show_default=True,
    help="Number of processes that serve the port. Each uses about one core, applies the policy's limits "
    "separately, and has an equal part of --connections-max and --memory-max.",
)
@click.option("--stop-at-eof", is_flag=True, help="Shut down when standard input is closed.")
def gateway(*, workers: int, stop_at_eof: bool, check: bool, **flags: Any) -> None:
    """Run the gRPC, REST and WebSocket gateway.

    One port serves gRPC, Connect, REST, server-sent events (SSE) and WebSocket. The gateway is stateless
    and forwards each client's token to the cluster, so you can run any number of instances.

    \b
    kvraft gateway --endpoints 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
    curl -X PUT --data hello http://127.0.0.1:8080/v1/keys/greeting
    """
    try:
        from kvraft.gateway.app import application
        from kvraft.gateway.capacity import WhenFull
        from kvraft.gateway.settings import GatewaySettings
        from kvraft.gateway.workers import Sockets, become_worker, send_heartbeats, supervise
        from kvraft.proxy.web_server import serve
    except ModuleNotFoundError as error:
        refuse_missing_extra(error, "gateway")
    inherited = become_worker()
    if stop_at_eof and inherited is None and not check:
        signals.stop_at_eof()
    for limit in ("connections_max", "memory_max"):
        flags[limit] = math.ceil(flags[limit] / workers)
    flags.update(former_settings.implied_flags())
    settings = GatewaySettings(**flags)
    begin(settings)
    try:
        settings = replace(settings, origins=allowed_origins(settings.origins))
        WatchedFiles(settings.server_tls)  # the parent checks everything, so that an error is printed once
        app = application(settings)
        if check:
            _check(settings)
            return
        address = settings.metrics_address
        sockets = inherited or Sockets(listen(settings.listen), None if address is None else listen(address))
    except (ValueError, TlsError) as error:
        refuse(str(error))
    except ModuleNotFoundError as error:  # the hook's HTTP library
        refuse_missing_extra(error, "gateway")
    except AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    if inherited is None:
        for notice in former_settings.notices():
            structlog.get_logger(__name__).warning(notice)
    app.check_config = partial(check_unchanged, click.get_current_context())
    if workers > 1 and inherited is None:
        sys.exit(supervise(workers, sockets, app.reload_problem))
    app.metrics_socket = sockets.metrics
    if inherited is not None:
        app.on_started = send_heartbeats
    serve(app, settings, app, sockets.clients, WhenFull(app, settings.origins, app.note_refusal))
