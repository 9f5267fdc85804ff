"""Authorization looks up IDs before they are validated, so no cache may keep a long one."""

from __future__ import annotations

import tracemalloc
from pathlib import Path

from kvraft.machine import shards
from kvraft.machine.users.core import group_rows, keys, user_incarnations
from tests.unit.storage.test_state_on_disk import open_first


def test_looking_up_long_ids_retains_no_memory(tmp_path: Path) -> None:
    state = open_first(tmp_path)
    tracemalloc.start()
    try:
        for number in range(100):
            long_id = f"{number}".ljust(100_000, "x")
            assert group_rows.member(state, long_id, "ann") is None
            assert state.get(keys.user_key(long_id)) is None
            assert state.get(user_incarnations.key(long_id)) is None
            shards.of_owner(long_id)
        retained, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        state.close()
    assert retained < 1_000_000
