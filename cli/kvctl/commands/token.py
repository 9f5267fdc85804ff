"""kvctl token"""

from __future__ import annotations

import io
import os
import stat
import sys
from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.groups import CommandGroup
from kvctl.output import Columns, print_note, show, show_each
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Token

_COLUMNS: Columns[Token] = {
    "TOKEN": lambda each: each.token_id,
    "PRINCIPAL": lambda each: each.principal,
    "EXPIRES": lambda each: each.expire_time,
    "NOTE": lambda each: each.note,
}


@click.group(cls=CommandGroup)
def token() -> None:
    """Create, list and revoke principals' tokens.

    \b
    kvctl token add chat-service > chat-service.token
    kvctl --token-file chat-service.token auth whoami
    """


@token.command("list", cls=Command)
@pass_settings
def list_(settings: Settings) -> None:
    """List tokens and their expiry times, without secrets.

    \b
    kvctl token list
    """
    with connect(settings) as client:
        show_each(settings, client.auth.get().tokens, _COLUMNS)


@token.command(cls=Command)
@click.argument("principal")
@click.option(
    "--days",
    type=click.FloatRange(0, 366, min_open=True),
    default=90.0,
    show_default=True,
    help="Lifetime of the token in days.",
)
@click.option("--note", default="", metavar="TEXT", help="Description of the token's purpose.")
@pass_settings
def add(settings: Settings, *, principal: str, days: float, note: str) -> None:
    """Create a token and print its secret.

    The secret cannot be shown again. A principal can have 4 tokens, which allows rotation without downtime.
    If stdout is a world-readable file, its mode is set to 0600 first.

    \b
    kvctl token add chat-service > chat-service.token
    """
    with connect(settings) as client:
        added = client.auth.create_token(principal, days=days, note=note)
    _protect_stdout()
    show(settings, added, added.token)


def _protect_stdout() -> None:
    """Makes the file that stdout is redirected to private, if every user has access to it."""
    try:
        descriptor = sys.stdout.fileno()
        mode = os.fstat(descriptor).st_mode
        if hasattr(os, "fchmod") and stat.S_ISREG(mode) and mode & stat.S_IRWXO:
            os.fchmod(descriptor, 0o600)
    except io.UnsupportedOperation:
        return  # stdout is not a file
    except OSError as error:
        print_note(f"warning: the token file is readable by all users: chmod failed: {error.strerror}")


@token.command(cls=Command)
@click.argument("token_id", metavar="TOKEN")
@pass_settings
def rm(settings: Settings, *, token_id: str) -> None:
    """Revoke a token.

    Use the ID shown by 'kvctl token list'. Revocation takes effect within 1 second.

    \b
    kvctl token rm 1dc193b631636608
    """
    with connect(settings) as client:
        show(settings, client.auth.delete_token(token_id), f"token {token_id} ended")
