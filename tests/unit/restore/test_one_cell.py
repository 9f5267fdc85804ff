"""The parts of restoring one cell that need no running cluster."""

from __future__ import annotations

import pytest

from kvraft.api.shard_ranges import format_ranges, parse_ranges
from kvraft.machine.shards import ABSENT, CLEANING, FROZEN, INCOMING, OWNED
from kvraft.node.cells.identity import misplaced_shards
from kvraft.v1.cell_pb2 import ShardMap


def test_the_shards_that_a_refusal_names_can_be_passed_back() -> None:
    assert format_ranges([1023, 7, 513, 512, 514, 0]) == "0,7,512-514,1023"
    assert parse_ranges("0,7,512-514,1023") == [0, 7, 512, 513, 514, 1023]


@pytest.mark.parametrize("text", ["1024", "9-3", "1,,2", "-1", "a"])
def test_other_shard_ranges_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="not a shard"):
        parse_ranges(text)


def test_moving_shards_are_not_reported_as_misplaced() -> None:
    # Shards 2 and 3 are of aborted moves, 4 of a finished one, and 5 is moving.
    table = bytes((OWNED, ABSENT, FROZEN, INCOMING, CLEANING, OWNED, OWNED, ABSENT))
    shard_map = ShardMap(owners=[1, 0, 1, 0, 0, 0, 0, 1], moves=[{"first_shard": 5, "shard_count": 1}])
    assert misplaced_shards(table, shard_map, 1) == [6, 7]
