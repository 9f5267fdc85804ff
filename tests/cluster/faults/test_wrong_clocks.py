"""One of three machines has a clock that is a month ahead."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from kvraft.client import AlarmKind, Unauthenticated
from tests.cluster.support.harness import Cluster, eventually, restore

MONTH_S = 31 * 24 * 3600
WRONG = 3
TTL_S = 600


def test_one_skewed_clock_expires_no_lease_and_raises_an_alarm(tmp_path: Path) -> None:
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


def test_logins_work_once_a_fast_clock_is_right_and_after_a_restore(tmp_path: Path) -> None:
    async def is_accepted(cluster: Cluster, token: str) -> bool:
        async with cluster.client(token=token) as user:
            try:
                await user.lease.grant(TTL_S)
            except Unauthenticated:
                return False
            return True

    async def log_in(cluster: Cluster) -> None:
        await eventually(lambda: is_accepted(cluster, cluster.user_token("ann")), "a new token is accepted")
        assert not await is_accepted(cluster, cluster.user_token("bob", issued_s=time.time() - 3_601))

    async def restart(cluster: Cluster, ahead_s: int) -> None:
        await cluster.kill(1)
        cluster.programs[1] = ["wrong_clock.py", str(ahead_s)]
        cluster.start(1)
        await cluster.leader()

    async def story() -> None:
        saved = tmp_path / "backup"
        async with Cluster(tmp_path / "old", nodes=1, auth=True) as cluster:
            revoked = cluster.user_token("ann")
            await restart(cluster, 7_200)
            async with cluster.admin() as admin:
                await admin.sessions.revoke("ann")
                lease_id = (await admin.lease.grant(TTL_S)).lease_id
                saved.write_bytes(b"".join([chunk.data async for chunk in admin.cluster.backup()]))
            await restart(cluster, 0)
            await log_in(cluster)
            assert not await is_accepted(cluster, revoked)
            async with cluster.admin() as admin:
                assert 0 < (await admin.lease.get(lease_id)).lease.remaining_s <= TTL_S
        restored, _ = await restore(saved, cluster, tmp_path / "new", "--accept-resurrection")
        async with restored:
            await log_in(restored)
            assert not await is_accepted(restored, revoked)

    asyncio.run(story())
