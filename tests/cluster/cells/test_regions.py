"""Deployments in several regions, on real processes with a simulated wide-area network."""

from __future__ import annotations

import asyncio
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from kvraft.v1.device_pb2 import DeviceError
from tests.cluster.drills import region_drill
from tests.cluster.support.cell_chat import ChatCells, User, positions
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import until
from tests.cluster.support.wan import Wan

SITES = {1: "a", 2: "b", 3: "c"}


@pytest.mark.release(covered_by="test_a_region_that_is_cut_off_from_cell_0_serves_its_users")
def test_a_chat_within_a_region_waits_for_no_other_region(tmp_path):
    """The round trip is far longer than any local work, and shorter than any wait that a node gives up."""
    round_trip_s = 0.5
    durations = region_drill.measure(tmp_path, round_trip_s, rounds=5)
    distant = {name for name, seconds in durations.items() if sorted(seconds)[-2] >= round_trip_s}
    assert distant == {region_drill.REMOTE}


def test_a_region_that_is_cut_off_from_cell_0_serves_its_users(tmp_path):
    with region_drill.two_regions(tmp_path, 0) as (site, wan):
        ann, bob, group = User(site, site.new_id(1)), User(site, site.new_id(2)), site.new_id(1)
        wan.lose("us")
        ann.register().create_group(group, bob.register())
        with Device(site.gateway.address, site.cells[0].user_token(bob.id, device_id="phone")) as phone:
            phone.ready()
            for to, name in ((bob, "direct"), (group, "all")):
                ann.send(to, name)
                while phone.receive().message.message_id != name:
                    pass


@pytest.mark.nightly(covered_by="test_a_region_that_is_cut_off_from_cell_0_serves_its_users")
def test_with_three_sites_the_loss_of_one_loses_nothing(tmp_path):
    cells = Cells(tmp_path, cells=2, nodes=3, auth=True)
    with Wan() as wan, asyncio.Runner() as runner, ExitStack() as stack:
        for cluster, (node_id, name) in itertools.product(cells, SITES.items()):
            wan.expose(cluster, node_id, name)
        runner.run(cells.__aenter__())
        stack.callback(lambda: runner.run(cells.__aexit__(None, None, None)))
        runner.run(cells.spread())
        site = ChatCells(runner, cells, stack.enter_context(secured_front(cells[0], "--timeout=12")), None)
        for cluster in cells:
            runner.run(_lead(cluster, 1))
            for node_id, name in SITES.items():
                wan.place(cluster.processes[node_id].pid, name)
        wan.place(site.gateway.process.pid, "b")
        wan.round_trip_s = 0.08
        pairs = [(site.user(source), site.user(target)) for source in (0, 1) for target in (0, 1)]
        acknowledged, stop = [[] for _ in pairs], threading.Event()
        with ThreadPoolExecutor(len(pairs)) as pool:
            chats = [
                pool.submit(_chat, site, *pair, sent, stop)
                for pair, sent in zip(pairs, acknowledged, strict=True)
            ]
            try:
                until(lambda: min(map(len, acknowledged)) >= 10, "all users chat")
                wan.lose("a")
                before = max(map(len, acknowledged))
                until(
                    lambda: min(map(len, acknowledged)) >= before + 10,
                    "all users chat without the leaders' site",
                )
            finally:
                stop.set()
            for chat in chats:
                chat.result()
        for (sender, recipient), sent in zip(pairs, acknowledged, strict=True):
            for copies in (recipient.queue("phone"), recipient.history(sender), sender.history(recipient)):
                assert [name for name, _ in positions(copies)] == sent


async def _lead(cluster, node_id):
    async with cluster.admin() as admin:
        await admin.cluster.transfer_leadership(node_id)
    assert await cluster.leader() == node_id


def _chat(
    site: ChatCells, sender: User, recipient: User, acknowledged: list[str], stop: threading.Event
) -> None:
    """Sends over one connection, and retries a message with the same ID."""
    with Device(site.gateway.address, site.cells[0].user_token(sender.id, device_id="phone")) as phone:
        phone.ready()
        while not stop.is_set():
            name = f"m{len(acknowledged)}"
            while isinstance(error := phone.result(phone.start(text(recipient.id, name))), DeviceError):
                assert phone.close_error is None, error
                assert error.reason in ("NO_LEADER", "OUTCOME_UNKNOWN"), error
            acknowledged.append(name)
