"""kvctl token"""

from __future__ import annotations

import hashlib
import io
import os
import stat
import sys
from dataclasses import dataclass
from pathlib import Path

import click

from kvctl import library
from kvctl.arguments.parameters import FILE_THAT_EXISTS
from kvctl.cluster.connection import checked, connect
from kvctl.failure import refuse
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, show, show_each
from kvctl.process.files import open_output
from kvctl.settings import Command, Settings
from kvraft.api import text_files
from kvraft.config.values import duration

_COLUMNS: Columns[library.Token] = {
    "TOKEN": lambda each: each.token_id,
    "PRINCIPAL": lambda each: each.principal,
    "EXPIRES": lambda each: each.expire_time,
    "NOTE": lambda each: each.note,
}
_DAYS = click.option(
    "--days",
    type=duration(1 / 86_400, 366, "d", float),
    default=90.0,
    show_default=True,
    help="Lifetime of the token.",
)


@dataclass(frozen=True, slots=True)
class Renewed:
    """The result of `kvctl token renew`."""

    principal: str
    token_id: str
    old_token_id: str


@click.group(cls=CommandGroup)
def token() -> None:
    """Create, renew, list and revoke principals' tokens.

    \b
    kvctl token add chat-service > chat-service.token
    kvctl --token-file chat-service.token auth whoami
    """


@token.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List tokens and their expiry times, without secrets.

    \b
    kvctl token list
    """
    with connect(settings) as client:
        show_each(settings, client.auth.get().tokens, _COLUMNS)


@token.command(cls=Command)
@click.argument("principal")
@_DAYS
@click.option("--note", default="", metavar="TEXT", help="Description of the token's purpose.")
def add(settings: Settings, *, principal: str, days: float, note: str) -> None:
    """Create a token and print its secret.

    The secret cannot be shown again. A principal can have 4 tokens, which allows rotation without downtime.
    If stdout is a world-readable file, its mode is set to 0600 first. To replace a token file, use
    'kvctl token renew': a shell redirection empties the file even if this command fails.

    \b
    kvctl token add chat-service > chat-service.token
    """
    _protect_stdout()
    with connect(settings) as client:
        added = client.auth.create_token(principal, days=days, note=note)
    show(settings, added, added.token)


@token.command(cls=Command)
@click.argument("file", type=FILE_THAT_EXISTS)
@_DAYS
def renew(settings: Settings, *, file: Path, days: float) -> None:
    """Replace the token in FILE with a new one.

    The new token has the same principal and note. FILE may hold an expired token, or the one that kvctl is
    using. It keeps its owner and mode, and is unchanged after a failure. The old token stays valid until you
    revoke it, so that you can deploy the file first.

    \b
    kvctl token renew chat-service.token
    """
    if not file.is_file():
        raise click.UsageError(f"{file} is not a regular file")
    with checked():
        old_id, status = (
            hashlib.sha256(text_files.read_settings(file).strip().encode()).hexdigest()[:16],
            file.stat(),
        )
    with connect(settings) as client, open_output(file, is_private=True, may_compress=False) as out:
        if hasattr(os, "fchown"):
            os.fchown(out.fileno(), status.st_uid, status.st_gid if status.st_mode & stat.S_IRWXG else -1)
            os.fchmod(out.fileno(), stat.S_IMODE(status.st_mode))
        if (
            old := next((each for each in client.auth.get().tokens if each.token_id == old_id), None)
        ) is None:
            refuse(
                f"{file} holds no token of this cluster; create one with 'kvctl token add'", "TOKEN_NOT_FOUND"
            )
        added = client.auth.create_token(old.principal, days=days, note=old.note)
        # Some clients send the contents of the file as they are.
        out.write(added.token.encode() + b"\n" * text_files.read_key(file).endswith(b"\n"))
    show(
        settings,
        Renewed(old.principal, added.token_id, old_id),
        f"{file} now holds token {added.token_id} of {old.principal}",
        f"when all its copies are replaced, run: kvctl token rm {old_id}",
    )


def _protect_stdout() -> None:
    """Makes the file that stdout is redirected to private, if every user has access to it. Raises
    UsageError if that fails."""
    try:
        descriptor = sys.stdout.fileno()
        mode = os.fstat(descriptor).st_mode
        if hasattr(os, "fchmod") and stat.S_ISREG(mode) and mode & stat.S_IRWXO:
            os.fchmod(descriptor, 0o600)
    except io.UnsupportedOperation:
        return  # stdout is not a file
    except OSError as error:
        raise click.UsageError(
            f"all users have access to the output file, and chmod failed: {error.strerror}; choose another"
        ) from None


@token.command(cls=Command)
@click.argument("token_id", metavar="TOKEN")
def rm(settings: Settings, *, token_id: str) -> None:
    """Revoke a token.

    Use the ID shown by 'kvctl token list'. Revocation takes effect within 1 second.

    \b
    kvctl token rm 1dc193b631636608
    """
    with connect(settings) as client:
        show(settings, client.auth.delete_token(token_id), f"token {token_id} revoked")
