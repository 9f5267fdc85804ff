"""What is told of calls that were slow."""

from __future__ import annotations

import asyncio

from structlog.testing import capture_logs

from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core import keys
from kvraft.node.writes.stages import STAGES, of_write
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.meters import SUCCEEDED, Meters
from kvraft.rpc.users.delivery.pulling import pull
from kvraft.v1 import message_pb2
from tests.unit.rpc.fake_node import FakeNode


def test_slow_call_is_logged_with_its_stage_timings() -> None:
    meters = Meters()
    meter = meters.calls["Put"]
    with capture_logs() as lines:
        meter.end(SUCCEEDED, meter.begin(tuple))
        assert not lines, "no call is slow before somebody says from when on"
        meters.slow_s = 0.0
        token = STAGES.set(of_write(accepted_ms=100, given_ms=102, committed_ms=905, applied_ms=906))
        meter.end(SUCCEEDED, meter.begin(tuple))
        STAGES.reset(token)
        meter.end(SUCCEEDED, meter.begin(None))
    (line,) = lines
    assert (line["event"], line["method"], line["reason"]) == ("slow call", "Put", "OK")
    assert [line[stage] for stage in ("waited_ms", "committed_ms", "applied_ms")] == [2, 803, 1]


def test_a_routed_write_does_not_show_the_stages_of_an_earlier_one() -> None:
    stages = of_write(accepted_ms=76_000, given_ms=338, committed_ms=76_412, applied_ms=76_500)
    assert stages == {"routed_ms": 500}


def test_the_wait_of_a_long_poll_is_not_latency() -> None:
    node, meters = FakeNode(), Meters()
    node.state.put(
        keys.user_key("ann"), row_pb2.UserRow(devices=[{"device_id": "phone"}]).SerializeToString(), None
    )
    request = message_pb2.PullMessagesRequest(user_id="ann", device_id="phone", wait={"seconds": 1})
    meter, meters.slow_s = meters.calls["PullMessages"], 0.0

    async def poll() -> None:
        running = meter.begin(tuple)
        await asyncio.sleep(0.02)  # any other delay counts
        await pull(node, ResponseHeaders(node, cluster_id=1), request)
        meter.end(SUCCEEDED, running)

    with capture_logs() as lines:
        asyncio.run(poll())
    assert 15 <= lines[0]["took_ms"] < 900
