"""One account floods a user through the gateway, in a new cluster with a smaller history quota."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple
from itertools import count
from pathlib import Path

import pytest

from kvraft.api.limits import PAYLOAD_BYTES_MAX, QUEUE_BYTES_MAX
from kvraft.machine import features
from kvraft.v1 import admin_pb2, group_pb2, history_pb2
from kvraft.v1.device_pb2 import DeviceError
from tests.cluster.operations.test_upgrade import install
from tests.cluster.support.cell_chat import running
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text

FLOOD_S, FLOOD_S_MAX = 60, 180
"""On a slow machine, a flood continues after `FLOOD_S` until it has sent twice the history quota."""
HISTORY_BYTES_MAX = 64 << 20
DAILY_BYTES_MAX = 256 << 20
LARGE = bytes(PAYLOAD_BYTES_MAX)


def flood(attacker: Device, victim: str) -> Counter[str]:
    """Mixes messages with history, scheduled ones and posts in new groups. Returns the outcomes."""
    outcomes, started_s = Counter[str](), time.monotonic()
    next_year = {"seconds": int(time.time()) + 360 * 86_400}
    for turn in count():
        group = {"group_id": f"spam-{turn // 20}"}
        if turn % 20 == 0:
            attacker.result(
                attacker.start(
                    group_pb2.CreateGroupRequest(
                        group=group, member_ids=[victim], owner_id=attacker.ready().user_id
                    )
                )
            )
        requests = [
            *(text(victim, f"kept-{turn}-{each}", payload=LARGE) for each in range(4)),
            text(victim, f"later-{turn}", payload=LARGE, deliver_time=next_year),
            text(group["group_id"], f"post-{turn}", is_group=True, payload=LARGE, keep_history=False),
        ]
        for result in map(attacker.result, list(map(attacker.start, requests))):
            outcomes[result.reason if isinstance(result, DeviceError) else "accepted"] += 1
        is_large = outcomes.total() * PAYLOAD_BYTES_MAX > 2 * HISTORY_BYTES_MAX
        if time.monotonic() - started_s > (FLOOD_S if is_large else FLOOD_S_MAX):
            break
    return outcomes


@pytest.mark.parametrize("attackers_cell", [0, pytest.param(1, marks=pytest.mark.nightly)])
@pytest.mark.release(
    covered_by="unit/machine/users/test_queue_quotas.py::test_flood_leaves_queue_space_for_other_senders"
)
def test_flood_stays_within_the_quota_and_does_not_block_friends(tmp_path: Path, attackers_cell: int) -> None:
    with running(Cells(tmp_path, auth=True)) as site:
        site.run(site.cells.move_shards(0, 1, 64))
        site.admin.admin.update_quotas(user_history_bytes=HISTORY_BYTES_MAX)

        def connect(user_id: str) -> Device:
            device = Device(site.gateway.address, site.cells[0].user_token(user_id, device_id="phone"))
            device.ready()
            return device

        victim, friend, attacker = site.new_id(0), site.new_id(1), site.new_id(attackers_cell)
        connect(victim).close()  # offline from now on
        sent: list[str] = []
        with connect(friend) as friends, connect(attacker) as attackers, ThreadPoolExecutor(1) as pool:
            flooding = pool.submit(flood, attackers, victim)
            while not flooding.done():
                sent.append(f"hello-{len(sent)}")
                friends.call(text(victim, sent[-1]))
                time.sleep(0.2)  # a person's pace
        outcomes = flooding.result()
        print(f"{outcomes}; {len(sent)} messages of the friend")
        assert outcomes.total() * PAYLOAD_BYTES_MAX > 2 * HISTORY_BYTES_MAX, "the flood was too small"
        assert outcomes["HISTORY_FULL"]
        assert outcomes["QUEUE_FULL"]
        assert outcomes["accepted"] * PAYLOAD_BYTES_MAX <= DAILY_BYTES_MAX * len(site.cells.clusters)

        queue = site.admin.messages.queue(victim, "phone").queue
        assert queue.live_bytes + queue.scheduled * PAYLOAD_BYTES_MAX < 0.3 * QUEUE_BYTES_MAX
        with connect(attacker) as attackers, connect(victim) as victims:
            for user_id, device in ((victim, victims), (attacker, attackers)):
                status = device.call(admin_pb2.GetUserStatusRequest(user_id=user_id))
                assert 0 < status.history_bytes <= HISTORY_BYTES_MAX
            delivered = [victims.receive().message for _ in range(queue.live)]
            assert [each.message_id for each in delivered if each.sender_id == friend] == sent
            assert attacker in [each.event.synchronize.peer_id for each in delivered]
            page = victims.call(
                history_pb2.ListHistoryRequest(user_id=victim, peer_id=friend, page_size=1_000)
            )
            assert [each.message.message_id for each in reversed(page.entries)] == sent
        assert [finding for progress in site.admin.admin.check() for finding in progress.findings] == []


def test_a_new_cell_gives_up_its_default_quotas_in_an_upgraded_cluster(tmp_path: Path) -> None:
    async def scenario() -> None:
        cells = Cells(tmp_path, joined=False)
        cells[0].programs = {1: ["version.py", "2"]}
        async with cells[0] as first, cells[1], first.admin() as admin:
            await admin.sessions.register_device("ann", "phone")
            await install(first, 1, features.LATEST)
            await admin.cluster.finalize_upgrade()
            await cells.add(1)
            await cells.move("ann", 1)
            assert not any(astuple((await admin.admin.user_status("ann")).quotas))

    asyncio.run(scenario())
