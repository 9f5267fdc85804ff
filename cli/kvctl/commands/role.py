"""kvctl role"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.grants import GRANT
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, show, show_each
from kvctl.settings import Command, Settings

_COLUMNS: Columns[library.AuthRole] = {
    "ROLE": lambda each: each.name,
    "GRANTS": lambda each: " ".join(map(str, each.grants)),
}


@click.group(cls=CommandGroup)
def role() -> None:
    """Manage RBAC roles and their permissions.

    A grant is ACCESS:keys:PREFIX, ACCESS:users:PREFIX (all data of users and groups whose IDs start with
    PREFIX) or ACCESS:RESOURCE. ACCESS is read, write or admin; each level includes the previous ones.
    RESOURCE is cluster, auth (access control), all-data (backups), push-feed (push workers) or change-feed
    (the messages of all users). Anything not granted is denied.

    \b
    kvctl role set chat write:users: read:keys:config/
    kvctl role set push-worker write:push-feed
    kvctl role list
    """


@role.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List roles and their grants.

    \b
    kvctl role list
    """
    with connect(settings) as client:
        show_each(settings, client.auth.get().roles, _COLUMNS)


@role.command("set", cls=Command)
@click.argument("name")
@click.argument("grants", metavar="GRANT...", nargs=-1, required=True, type=GRANT)
def set_(settings: Settings, *, name: str, grants: tuple[library.Grant, ...]) -> None:
    """Create a role or replace all its grants.

    See 'kvctl role --help' for the grant syntax.

    \b
    kvctl role set chat write:users: read:keys:config/
    """
    with connect(settings) as client:
        header = client.auth.update_role(name, grants)
    show(settings, header, f"role {name}: {' '.join(map(str, grants))}")


@role.command(cls=Command)
@click.argument("name")
def rm(settings: Settings, *, name: str) -> None:
    """Delete a role and revoke the permissions it grants.

    \b
    kvctl role rm chat
    """
    with connect(settings) as client:
        show(settings, client.auth.delete_role(name), f"role {name} deleted")
