"""`kvraft etcd`"""

from dataclasses import dataclass
from typing import Annotated, Any

import click

from kvraft.api.addresses import AddressError
from kvraft.config.flags import read_flags_or_refuse, setting_flags
from kvraft.config.values import ADDRESS, list_of
from kvraft.process.usage import refuse
from kvraft.proxy.web import WebSettings, begin


@dataclass(frozen=True, kw_only=True)
class EtcdSettings(WebSettings):
    """All settings of `kvraft etcd`."""

    listen: Annotated[str, ADDRESS] = "127.0.0.1:2379"
    advertise: Annotated[tuple[str, ...], list_of("a list of URLs", "URL")] = ()
    """Client URL to report in the member list. Repeatable (default: the `listen` address)."""


@click.command()
@setting_flags(EtcdSettings)
def etcd(**flags: Any) -> None:
    """Run a proxy that serves the etcd v3 gRPC API.

    The proxy supports etcdctl, Go's clientv3, jetcd and other etcd clients; docs/clients/etcd.md lists the
    differences from etcd. It is stateless, so you can run any number of instances.

    \b
    kvraft etcd --endpoints 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
    etcdctl put greeting hello
    """
    settings = read_flags_or_refuse(EtcdSettings, flags)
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
        urls = settings.advertise or (f"{scheme}://{settings.listen}",)
        server = EtcdServer(backend, urls, connections_max=settings.connections_max)
        credentials = PortCredentials(settings.server_tls) if is_encrypted else None
        await server.run(settings.listen, credentials, AuthCheck(backend, settings, server.end_streams))

    try:
        uvloop.run(run())
    except (ValueError, AddressError) as error:
        refuse(str(error))
