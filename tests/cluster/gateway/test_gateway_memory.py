"""A gateway's memory follows its connections, so that an autoscaler can remove gateways again."""

from __future__ import annotations

import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.cluster.support.fronts import front
from tests.cluster.support.harness import until

pytestmark = [
    pytest.mark.cold_start,
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]


def test_the_memory_of_closed_connections_is_returned() -> None:
    with front("127.0.0.1:1") as gateway:

        def resident() -> int:
            return int(Path(f"/proc/{gateway.process.pid}/statm").read_text().split()[1])

        before = resident()
        with ExitStack() as stack:
            for _ in range(700):
                connection = stack.enter_context(closing(gateway.connection()))
                connection.request("GET", "/livez")
                assert connection.getresponse().read() == b"ok\n"
            grown = resident() - before
        until(lambda: resident() - before < 0.7 * grown, "the memory is returned")
