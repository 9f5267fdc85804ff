"""`kvraft console`"""

from __future__ import annotations

from typing import Any

import click

from kvraft.process.usage import refuse
from kvraft.proxy.web import WebSettings, begin, web_flags
from kvraft.tls.files import TlsError


@click.command()
@web_flags(listen="127.0.0.1:8081")
def console(**flags: Any) -> None:
    """Shows the cluster in a browser, and lets operators do what they may.

    Everybody who looks has the rights of their own token; where rights do not count, nobody has to log in.

    \b
    kvraft console --endpoints 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
    """
    try:
        from kvraft.console.app import application
        from kvraft.proxy.web_server import serve
    except ModuleNotFoundError as error:
        refuse(f"{error.name} is not installed: pip install 'kvraft[console]'")
    settings = WebSettings(**flags)
    begin(settings)
    try:
        app = application(settings)
    except (ValueError, TlsError) as error:
        refuse(str(error))
    serve(app, settings)
