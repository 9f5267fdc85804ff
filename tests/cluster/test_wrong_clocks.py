"""One of three machines has a clock that is a month ahead."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvraft.client import AlarmKind
from tests.cluster.harness import Cluster, eventually

MONTH_S = 31 * 24 * 3600
WRONG = 3
TTL_S = 600


def test_a_wrong_clock_ends_nothing_and_tells_nothing_wrong(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path)
        cluster.programs[WRONG] = ["wrong_clock.py", str(MONTH_S)]
        async with cluster, cluster.client() as client:
            lease_id = (await client.lease.grant(TTL_S)).lease_id
            await client.kv.put(b"key", b"value", lease_id=lease_id)
            while (leader := await cluster.leader()) != WRONG:
                await cluster.kill(leader)
                await cluster.leader(among=[each for each in cluster.node_ids if each != leader])
                cluster.start(leader)
            await client.kv.put(b"other", b"value")
            for node_id in cluster.node_ids:
                async with cluster.client(node_id) as asked:
                    found = await asked.lease.get(lease_id)
                    assert TTL_S - 120 < found.lease.remaining_s <= TTL_S, "whoever is asked"
            await eventually(lambda: _names_clock(cluster), "the leader names the clock")
            await cluster.said(WRONG, "kind=clock-skew")
            assert cluster.log(WRONG).count("kind=clock-skew") == 1

    asyncio.run(story())


async def _names_clock(cluster: Cluster) -> bool:
    status = await cluster.status(WRONG)
    return [(each.kind, each.member_id) for each in status.alarms] == [(AlarmKind.CLOCK_SKEW, WRONG)]
