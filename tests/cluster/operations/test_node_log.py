"""What an operator finds in the log of a real node, which is compiled where the extensions are built."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvraft.peers.streams import BACKOFF_S_MAX
from tests.cluster.support.harness import Cluster


def test_a_peer_that_is_down_causes_no_python_warning(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            leader, (follower, _) = await cluster.leader(), await cluster.followers()
            await cluster.kill(follower)
            await cluster.said(leader, "stream closed")
            await asyncio.sleep(2 * BACKOFF_S_MAX)  # the leader tries to connect again
            cluster.start(follower)
            await cluster.assert_equal_states()
            assert "RuntimeWarning" not in cluster.log(leader)

    asyncio.run(story())
