"""`kvraft etcd`"""

from __future__ import annotations

from typing import Any

import click

from kvraft.api.addresses import AddressError
from kvraft.process.usage import refuse
from kvraft.proxy.web import WebSettings, begin, web_flags


@click.command()
@web_flags(listen="127.0.0.1:2379")
@click.option(
    "--advertise",
    "advertised",
    multiple=True,
    metavar="URL",
    help="Client URL to report in the member list. Repeatable. Default: the --listen address.",
)
def etcd(*, advertised: tuple[str, ...], **flags: Any) -> None:
    """Run a proxy that serves the etcd v3 gRPC API.

    The proxy supports etcdctl, Go's clientv3, jetcd and other etcd clients; docs/clients/etcd.md lists the
    differences from etcd. It is stateless, so you can run any number of instances.

    \b
    kvraft etcd --endpoints 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
    etcdctl put greeting hello
    """
    settings = WebSettings(**flags)
    begin(settings)
    import uvloop

    from kvraft.etcd.server import EtcdServer
    from kvraft.proxy.auth_check import AuthCheck
    from kvraft.proxy.backend import Backend
    from kvraft.tls.credentials import PortCredentials

    is_encrypted = settings.tls_cert_file is not None
    scheme = "https" if is_encrypted else "http"

    async def run() -> None:
        backend = Backend(settings.endpoints, settings.tls, settings.timeout_s)
        urls = advertised or (f"{scheme}://{settings.listen}",)
        server = EtcdServer(backend, urls, connections_max=settings.connections_max)
        credentials = PortCredentials(settings.server_tls) if is_encrypted else None
        await server.run(settings.listen, credentials, AuthCheck(backend, settings, server.end_streams))

    try:
        uvloop.run(run())
    except (ValueError, AddressError) as error:
        refuse(str(error))
