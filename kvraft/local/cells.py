"""Joins the cells of a local cluster and spreads the shards over them."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence

from kvraft.api.shards import MOVE_SHARDS_MAX, SHARDS


def even_moves(owners: Sequence[int], cell_ids: Sequence[int]) -> Iterator[tuple[int, int, int]]:
    """Yields the first shard, count and destination of the moves that give each cell one equal range."""
    routes = ((owner, cell_ids[shard * len(cell_ids) // SHARDS]) for shard, owner in enumerate(owners))
    end = 0
    for (source, destination), run in itertools.groupby(routes):
        start, end = end, end + len(list(run))
        if source != destination:
            for first in range(start, end, MOVE_SHARDS_MAX):
                yield first, min(MOVE_SHARDS_MAX, end - first), destination
