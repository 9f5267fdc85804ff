"""Compiled and interpreted nodes serve together in one cluster."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from kvraft.v1 import group_pb2, history_pb2
from tests.cluster.support.cell_chat import running
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.harness import Cluster


@pytest.mark.needs("cc")
def test_chat_across_cells_leaves_both_kinds_of_node_with_equal_states(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = Cluster.start

    def start_either(cluster: Cluster, node_id: int) -> None:
        cluster.variables[node_id] = {"KVRAFT_PURE_PYTHON": "1" if node_id == 1 else ""}
        start(cluster, node_id)

    async def lead(cluster: Cluster, *, is_compiled: bool) -> None:
        node_id = 2 if is_compiled else 1
        assert (await cluster.status(node_id)).compiled is is_compiled
        if await cluster.leader() != node_id:
            async with cluster.admin() as admin:
                await admin.cluster.transfer_leadership(node_id)

    monkeypatch.setattr(Cluster, "start", start_either)
    with running(Cells(tmp_path, nodes=2, auth=True)) as site, ExitStack() as stack:
        site.run(site.cells.move_shards(0, 1, 64))
        for cell_id in (0, 1):
            site.run(lead(site.cells[cell_id], is_compiled=bool(cell_id)))
        ann, bob, team, phones = site.new_id(0), site.new_id(1), site.new_id(1), {}
        for user_id in (ann, bob):
            token = site.cells[0].user_token(user_id, device_id="phone")
            device = Device(site.gateway.address, token, ephemeral_read_receipts=user_id == ann)
            phones[user_id] = stack.enter_context(device)
            device.ready()

        def next_message(user_id: str, matches):
            while not matches(message := phones[user_id].receive().message):
                assert message.HasField("event"), message
            return message

        phones[ann].call(group_pb2.CreateGroupRequest(group={"group_id": team}, member_ids=[bob]))
        for sender, reader in ((ann, bob), (bob, ann)):
            for to, conversation in ((reader, {"peer_id": sender}), (team, {"group_id": team})):
                revision = phones[sender].call(text(to, f"to-{to}", is_group=to == team)).header.revision
                assert next_message(reader, lambda each: each.payload).message_id == f"to-{to}"
                read = history_pb2.MarkReadRequest(user_id=reader, through_revision=revision, **conversation)
                assert phones[reader].call(read).header.revision > revision
                receipt = next_message(sender, lambda each: each.event.HasField("read"))
                assert (receipt.sender_id, receipt.event.read.through_revision) == (reader, revision)
        stack.close()
        site.settle()
        site.run(site.cells.assert_equal_states())
