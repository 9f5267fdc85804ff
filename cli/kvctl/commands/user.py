"""kvctl user"""

from __future__ import annotations

import time
from datetime import datetime
from pathlib import Path
from typing import IO

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.parameters import POSITIVE
from kvctl.arguments.units import end_options, time_text
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answered, answering, objects_of, unreachable
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, confirm, refuse
from kvctl.groups import CommandGroup
from kvctl.input_output import OUTPUT
from kvctl.printing.objects import fields_of
from kvctl.printing.output import Columns, Table, print_note, show, to_document, warn
from kvctl.process.files import open_output
from kvctl.settings import Command, Settings
from kvctl.sharding.cell_erasure import CellErasure
from kvctl.sharding.cells import CELL_ID, known_map, selected
from kvraft.api.shards import shard_of
from kvraft.api.units import size_text

POLL_S = 1.0
_PROGRESS: Columns[tuple[str, library.Erasure | library.KvraftError]] = {
    "ENDPOINT": lambda row: row[0],
    "APPLIED": answered(lambda each: "yes" if each.applied else "no", unreachable),
    "LOG": answered(lambda each: "clean" if each.log_clean else "not yet"),
    "STATE": answered(lambda each: "clean" if each.state_clean else "not yet"),
    "CLEAN SINCE": answered(lambda each: each.clean_time or "-"),
    "BACKUPS UNTIL": answered(lambda each: each.backups_until or "-"),
    "MEDIA": answered(lambda each: "not yet" if each.media_pending else "clean"),
    "REWRITE DUE": answered(lambda each: each.rewrite_time or "-"),
}
_Answers = dict[str, "library.Erasure | library.KvraftError"]
_NOW = click.option(
    "--now",
    is_flag=True,
    help="Force the file rewrite, regardless of the delay and the time budget, and wait for it.",
)
_NOTE = click.option(
    "--note", default="", metavar="TEXT", help="Note for the audit log, such as the requester and the reason."
)


@click.group(cls=CommandGroup)
def user() -> None:
    """Suspend users, and export or erase their data.

    \b
    kvctl device add alice phone
    kvctl user status alice
    kvctl user export alice -f alice.jsonl --note "request 17"
    kvctl user erase alice --note "request 18"
    """


@user.command(cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def status(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """Show a user's suspension and quota usage.

    Exits with code 1 if the user does not exist.

    \b
    kvctl user status alice
    """
    with connect(settings) as client:
        found = client.admin.user_status(user_id, consistency=consistency)
    end, quotas = found.suspension_end_time, found.quotas
    show(
        settings,
        found,
        f"suspended  {f'until {time_text(end)}' if end else 'no'}",
        f"history    {_usage_text(found.history_bytes, quotas.user_history_bytes)}",
        f"daily      {_usage_text(found.daily_bytes, quotas.user_daily_bytes)}",
    )


def _usage_text(used_bytes: int, quota_bytes: int) -> str:
    return f"{size_text(used_bytes)} {f'of {size_text(quota_bytes)}' if quota_bytes else '(no quota)'}"


@user.command(cls=Command)
@click.argument("user_id", metavar="USER")
@end_options
@_NOTE
def suspend(settings: Settings, *, user_id: str, until: datetime | None, note: str) -> None:
    """Suspend a user until a time.

    Ends the user's sessions, and refuses their tokens and any send or edit in their name. Messages to them
    are still queued. Replaces an earlier suspension. Exits with code 1 if the user does not exist.

    \b
    kvctl user suspend eve --for 7d --note "spam, report 21"
    """
    if until is None:
        raise click.UsageError("specify --until or --for")
    with connect(settings) as client:
        result = client.admin.suspend_user(user_id, until, note=note)
    answer = {**fields_of(result), "suspension_end_time": until}
    show(settings, answer, f"suspended until {time_text(until)}; sessions closed: {result.closed_sessions}")


@user.command(cls=Command)
@click.argument("user_id", metavar="USER")
@_NOTE
def unsuspend(settings: Settings, *, user_id: str, note: str) -> None:
    """End a user's suspension, if they have one.

    \b
    kvctl user unsuspend eve --note "appeal 4"
    """
    with connect(settings) as client:
        result = client.admin.unsuspend_user(user_id, note=note)
    show(settings, result, "not suspended", without=("closed_sessions",))


@user.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.option(
    "-f",
    "--file",
    metavar="FILE",
    type=OUTPUT,
    help="Output file, readable only by its owner (default: stdout).",
)
@_NOTE
def export(settings: Settings, *, user_id: str, file: Path | None, note: str) -> None:
    """Export all data of a user as JSON Lines.

    The export is a snapshot at one revision. Its last line has the kind "end" and counts the other lines; an
    export without it is incomplete. Exits with code 1 if the user does not exist.

    \b
    kvctl user export alice -f alice.jsonl --note "request 17"
    """
    with connect(settings) as client, open_output(file, is_private=True) as out:
        lines = _write_export(client, user_id, note, out)
    if file is not None:
        print_note(f"{lines} lines")


@user.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.option(
    "--wait", is_flag=True, help="Wait until the user's data is removed from the files of every node."
)
@_NOW
@click.option("--yes", is_flag=True, help="Erase the user without asking for confirmation.")
@_NOTE
def erase(settings: Settings, *, user_id: str, wait: bool, now: bool, yes: bool, note: str) -> None:
    """Erase all data of a user.

    The data becomes unreadable immediately. By default, each node rewrites its files after 30 minutes, or
    within 7 days if its state is large; a node that is down does so after it restarts. You must delete your
    own backups separately.

    --wait and --now cover every member of every cell, and exit with code 1 if one cannot be checked.

    \b
    kvctl user erase alice --note "request 18"
    """
    if not yes and not confirm(f"Erase user {user_id!r} with all devices, contacts and messages?"):
        raise Failure("nothing was erased", exit_code=ExitCode.USAGE, reason="NOT_CONFIRMED")
    with connect(settings) as client:
        if (shard_map := known_map(client)).is_sharded:
            _erase_in_cell(settings, client, user_id, note, wait=wait or now, now=now)
            return
        erased = client.admin.erase_user(user_id, note=note)
        show(settings, erased, _outcome(erased))
        if (wait or now) and erased.erasure_id:
            with CellErasure(settings, client, shard_map, 0, erased.erasure_id) as cells:
                _wait(settings, cells, now=now)


def _outcome(erased: library.EraseUserResult, where: str = "") -> str:
    if not erased.erasure_id:
        return "there is no such user; nothing was changed"
    what = "erased the user" if erased.existed else "there is no such user, but the ID may have owned keys"
    return f"{what}; erasure {erased.erasure_id}{where}"


def _erase_in_cell(
    settings: Settings, client: library.SyncClient, user_id: str, note: str, *, wait: bool, now: bool
) -> None:
    """An erasure ID is a revision of one cell, so it is only meaningful together with that cell."""
    before = client.cells.shard_map()
    if any(shard_of(user_id) in move.shards for move in before.moves) and wait:
        refuse(
            "the user's shard is moving; nothing was erased. Retry after the move, or omit --wait", "MOVING"
        )
    erased = client.admin.erase_user(user_id, note=note)
    cell_id = before.cell_of(user_id) if _stayed(client, user_id, before.cell_of(user_id)) else None
    where = " in an unknown cell (see 'kvctl audit list')" if cell_id is None else f" in cell {cell_id}"
    show(settings, {**fields_of(erased), "cell_id": cell_id}, _outcome(erased, where))
    if not wait or not erased.erasure_id:
        return
    if cell_id is None:
        raise _not_clean("the shard may have moved; continue with 'kvctl user erasure'")
    with CellErasure(settings, client, before, cell_id, erased.erasure_id) as cells:
        _wait(settings, cells, now=now)


def _stayed(client: library.SyncClient, user_id: str, cell_id: int) -> bool:
    """Returns whether the user is known to be still in this cell."""
    try:
        return client.cells.shard_map().cell_of(user_id) == cell_id
    except library.KvraftError:
        return False


@user.command(cls=Command)
@click.argument("erasure_id", metavar="ID", type=POSITIVE)
@click.option(
    "--cell",
    "cell_id",
    type=CELL_ID,
    metavar="CELL",
    help="The cell that 'kvctl user erase' printed. Required on a sharded cluster.",
)
@_NOW
def erasure(settings: Settings, *, erasure_id: int, cell_id: int | None, now: bool) -> None:
    """Show the progress of an erasure on each node.

    Exits with code 1 if any member is unreachable, or still has the data in its files or the media store.

    \b
    kvctl user erasure 42
    kvctl user erasure 42 --now
    """
    with connect(settings) as client:
        shard_map = known_map(client)
        if shard_map.is_sharded and cell_id is None:
            raise click.UsageError("the cluster is sharded, and erasure IDs are per cell: pass --cell")
        (cell,) = selected(shard_map, cell_id)
        with CellErasure(settings, client, shard_map, cell.cell_id if cell else 0, erasure_id) as cells:
            if now:
                _wait(settings, cells, now=True)
                return
            answers = cells.progress()
    show(settings, objects_of(answers), Table(_PROGRESS, answers.items()), without=("header",))
    if not all(map(_is_clean, answers.values())):
        _warn_of_replaced_data(answers, set())
        refuse("the erasure is not complete on every node", "NOT_CLEAN")


def _write_export(client: library.SyncClient, user_id: str, note: str, file: IO[bytes]) -> int:
    count, is_whole = 0, False
    for line in client.admin.export_user(user_id, note=note):
        file.write(f"{to_document(line)}\n".encode())
        count += 1
        is_whole = line["kind"] == "end"
    if not is_whole:
        raise Failure(
            "the export was interrupted; run it again", exit_code=ExitCode.INTERNAL, reason="INCOMPLETE"
        )
    return count


def _wait(settings: Settings, cells: CellErasure, *, now: bool) -> None:
    """Waits until all nodes are clean, and reports each change to stderr. With `now`, it forces each rewrite
    that becomes pending: a cell can learn of the erasure late, or need a second rewrite.

    Raises Failure if a node stays unreachable for the timeout, and no other has a rewrite ahead."""
    said, seen, forced, named = "", set[tuple[str, int]](), set[tuple[str, int]](), set[str]()
    deadline_s = time.monotonic() + settings.timeout_s
    while True:
        answers = cells.progress()
        if denied := next(
            (each for each in answers.values() if isinstance(each, library.PermissionDenied)), None
        ):
            raise _not_clean(f"--wait needs the permission admin:cluster: {denied}")
        clean = sum(map(_is_clean, answers.values()))
        waiting = ", ".join(endpoint for endpoint, answer in answers.items() if not _is_clean(answer))
        text = f"{clean} of {len(answers)} nodes are clean"
        text += f"; waiting for {waiting}" if waiting else ""
        pending = {
            (endpoint, each.rewrite_id): each.rewrite_time
            for endpoint, each in answers.items()
            if isinstance(each, library.Erasure) and each.rewrite_time is not None
        }
        # One poll later, a rewrite also covers the outbox entries of the erasure.
        unforced, seen = (seen & pending.keys()) - forced, set(pending)
        if now and unforced:
            try:
                cells.force(endpoint for endpoint, _ in unforced)
            except library.KvraftError as error:
                raise _not_clean(f"the rewrite could not be forced: {error}") from None
            forced |= unforced
        elif not now and pending:
            text += f"; the last rewrite is due at {time_text(max(pending.values()))}"
        if text != said and not settings.as_json:
            print_note(text)
        said = text
        _warn_of_replaced_data(answers, named)
        if not waiting:
            show(settings, objects_of(answers), without=("header",))
            return
        unchecked = [
            f"{at}: {unreachable(each)}"
            for at, each in answers.items()
            if isinstance(each, library.KvraftError)
        ]
        if not unchecked:
            deadline_s = time.monotonic() + settings.timeout_s
        elif not pending and time.monotonic() >= deadline_s:
            cause = "these nodes may still hold the data; check them later with 'kvctl user erasure':"
            raise _not_clean("\n".join([cause, *unchecked]))
        time.sleep(POLL_S)


def _warn_of_replaced_data(answers: _Answers, named: set[str]) -> None:
    """Names the directories that keep a node from becoming clean, once for each endpoint."""
    for endpoint, each in answering(answers).items():
        if each.replaced_directories and not each.is_clean and endpoint not in named:
            named.add(endpoint)
            paths = ", ".join(each.replaced_directories)
            warn(
                f"{endpoint} keeps data from before a restore or recovery; to continue, delete {paths} there"
            )


def _not_clean(cause: str) -> Failure:
    message = f"the user was erased, but {cause}"
    return Failure(message, exit_code=ExitCode.NOT_FOUND, reason="NOT_CLEAN", applied="unknown")


def _is_clean(answer: library.Erasure | library.KvraftError) -> bool:
    return isinstance(answer, library.Erasure) and answer.is_clean
