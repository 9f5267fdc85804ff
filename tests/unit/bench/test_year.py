"""The aged states of `make bench-year` are consistent, although they are made by renaming rows."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from bench.year import copies, village
from bench.year.__main__ import age
from kvraft.machine.users.core.rows import find_user
from kvraft.restore.restoring import check_invariants
from kvraft.storage.state import open_received


def test_multiplied_benchmark_state_keeps_its_invariants(tmp_path: Path) -> None:
    rows, _ = age(1, absent_after_s=43_200)
    path = copies.store(copies.multiplied(rows, 3), tmp_path / "state")
    with closing(open_received(path.parent, int(path.name))) as state:
        check_invariants(state, "the state")
        assert [find_user(state, village.name(n, 0)) is not None for n in range(4)] == [True] * 3 + [False]
