"""`kvraft console`"""

from __future__ import annotations

from typing import Any

import click

from kvraft.process.usage import refuse, refuse_missing_extra
from kvraft.proxy.web import WebSettings, begin, web_flags
from kvraft.tls.files import TlsError


@click.command()
@web_flags(listen="127.0.0.1:8081")
def console(**flags: Any) -> None:
    """Run the web console for operators.

    If auth is enabled, operators log in with a token and have that token's permissions. Otherwise it needs
    no login, and serves only on loopback. List every node in --endpoints: the console queries each one for
    its status.

    \b
    kvraft console --endpoints 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
    """
    try:
        from kvraft.console.app import application
        from kvraft.proxy.web_server import serve
    except ModuleNotFoundError as error:
        refuse_missing_extra(error, "console")
    settings = WebSettings(**flags)
    begin(settings)
    try:
        app = application(settings)
    except (ValueError, TlsError) as error:
        refuse(str(error))
    serve(app, settings)
