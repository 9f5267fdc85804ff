"""kvctl msg import"""

from __future__ import annotations

import asyncio
import hashlib
from datetime import UTC, tzinfo
from io import BufferedReader
from pathlib import Path
from typing import Any, BinaryIO, cast
from zoneinfo import ZoneInfo

import click

from kvctl.arguments.options import bad_lines_option, ignore_field_option
from kvctl.cluster.connection import connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.import_export.json_lines import STDIN, open_lines
from kvctl.import_export.message_import import Counts, Importer, MissedQueueError, Plan, Policy, StoppedError
from kvctl.printing.output import print_note, show, warn
from kvctl.printing.progress import polled_bar, position_in, size_of
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings
from kvraft.config.values import seconds

_ONLY_SENDS = ("name", "from_start", "device", "register", "full_queues")
_ONLY_HISTORY = ("dry_run", "update", "prune", "no_evict", "time_zone")


def _zone(name: str) -> tzinfo:
    try:
        return UTC if name.upper() == "UTC" else ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        raise click.BadParameter(f"{name!r} is not a time zone such as UTC or Europe/Berlin") from None


@click.command("import", cls=Command)
@click.argument("file", metavar="FILE")
@click.option("--history", is_flag=True, help="Add the messages to history, without delivering them.")
@click.option(
    "--dry-run",
    is_flag=True,
    help="With --history: change nothing, but compare FILE with the cluster's messages and limits.",
)
@click.option(
    "--update",
    is_flag=True,
    help="With --history: apply the source's changes to imported messages and groups, but undo no user's.",
)
@click.option(
    "--prune",
    is_flag=True,
    help="With --update: in each conversation of FILE, delete the imported messages that FILE lacks.",
)
@click.option(
    "--no-evict/--evict",
    "no_evict",
    default=True,
    help="With --history: stop a conversation at max_messages or at a quota that evicts (the default), or "
    "delete its oldest messages.",
)
@click.option(
    "--time-zone",
    type=_zone,
    metavar="ZONE",
    help="With --history: the zone of times without an offset, such as UTC or Europe/Berlin.",
)
@click.option(
    "--name",
    default="",
    help="Name of the checkpoint used to resume the import (default: a hash of FILE's contents).",
)
@click.option("--from-start", is_flag=True, help="Ignore the checkpoint and start from the first line.")
@click.option("--device", default="main", show_default=True, help="Device ID to register for new users.")
@click.option("--register/--no-register", default=True, show_default=True, help="Register unknown users.")
@click.option(
    "--concurrency",
    type=click.IntRange(1, 10_000),
    default=1_000,
    show_default=True,
    help="Maximum number of messages in flight.",
)
@bad_lines_option(
    help="Action on an invalid or rejected line: stop with exit code 2, or report it on stderr and skip it."
)
@ignore_field_option
@click.option(
    "--full-queues",
    type=click.Choice(["stop", "skip", "wait"]),
    default="stop",
    show_default=True,
    help="Action on a full queue: stop with exit code 5, skip the message, or wait for free space. A "
    "group message that misses some devices cannot wait: it is named, and stops the import.",
)
@click.option(
    "--patience",
    type=seconds(),
    default=60.0,
    show_default=True,
    help="Time to wait for an unavailable cluster before exiting with code 3.",
)
def import_(
    settings: Settings,
    /,
    *,
    file: str,
    history: bool,
    time_zone: tzinfo | None,
    name: str,
    from_start: bool,
    device: str,
    register: bool,
    concurrency: int,
    bad_lines: str,
    ignored_fields: tuple[str, ...],
    full_queues: str,
    patience: float,
    **flags: bool,
) -> None:
    """Send messages from a JSON Lines file, or import it as history.

    FILE may be gzip-compressed; use - for stdin. Each recipient receives its messages in file order,
    independently of other recipients.

    An interrupted import resumes from a checkpoint stored in the cluster; stdin has a checkpoint only with
    --name. Without one, messages sent in the last 24 hours are deduplicated by ID, and older ones are sent
    again. Ctrl-C waits for messages in flight.

    With --history, FILE has the conversations of another system, in any order, and each line needs a time.
    A second run adds what is missing, and names each message that differs from its line. A refused,
    incomplete or differing conversation gives exit code 10.

    \b
    {"id":"m1","from":"alice","to":"bob","type":"TEXT","text":"hello"}
    {"id":"m2","from":"alice","group":"family","type":"IMAGE","media":{"uri":"s3://b/k"},"time":"2026-01-31T08:00:00Z"}

    \b
    kvctl msg import messages.jsonl.gz
    zcat old/*.gz | kvctl msg import - --name old --bad-lines skip
    kvctl msg import --history chat.jsonl --dry-run
    kvctl msg import --history chat.jsonl --update
    """
    _check_options(history=history)
    if history:
        from kvctl.commands.msg_import_history import import_history
        from kvctl.import_export.history_import import Options

        options = Options(bad_lines=Policy(bad_lines), concurrency=concurrency, patience_s=patience, **flags)
        import_history(settings, options, file, time_zone, ignored_fields)
        return
    plan = Plan(
        name=name.encode() or _fingerprint(file),
        device_id=device,
        register=register,
        concurrency=concurrency,
        bad_lines=Policy(bad_lines),
        ignored_fields=ignored_fields,
        full_queues=Policy(full_queues),
        patience_s=patience,
    )
    _report(settings, run_async(_import(settings, plan, file, from_start=from_start)))


def _report(settings: Settings, counts: Counts) -> None:
    if not counts.done:
        warn("the input is empty")
    before = [f"{counts.resumed:,} lines were already imported"] if counts.resumed else []
    show(
        settings,
        _object(counts),
        *before,
        f"{counts.sent:,} sent, {counts.duplicates:,} duplicates, {counts.skipped:,} skipped, "
        f"{counts.users:,} users registered; {counts.elapsed_s:.1f} s, {counts.per_s:,.0f}/s",
    )


def _check_options(*, history: bool) -> None:
    """Refuses an option that the chosen kind of import would ignore."""
    source_of = click.get_current_context().get_parameter_source
    for option in _ONLY_SENDS if history else _ONLY_HISTORY:
        if source_of(option) is click.core.ParameterSource.COMMANDLINE:
            problem = "cannot be used with" if history else "needs"
            name = "--no-evict/--evict" if option == "no_evict" else f"--{option.replace('_', '-')}"
            raise click.UsageError(f"{name} {problem} --history")


def _fingerprint(file: str) -> bytes:
    """A pipe can be read only once, so it has none."""
    if file == STDIN or not Path(file).is_file():
        return b""
    with open_lines(file) as (lines, raw):
        next(lines, None)  # a file of another format is refused before all of it is read
        raw.seek(0)
        return (
            hashlib.file_digest(cast(BufferedReader, raw), lambda: hashlib.blake2b(digest_size=16))
            .hexdigest()
            .encode()
        )


async def _import(settings: Settings, plan: Plan, file: str, *, from_start: bool) -> Counts:
    async with connect_async(settings) as client:
        importer = Importer(client, plan, print_note)
        first = 0 if from_start else await importer.find_mark()
        # An interrupt stops it cleanly: calls in flight finish, and the mark is set.
        try:
            with open_lines(file) as (lines, raw):
                counts = importer.counts
                async with polled_bar("importing", lambda: size_of(raw), lambda: _so_far(counts, raw)):
                    await importer.run(lines, first)
        except StoppedError as error:
            raise _stopped(error, importer.counts) from error
        except asyncio.CancelledError:
            print_note(f"kvctl: interrupted after {importer.counts.done:,} lines")
            raise
        finally:
            if unconfirmed := importer.counts.unconfirmed:
                warn(
                    f"{unconfirmed:,} of the messages may have missed a full queue, because channels and "
                    "members in other cells get them later; see `dropped` in 'kvctl -o json msg queues'"
                )
        return importer.counts


def _stopped(error: StoppedError, counts: Counts) -> Failure:
    full = isinstance(error, MissedQueueError) or getattr(error.__cause__, "reason", "") == "QUEUE_FULL"
    return Failure(
        f"{error}\nAll lines before line {counts.done + 1:,} were processed; run the import again to resume.",
        exit_code=ExitCode.REFUSED if full else ExitCode.USAGE,
        reason="QUEUE_FULL" if full else "BAD_LINE",
        applied="unknown" if isinstance(error, MissedQueueError) else "no",
        line=error.number,
        done=counts.done,
    )


def _object(counts: Counts) -> dict[str, Any]:
    return {
        "lines": counts.done,
        "resumed": counts.resumed,
        "sent": counts.sent,
        "duplicates": counts.duplicates,
        "skipped": counts.skipped,
        "unconfirmed": counts.unconfirmed,
        "users": counts.users,
        "elapsed_s": round(counts.elapsed_s, 3),
        "per_s": round(counts.per_s, 1),
    }


def _so_far(counts: Counts, raw: BinaryIO) -> tuple[float, str]:
    waiting = f", {counts.waiting:,} waiting for queue space" if counts.waiting else ""
    return position_in(raw), f"{counts.done:,} lines, {counts.per_s:,.0f}/s{waiting}"
