"""Sessions in other cells while cell 0, which renews their leases, is down."""

from __future__ import annotations

import asyncio
import signal
from contextlib import aclosing
from pathlib import Path

import pytest

from kvraft.client import NotFound
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, eventually

TTL_S = 4


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["killed", "paused"])
def test_sessions_outlast_an_outage_of_cell_0_longer_than_their_ttl(tmp_path: Path, fault: str) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.client() as client:
            for user in ("ann", "bob", "cid"):
                await client.sessions.register_device(user, "phone")
                await cells.move(user, 1)
            async with cells.client() as routed:  # knows only the address of cell 0
                lasting = routed.sessions.gateway("lasting", TTL_S, outlast_cell0=True)
                strict = routed.sessions.gateway("strict", TTL_S)
                async with (
                    lasting,
                    aclosing(aiter(routed.messages.receive("ann", "phone", ttl_s=TTL_S))) as ann,
                ):

                    async def exchange(text: bytes) -> None:
                        await routed.messages.send("bob", to="ann", payload=text)
                        message = await asyncio.wait_for(anext(ann), PATIENCE_S)
                        assert message.message.payload == text
                        await message.ack()

                    await strict.begin()
                    kept, _ = await lasting.open("bob", "phone"), await strict.open("cid", "phone")
                    await exchange(b"before")
                    if fault == "killed":
                        await cells[0].kill(1)
                    else:
                        cells[0].signal(1, signal.SIGSTOP)
                    await asyncio.wait_for(strict.lost.wait(), PATIENCE_S)
                    await asyncio.sleep(TTL_S / 2)  # the other leases are now past their time too
                    await exchange(b"during")
                    if fault == "killed":
                        cells[0].start(1)
                    else:
                        cells[0].signal(1, signal.SIGCONT)

                    async def has_expired() -> bool:
                        try:
                            await routed.sessions.get("cid", "phone")
                        except NotFound:
                            return True
                        return False

                    await eventually(has_expired, "the session that is no longer renewed expires")
                    await exchange(b"after")
                    assert (await routed.sessions.get("bob", "phone")).session.epoch == kept.epoch
                    assert not lasting.lost.is_set()

    asyncio.run(story())
