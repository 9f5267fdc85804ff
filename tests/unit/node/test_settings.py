"""How a node's settings follow its memory."""

from __future__ import annotations

import pytest

from kvraft.node.settings import NodeSettings

MIB = 1 << 20
OWN_BYTES, PAGE_BYTES, ROW_BYTES = 110 * MIB, 4_096, 256
"""A node without unflushed rows, a page of LMDB, and a typical row in the memory table."""


@pytest.mark.parametrize("flush_replay_ms", [0, 5_000])
@pytest.mark.parametrize("limit_mib", [256, 512, 1_024])
def test_the_largest_flush_fits_if_each_row_changes_a_page(limit_mib: int, flush_replay_ms: int) -> None:
    settings = NodeSettings(flush_replay_ms=flush_replay_ms).within_memory(limit_mib * MIB)
    unflushed_bytes = settings.memory_bytes_max
    assert OWN_BYTES + unflushed_bytes + unflushed_bytes // ROW_BYTES * PAGE_BYTES < limit_mib * MIB
    assert settings.table_bytes_max < unflushed_bytes, "writes must continue during a flush"


def test_from_2_gib_the_settings_are_kept() -> None:
    settings = NodeSettings(memory_bytes_max=512 * MIB)
    assert settings.within_memory(2_048 * MIB) == settings
