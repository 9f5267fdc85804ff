"""Drains the push feed as a production worker does, without calling a provider.

python -m bench.push_worker ENDPOINTS
"""

from __future__ import annotations

import asyncio
import sys

from kvraft.api.limits import PUSH_ENTRIES_MAX
from kvraft.client import Client

PROVIDER_S = 0.1
"""Simulated latency of the push provider, for one batch of concurrent requests."""


async def _drain(endpoints: str) -> None:
    async with Client(endpoints, timeout_s=60) as client:
        while True:
            leased = await client.push.lease(max_entries=PUSH_ENTRIES_MAX, wait_s=20)
            if leased.entries:
                await asyncio.sleep(PROVIDER_S)
                await client.push.acknowledge([entry.result() for entry in leased.entries])


if __name__ == "__main__":
    asyncio.run(_drain(sys.argv[1]))
