"""A cluster of a release before 0.9.0 is stopped, started with this version and finalized."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

import pytest

from kvraft.client import KvraftError, Unauthenticated
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, Load
from tests.compat.chatting import chat_in, hold, release
from tests.compat.golden import story as golden
from tests.compat.golden.recorded import assert_same
from tests.compat.releases import Tree, stopped_since
from tests.compat.upgrading import at_level, finalize, install_with_downtime, kvctl, select

FILL = """
import asyncio, functools, runpy, sys
from pathlib import Path
from kvraft.version import __version__
from kvraft.client import Client, TlsFiles

async def main(story, endpoints, ca, cert, key):
    tls = TlsFiles(ca_file=Path(ca), cert_file=Path(cert), key_file=Path(key))
    async with Client(endpoints, tls=tls, timeout_s=60) as client:
        if __version__ == "0.5.0":  # it refuses a second issuer beside the one of the tests
            auth = type(client.auth)
            auth.update_issuer = functools.partialmethod(auth.update_issuer, shared_users=True)
        await runpy.run_path(story)["tell"](client)
        await client.messages.send("ann", to="bob", text="once", message_id="m0")
        await client.sessions.register_device("zoe", "phone")
        await client.sessions.revoke("zoe")

asyncio.run(main(*sys.argv[1:]))
"""
"""Stores a row of every kind with the release's own library, and logs Zoe out."""


async def stored(cluster: Cluster) -> list[object]:
    async with cluster.admin() as admin:
        return [json.loads(line) for line in (await golden.answers(admin)).splitlines()]


async def assert_no_new_work(cluster: Cluster) -> None:
    async with cluster.client() as client:
        with pytest.raises(KvraftError, match="kvctl upgrade finalize") as refused:
            await client.kv.put(b"chat/early", b"")
    assert (refused.value.reason, refused.value.applied) == ("FEATURE_LEVEL", "no")


async def assert_whole(cluster: Cluster, data: list[object], revoked: str) -> None:
    assert_same(await stored(cluster), data, "the data", frozenset())
    async with cluster.client() as service, cluster.client(token=revoked) as zoe:
        assert (await service.messages.send("ann", to="bob", text="once", message_id="m0")).duplicate
        with pytest.raises(Unauthenticated):
            await zoe.messages.pull("zoe", "phone")
    async with cluster.client(token=cluster.user_token("zoe")) as after_login:
        await after_login.messages.pull("zoe", "phone")


@pytest.mark.parametrize("old", stopped_since("0.2.0"))
def test_a_cluster_keeps_its_data_and_can_then_be_sharded(
    tmp_path: Path, releases: dict[str, Tree], old: str
) -> None:
    cells = Cells(tmp_path, cells=1, nodes=3, auth=True)
    home, tls = cells[0], cells[0].auth.admin_tls
    home.flags = [each for each in home.flags if not each.startswith("--media-store")]  # unknown to 0.2.0
    select(home, releases[old])

    async def story() -> None:
        async with home, cells.stack:
            revoked = home.user_token("zoe", issued_s=time.time() - 10)
            arguments = (golden.__file__, home.endpoints, tls.ca_file, tls.cert_file, tls.key_file)
            await asyncio.to_thread(releases[old].python, "-c", FILL, *arguments)
            async with Load(home, writers=4) as load:
                await load.more(50)
            data = await stored(home)
            await install_with_downtime(home)
            await assert_no_new_work(home)
            await finalize(home)
            await load.assert_nothing_lost()
            await assert_whole(home, data, revoked)
            await cells.start(1, nodes=1)
            await cells.add(1)
            await cells.spread()
            await assert_whole(home, data, revoked)
            assert (await kvctl(home, "check")).count("no violations") == 2

    asyncio.run(story())


@pytest.mark.parametrize("old", stopped_since("0.3.0"))
def test_a_sharded_cluster_delivers_its_waiting_entries_once(
    tmp_path: Path, releases: dict[str, Tree], old: str
) -> None:
    cells = Cells(tmp_path, auth=True)
    for cluster in cells:
        select(cluster, releases[old])

    async def story() -> None:
        async with cells[0], cells[1]:
            await at_level(cells, releases[old].level)
            await cells.add(1)
            await cells.spread()
            async with chat_in(cells) as chat:
                async with chat.talking():
                    await hold(cells, chat)
                await install_with_downtime(*cells)
                await finalize(*cells)
                async with chat.talking():
                    await release(cells)
                await cells.settled()
                await chat.assert_once_and_in_order()
            assert (await kvctl(cells[0], "check")).count("no violations") == 2

    asyncio.run(story())
