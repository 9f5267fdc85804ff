"""What one user may read at once, and write in a day."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from kvraft.v1.history_pb2 import SynchronizeRequest
from tests.cluster.support.devices import Device
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import Cluster

PEERS, MESSAGES = [f"peer{number}" for number in range(30)], 96


def synchronize(device: Device, cursor: str) -> list[list[str]]:
    """Returns the senders of the entries of each page."""
    pages = []
    while True:
        page = device.call(SynchronizeRequest(user_id="ann", cursor=cursor, page_size=1_000))
        pages.append([entry.message.sender_id for change in page.changes for entry in change.entries])
        if not page.has_more:
            return pages
        cursor = page.cursor


def test_pages_are_limited_by_their_entries_and_omit_none(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, auth=True) as cluster, cluster.admin() as client:
            with ExitStack() as stack:
                address = stack.enter_context(secured_front(cluster)).address
                tokens = [cluster.user_token("ann", device_id=each) for each in ("phone", "tablet")]
                devices = [stack.enter_context(Device(address, token)) for token in tokens]
                for device in devices:
                    device.ready()
                cursor = devices[0].call(SynchronizeRequest(user_id="ann")).cursor
                for peer in PEERS:
                    sends = (
                        client.messages.send(peer, to="ann", text="hi", keep_history=True)
                        for _ in range(MESSAGES)
                    )
                    await asyncio.gather(*sends)
                for pages in await asyncio.gather(
                    *(asyncio.to_thread(synchronize, each, cursor) for each in devices)
                ):
                    assert Counter(each for page in pages for each in page) == dict.fromkeys(PEERS, MESSAGES)
                    assert max(map(len, pages)) <= 1_100

    asyncio.run(story())


def test_every_node_shows_how_much_of_the_daily_quota_is_used(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=2, auth=True) as cluster:
            async with cluster.admin() as admin:
                await admin.admin.update_quotas(user_daily_bytes=1 << 20)  # it refills by 12 bytes a second
                await admin.sessions.register_device("ann", "phone")
            async with cluster.client(await cluster.leader(), token=cluster.user_token("ann")) as ann:
                await ann.messages.send("ann", to="ann", payload=bytes(50_000))
            for node_id in cluster.node_ids:
                async with cluster.admin(node_id) as admin:
                    assert 45_000 < (await admin.admin.user_status("ann")).daily_bytes < 51_000

    asyncio.run(story())
