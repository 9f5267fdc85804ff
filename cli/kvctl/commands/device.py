"""kvctl device"""

from __future__ import annotations

from datetime import datetime
from hashlib import sha256

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.conversations import conversation_arguments
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.options import device_arguments
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, Table, show, warn
from kvctl.settings import Command, Settings


@click.group(cls=CommandGroup)
def device() -> None:
    """Register, list and remove users' devices.

    Registering a user's first device creates the user. Each device has its own message queue and, while
    connected, a session.

    \b
    kvctl device add alice phone --label "Alice's phone"
    kvctl device add alice tablet
    kvctl device list alice
    kvctl device prekeys alice
    kvctl device rm alice tablet
    """


@device.command(cls=Command)
@device_arguments
@click.option("--label", default="", metavar="TEXT", help="Display name of the device.")
def add(settings: Settings, *, user_id: str, device_id: str, label: str) -> None:
    """Register a device or change its label.

    Prints whether the device is new. A user can have 6 devices; adding more fails with exit code 5.

    \b
    kvctl device add alice phone --label "Alice's phone"
    """
    with connect(settings) as client:
        added = client.sessions.register_device(user_id, device_id, label=label)
    show(settings, added, "registered" if added.created else "already registered")


@device.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def list_(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """List a user's devices in registration order.

    LOGGED OUT is the latest revocation time of the device or its user; tokens issued up to that time are
    rejected. Exits with code 1 if the user does not exist.

    \b
    kvctl device list alice
    """
    with connect(settings) as client:
        listed = client.sessions.list_devices(user_id, consistency=consistency)

    def revoke_time(device: library.Device) -> datetime | None:
        return max(filter(None, (device.revoke_time, listed.revoke_time)), default=None)

    columns: Columns[library.Device] = {
        "DEVICE": lambda each: to_cell(each.device_id),
        "LABEL": lambda each: to_cell(each.label),
        "REGISTERED": lambda each: each.create_time,
        "LOGGED OUT": revoke_time,
    }
    show(settings, listed, Table(columns, listed.devices))


@device.command(cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def prekeys(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """Show the remaining prekeys of a user's devices.

    Prekeys are public keys for end-to-end encryption. Each ONE-TIME key is handed out once. The LAST RESORT
    key is used when no one-time keys remain.

    \b
    kvctl device prekeys alice
    """
    with connect(settings) as client:
        counted = client.prekeys.count(user_id, consistency=consistency)
    columns: Columns[tuple[library.DevicePrekeys, library.PrekeyCount]] = {
        "DEVICE": lambda each: to_cell(each[0].device_id),
        "ALGORITHM": lambda each: to_cell(each[1].algorithm),
        "ONE-TIME": lambda each: each[1].one_time,
        "LAST RESORT": lambda each: "yes" if each[1].has_last_resort else "no",
    }
    rows = [(device, count) for device in counted.devices for count in device.counts]
    show(settings, counted, Table(columns, rows))


@device.command(cls=Command)
@conversation_arguments
def directory(settings: Settings, *, conversation: dict[str, str]) -> None:
    """Show the identity keys in a conversation.

    Lists the devices to which USER encrypts messages for a user or group, without consuming prekeys.
    FINGERPRINT is the start of the key's SHA-256; -o json has the keys and the directory's version.

    \b
    kvctl device directory alice bob
    """
    with connect(settings) as client:
        found = client.prekeys.directory(**conversation)
    columns: Columns[library.DirectoryEntry] = {
        "USER": lambda each: to_cell(each.user_id),
        "DEVICE": lambda each: to_cell(each.device_id),
        "FINGERPRINT": lambda each: sha256(each.identity_key).hexdigest()[:16],
    }
    show(settings, found, Table(columns, found.devices))


@device.command(cls=Command)
@device_arguments
def rm(settings: Settings, *, user_id: str, device_id: str) -> None:
    """Remove a device, its session and its queued messages.

    Exits with code 1 if the device does not exist or is the user's last device.

    \b
    kvctl device rm alice phone
    """
    with connect(settings) as client:
        removed = client.sessions.remove_device(user_id, device_id)
    show(settings, removed, f"purged {removed.purged_messages}")
    if removed.login_unknown:
        warn_of_unknown_login(device_id)


def warn_of_unknown_login(device_id: str) -> None:
    """Says that a logout or removal could not revoke the device's login."""
    warn(
        f"no login time is known for the device {device_id!r}, so its refreshed tokens are accepted. Unless "
        "you have ended its login at the identity provider, do so and then run `kvctl session revoke`."
    )
