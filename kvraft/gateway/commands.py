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
    "--allow-origin", "origins", multiple=True, metavar="ORIGIN", help="Pages that may call; once for each."
)
@click.option(
    "--policy-file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Limits what callers may ask for: docs/clients/rest.md.",
)
@click.option(
    "--cache",
    "cached",
    multiple=True,
    metavar="PREFIX",
    help="Keep keys that begin so in memory, for reads that take old values; once for each.",
)
@click.option("--metrics-address", metavar="HOST:PORT", help="Serve /metrics here, for Prometheus.")
@click.option("--stop-at-eof", is_flag=True, help="Also stop when stdin ends.")
def gateway(*, stop_at_eof: bool, **flags: Any) -> None:
    """Serves the cluster over HTTP: REST and JSON, and events for browsers.

    It keeps nothing. Run as many as you like, in front of any nodes.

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
        refuse(f"{error.name} is not installed: pip install 'kvraft[gateway]'")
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
