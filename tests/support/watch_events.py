"""Reads the deliveries of a `WatchHub`."""

from __future__ import annotations

from itertools import groupby

from kvraft.node.watches.watching import Events
from kvraft.storage.interfaces import Change


def revisions_of(events: Events) -> list[tuple[int, list[Change]]]:
    """Returns the changes of a delivery by revision. One that spans two batches appears twice."""
    return [
        (revision, [batch.changes[position] for position in together])
        for batch, positions in events.selected()
        for revision, together in groupby(positions, key=batch.revisions.__getitem__)
    ]
