"""Delivery markers and advancing cursors under random operations, on one cell and under the faults of
sharding."""

from __future__ import annotations

import pytest

from kvraft.machine.users.queues import queues
from kvraft.v1 import group_pb2
from tests.sim.cells.chatting import ANN, Chat, chatting
from tests.sim.cells.mutants import Mutant
from tests.sim.synchronization.receipts import MUTANTS, ReceiptsRun
from tests.sim.synchronization.simulation import run


@pytest.mark.parametrize("cells", [1, 3])
def test_connected_devices_miss_no_marker_or_entry(cells: int) -> None:
    seen = run(1, cells, rounds=3, workload=ReceiptsRun)
    assert min(seen["advanced"], seen["delivered"], seen["read"], seen["synchronize"]) > 0


@chatting
async def test_a_short_group_message_causes_one_receipt_for_each_cell(chat: Chat) -> None:
    site = chat.site
    members = {site.user(cell_id, number): cell_id for cell_id in (1, 2) for number in (0, 1)}
    await site.move("team", 0)
    await chat.client.write(
        group_pb2.CreateGroupRequest(group={"group_id": "team"}, owner_id=ANN, member_ids=members)
    )
    request = chat.request(ANN, "team", "short", first_receipt_only=True)
    request.message.request_receipt = True
    await chat.client.write(request)
    await chat.drain()
    for user_id, cell_id in members.items():
        device = {"user_id": user_id, "device_id": "phone"}
        last_seq = queues.find(site.node(cell_id).state, **device).next_seq - 1
        await site.apply(cell_id, acknowledge_messages=device | {"through_seq": last_seq})
    await chat.settle()
    queued = [each.message for each in queues.live_after(site.node(0).state, ANN, "phone", 0, 0)]
    assert sorted(members[each.sender_id] for each in queued if each.receipt.message_ids == ["short"]) == [
        1,
        2,
    ]


@pytest.mark.nightly(covered_by="test_connected_devices_miss_no_marker_or_entry")
@pytest.mark.parametrize("cells", [1, 3])
@pytest.mark.parametrize("seed", range(2, 22))
def test_receipts_workload_passes_with_more_seeds(seed: int, cells: int) -> None:
    run(seed, cells, workload=ReceiptsRun)


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_receipts_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises(AssertionError, match=r"^receipts: "):
        [run(seed, 1, rounds=4, workload=ReceiptsRun) for seed in range(1, 41)]
