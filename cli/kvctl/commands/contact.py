"""kvctl contact"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.parameters import BYTES, REVISION
from kvctl.arguments.units import TIME
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.input_output import INPUT, typed_value
from kvctl.printing.output import Columns, Table, show, show_each
from kvctl.settings import Command, Settings

_COLUMNS: Columns[library.Contact] = {
    "CONTACT": lambda each: to_cell(each.contact_id),
    "NAME": lambda each: to_cell(each.display_name),
    "FAVORITE": lambda each: each.favorite,
    "MUTED UNTIL": lambda each: each.mute_until and each.mute_until.isoformat(),
    "DATA": lambda each: each.data,
    "CHANGED": lambda each: each.mod_revision,
}


def _unless_deleted(
    value_of: Callable[[library.Contact], object],
) -> Callable[[library.Contact | str], object]:
    return lambda each: None if isinstance(each, str) else value_of(each)


_CHANGES: Columns[library.Contact | str] = {
    "": lambda each: "deleted" if isinstance(each, str) else "changed",
    **{name: _unless_deleted(value_of) for name, value_of in _COLUMNS.items()},
    "CONTACT": lambda each: to_cell(each if isinstance(each, str) else each.contact_id),
}
"""The columns of `sync`. A deleted contact is given as its ID."""
_BLOCKED: Columns[library.BlockedUser] = {
    "USER": lambda each: to_cell(each.user_id),
    "SCOPE": lambda each: each.scope,
    "SINCE": lambda each: each.block_time.isoformat(),
}
_WIDENED: Columns[library.BlockedUser] = {**_BLOCKED, "WIDENED": lambda each: each.widen_time}


@click.group(cls=CommandGroup)
def contact() -> None:
    """Manage a user's contacts and block list.

    A user's devices synchronize their local copies of the contacts. The block list controls which messages
    are queued for the user.

    \b
    kvctl device add alice phone
    kvctl contact set alice bob --name Bob --favorite
    kvctl contact list alice
    kvctl contact block alice eve
    """


@contact.command("set", cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("contact_id", metavar="CONTACT")
@click.option("--name", metavar="TEXT", help="Display name of the contact.")
@click.option("--favorite/--no-favorite", default=None, help="Mark or unmark the contact as a favorite.")
@click.option(
    "--mute-until",
    type=TIME,
    metavar="TIME",
    help="Mute the contact until this time, such as 2030-01-31T12:00:00Z.",
)
@click.option("--unmute", is_flag=True, help="Unmute the contact.")
@click.option("--data", type=BYTES, metavar="DATA", help="Opaque application data to store with the contact.")
@click.option(
    "--etag",
    default="",
    metavar="ETAG",
    help="Update only if the contact has this etag (0: the contact must not exist).",
)
def set_(
    settings: Settings,
    *,
    user_id: str,
    contact_id: str,
    name: str | None,
    favorite: bool | None,
    mute_until: datetime | None,
    unmute: bool,
    data: str | None,
    etag: str,
) -> None:
    """Create or update a contact.

    Omitted fields are unchanged. Exits with code 1 if the etag does not match or the user has no device.

    \b
    kvctl contact set alice bob --name Bob --favorite
    """
    if unmute and mute_until is not None:
        raise click.UsageError("--mute-until and --unmute are mutually exclusive")
    if not unmute and all(given is None for given in (name, favorite, mute_until, data)):
        raise click.UsageError("nothing to update; specify --name, --favorite, --mute-until or --data")
    update = library.ContactUpdate(
        contact_id=contact_id,
        display_name=library.KEEP if name is None else name,
        favorite=library.KEEP if favorite is None else favorite,
        mute_until=mute_until if unmute or mute_until is not None else library.KEEP,
        data=library.KEEP if data is None else typed_value(data, hexadecimal=settings.hex),
        etag=etag,
    )
    with connect(settings) as client:
        updated = client.contacts.update(user_id, update)
    show(settings, updated, f"etag {updated.contact.etag}")


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("file", type=INPUT)
@click.option("--remove-missing", is_flag=True, help="Delete the contacts that FILE does not name.")
def upload(settings: Settings, *, user_id: str, file: Path, remove_missing: bool) -> None:
    """Make a user's contacts match an address book.

    FILE (- for stdin) has up to 10,000 JSON lines, as `contact list -o json` prints them: contact_id, and any
    of display_name, favorite, mute_until and data or data_b64. Omitted and null fields are unchanged. A bad
    line stops the command before it changes anything.

    \b
    echo '{"contact_id": "bob", "display_name": "Bob"}' | kvctl contact upload alice - --remove-missing
    """
    from kvctl.import_export import contact_lines

    updates = contact_lines.read(file)
    if not updates:  # as after a failed command in a pipe, which must not delete every contact
        raise click.UsageError("the file has no contacts")
    with connect(settings) as client:
        uploaded = client.contacts.upload(user_id, updates, remove_missing=remove_missing)
    show(settings, uploaded, f"{uploaded.changed:,} changed, {uploaded.removed:,} removed")


@contact.command("find-users", cls=Command)
@click.argument("user_ids", metavar="ID...", nargs=-1, required=True)
def find_users(settings: Settings, *, user_ids: tuple[str, ...]) -> None:
    """Print which of up to 1,000 IDs belong to users.

    \b
    kvctl contact find-users alice bob
    """
    with connect(settings) as client:
        found = client.contacts.find_users(user_ids)
    show(settings, found, *map(to_cell, found.user_ids))


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("contact_id", metavar="CONTACT")
@consistency_option
def get(settings: Settings, *, user_id: str, contact_id: str, consistency: library.Consistency) -> None:
    """Show a contact.

    Exits with code 1 if the contact does not exist.

    \b
    kvctl contact get alice bob
    """
    with connect(settings) as client:
        found = client.contacts.get(user_id, contact_id, consistency=consistency)
    show(settings, found, Table(_COLUMNS, [found.contact]))


@contact.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def list_(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """List a user's contacts, ordered by ID.

    \b
    kvctl contact list alice
    """
    with connect(settings) as client:
        every = list(client.contacts.all(user_id, consistency=consistency))
    show_each(settings, every, _COLUMNS)


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("contact_id", metavar="CONTACT")
@click.option("--etag", default="", metavar="ETAG", help="Delete only if the contact has this etag.")
def rm(settings: Settings, *, user_id: str, contact_id: str, etag: str) -> None:
    """Delete a contact, if it exists.

    \b
    kvctl contact rm alice bob
    """
    with connect(settings) as client:
        removed = client.contacts.delete(user_id, contact_id, etag=etag)
    show(settings, removed, "deleted" if removed.deleted else "not found")


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.option(
    "--since",
    type=REVISION,
    default=0,
    metavar="REVISION",
    help="Revision printed by the previous sync (default: full sync).",
)
@consistency_option
def sync(settings: Settings, *, user_id: str, since: int, consistency: library.Consistency) -> None:
    """Show contact changes since a revision.

    Also prints the revision to pass as --since next time. Exits with code 1 (RESYNC_REQUIRED) if the revision
    is too old; run it again without --since.

    \b
    kvctl contact sync alice -o json | jq .revision
    kvctl contact sync alice --since 17
    """
    with connect(settings) as client:
        changes = client.contacts.sync(user_id, since, consistency=consistency)
    rows: list[library.Contact | str] = [*changes.changed, *changes.deleted]
    show(settings, changes, Table(_CHANGES, rows), f"revision {changes.revision}")


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("blocked_id", metavar="OTHER")
@click.option("--groups", is_flag=True, help="Also block the sender's messages in shared groups.")
def block(settings: Settings, *, user_id: str, blocked_id: str, groups: bool) -> None:
    """Block messages from another user.

    The blocked user is not informed.

    \b
    kvctl contact block alice eve
    """
    scope = library.BlockScope.DIRECT_AND_GROUPS if groups else library.BlockScope.DIRECT
    with connect(settings) as client:
        blocked = client.contacts.block(user_id, blocked_id, scope=scope)
    show(settings, blocked, "blocked")


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("blocked_id", metavar="OTHER")
def unblock(settings: Settings, *, user_id: str, blocked_id: str) -> None:
    """Unblock a user, if blocked.

    \b
    kvctl contact unblock alice eve
    """
    with connect(settings) as client:
        ended = client.contacts.unblock(user_id, blocked_id)
    show(settings, ended, "unblocked" if ended.unblocked else "not blocked")


@contact.command(cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def blocked(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """List the users that a user has blocked, ordered by ID.

    \b
    kvctl contact blocked alice
    """
    with connect(settings) as client:
        every = list(client.contacts.all_blocked(user_id, consistency=consistency))
    show_each(settings, every, _WIDENED if any(each.widen_time for each in every) else _BLOCKED)
