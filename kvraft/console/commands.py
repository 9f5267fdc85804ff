"""`kvraft console`"""

from dataclasses import dataclass
from typing import Annotated, Any

import click

from kvraft.config.flags import read_flags_or_refuse, setting_flags
from kvraft.config.values import ADDRESS
from kvraft.process.usage import refuse, refuse_missing_extra
from kvraft.proxy.web import WebSettings, begin
from kvraft.tls.files import TlsError


@dataclass(frozen=True, kw_only=True)
class ConsoleSettings(WebSettings):
    """All settings of `kvraft console`."""

    listen: Annotated[str, ADDRESS] = "127.0.0.1:8081"


@click.command()
@setting_flags(ConsoleSettings)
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
    settings = read_flags_or_refuse(ConsoleSettings, flags)
    begin(settings)
    try:
        app = application(settings)
    except (ValueError, TlsError) as error:
        refuse(str(error))
    serve(app, settings)
