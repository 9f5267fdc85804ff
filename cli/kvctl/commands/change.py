"""kvctl change"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.feed_leases import lease_options
from kvctl.arguments.parameters import POSITIVE, SIZE
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing import messages
from kvctl.printing.output import Columns, show, show_each, warn
from kvctl.settings import Command, Settings
from kvraft.api.limits import CHANGE_AGE_MS_MAX, CHANGE_EVENTS_MAX, CHANGE_LEASE_S_MAX
from kvraft.api.shards import SHARDS
from kvraft.config.values import seconds

_SUBSCRIPTIONS: Columns[library.SubscriptionStatus] = {
    "NAME": lambda each: to_cell(each.subscription.name),
    "KINDS": lambda each: ",".join(each.subscription.kinds),
    "PAYLOADS": lambda each: each.subscription.include_payloads,
    "EVENTS": lambda each: each.backlog_events,
    "BYTES": lambda each: each.backlog_bytes,
    "MAX-BYTES": lambda each: each.subscription.max_bytes,
    "LAG": lambda each: f"{each.lag_s:.0f}s",
    "MAX-AGE": lambda each: f"{each.subscription.max_age_s:.0f}s",
    "DROPPED": lambda each: each.dropped_events,
}


@click.group(cls=CommandGroup)
def change() -> None:
    """Manage subscriptions and read the change feed.

    A subscription records sends, edits, deletions, group changes and erasures for the application's back end.
    Workers lease batches of its events, process them and acknowledge them.

    \b
    kvctl change subscribe search --payloads
    kvctl change lease search
    """


@change.command(cls=Command)
@click.argument("name")
@click.option(
    "--kind",
    "kinds",
    type=click.Choice(["send", "edit", "deletion", "reaction", "group", "erasure"]),
    multiple=True,
    help="Kind of events to record; repeatable (default: all but reaction).",
)
@click.option(
    "--payloads/--no-payloads", default=None, help="Include the payloads of messages (default: no)."
)
@click.option(
    "--max-age",
    "max_age_s",
    type=seconds(1, CHANGE_AGE_MS_MAX // 1000),
    help="Age at which unacknowledged events are dropped (default: 7d).",
)
@click.option(
    "--max-bytes",
    type=SIZE,
    metavar="SIZE",
    help="Size of the backlog in each cell above which events are dropped (default: 1GiB).",
)
def subscribe(
    settings: Settings,
    *,
    name: str,
    kinds: tuple[str, ...],
    payloads: bool | None,
    max_age_s: float | None,
    max_bytes: int | None,
) -> None:
    """Create a subscription, or change the given options.

    An existing subscription keeps its backlog.

    \b
    kvctl change subscribe search --payloads
    kvctl change subscribe cleanup --kind erasure --kind group --max-age 1d
    """
    if max_bytes == 0:
        raise click.UsageError("--max-bytes must be greater than 0")
    with connect(settings) as client:
        result = client.changes.subscribe(
            name,
            kinds=[library.ChangeKind(each) for each in kinds] or library.KEEP,
            include_payloads=library.KEEP if payloads is None else payloads,
            max_age_s=max_age_s or library.KEEP,
            max_bytes=max_bytes or library.KEEP,
        )
    show(settings, result, "subscribed")


@change.command(cls=Command)
@click.argument("name")
def unsubscribe(settings: Settings, *, name: str) -> None:
    """Delete a subscription and its unacknowledged events.

    \b
    kvctl change unsubscribe search
    """
    with connect(settings) as client:
        result = client.changes.unsubscribe(name)
    show(settings, result, "deleted" if result.deleted else "no such subscription")


@change.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List the subscriptions and their backlogs.

    EVENTS and BYTES count what is unacknowledged, and LAG is the age of the oldest such event.

    \b
    kvctl change list
    """
    with connect(settings) as client:
        found = client.changes.subscriptions()
    show_each(settings, found.subscriptions, _SUBSCRIPTIONS)
    for cell_id in found.unavailable_cell_ids:
        warn(f"cell {cell_id} is unavailable; its backlog is not included")


@change.command(cls=Command)
@click.argument("name")
@lease_options("event", "events", count_max=CHANGE_EVENTS_MAX, lease_s_max=CHANGE_LEASE_S_MAX)
def lease(settings: Settings, *, name: str, max_events: int, lease_s: float, wait_s: float) -> None:
    """Lease and print the oldest events of a subscription.

    Workers receive no events of these partitions until the lease expires, or until 'kvctl change ack'. Exits
    with code 1 if the subscription does not exist.

    \b
    kvctl change lease search --max 10 --duration 5 -o json
    """
    with connect(settings) as client:
        leased = client.changes.lease(name, max_events=max_events, lease_s=lease_s, wait_s=wait_s)
    if settings.as_json:
        show_each(settings, leased.batches, {})
        return
    columns: Columns[tuple[library.ChangeBatch, library.ChangeEvent]] = {
        "PARTITION": lambda row: row[0].partition,
        "LEASE": lambda row: row[0].lease_revision,
        "KIND": lambda row: row[1].kind,
        "REVISION": lambda row: row[1].revision or None,
        "CHANGE": lambda row: _describe(row[1], hexadecimal=settings.hex),
    }
    show_each(settings, [(batch, event) for batch in leased.batches for event in batch.events], columns)


def _describe(event: library.ChangeEvent, *, hexadecimal: bool) -> str:
    if (message := event.message) is None:
        lost = f"lost events: {event.lost_events}" if event.lost_events else "the cluster was restored"
        return to_cell(event.erased_user_id) if event.erased_user_id else lost
    text = "<removed>" if event.content_removed else messages.content(message, hexadecimal=hexadecimal)
    where = f"in {message.group_id}" if message.group_id else f"to {message.user_id or '-'}"
    return f"{message.sender_id or '-'} {where}{' (blocked)' if event.blocked else ''}: {text}"


@change.command(cls=Command)
@click.argument("name")
@click.argument("partition", type=click.IntRange(0, SHARDS - 1))
@click.argument("lease_revision", metavar="LEASE", type=POSITIVE)
@click.option(
    "--retry-after",
    "retry_delay_s",
    type=seconds(at_most=CHANGE_LEASE_S_MAX),
    help="Return the batch to the feed after this delay, instead of removing it.",
)
def ack(
    settings: Settings, *, name: str, partition: int, lease_revision: int, retry_delay_s: float | None
) -> None:
    """Acknowledge a leased batch of events.

    PARTITION and LEASE are printed by 'kvctl change lease'. Nothing changes if the partition has been leased
    again.

    \b
    kvctl change ack search 517 42
    kvctl change ack search 517 42 --retry-after 0
    """
    with connect(settings) as client:
        done = client.changes.acknowledge(
            name, [library.ChangeResult(partition, lease_revision, retry_delay_s)]
        )
    show(settings, done, "acknowledged" if done.acknowledged else "no such lease")
