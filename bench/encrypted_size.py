"""`python -m bench.encrypted_size`: the bytes that the example on MLS adds to a message and to a device.

It needs the generator and the SDK that `make bench-hub OPTIONS=--variant=sdk` builds.
"""

from __future__ import annotations

import sys
import time
import uuid
from statistics import mean

from bench.chat import generator, kvraft
from bench.chat.report import VIOLATIONS
from bench.chat.scenarios import FLUSH_S
from bench.hub.cluster import VARIANTS
from bench.row_sizes import PAYLOAD_BYTES
from kvraft.local.child_nodes import TemporaryDirectory

USERS, MESSAGES = 30, 100


def _sizes(*flags: str) -> tuple[float, float]:
    """Returns the bytes of a direct message's payload, and of the accounts for each device."""
    users = [str(uuid.uuid4()) for _ in range(USERS)]
    command = [f"{sys.prefix}/peers/chat", *VARIANTS["sdk"], *flags, f"--payload-bytes={PAYLOAD_BYTES}"]
    with (
        TemporaryDirectory("kvraft-bench-") as directory,
        kvraft.cluster(directory, sizes=(1,)) as cluster,
        cluster.gateway(2 * USERS, 1) as servers,
        generator.running(command, servers, users, has_tablets=True) as load,
        cluster.admin() as client,
    ):
        load.do("connect", users=USERS)
        load.do("teams")
        report = load.do("run", count=MESSAGES, in_flight=2)
        if report.completed.count < MESSAGES or any(map(report.verdict.get, VIOLATIONS)):
            sys.exit(f"{report.completed.count} of {MESSAGES} messages were completed: {report.verdict}")
        time.sleep(FLUSH_S)
        entries = client.history.messages(users[0], peer=users[1]).entries
        accounts = client.cluster.status().bytes_by_kind["accounts"]
    return mean(len(each.message.payload) for each in entries), accounts / (2 * USERS)


if __name__ == "__main__":
    plain, encrypted = _sizes(), _sizes("--encrypted")
    print(f"added to a payload  {encrypted[0] - plain[0]:6.0f} bytes")
    print(f"added to a device   {encrypted[1] - plain[1]:6.0f} bytes")
