"""One-time prekeys on real nodes: none goes to two callers, also if the leader dies while they ask."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvraft.client import Prekey, PrekeySet
from tests.cluster.support.harness import Cluster

USERS = [f"user-{number}" for number in range(10)]
OF_EACH = 100


def test_each_prekey_is_issued_once_across_a_leader_kill(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, auth=True) as cluster:
            clients = [cluster.client(*_rotated(cluster.node_ids, first)) for first in range(3)]
            one_time = [Prekey(number, b"%d" % number) for number in range(1, OF_EACH + 1)]
            for user in USERS:
                await clients[0].sessions.register_device(user, "phone")
                await clients[0].prekeys.upload(
                    user, "phone", identity_key=b"identity", sets=[PrekeySet("x25519", one_time)]
                )
            taken: list[tuple[str, int]] = []

            async def take(place: int) -> None:
                user = USERS[place % len(USERS)]
                (bundle,) = (await clients[place % 3].prekeys.take(user)).bundles
                taken.extend((user, each.prekey.key_id) for each in bundle.prekeys)

            leader = await cluster.leader()
            asking = [asyncio.create_task(take(place)) for place in range(len(USERS) * OF_EACH)]
            while len(taken) < 100:
                await asyncio.wait(asking, return_when=asyncio.FIRST_COMPLETED)
                asking = [task for task in asking if not task.done()]
            await cluster.kill(leader)
            await asyncio.gather(*asking)
            assert sorted(taken) == sorted((user, each.key_id) for user in USERS for each in one_time)
            for client in clients:
                await client.close()

    asyncio.run(story())


def _rotated(node_ids: list[int], first: int) -> list[int]:
    return node_ids[first:] + node_ids[:first]
