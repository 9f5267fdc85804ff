"""kvctl import"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass
from importlib.util import find_spec
from pathlib import Path

import click

from kvctl import library
from kvctl.arguments.encoding import from_typed
from kvctl.arguments.options import bad_lines_option, ignore_field_option
from kvctl.arguments.parameters import BYTES, FILE_THAT_EXISTS, POSITIVE
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.import_export.json_lines import BadLineError
from kvctl.import_export.key_lines import Record
from kvctl.import_export.sources.file import open_file
from kvctl.import_export.sources.source import Item, Options, Source
from kvctl.printing.output import print_note, show, warn
from kvctl.printing.progress import bar
from kvctl.settings import Command, Settings
from kvraft.api.limits import KEY_TTL_MS_MAX
from kvraft.tls.files import TlsError, TlsFiles, WatchedFiles

TTL_S_MAX = KEY_TTL_MS_MAX // 1_000
OWNERS_AT_ONCE = 32
BATCH_KEYS = 500
BATCH_BYTES = 1 << 20
"""A batch ends with the key that reaches it."""


@dataclass(slots=True)
class Counts:
    """What came of it."""

    lines: int = 0
    """Up to which everything is done."""
    stored: int = 0
    skipped: int = 0
    leased: int = 0
    """Of those stored: they were attached to leases, and are not any more."""
    expiring: int = 0
    """Of those stored: they end after a time."""
    expired: int = 0
    """Not stored, because their deadline has passed."""


@dataclass(frozen=True, slots=True)
class _Batch:
    records: list[Record]
    skipped: int
    last: int
    """Its last line."""


@click.command("import", cls=Command)
@click.argument("file", metavar="FILE")
@click.option(
    "--from-line",
    type=POSITIVE,
    default=1,
    metavar="N",
    help="Line number at which to start or resume the import (default: 1).",
)
@click.option("--dry-run", is_flag=True, help="Validate the input without storing anything.")
@bad_lines_option(
    help="Action on an invalid line: stop with exit code 2, or report it on stderr and skip it."
)
@ignore_field_option
@click.option("--prefix", type=BYTES, default="", metavar="PREFIX", help="Import only keys with this prefix.")
@click.option(
    "--long-ttl",
    type=click.Choice(["reject", "cap", "persist"]),
    default="reject",
    show_default=True,
    help="For a TTL over 10 years: treat the key as a bad line, shorten the TTL, or store without expiry.",
)
@click.option("--source-revision", type=POSITIVE, metavar="N", help="Read etcd at this revision.")
@click.option("--source-ca-file", type=FILE_THAT_EXISTS, help="CA of the etcd or Redis server.")
@click.option("--source-cert-file", type=FILE_THAT_EXISTS, help="Client certificate for the source.")
@click.option("--source-key-file", type=FILE_THAT_EXISTS, help="Private key for --source-cert-file.")
def import_(
    settings: Settings,
    /,
    *,
    file: str,
    from_line: int,
    dry_run: bool,
    bad_lines: str,
    ignored_fields: tuple[str, ...],
    prefix: str,
    long_ttl: str,
    source_revision: int | None,
    **tls_files: Path | None,
) -> None:
    """Import keys from a file, etcd or Redis.

    FILE contains JSON Lines as written by 'kvctl export', optionally gzip-compressed. Use - for stdin.

    FILE can also be etcd://HOST:2379 or redis://HOST:6379/0. Put USER:PASSWORD@ before the host to
    authenticate, and use etcds:// or rediss:// for TLS. Each key keeps its deadline, and one that has
    expired is left out. etcd is read at one revision, and a Redis Cluster from all of its shards.

    Keys are written in atomic batches of up to 500, one for each owner. Existing keys are overwritten and
    none are deleted, so an import is safe to repeat. An interrupted import prints how to resume.

    \b
    kvctl import keys.jsonl.gz --dry-run
    kvctl import keys.jsonl.gz
    kvctl import etcd://10.0.0.9:2379
    """
    options = Options(
        prefix=from_typed(prefix, hexadecimal=settings.hex),
        from_line=from_line,
        ignored_fields=ignored_fields,
        revision=source_revision or 0,
        tls=_checked_tls(tls_files),
    )
    counts = Counts(lines=from_line - 1)
    with (
        _open(file, options) as source,
        connect(settings, register=True) as client,
        bar("importing", source.total) as tell,
    ):
        try:
            items = _limit_ttls(source.items, long_ttl)
            for batch in _batches(items, from_line, skip=bad_lines == "skip"):
                _store(None if dry_run else client, batch, counts)
                tell(source.done(counts.lines), f"{counts.lines:,} lines")
        except BaseException:
            if counts.lines >= from_line and not dry_run:
                print_note(f"kvctl: {_how_to_resume(source, counts)}")
            raise
    _print(settings, counts, dry_run=dry_run)


def _checked_tls(files: dict[str, Path | None]) -> TlsFiles:
    try:
        tls = TlsFiles(**{name.removeprefix("source_"): file for name, file in files.items()})
        if any(files.values()):
            WatchedFiles(tls)
    except TlsError as error:
        raise click.UsageError(str(error)) from None
    return tls


def _open(name: str, options: Options) -> AbstractContextManager[Source]:
    scheme = name.partition("://")[0].lower() if "://" in name else ""
    if options.tls != TlsFiles() and scheme not in ("etcds", "rediss"):
        raise click.UsageError("--source-ca-file and --source-cert-file need etcds:// or rediss://")
    if scheme in ("etcd", "etcds"):
        from kvctl.import_export.sources.etcd import open_etcd

        return open_etcd(name, options)
    if options.revision:
        raise click.UsageError("--source-revision applies only to etcd")
    if scheme in ("redis", "rediss"):
        if find_spec("redis") is None:
            raise click.UsageError("importing from Redis requires the redis package: pip install redis")
        from kvctl.import_export.sources.redis import open_redis

        return open_redis(name, options)
    if scheme and not Path(name).exists():
        raise click.UsageError(f"{scheme}:// is not supported; use etcd://, etcds://, redis:// or rediss://")
    return open_file(name, options)


def _store(client: library.SyncClient | None, batch: _Batch, counts: Counts) -> None:
    now_s, by_owner = time.time(), defaultdict[str | None, list[library.Put]](list)
    for each in batch.records:
        ttl_s = None if each.deadline_s is None else min(each.deadline_s - now_s, TTL_S_MAX)
        if ttl_s is None or ttl_s >= 0.001:
            by_owner[each.owner].append(library.Put(each.key, each.value, ttl_s=ttl_s))
    if client is not None:
        _write(client, by_owner)
    puts = [put for of_owner in by_owner.values() for put in of_owner]
    counts.lines = batch.last
    counts.stored += len(puts)
    counts.leased += sum(each.is_leased for each in batch.records)
    counts.expiring += sum(each.ttl_s is not None for each in puts)
    counts.expired += len(batch.records) - len(puts)
    counts.skipped += batch.skipped


def _write(client: library.SyncClient, by_owner: Mapping[str | None, list[library.Put]]) -> None:
    """Writes one atomic batch for each owner. Most owners have few keys, so those run concurrently."""

    def write(owner: str | None) -> None:
        client.kv.batch_write(by_owner[owner], owner=owner)

    if None in by_owner:
        write(None)
    with ThreadPoolExecutor(OWNERS_AT_ONCE) as threads:
        list(threads.map(write, filter(None, by_owner)))


def _limit_ttls(items: Iterable[Item], policy: str) -> Iterator[Item]:
    """Applies --long-ttl to keys that would outlive the longest TTL. `_store` shortens those that remain."""
    for item in items:
        is_too_long = isinstance(item, Record) and (item.deadline_s or 0) > time.time() + TTL_S_MAX
        if not isinstance(item, Record) or not is_too_long or policy == "cap":
            yield item
        elif policy == "reject":
            yield BadLineError(
                f"key {item.key[:80]!r} has a TTL of more than 10 years; specify --long-ttl cap or persist"
            )
        else:
            yield item._replace(deadline_s=None)


def _batches(items: Iterable[Item], from_line: int, *, skip: bool) -> Iterator[_Batch]:
    """Yields batches; the lines before a bad line are yielded before it raises Failure."""
    read: list[Record] = []
    skipped = size_bytes = number = 0
    for number, item in enumerate(items, 1):
        if number < from_line or item is None:
            continue
        try:
            if isinstance(item, BadLineError):
                raise item
            item.check()
        except BadLineError as error:
            if not skip:
                yield _Batch(read, skipped, number - 1)
                raise Failure(
                    f"line {number:,}: {error}", exit_code=ExitCode.USAGE, reason="BAD_LINE", line=number
                ) from None
            print_note(f"line {number:,} is skipped: {error}")
            skipped += 1
            continue
        read.append(item)
        size_bytes += len(item.key) + len(item.value)
        if len(read) >= BATCH_KEYS or size_bytes >= BATCH_BYTES:
            yield _Batch(read, skipped, number)
            read, skipped, size_bytes = [], 0, 0
    if number < from_line - 1:
        raise click.UsageError(f"--from-line is {from_line:,}, but the input has only {number:,} lines")
    yield _Batch(read, skipped, number)


def _how_to_resume(source: Source, counts: Counts) -> str:
    if source.resume_flags is None:
        return f"the copy is incomplete ({counts.stored:,} keys stored); run the import again"
    flags = f"--from-line {counts.lines + 1}{source.resume_flags}"
    return f"{counts.lines:,} lines were processed; resume with {flags}"


def _print(settings: Settings, counts: Counts, *, dry_run: bool) -> None:
    if not counts.lines:
        warn("the input is empty")
    done = "would be stored" if dry_run else "stored"
    expired = f", {counts.expired:,} expired" if counts.expired else ""
    show(
        settings,
        {**asdict(counts), "dry_run": dry_run},
        f"{counts.stored:,} keys {done}, {counts.skipped:,} skipped{expired}",
        notes=[f"{counts.leased:,} keys have a lease_id but no ttl_s, so they do not expire"]
        if counts.leased
        else [],
    )
