"""The parts of `make bench-large-state` that need no cgroup."""

from __future__ import annotations

from contextvars import copy_context
from pathlib import Path

import pytest

from bench.chat_state import Template, user_id
from bench.memory_limit import NoLimitError, memory_group
from kvraft.machine import features
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.history import entry_blocks, history_rows
from kvraft.rpc.admission.calls import CALL, Call, Calls
from tests.unit.rpc.fake_node import Rows


def test_the_built_state_is_valid_and_packed(tmp_path: Path) -> None:
    context = copy_context()
    context.run(CALL.set, Call(Calls(level=lambda: features.LATEST), "bench"))
    rows = list(context.run(Template, tmp_path, 7, 2).rows())
    assert rows == sorted(rows)
    state = Rows()
    state.rows.update(rows)
    check = StateCheck(state)
    while check.step(1_000):
        pass
    assert check.findings == []
    for number in range(7):
        for distance in (-2, -1, 1, 2):
            place = history_rows.direct(user_id(number), user_id((number + distance) % 7))
            _, first = next(state.scan(*place.all(history_rows.ENTRY)))
            assert entry_blocks.is_block(first)


def test_a_parent_without_the_memory_controller_is_refused(tmp_path: Path) -> None:
    with pytest.raises(NoLimitError, match="memory controller"), memory_group(tmp_path, "node", 1 << 30):
        pass
    assert not list(tmp_path.iterdir())
