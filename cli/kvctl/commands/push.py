"""kvctl push"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.feed_leases import lease_options
from kvctl.arguments.options import device_arguments
from kvctl.arguments.parameters import POSITIVE
from kvctl.arguments.units import time_text
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, print_note, show, show_each
from kvctl.settings import Command, Settings
from kvraft.api.limits import PUSH_ENTRIES_MAX, PUSH_LEASE_S_MAX
from kvraft.config.values import seconds

_TOKENS: Columns[library.PushToken] = {
    "DEVICE": lambda each: to_cell(each.device_id),
    "PENDING": lambda each: each.pending,
    "PROVIDER": lambda each: to_cell(each.provider),
    "TOKEN": lambda each: to_cell(each.token),
    "VOIP TOKEN": lambda each: to_cell(each.voip_token),
    "STATE": lambda each: each.state,
    "ATTEMPTS": lambda each: each.attempts,
    "LAST ATTEMPT": lambda each: each.last_attempt_time,
    "OUTCOME": lambda each: each.last_outcome,
    "ALERTED": lambda each: each.last_alerted,
}
_ENTRIES: Columns[library.PushEntry] = {
    "USER": lambda each: to_cell(each.user_id),
    "DEVICE": lambda each: to_cell(each.device_id),
    "LEASE": lambda each: each.lease_revision,
    "ATTEMPT": lambda each: each.attempt,
    "WAITING": lambda each: each.waiting_messages,
    "SENDER": lambda each: each.alert and to_cell(each.alert.sender_id),
    "PROVIDER": lambda each: to_cell(each.provider),
    "TOKEN": lambda each: to_cell(each.token),
    "VOIP TOKEN": lambda each: to_cell(each.voip_token),
    "UNREAD": lambda each: each.unread_count,
    "MESSAGE": lambda each: each.alert and to_cell(each.alert.message_id),
}
_KIND = click.Choice(["alert", "voip"])


@click.group(cls=CommandGroup)
def push() -> None:
    """Manage push tokens and read the push feed.

    An offline device that has a push token and new messages has one entry in the feed. Workers lease entries,
    notify the devices through a provider such as APNs or FCM, and acknowledge the entries.

    \b
    kvctl device add bob phone
    kvctl push set bob phone 740f4707bebcf74f --provider apns
    kvctl push lease
    """


@push.command("set", cls=Command)
@device_arguments
@click.argument("token")
@click.option(
    "--provider", default="", metavar="NAME", help="Name of the push provider, such as apns or fcm."
)
@click.option(
    "--kind", type=_KIND, default="alert", show_default=True, help="Purpose of the token: alerts or calls."
)
def set_(settings: Settings, *, user_id: str, device_id: str, token: str, provider: str, kind: str) -> None:
    """Set or replace a device's push token.

    A device has one token of each kind. Any other device that has this token loses it. Exits with code 1 if
    the device does not exist.

    \b
    kvctl push set bob phone 740f4707bebcf74f --provider apns
    """
    with connect(settings) as client:
        result = client.push.set_token(
            user_id, device_id, token, provider=provider, kind=library.PushTokenKind(kind)
        )
    show(settings, result, "token set")


@push.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="[DEVICE]", default="")
@consistency_option
def list_(settings: Settings, *, user_id: str, device_id: str, consistency: library.Consistency) -> None:
    """List the push tokens of a user's devices.

    PENDING marks a device that has an entry in the feed. STATE is online (not notified), idle (nothing new),
    waiting (for a worker), leased or delayed (until a retry). ALERTED is empty if the last notification was
    silent, because its messages were read or muted. Tokens that were rejected or taken over are reported on
    stderr.

    \b
    kvctl push list bob
    """
    with connect(settings) as client:
        found = client.push.tokens(user_id, device_id, consistency=consistency)
    show_each(settings, found.tokens, _TOKENS)
    for lost in found.lost_tokens:
        cause = "taken over by another device" if lost.taken_over else "rejected by the provider"
        print_note(f"the {lost.kind} token of {lost.device_id} was {cause} at {time_text(lost.lose_time)}")


@push.command(cls=Command)
@device_arguments
@click.option("--kind", type=_KIND, help="Delete only this token (default: both).")
def rm(settings: Settings, *, user_id: str, device_id: str, kind: str | None) -> None:
    """Delete a device's push tokens and feed entry.

    \b
    kvctl push rm bob phone
    """
    with connect(settings) as client:
        result = client.push.delete_token(
            user_id, device_id, kind=library.PushTokenKind(kind) if kind else None
        )
    show(settings, result, "deleted" if result.deleted else "the device has no token")


@push.command(cls=Command)
@lease_options("entry", "entries", count_max=PUSH_ENTRIES_MAX, lease_s_max=PUSH_LEASE_S_MAX)
def lease(settings: Settings, *, max_entries: int, lease_s: float, wait_s: float) -> None:
    """Lease and print the oldest entries of the feed.

    Workers do not receive these entries until the lease expires. Report their outcomes with 'kvctl push ack'.

    \b
    kvctl push lease --max 10 --duration 60 -o json
    """
    with connect(settings) as client:
        leased = client.push.lease(max_entries=max_entries, lease_s=lease_s, wait_s=wait_s)
    show_each(settings, leased.entries, _ENTRIES)


@push.command(cls=Command)
@device_arguments
@click.argument("lease_revision", metavar="LEASE", type=POSITIVE)
@click.option(
    "--outcome",
    type=click.Choice(["sent", "retry", "token-invalid", "dropped"]),
    default="sent",
    show_default=True,
    help="Outcome of the notification: retry returns the entry to the feed; token-invalid deletes the token.",
)
@click.option(
    "--delay",
    "delay_s",
    type=seconds(at_most=PUSH_LEASE_S_MAX),
    default=0.0,
    help="With --outcome retry: time until the entry returns (default: 0).",
)
@click.option(
    "--kind", type=_KIND, help="With --outcome token-invalid: the token that was rejected (default: alert)."
)
def ack(
    settings: Settings,
    *,
    user_id: str,
    device_id: str,
    lease_revision: int,
    outcome: str,
    delay_s: float,
    kind: str | None,
) -> None:
    """Report the outcome of a leased entry.

    LEASE is the number printed by 'kvctl push lease'. Nothing changes if that lease has expired.

    \b
    kvctl push ack bob phone 42
    kvctl push ack bob phone 42 --outcome retry --delay 60
    """
    if delay_s and outcome != library.PushOutcome.RETRY:
        raise click.UsageError("--delay needs --outcome retry")
    if kind and outcome != library.PushOutcome.TOKEN_INVALID:
        raise click.UsageError("--kind needs --outcome token-invalid")
    token_kind = library.PushTokenKind(kind or "alert")
    result = library.PushResult(
        user_id, device_id, lease_revision, library.PushOutcome(outcome), delay_s, token_kind
    )
    with connect(settings) as client:
        done = client.push.acknowledge([result])
    show(settings, done, "acknowledged" if done.acknowledged else "no such lease; it may have expired")
