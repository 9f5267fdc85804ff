"""`kvraft gateway`"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from kvraft.api.addresses import AddressError, check_address
from kvraft.process import exit_codes, signals
from kvraft.process.usage import refuse
from kvraft.proxy.web import begin, web_flags
from kvraft.tls.files import TlsError


@click.command()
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
    "--policy-file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="TOML file that limits methods, request rate, streams and request size (see "
    "docs/clients/rest.md). Reloaded on SIGHUP. Default: no policy.",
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
@click.option("--stop-at-eof", is_flag=True, help="Shut down when standard input is closed.")
def gateway(*, stop_at_eof: bool, **flags: Any) -> None:
    """Run the gRPC, REST and WebSocket gateway.

    One port serves gRPC, Connect, REST, server-sent events (SSE) and WebSocket. The gateway is stateless
    and forwards each client's token to the cluster, so you can run any number of instances.

    \b
    kvraft gateway --endpoints 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
    curl -X PUT --data hello http://127.0.0.1:8080/v1/keys/greeting
    """
    if stop_at_eof:
        signals.stop_at_eof()
    try:
        from kvraft.gateway.app import application
        from kvraft.gateway.settings import GatewaySettings
        from kvraft.proxy.web_server import serve
    except ModuleNotFoundError as error:
        refuse(
            f"{error.name} is not installed; in the kvraft source directory, run: pip install '.[gateway]'"
        )
    settings = GatewaySettings(**flags)
    begin(settings)
    try:
        if settings.metrics_address is not None:
            check_address(settings.metrics_address)
        app = application(settings)
    except (ValueError, TlsError) as error:
        refuse(str(error))
    except AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    serve(app, settings, app)
