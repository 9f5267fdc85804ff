"""A secured cluster of the real 0.2.0 is upgraded and sharded while a 0.2.0 client sends and receives."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

import kvraft
from kvraft.api.shards import shard_of
from kvraft.machine import features
from kvraft.process import exit_codes
from kvraft.tls.credentials import CallerCredentials
from tests.cluster.cells.test_cell_reads import Caller
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually
from tests.compat.golden import story as golden
from tests.compat.releases import Tree

OLD = "0.2.0"
TALKERS = ("speaker", "listener1", "listener2", "listener3")
FILL = """
import asyncio, runpy, sys
from pathlib import Path
from kvraft.client import Client, TlsFiles

async def main(story, endpoints, ca, cert, key):
    tls = TlsFiles(ca_file=Path(ca), cert_file=Path(cert), key_file=Path(key))
    async with Client(endpoints, tls=tls, timeout_s=60) as client:
        await runpy.run_path(story)["tell"](client)

asyncio.run(main(*sys.argv[1:]))
"""
"""Stores a row of every kind."""

Write = tuple[str, dict[str, Any]]
"""The name of an RPC and the fields of its request."""


class OldChat:
    """A running `old_chat.py`."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.rounds = 0
        self.report = asyncio.create_task(self._read(process.stdout))

    async def _read(self, output: asyncio.StreamReader) -> bytes:
        assert (await output.readline()).decode().strip() == OLD
        while (line := await output.readline()) == b"\n":
            self.rounds += 1
        return line

    async def continues(self) -> None:
        goal = self.rounds + 5

        async def is_reached() -> bool:
            assert not self.report.done(), "the old client has failed; see its stderr"
            return self.rounds >= goal

        await eventually(is_reached, "the old client sends further messages")


@asynccontextmanager
async def old_chat(old: Tree, cluster: Cluster) -> AsyncIterator[OldChat]:
    """Runs with the least-privilege token. Fails unless each message arrives once and in order."""
    tls, pipe = cluster.tls, asyncio.subprocess.PIPE
    files = (tls.ca_file, tls.cert_file, tls.key_file, cluster.auth.service_token_file)
    command = (sys.executable, Path(__file__).with_name("old_chat.py"), cluster.endpoints, *files, *TALKERS)
    process = await asyncio.create_subprocess_exec(
        *command, env=os.environ | old.environment, stdin=pipe, stdout=pipe, limit=1 << 24
    )
    try:
        chat = OldChat(process)
        await chat.continues()
        yield chat
        await chat.continues()
        process.stdin.close()
        assert await asyncio.wait_for(process.wait(), PATIENCE_S) == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    report = json.loads(await chat.report)
    assert len(report["sent"]) == 2 * len(TALKERS[1:])
    assert report["received"] == report["sent"]
    assert report["versions"] == report["rounds"]


@asynccontextmanager
async def service(cluster: Cluster) -> AsyncIterator[Caller]:
    """Calls the leader without retries, with the least-privilege token."""
    address = cluster.members[await cluster.leader()].client_address
    async with grpc.aio.secure_channel(address, CallerCredentials(cluster.tls).current) as channel:
        yield Caller(channel, cluster.service_token)


async def writes_with_ids(cluster: Cluster) -> list[Write]:
    """Returns writes that must not be applied twice, with both kinds of request ID."""
    async with service(cluster) as call:
        client_id = (await call("RegisterClient")).client_id
    kinds: list[Write] = [
        ("TakePrekeys", {"user_id": "bob", "actor_id": "ann"}),
        ("RegisterDevice", {"user_id": "ann", "device_id": "watch"}),
        ("RemoveDevice", {"user_id": "ann", "device_id": "watch"}),
        ("Put", {"key": b"chat/once", "value": b"1"}),
    ]
    numbered = [
        (name, fields | {"request_id": {"client_id": client_id, "sequence": n, "first_unacknowledged": 1}})
        for n, (name, fields) in enumerate(kinds, 1)
    ]
    keyed = [(name, fields | {"request_id": {"idempotency_key": os.urandom(16)}}) for name, fields in kinds]
    return numbered + keyed


async def results(cluster: Cluster, writes: list[Write]) -> list[tuple[int, Any]]:
    """Returns the revision of each write, and its response without the header."""
    found = []
    async with service(cluster) as call:
        for name, fields in writes:
            response = await call(name, **fields)
            found.append((response.header.revision, response))
            response.ClearField("header")
    return found


async def stored(cluster: Cluster) -> list[str]:
    """Returns the data of `FILL` and `writes_with_ids`."""
    async with cluster.admin() as admin:
        return [line for line in (await golden.answers(admin)).splitlines() if "chat/round" not in line]


async def upgrade(cluster: Cluster, node_id: int) -> None:
    async def is_known() -> bool:
        statuses = await cluster.statuses()
        versions = {each.version for status in statuses for each in status.members if each.id == node_id}
        return len(statuses) == len(cluster.members) and versions == {kvraft.__version__}

    cluster.signal(node_id, signal.SIGTERM)
    assert await cluster.ended(node_id) == exit_codes.OK
    del cluster.variables[node_id]
    cluster.start(node_id)
    await eventually(is_known, f"node {node_id} runs this version")


async def add_cell(cells: Cells) -> None:
    """`kvctl cell add` is refused until the upgrade is finalized."""
    adding = ("cell", "add", "1", *cells.peer_addresses(1))
    refusal = await kvctl(cells, *adding, exit_code=1)
    assert "kvctl upgrade finalize" in refusal
    assert (await cells.shard_map()).version == 0
    async with cells.admin() as admin:
        raised = await admin.cluster.finalize_upgrade()
    assert (raised.previous_level, raised.feature_level) == (1, features.LATEST)
    await kvctl(cells, *adding)


@pytest.mark.release(
    covered_by="compat/test_sharded_upgrade.py::test_a_sharded_cluster_is_upgraded_with_waiting_entries"
)
def test_a_released_cluster_is_upgraded_and_sharded(tmp_path: Path, releases: dict[str, Tree]) -> None:
    old, cells = releases[OLD], Cells(tmp_path, nodes=3, auth=True)
    home, admin_tls = cells[0], cells[0].auth.admin_tls
    home.variables = dict.fromkeys(home.node_ids, old.environment)
    home.flags = [each for each in home.flags if not each.startswith("--media-store")]  # unknown to 0.2.0

    async def story() -> None:
        async with home, cells[1]:
            files = (admin_tls.ca_file, admin_tls.cert_file, admin_tls.key_file)
            await asyncio.to_thread(old.python, "-c", FILL, golden.__file__, home.endpoints, *files)
            writes = await writes_with_ids(home)
            first, data = await results(home, writes), await stored(home)
            async with old_chat(old, home) as chat:
                for node_id in home.node_ids:
                    await upgrade(home, node_id)
                    await chat.continues()
                assert await stored(home) == data
                await add_cell(cells)
                await chat.continues()
                await cells.spread()
                assert {await cells.owner(each) for each in TALKERS} == {0, 1}
                for _ in range(2):  # so that each user and group is checked in both cells
                    owners = (await cells.shard_map()).owners
                    for shard in {shard_of(each) for each in (*golden.USERS, "friends", *TALKERS, "team")}:
                        await cells.move_shards(shard, 1 - owners[shard])
                    await chat.continues()
                    for cluster in cells:
                        assert await results(cluster, writes) == first
                        assert await stored(cluster) == data
            await cells.settled()
            async with cells.client() as client:
                for user_id in TALKERS[1:]:
                    assert not (await client.messages.pull(user_id, "phone")).deliveries
            await cells.assert_equal_states()
            assert (await kvctl(cells, "check")).count("no violations") == 2

    asyncio.run(story())
