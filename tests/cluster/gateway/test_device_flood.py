"""A device sends more than a cell with slow disks can apply. `pytest -s` prints the figures."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest
from websockets.asyncio.client import connect

from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from tests.cluster.support.devices import text
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster

TIMEOUT_S = 5.0
FLOOD_CALLS, FLOOD_S, LATER_CALLS = 1_000, 10, 10


class Sender:
    """Sends messages to itself without waiting for results. A message's ID is that of its call."""

    def __init__(self) -> None:
        self.sent_s: dict[int, float] = {}
        self.results: dict[int, tuple[str, float]] = {}
        """By call: "OK" or the error's `applied`, and the latency."""
        self.delivered: list[int] = []
        self.pongs_s: list[float] = []

    async def run(self, address: str, on_ready: Callable[[], object]) -> None:
        url = f"ws://{address}/v1/device"
        async with connect(url, subprotocols=["kvraft.v1.proto"], ping_interval=None) as self._socket:
            await self._write(hello={"user_id": "ann", "device_id": "phone"})
            assert ConnectDeviceResponse.FromString(await self._socket.recv()).HasField("ready")
            on_ready()
            await asyncio.gather(self._send(), self._receive())

    async def _write(self, **fields: object) -> None:
        await self._socket.send(ConnectDeviceRequest(**fields).SerializeToString())

    async def _send(self) -> None:
        times_s = [number * FLOOD_S / FLOOD_CALLS for number in range(FLOOD_CALLS)]
        times_s += [FLOOD_S + number for number in range(LATER_CALLS)]
        began_s = time.monotonic()
        for call_id, at_s in enumerate(times_s, 1):
            await asyncio.sleep(began_s + at_s - time.monotonic())
            request = text("ann", str(call_id), keep_history=False)
            request.message.sender_id = "bob"
            self.sent_s[call_id] = time.monotonic()
            call = {"id": call_id, "method": "SendMessage", "request": request.SerializeToString()}
            await self._write(calls=[call], ping=call_id)

    async def _receive(self) -> None:
        last_id = FLOOD_CALLS + LATER_CALLS
        while len(self.results) < last_id or (
            self.results[last_id][0] == "OK" and last_id not in self.delivered
        ):
            frame, now_s = ConnectDeviceResponse.FromString(await self._socket.recv()), time.monotonic()
            for result in frame.results:
                self.results[result.id] = result.error.applied or "OK", now_s - self.sent_s[result.id]
            for delivery in frame.deliveries:
                self.delivered.append(int(delivery.message.message_id))
                await self._write(acknowledge_through_seq=delivery.seq)
            if frame.pong:
                self.pongs_s.append(now_s - self.sent_s[frame.pong])


@pytest.mark.nightly(
    covered_by="unit/gateway/test_device_timeouts.py::test_a_flood_is_refused_and_the_next_call_runs"
)
def test_a_device_recovers_from_its_flood(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, flags=["--election-timeout-ms=2000"])
        for node_id in cluster.node_ids:
            cluster.programs[node_id] = ["controlled_disk.py", str(tmp_path / "latency")]
        async with cluster:
            await cluster.leader()
            with front(cluster.endpoints) as gateway:
                await sender.run(gateway.address, lambda: (tmp_path / "latency").write_text("0.5"))

    sender = Sender()
    asyncio.run(story())
    results = sorted(sender.results.items())
    flood = Counter((kind, took_s <= TIMEOUT_S) for _, (kind, took_s) in results[:FLOOD_CALLS])
    later = [(kind, round(took_s, 1)) for _, (kind, took_s) in results[FLOOD_CALLS:]]
    longest_s = max(took_s for _, (_, took_s) in results)
    print(f"\nflood, by outcome and timeliness: {dict(flood)}\nlater calls: {later}")
    print(f"slowest result: {longest_s:.1f} s; slowest pong: {max(sender.pongs_s):.2f} s")
    assert sender.delivered == [call_id for call_id, (kind, _) in results if kind == "OK"]
    assert longest_s <= TIMEOUT_S
    assert {kind for kind, _ in later[3:]} == {"OK"}
