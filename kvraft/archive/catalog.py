"""Conclusions from the names of the archive's files. A *history* is the files of one cell and cluster ID."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from kvraft.archive.files import UNFINISHED, File, Kind


def parse(listing: Mapping[str, int]) -> list[File]:
    """Returns the complete files, given all names and sizes."""
    return [file for name, size_bytes in listing.items() if (file := File.parse(name, size_bytes))]


def of_kind(files: Iterable[File], kind: Kind) -> list[File]:
    """Returns the files of one kind, in the order of the log. Log files may overlap after a leader change."""
    return sorted(
        (each for each in files if each.kind is kind), key=lambda each: (each.first, each.last, each.time_ms)
    )


def last_index(history: Collection[File], base: File) -> int:
    """Returns the index up to which the log files continue a base without a gap."""
    index = base.last
    for file in of_kind(history, Kind.LOG):
        if file.first <= index + 1:
            index = max(index, file.last)
    return index


def history_at(files: Collection[File], time_ms: int | None) -> list[File]:
    """Returns the history that a cell followed at a time, or its newest. Empty if all began later."""
    if time_ms is None:
        candidates = [each for each in files if each.kind is not Kind.ERASURES]
    else:
        candidates = [each for each in files if each.kind is Kind.BASE and each.time_ms <= time_ms]
    newest = max(candidates, key=lambda each: each.time_ms, default=None)
    return [each for each in files if newest is not None and each.cluster_id == newest.cluster_id]


def expired(listing: Mapping[str, int], oldest_ms: int) -> list[str]:
    """Returns the files of one cell that no restore to `oldest_ms` or later needs, bases first. The erasures
    of an earlier history stay, because another cell's older files may still hold those users."""
    files = [each for each in parse(listing) if each.kind is not Kind.ERASURES]
    found: list[File] = []
    for cluster_id in {each.cluster_id for each in files}:
        history = [each for each in files if each.cluster_id == cluster_id]
        old = [each for each in history if each.time_ms < oldest_ms]
        bases = of_kind(old, Kind.BASE)
        if len(old) == len(history) or not bases:
            found += old
        else:
            found += bases[:-1]
            found += (each for each in of_kind(old, Kind.LOG) if each.last <= bases[-1].last)
    abandoned = (
        name
        for name in listing
        if name.endswith(UNFINISHED)
        and (file := File.parse(name.removesuffix(UNFINISHED)))
        and file.time_ms < oldest_ms
    )
    return [*(each.name for each in sorted(found, key=lambda each: each.kind is Kind.LOG)), *abandoned]
