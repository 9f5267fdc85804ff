"""`kvraft gateway`"""

from __future__ import annotations

import math
import sys
from dataclasses import replace
from typing import Any

import click
import structlog

from kvraft.api.addresses import AddressError, listen
from kvraft.config.flags import read_flags, read_flags_or_refuse, setting_flags
from kvraft.gateway.settings import GatewaySettings
from kvraft.process import exit_codes, signals
from kvraft.process.usage import refuse, refuse_missing_extra
from kvraft.proxy.web import begin
from kvraft.tls.files import TlsError, WatchedFiles


@click.command()
@click.option(
    "--check",
    is_flag=True,
    help="Validate the settings, name those that are ignored, and exit without connecting.",
)
@setting_flags(GatewaySettings)
def gateway(*, check: bool, **flags: Any) -> None:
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
        from kvraft.gateway.workers import Sockets, become_worker, send_heartbeats, supervise
        from kvraft.proxy.policy import read_policy
        from kvraft.proxy.web_server import serve
    except ModuleNotFoundError as error:
        refuse_missing_extra(error, "gateway")
    settings, policy, inherited = become_worker() or (
        read_flags_or_refuse(GatewaySettings, flags),
        None,
        None,
    )
    if settings.stop_at_eof and inherited is None and not check:
        signals.stop_at_eof()
    begin(settings)
    of_worker = replace(
        settings,
        connections_max=math.ceil(settings.connections_max / settings.workers),
        memory_max=math.ceil(settings.memory_max / settings.workers),
    )
    try:
        WatchedFiles(settings.server_tls)  # the parent checks everything, so that an error is printed once
        policy = policy or read_policy(settings.policy_file)
        app = application(of_worker, policy)
        if check:
            for notice in settings.notices:
                click.echo(notice, err=True)
            click.echo(f"good: gateway on {settings.listen}, nodes at {settings.endpoints}")
            return
        address = settings.metrics_address
        sockets = inherited or Sockets(listen(settings.listen), None if address is None else listen(address))
    except (ValueError, TlsError) as error:
        refuse(str(error))
    except ModuleNotFoundError as error:  # the hook's HTTP library
        refuse_missing_extra(error, "gateway")
    except AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    for notice in settings.notices:
        structlog.get_logger(__name__).warning(notice)
    app.check_config = lambda: settings.check_reload(read_flags(GatewaySettings, flags))
    if settings.workers > 1 and inherited is None:
        sys.exit(supervise(settings, policy, sockets, app.reload_problem))
    app.metrics_socket = sockets.metrics
    if inherited is not None:
        app.on_started = send_heartbeats
    serve(app, of_worker, app, sockets.clients, WhenFull(app, settings.origins, app.note_refusal))
