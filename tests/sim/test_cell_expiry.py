"""Many sessions end together in a cell other than that of their leases."""

from __future__ import annotations

import asyncio
from itertools import count, islice

import pytest

from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import lease_commands
from kvraft.machine.users.accounts import sessions
from tests.sim.cells.site import USERS_PER_CELL, ThreeCells, batch, on_three_cells, succeeded

SHARDS = set(range(64)) - {shard_of(ThreeCells.user(2, number)) for number in range(USERS_PER_CELL)}


@pytest.mark.parametrize("lease_count", [1, 550])
def test_an_entry_ends_500_sessions(lease_count: int) -> None:
    users = list(islice((each for number in count() if shard_of(each := f"u{number}") in SHARDS), 550))
    devices = [{"user_id": each, "device_id": "phone"} for each in users]
    lease_ids = range(1, lease_count + 1)
    sessions_max = lease_commands.SESSIONS_AT_ONCE_MAX

    async def story(site: ThreeCells) -> None:
        def open_count() -> int:
            return sum(sessions.find(site.node(1).state, each, "phone") is not None for each in users)

        await site.move_shards(range(64), 1)
        for commands in (
            [Command(grant_lease={"lease_id": each, "ttl_ms": 600_000}) for each in lease_ids],
            [Command(user_data={"register_device": each}) for each in devices],
            [
                Command(user_data={"open_session": each | {"lease_id": 1 + number % lease_count}})
                for number, each in enumerate(devices)
            ],
        ):
            assert succeeded(await site.write(0, batch(*commands)))
        assert open_count() == len(users)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(lease_commands, "SESSIONS_AT_ONCE_MAX", sessions_max)  # the simulator lowers it
            await site.write(0, batch(*(Command(revoke_lease={"lease_id": each}) for each in lease_ids)))
            seen = set()
            while remaining := open_count():
                seen.add(remaining)
                await asyncio.sleep(0.005)
        assert seen <= {550, 50}

    on_three_cells(story)
