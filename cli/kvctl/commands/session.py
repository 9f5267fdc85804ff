"""kvctl session"""

from __future__ import annotations

from functools import partial

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.options import device_arguments, ignored_flag, lease_id_option
from kvctl.arguments.parameters import BYTES, POSITIVE
from kvctl.cluster.connection import connect
from kvctl.commands.device import warn_of_unknown_login
from kvctl.groups import CommandGroup
from kvctl.input_output import typed_value
from kvctl.printing.output import Columns, Table, show, show_each
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import fail_if_incomplete, reachable_pages
from kvraft.api import removed

_COLUMNS: Columns[library.Session] = {
    "USER": lambda each: to_cell(each.user_id),
    "DEVICE": lambda each: to_cell(each.device_id),
    "EPOCH": lambda each: each.epoch,
    "LEASE": lambda each: each.lease_id,
    "GATEWAY": lambda each: to_cell(each.gateway_address),
    "OPENED": lambda each: each.open_time,
}


@click.group(cls=CommandGroup)
def session() -> None:
    """Manage and watch device sessions.

    A session records where a device is connected. It is attached to a lease and expires with it, so a gateway
    keeps all its sessions open by renewing one lease. A device has at most one session; a new session
    replaces the old one.

    \b
    kvctl device add alice phone
    lease=$(kvctl lease grant 30)
    kvctl session open alice phone --lease $lease --gateway 10.0.0.7:443
    kvctl session list alice
    kvctl session revoke alice
    """


@session.command("open", cls=Command)
@device_arguments
@lease_id_option(required=True, help="Lease to attach the session to. The session expires with it.")
@click.option(
    "--gateway",
    "gateway_address",
    default="",
    metavar="ADDRESS",
    help="Address of the gateway that the device is connected to.",
)
@click.option(
    "--info",
    type=BYTES,
    default="",
    metavar="DATA",
    help="Opaque application data to store with the session.",
)
@click.option(
    "--fail-if-open", is_flag=True, help="Exit with code 1 instead of replacing an existing session."
)
def open_(
    settings: Settings,
    *,
    user_id: str,
    device_id: str,
    lease_id: int,
    gateway_address: str,
    info: str,
    fail_if_open: bool,
) -> None:
    """Open a device's session and print its epoch.

    Exits with code 1 if the device is not registered or the lease does not exist.

    \b
    kvctl session open alice phone --lease 1234 --gateway 10.0.0.7:443
    """
    with connect(settings) as client:
        opened = client.sessions.open(
            user_id,
            device_id,
            lease_id,
            gateway_address=gateway_address,
            mode=library.OpenMode.FAIL_IF_OPEN if fail_if_open else library.OpenMode.TAKE_OVER,
            info=typed_value(info, hexadecimal=settings.hex),
        )
    show(settings, opened, str(opened.session.epoch))


@session.command(cls=Command)
@device_arguments
@click.argument("epoch", type=POSITIVE)
def close(settings: Settings, *, user_id: str, device_id: str, epoch: int) -> None:
    """Close the session with the given epoch.

    Succeeds without effect if that session is already closed or has been replaced.

    \b
    kvctl session close alice phone 42
    """
    with connect(settings) as client:
        closed = client.sessions.close(user_id, device_id, epoch, audit=True)
    show(settings, closed, "closed" if closed.closed else "already closed or replaced")


@session.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="[DEVICE]", default="")
@ignored_flag(*removed.KVCTL["session revoke"])
def revoke(settings: Settings, *, user_id: str, device_id: str) -> None:
    """Log out one or all of a user's devices.

    Closes the sessions and prints the revocation time; tokens issued up to that time are rejected. Queues are
    kept. After the logout of one device, the others refresh their tokens. If a JWT issuer is configured, the
    user or device need not be registered.

    \b
    kvctl session revoke alice
    kvctl session revoke alice phone
    """
    with connect(settings) as client:
        revoked = client.sessions.revoke(user_id, device_id)
    until = revoked.revoke_time.isoformat()
    show(settings, revoked, f"closed {revoked.closed_sessions}; revoked tokens issued up to {until}")
    if revoked.login_unknown:
        warn_of_unknown_login(device_id)


@session.command(cls=Command)
@device_arguments
@consistency_option
def get(settings: Settings, *, user_id: str, device_id: str, consistency: library.Consistency) -> None:
    """Show a device's session.

    Exits with code 1 if the device has no session.

    \b
    kvctl session get alice phone
    """
    with connect(settings) as client:
        found = client.sessions.get(user_id, device_id, consistency=consistency)
    show(settings, found, Table(_COLUMNS, [found.session]))


@session.command("list", cls=Command)
@click.argument("user_id", metavar="[USER]", default="")
@lease_id_option(help="List the sessions of this lease instead of a user's.")
@consistency_option
def list_(
    settings: Settings, *, user_id: str, lease_id: int | None, consistency: library.Consistency
) -> None:
    """List the sessions of a user or a lease.

    \b
    kvctl session list alice
    kvctl session list --lease 1234
    """
    if bool(user_id) == (lease_id is not None):
        raise click.UsageError("specify either USER or --lease ID")
    with connect(settings) as client:
        read = partial(client.sessions.list, user_id=user_id, lease_id=lease_id or 0, consistency=consistency)
        pages, unavailable = reachable_pages(read)
    show_each(settings, [each for page in pages for each in page.sessions], _COLUMNS)
    fail_if_incomplete(unavailable)


@session.command(cls=Command)
@click.argument("user_ids", metavar="[USER]...", nargs=-1)
@lease_id_option(help="Watch the sessions of this lease instead of users'.")
@click.option(
    "--from-revision",
    type=POSITIVE,
    metavar="REVISION",
    help="Replay events starting at this revision (default: only new events).",
)
def watch(
    settings: Settings, *, user_ids: tuple[str, ...], lease_id: int | None, from_revision: int | None
) -> None:
    """Watch the session events of users or a lease.

    Prints one line per event until Ctrl-C: revision, type, user, device, epoch and gateway. The types are
    OPENED, REPLACED, CLOSED, REVOKED and EXPIRED. The watch fails over to another node without missing or
    repeating events.

    \b
    kvctl session watch alice bob
    """
    if bool(user_ids) == (lease_id is not None):
        raise click.UsageError("specify either USER... or --lease ID")
    with connect(settings) as client:
        events = client.sessions.watch(
            user_ids=user_ids, lease_id=lease_id or 0, from_revision=from_revision or 0
        )
        for event in events:
            answer = {
                "revision": event.revision,
                "kind": event.kind,
                "session": event.session,
                "replaced_epoch": event.replaced_epoch,
            }
            show(settings, answer, _line(event))


def _line(event: library.SessionEvent) -> str:
    session = event.session
    texts = (session.user_id, session.device_id, str(session.epoch), session.gateway_address)
    return "\t".join([str(event.revision), event.kind, *map(to_cell, texts)])
