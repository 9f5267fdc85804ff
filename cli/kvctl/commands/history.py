"""kvctl history"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.conversations import conversation_arguments, device_option, settings_text
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.options import through_option
from kvctl.arguments.parameters import POSITIVE, REVISION
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.messages import content, with_sender
from kvctl.printing.output import Columns, Table, print_note, show, show_each
from kvctl.settings import Command, Settings

_PAGE_SIZE_MAX = 1_000
_PREVIEW_CHARACTERS = 60
_MARKERS: Columns[library.ReadMarker] = {
    "PARTICIPANT": lambda each: to_cell(each.user_id),
    "READ THROUGH": lambda each: each.read_revision,
}
_CHANGES: Columns[library.ConversationChange] = {
    "PEER": lambda each: to_cell(each.peer_id),
    "GROUP": lambda each: to_cell(each.group_id),
    "UNREAD": lambda each: each.conversation.unread_count if each.conversation else 0,
    "NEW": lambda each: len(each.entries),
    "UPDATED": lambda each: len(each.updated_entries),
    "RESET": lambda each: "yes" if each.reset_timeline else "no",
}


@click.group(cls=CommandGroup)
def history() -> None:
    """Read and clear conversations, and move read markers.

    The history holds the messages sent with --keep-history, independently of the device queues. A message's
    position in its conversation is its revision.

    \b
    kvctl device add alice phone
    kvctl device add bob phone
    kvctl msg send alice bob "hello" --keep-history
    kvctl history list bob
    kvctl history show bob alice
    """


@history.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def list_(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """List a user's conversations, newest first.

    \b
    kvctl history list bob
    """
    with connect(settings) as client:
        found = list(client.history.all_conversations(user_id, consistency=consistency))
    columns: Columns[library.Conversation] = {
        "PEER": lambda each: to_cell(each.peer_id),
        "GROUP": lambda each: to_cell(each.group_id),
        "UNREAD": lambda each: each.unread_count,
        "ACTIVE": lambda each: each.last_entry and each.last_entry.time,
        "LAST MESSAGE": lambda each: (
            "(unavailable)" if each.unavailable else each.last_entry and _preview(settings, each.last_entry)
        ),
    }
    show_each(settings, found, columns)


@history.command("show", cls=Command)
@conversation_arguments
@click.option("--before", type=POSITIVE, metavar="REVISION", help="Print the messages before this revision.")
@click.option(
    "--after",
    type=REVISION,
    metavar="REVISION",
    help="Print the messages after this revision (0: from the oldest).",
)
@click.option(
    "--limit",
    type=click.IntRange(1, 1_000_000),
    default=50,
    show_default=True,
    metavar="N",
    help="Maximum number of messages to print.",
)
@consistency_option
def show_(
    settings: Settings,
    *,
    conversation: dict[str, Any],
    before: int | None,
    after: int | None,
    limit: int,
    consistency: library.Consistency,
) -> None:
    """Print the messages of a conversation.

    Prints the most recent messages, or those next to --before or --after, oldest first and each with its
    revision and reactions. In a group, USER sees only the messages sent while they were a member.

    \b
    kvctl history show bob alice
    kvctl history show bob family --group --after 0 --limit 1000 -o json
    """
    if before is not None and after is not None:
        raise click.UsageError("specify --before or --after, not both")
    with connect(settings) as client:
        read = partial(
            client.history.messages, **conversation, before=before, after=after, consistency=consistency
        )
        found = list(_entries(read, limit + 1))
    entries = sorted(found[:limit], key=lambda entry: entry.revision)
    show_each(settings, entries, partial(_line, settings))
    if len(found) > limit and not settings.as_json:
        option = "--before" if after is None else "--after"
        print_note(f"there are more messages; continue with {option} {found[limit - 1].revision}")


@history.command(cls=Command)
@conversation_arguments
@consistency_option
def status(settings: Settings, *, conversation: dict[str, Any], consistency: library.Consistency) -> None:
    """Show a conversation's unread count and markers.

    The table lists how far the other participants have read. Exits with code 1 if USER has no history in the
    conversation.

    \b
    kvctl history status bob alice
    """
    with connect(settings) as client:
        found = client.history.conversation(**conversation, consistency=consistency)
    last = found.conversation.last_entry
    show(
        settings,
        found,
        f"unread        {found.conversation.unread_count}",
        f"read through  {found.conversation.read_revision}",
        f"last message  {last.revision if last else 0}",
        *([f"delivered     {revision}"] if (revision := found.conversation.delivered_revision) else []),
        *([f"settings      {text}"] if (text := settings_text(found.conversation.settings)) else []),
        *([Table(_MARKERS, found.read_markers)] if found.read_markers else []),
    )


@history.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.option("--cursor", default="", metavar="CURSOR", help="The cursor that the previous call printed.")
def sync(settings: Settings, *, user_id: str, cursor: str) -> None:
    """List the conversations changed since a cursor.

    Shows what a device of USER receives when it synchronizes, followed by the next cursor. Without --cursor,
    prints only a cursor to start from.

    \b
    kvctl history sync bob
    """
    with connect(settings) as client:
        result = client.history.synchronize(user_id, cursor, reactions=True)
        changes = result.changes
        while result.has_more:
            result = client.history.synchronize(user_id, result.cursor, reactions=True)
            changes = () if result.reload else changes + result.changes
    show(
        settings,
        replace(result, changes=changes),
        *([Table(_CHANGES, changes)] if changes else []),
        f"cursor  {result.cursor}",
    )
    if cursor and result.reload and not settings.as_json:
        print_note("the cursor is no longer valid; a device would reload its conversations")
    if result.incomplete and not settings.as_json:
        print_note("a cell is unavailable; the new cursor returns the changes of its groups later")


@history.command("mark-read", cls=Command)
@conversation_arguments
@through_option(help="Mark the messages up to and including this revision (default: all).")
@device_option
@click.option("--no-receipt", is_flag=True, help="Send no read receipt to other users.")
def mark_read(
    settings: Settings,
    *,
    conversation: dict[str, Any],
    through_revision: int | None,
    device_id: str,
    no_receipt: bool,
) -> None:
    """Advance a user's read marker.

    The user's devices and the senders of the newly read messages receive an event. The marker never moves
    back. Exits with code 1 if USER has no history in the conversation.

    \b
    kvctl history mark-read bob alice
    """
    with connect(settings) as client:
        if through_revision is None:
            found = client.history.conversation(**conversation)
            last = found.conversation.last_entry
            through_revision = last.revision if last else found.header.revision
        marked = client.history.mark_read(
            **conversation,
            through_revision=through_revision,
            device_id=device_id,
            suppress_receipt=no_receipt,
        )
    show(settings, marked, f"read through {marked.read_revision}; {marked.unread_count} unread")


@history.command(cls=Command)
@conversation_arguments
@through_option(help="Remove the messages up to and including this revision (default: all).")
@device_option
def clear(
    settings: Settings, *, conversation: dict[str, Any], through_revision: int | None, device_id: str
) -> None:
    """Clear a conversation for one user.

    Removes its messages from the history and the queues of USER, whose devices receive an event. The other
    participants keep their copies.

    \b
    kvctl history clear bob alice
    """
    with connect(settings) as client:
        result = client.history.clear(
            **conversation, through_revision=through_revision or 0, device_id=device_id
        )
    through = result.through_revision
    show(settings, result, f"cleared through {through}" if through else "there was nothing to clear")


def _entries(read: Callable[..., library.HistoryPage], count: int) -> Iterator[library.HistoryEntry]:
    """Yields the first `count` entries, reading no more than that."""
    token = ""
    while count > 0:
        page = read(page_size=min(count, _PAGE_SIZE_MAX), page_token=token)
        yield from page.entries
        count -= len(page.entries)
        if not (token := page.next_page_token):
            return


def _line(settings: Settings, entry: library.HistoryEntry) -> str:
    when = entry.time.astimezone().strftime("%Y-%m-%d %H:%M:%S")
    text = with_sender(entry.message, _text(settings, entry)) + _reactions(settings, entry)
    return f"{entry.revision:>8}  {when}  {to_cell(entry.message.message_id)}  {text}"


def _reactions(settings: Settings, entry: library.HistoryEntry) -> str:
    counts = entry.reactions.counts
    parts = [f"{to_cell(each.value, hexadecimal=settings.hex)} {each.count}" for each in counts]
    if others := entry.reactions.total - sum(each.count for each in counts):
        parts.append(f"{others} more")
    return f"  [{', '.join(parts)}]" if parts else ""


def _text(settings: Settings, entry: library.HistoryEntry) -> str:
    return "<deleted>" if entry.deleted else content(entry.message, hexadecimal=settings.hex)


def _preview(settings: Settings, entry: library.HistoryEntry) -> str:
    text = f"{entry.message.sender_id or '-'}: {_text(settings, entry)}"
    return text if len(text) <= _PREVIEW_CHARACTERS else f"{text[: _PREVIEW_CHARACTERS - 3]}..."
