"""kvctl principal"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.parameters import operations_option
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, show, show_each
from kvctl.settings import Command, Settings

_COLUMNS: Columns[library.Principal] = {
    "PRINCIPAL": lambda each: each.name,
    "ROLES": lambda each: " ".join(each.roles),
    "OPERATIONS/S": lambda each: each.operations_per_second or "any",
}


@click.group(cls=CommandGroup)
def principal() -> None:
    """Manage principals: service and operator identities.

    A principal authenticates with a token ('kvctl token add') or with a client certificate whose common name
    is the principal's name. End users are not principals; see 'kvctl device'.

    \b
    kvctl principal set chat-service service
    kvctl principal list
    """


@principal.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List principals and their roles.

    \b
    kvctl principal list
    """
    with connect(settings) as client:
        show_each(settings, client.auth.get().principals, _COLUMNS)


@principal.command("set", cls=Command)
@click.argument("name")
@click.argument("roles", metavar="[ROLE]...", nargs=-1)
@click.option("--no-roles", is_flag=True, help="Remove all of the principal's roles.")
@operations_option("0")
def set_(
    settings: Settings,
    *,
    name: str,
    roles: tuple[str, ...],
    no_roles: bool,
    operations_per_second: int | None,
) -> None:
    """Create a principal, or change its roles or its rate limit.

    The given roles replace all earlier ones.

    \b
    kvctl principal set chat-service service
    """
    if roles and no_roles:
        raise click.UsageError("specify either ROLE... or --no-roles")
    with connect(settings) as client:
        given = roles if roles or no_roles else library.KEEP
        if given is library.KEEP:
            roles = next((each.roles for each in client.auth.get().principals if each.name == name), ())
            if roles and operations_per_second is None:
                raise click.UsageError(f"{name} has roles; specify ROLE..., --no-roles or a rate limit")
        rate = library.KEEP if operations_per_second is None else operations_per_second
        header = client.auth.update_principal(name, given, operations_per_second=rate)
    show(settings, header, f"{name}: {' '.join(roles) or 'no roles'}")


@principal.command(cls=Command)
@click.argument("name")
def rm(settings: Settings, *, name: str) -> None:
    """Delete a principal and its tokens.

    \b
    kvctl principal rm chat-service
    """
    with connect(settings) as client:
        show(settings, client.auth.delete_principal(name), f"{name} deleted")
