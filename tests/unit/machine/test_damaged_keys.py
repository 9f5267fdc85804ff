"""A send is the first to need a row whose key has a flipped bit."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys
from kvraft.raft.configuration import Configuration
from kvraft.storage.errors import DamagedStateError
from tests.unit.machine.test_cold_reads import do, send
from tests.unit.storage.damage import flip, key_offset
from tests.unit.storage.test_damage import data_file, opened

BLOCK, QUEUE = keys.blocked_key("bob", "eve"), keys.queue_key("bob", "phone")


def apply(machine: Machine, *commands: Command) -> None:
    group = {"commands": [each.SerializeToString() for each in commands]}
    batch = CommandBatch(version=BATCH_VERSION, time_ms=1_800_000_000_000, groups=[group])
    (applied,) = machine.apply(batch.SerializeToString(), 1)
    assert not any(isinstance(each.result, Failed) for each in applied.answers)


@pytest.mark.parametrize("is_moving", [False, True])
@pytest.mark.parametrize(
    ("voters", "key", "command"),
    [
        pytest.param([1], QUEUE, send("ann", "next", user_id="bob"), id="a single voter's queue"),
        pytest.param([1, 2, 3], BLOCK, send("eve", "spam", user_id="bob"), id="a block"),
        pytest.param([1, 2, 3], BLOCK, send("eve", "spam", group_id="team"), id="a block in a group"),
    ],
)
def test_a_send_finds_the_damage(
    tmp_path: Path, voters: list[int], key: bytes, command: Command, is_moving: bool
) -> None:
    with opened(tmp_path) as state:
        apply(
            Machine(state),
            *(do("register_device", user_id=each, device_id="phone") for each in ("ann", "bob", "eve")),
            do("create_group", group={"group_id": "team"}, owner_id="ann", member_ids=["bob", "eve"]),
            do("block_user", user_id="bob", blocked_id="eve", scope="BLOCK_SCOPE_DIRECT_AND_GROUPS"),
            *(send("ann", text, user_id="bob") for text in "abc"),
        )
        state.mark_applied(1, 1, Configuration.of(voters))
        state.flush_now()
    flip(data_file(tmp_path), key_offset(data_file(tmp_path), key) + len(key) - 2, 0)
    with opened(tmp_path) as state:
        machine = Machine(state)
        if is_moving:
            machine.track(range(1))
        with pytest.raises(DamagedStateError):
            apply(machine, command)
