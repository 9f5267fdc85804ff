"""Saturating load on healthy nodes must cause no leader change and no alarm."""

from __future__ import annotations

import asyncio
import itertools
import math
import os
import time
from collections import Counter

from bench.cpu_share import cpu_time_s
from kvraft.client import DeadlineExceeded, KvraftError, OutcomeUnknown, Unavailable
from tests.cluster.drills.faults.deployment import SCRAPE_S, Deployment, endpoints
from tests.cluster.drills.faults.network import NODES
from tests.cluster.support.harness import PATIENCE_S

CALLERS = 1_000
"""Each has its own recipient, and calls again as soon as it has a response."""


async def run(deployment: Deployment, minutes: float) -> list[str]:
    """Returns the failures. Alerts are none, because those about load are true."""
    users, payload, outcomes = [deployment.new_id() for _ in range(CALLERS)], os.urandom(256), Counter[str]()

    async def call(sender: str, user: str) -> None:
        while time.monotonic() < began_s + minutes * 60:
            try:
                # The TTL keeps the queues from filling up, which would end the load.
                await client.messages.send(sender, to=user, payload=payload, keep_history=True, ttl_s=60)
                outcomes["sent"] += 1
            except KvraftError as error:
                if (
                    not isinstance(error, Unavailable | DeadlineExceeded | OutcomeUnknown)
                    and error.reason != "OVERLOADED"
                ):
                    raise
                outcomes[error.reason] += 1

    async def term() -> int:
        return max([(await admin.cluster.status(each)).header.term for each in endpoints(*NODES)])

    async with (
        deployment.client("admin", *NODES, timeout_s=PATIENCE_S) as admin,
        deployment.client("service", *NODES) as client,
    ):
        await asyncio.gather(*(admin.sessions.register_device(user, "phone") for user in users))
        first_term, began_s = await term(), time.monotonic()
        cpu_s = {host: cpu_time_s(deployment.nodes[host].pid) for host in NODES}
        await asyncio.gather(*itertools.starmap(call, itertools.pairwise([*users, users[0]])))
        seconds = time.monotonic() - began_s
        print(f"{outcomes['sent'] / seconds:,.0f} messages/s for {seconds:.0f} s: {dict(outcomes)}")
        for host, before_s in cpu_s.items():
            print(
                f"{host} used {(cpu_time_s(deployment.nodes[host].pid) - before_s) / seconds:.0%} of a core"
            )
        await asyncio.sleep(SCRAPE_S)
        elections = await term() - first_term
    alarms = await deployment.query(
        f"max_over_time(kvraft_alarm[{math.ceil(time.monotonic() - began_s)}s]) == 1"
    )
    return [
        *([] if outcomes["sent"] else ["No message was sent"]),
        *([f"Handovers or elections: {elections}"] if elections else []),
        *sorted({f"Alarm {each['kind']} for node {each['member']} of {each['job']}" for each in alarms}),
    ]
