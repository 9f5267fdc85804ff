"""The disk that deleted data has taken is given back while the node serves."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from kvraft.client import Delete, Put
from tests.cluster.support.harness import Cluster, eventually, run

VALUE = bytes(100_000)
COUNT = 200


def test_compaction_on_request_shrinks_the_state_file(tmp_path: Path) -> None:
    async def story() -> None:
        async with (
            Cluster(tmp_path, flags=["--flush-interval-ms=100"]) as cluster,
            cluster.client() as client,
        ):
            for first in range(0, COUNT, 10):
                await client.kv.batch_write([Put(b"%03d" % each, VALUE) for each in range(first, first + 10)])
            await client.kv.put(b"kept", b"here")

            async def is_flushed() -> bool:
                return all(each.state_file_bytes > COUNT * len(VALUE) for each in await cluster.statuses())

            await eventually(is_flushed, "all values are in the files")
            await client.kv.batch_write([Delete(b"%03d" % each) for each in range(COUNT)])
            await cluster.assert_equal_states()  # the followers apply the deletions later
            victim, _ = await cluster.followers()
            compact = ("--endpoints", cluster.endpoints, "compact", str(victim), "-o", "json")
            answer = json.loads(await run("kvctl", *compact))
            assert answer["member_id"] == victim
            assert answer["previous_file_bytes"] > COUNT * len(VALUE) > 5 * answer["state_file_bytes"]
            async with cluster.client(victim) as there:
                assert (await there.kv.get(b"kept")).kv is not None
            await cluster.assert_equal_states()

    asyncio.run(story())
