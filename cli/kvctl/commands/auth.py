"""kvctl auth"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.grants import GRANT
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.output import show
from kvctl.settings import Command, Settings

_DISABLED = "auth is disabled: every client that a node admits has full access"


@click.group(cls=CommandGroup)
def auth() -> None:
    """Enable or disable RBAC; show your permissions.

    \b
    kvctl principal set root admin
    kvctl token add root > root.token
    kvctl auth enable
    """


@auth.command(cls=Command)
def whoami(settings: Settings) -> None:
    """Show your principal, roles and permissions.

    \b
    kvctl auth whoami
    """
    with connect(settings) as client:
        found = client.auth.who_am_i()
    name = found.principal or "anonymous"
    text = f"{name} ({', '.join(found.roles) or 'no roles'})" if found.principal else name
    if not found.enabled:
        text += f"; {_DISABLED}"
    show(settings, found, text, *map(str, found.grants))


@auth.command("can-i", cls=Command)
@click.argument("grant", type=GRANT)
def can_i(settings: Settings, *, grant: library.Grant) -> None:
    """Check whether you have a permission.

    See 'kvctl role --help' for the grant syntax. Exits with code 1 if you lack the permission.

    \b
    kvctl auth can-i write:keys:config/
    """
    with connect(settings) as client:
        may = client.auth.can(grant)
    show(settings, {"can": may}, "yes" if may else "no")
    if not may:
        raise click.exceptions.Exit(1)


@auth.command(cls=Command)
def enable(settings: Settings) -> None:
    """Enable authentication and RBAC.

    To prevent a lockout, this fails unless a valid token with permission to administer auth exists. The
    change applies to open streams within 1 second.

    \b
    kvctl auth enable
    """
    with connect(settings) as client:
        show(settings, client.auth.enable(), "auth is enabled")


@auth.command(cls=Command)
def disable(settings: Settings) -> None:
    """Disable authentication and RBAC.

    Every client that `require_auth` admits gets full access. Roles, principals and tokens are preserved.

    \b
    kvctl auth disable
    """
    with connect(settings) as client:
        show(settings, client.auth.disable(), _DISABLED)
