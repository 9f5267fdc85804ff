"""A cluster of the last release is upgraded under load, rolled back, upgraded again and finalized."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from kvraft.client import Client, KvraftError, Unauthenticated
from kvraft.machine import features
from kvraft.process import exit_codes
from tests.cluster.support.fronts import Front, bearer
from tests.cluster.support.harness import PATIENCE_S, Cluster, Load, eventually
from tests.compat.chatting import Chat, chat_in, hold, release
from tests.compat.deployment import SWITCHES, Deployment
from tests.compat.releases import CURRENT, Tree
from tests.compat.upgrading import at_level, finalize, install, kvctl, select

STEPS = ((1, 1, 1), (0, 1, 1), (1, 2, 3), (0, 2, 2), (0, 3, 2), (1, 3, 3))
"""The cell, the node to restart, and the cell's next leader. Old and new leaders exchange effects in both
arrangements, and each cell restarts a leader."""


class Upgrade:
    """Changes a deployment that is under load, and checks it after every step."""

    def __init__(self, cells: Deployment, chat: Chat, load: Load) -> None:
        self._cells, self._chat, self._load = cells, chat, load
        self._is_sharded = len(cells.clusters) > 1
        self._users: list[str] = []
        self._revoked: dict[str, str] = {}
        """The tokens of users who have logged out."""

    async def roll_in_turns(self, gateway: Front) -> None:
        """Installs this version on one node of the cluster at a time."""
        steps = [each for each in STEPS if each[0] in self._cells.clusters]
        for cell_id, node_id, leader_id in steps:
            cell = self._cells[cell_id]
            async with self._step(), cell.admin() as admin:
                await install(cell, node_id)
                await admin.cluster.transfer_leadership(leader_id)
            await self._use(cell, node_id)
            await self.check(gateway)
            if (cell_id, node_id) == (0, 1):
                assert "MEMBER_TOO_OLD" in await kvctl(cell, "upgrade", "finalize", exit_code=1)

    async def roll(self, tree: Tree, gateway: Front) -> None:
        """Installs a version on one node of each cell at a time. Node 2 is killed instead of stopped."""
        for node_id, number in ((1, signal.SIGTERM), (2, signal.SIGKILL), (3, signal.SIGTERM)):
            async with self._step():
                await asyncio.gather(*(install(cell, node_id, tree, number) for cell in self._cells))
        await self._use(self._cells[0], 2)
        await self.check(gateway)

    async def finalize(self) -> None:
        async with self._step():
            await finalize(*self._cells)
        assert await self._use(self._cells[0], 1) == ["from carol", "from dave"]

    async def check(self, gateway: Front) -> None:
        """Checks that the gateway serves, and that a secured cluster is closed."""
        home, path = self._cells[0], f"/v1/users/{self._users[0]}/devices"

        async def status(token: str) -> int:
            return (await asyncio.to_thread(gateway.ask, "GET", path, headers=bearer(token))).status

        assert await status(home.auth.service_token_file.read_text() if home.auth else "") == 200
        if home.auth:
            assert await status("") == 401
            assert await status(self._revoked[self._users[0]]) == 401

    @asynccontextmanager
    async def _step(self) -> AsyncIterator[None]:
        """In a sharded cluster, both outboxes hold entries throughout."""
        if self._is_sharded:
            await hold(self._cells, self._chat)
        yield
        await self._chat.continues()
        await self._load.more(5)
        if self._is_sharded:
            await release(self._cells)

    async def _use(self, cell: Cluster, node_id: int) -> list[str]:
        """Sends commands that the new feature level applies differently, so that a version that does so too
        early gets another digest. Returns the texts that remain of two with the same collapse key."""
        self._users.append(user := f"bob{len(self._users)}")
        async with cell.client(node_id) as service:
            for device in ("phone", "tablet"):
                await service.sessions.register_device(user, device)
            for sender in ("carol", "dave"):
                await service.messages.send(sender, to=user, text=f"from {sender}", collapse_key="location")
            await service.messages.send("carol", to=user, text="kept", keep_history=True)
            *collapsed, kept = (await service.messages.pull(user, "phone")).deliveries
            await service.messages.acknowledge(user, "phone", nacks=[(kept.seq, "unreadable")])
            await service.sessions.remove_device(user, "tablet")
            if cell.auth:
                self._revoked[user] = cell.user_token(user, age_s=10)
                await service.sessions.revoke(user)
        for token in ("", *list(self._revoked.values())[:1]) if cell.auth else ():
            async with client_with(cell, node_id, token) as stranger:
                with pytest.raises(Unauthenticated):
                    await stranger.messages.pull(self._users[0], "phone")
        return [each.message.text for each in collapsed]


def client_with(cell: Cluster, node_id: int, token: str, timeout_s: float = PATIENCE_S) -> Client:
    """Returns a client with a certificate of no principal. The token may be empty."""
    address = cell.members[node_id].client_address
    return Client(address, tls=cell.tls, token=token or None, timeout_s=timeout_s)


async def roll_and_finalize(cells: Deployment, upgrade: Upgrade, old: Tree) -> None:
    """Each version of the gateway meets each version of the nodes."""
    with cells.gateway(old) as gateway:
        await upgrade.roll_in_turns(gateway)
    with cells.gateway(CURRENT) as gateway:
        await upgrade.roll(old, gateway)
        await upgrade.roll(CURRENT, gateway)
        await at_level(cells, old.level)
        await upgrade.finalize()
        await upgrade.check(gateway)


async def assert_no_rollback(cell: Cluster, old: Tree) -> None:
    await cell.kill(1)
    select(cell, old, 1)
    cell.start(1)
    assert await cell.ended(1) == exit_codes.FEATURE_LEVEL
    select(cell, CURRENT, 1)
    cell.start(1)
    await at_level([cell], features.LATEST)


async def assert_closed_without_auth(cell: Cluster) -> None:
    """`defaults = "0.9"` still means `require_auth`, even on loopback and for a client certificate."""
    await kvctl(cell, "auth", "disable")
    await cell.assert_equal_states()
    for node_id in cell.node_ids:
        async with client_with(cell, node_id, "", timeout_s=3) as stranger:  # it retries until then
            with pytest.raises(KvraftError) as refused:
                await stranger.kv.get(b"chat/counter/0")
        assert refused.value.reason == "AUTH_DISABLED"


@pytest.mark.parametrize(
    ("is_secured", "count"),
    [
        pytest.param(True, 2, id="secured, two cells"),
        pytest.param(False, 1, id="open, one cell", marks=pytest.mark.release),
        pytest.param(True, 1, id="secured, one cell", marks=pytest.mark.release),
        pytest.param(False, 2, id="open, two cells", marks=pytest.mark.release),
    ],
)
def test_rolling_upgrade_can_be_rolled_back_and_finalized(
    tmp_path_factory: pytest.TempPathFactory, last: Tree, is_secured: bool, count: int
) -> None:
    cells = Deployment(tmp_path_factory.mktemp("up"), last, cells=count, is_secured=is_secured)

    async def story() -> None:
        async with cells, chat_in(cells) as chat:
            async with Load(cells[0], writers=3, pause_s=0.1) as load, chat.talking():
                await roll_and_finalize(cells, Upgrade(cells, chat, load), last)
            assert load.failed == 0
            await assert_no_rollback(cells[0], last)
            if count > 1:
                await cells.settled()
            await chat.assert_once_and_in_order()
            await load.assert_nothing_lost()
            await cells.assert_equal_states()
            assert (await kvctl(cells[0], "check")).count("no violations") == count
            assert [key for key in SWITCHES if key not in cells[0].log(1)] == []
            if is_secured:
                await assert_closed_without_auth(cells[0])

    asyncio.run(story())


@pytest.mark.parametrize("is_sender_old", [True, False], ids=["to new", "to old"])
def test_a_snapshot_is_installed_across_versions(tmp_path: Path, last: Tree, is_sender_old: bool) -> None:
    flags = "--log-retained-bytes=0", "--segment-bytes=65536", "--flush-interval-ms=100"
    cluster = Cluster(tmp_path, auth=True, flags=flags)
    select(cluster, last)

    async def story() -> None:
        async with cluster, cluster.admin() as admin:
            await admin.sessions.register_device("bob", "phone")
            for node_id in () if is_sender_old else (1, 2):
                await install(cluster, node_id)
            await cluster.kill(3)
            await admin.kv.put(b"missed", b"")
            missed = max([(await cluster.status(node_id)).last_log_index for node_id in (1, 2)])

            async def is_compacted() -> bool:
                await admin.messages.send("ann", to="bob", payload=os.urandom(40_000))
                return all(each.first_log_index > missed + 1 for each in await cluster.statuses(1, 2))

            await eventually(is_compacted, "the log no longer has what node 3 needs")
            select(cluster, CURRENT if is_sender_old else last, 3)
            cluster.start(3)
            await cluster.assert_equal_states()
            await cluster.said(3, "snapshot received")

    asyncio.run(story())
