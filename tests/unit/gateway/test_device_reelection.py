"""Devices continue at a node that has lost its leadership and regained it at once."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.rpc.devices.calls import DeviceCalls
from tests.unit.gateway.test_device_connections import phones
from tests.unit.proxy.test_batch_calls import until


def test_a_device_resumes_if_its_write_outlasts_the_election(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with phones() as site:
            phone, held = await site.connect(ephemeralReadReceipts=True), []
            with monkeypatch.context() as patch:  # the write commits in the next term
                patch.setattr(DeviceCalls, "_on_ended", lambda *arguments: held.append(arguments))
                phone.frame(calls=[{"id": 1, "method": "Put", "request": {"key": "aw=="}}])
                await until(lambda: held)
            ((calls, (write,), *result),) = held
            host = write.device.carrier.host
            with monkeypatch.context() as patch:  # between two of the stream's periodic checks
                patch.setattr(type(host.node), "knows_all_committed", False)
                host.node.deliveries.lose_leadership(0)
                write.device.drain(host.authority.validity())
            await site.connect("laptop")  # keeps the stream in use
            calls._on_ended([write], *result)
            frame = await phone.first("deliveries", "close")
            assert "close" not in frame, frame
            assert "synchronize" in frame["deliveries"][0]["message"]["event"]

    asyncio.run(story())
