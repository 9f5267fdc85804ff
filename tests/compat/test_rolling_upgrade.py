"""A secured cluster of a real release is upgraded under load, rolled back, upgraded again and finalized."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from unittest import mock

import pytest

import kvraft
from kvraft.client import Client, RefusedError, Unauthenticated
from kvraft.machine import features
from kvraft.process import exit_codes
from kvraft.storage.log.segmented_log import SegmentedLog
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster, Load, eventually, tls_flags
from tests.compat.releases import CURRENT, Tree, since

NEW = kvraft.__version__


class Upgrade:
    def __init__(self, cluster: Cluster, version: str, tree: Tree) -> None:
        self.cluster = cluster
        self.old, self.old_tree = version, tree
        self.rounds = 0
        self.revoked: list[tuple[str, str]] = []
        """Users and their revoked tokens."""
        self.sent: list[str] = []
        self.received: list[str] = []
        for node_id in cluster.node_ids:
            self.select(node_id, self.old)

    def select(self, node_id: int, version: str) -> None:
        self.cluster.variables.pop(node_id, None)
        if version == self.old:
            self.cluster.variables[node_id] = self.old_tree.environment

    async def install(self, node_id: int, version: str, stop: signal.Signals = signal.SIGTERM) -> None:
        """Replaces one node under load, then checks the whole cluster."""
        cluster = self.cluster

        async def is_known() -> bool:
            statuses = await cluster.statuses()
            versions = {each.version for status in statuses for each in status.members if each.id == node_id}
            return len(statuses) == len(cluster.members) and versions == {version}

        async with self.load():
            cluster.signal(node_id, stop)
            assert await cluster.ended(node_id) in (exit_codes.OK, -signal.SIGKILL)
            self.select(node_id, version)
            cluster.start(node_id)
            await eventually(is_known, f"node {node_id} runs {version}")

    async def lead(self, node_id: int) -> None:
        async with self.load(), self.cluster.admin() as admin:
            await admin.cluster.transfer_leadership(node_id)

    @asynccontextmanager
    async def load(self) -> AsyncIterator[None]:
        """Writes keys and messages meanwhile. Afterwards nothing is lost and all digests are equal."""
        stop = asyncio.Event()
        async with Load(self.cluster, writers=4, pause_s=0.02) as load, self.cluster.client() as client:
            chat = asyncio.create_task(self._chat(client, stop))
            try:
                await load.more(10)
                yield
                await load.more(10)
            finally:
                stop.set()
                await chat
        assert load.failed == 0
        assert self.received == self.sent
        # Concurrently, because each revocation waits for the next second.
        await asyncio.gather(*map(self._level_dependent_commands, self.cluster.node_ids))
        await load.assert_nothing_lost()

    async def _chat(self, client: Client, stop: asyncio.Event) -> None:
        while not stop.is_set():
            message_id = f"m{len(self.sent)}"
            to = {"to": "bob"} if len(self.sent) % 2 else {"group": "team"}
            await client.messages.send("ann", **to, text="hello", message_id=message_id)
            self.sent.append(message_id)
            await asyncio.sleep(0.02)
            for each in (await client.messages.pull("bob", "phone")).deliveries:
                self.received.append(each.message.message_id)
                await client.messages.acknowledge("bob", "phone", through_seq=each.seq)

    async def _level_dependent_commands(self, node_id: int) -> None:
        """Sends through one node the commands that feature level 2 applies differently."""
        cluster = self.cluster
        self.rounds += 1
        user, eve = f"user{self.rounds}", f"eve{self.rounds}"
        async with cluster.client(node_id) as service, cluster.admin(node_id) as admin:
            for device in ((user, "phone"), (user, "tablet"), (eve, "phone")):
                await service.sessions.register_device(*device)
            is_final = (await admin.cluster.status()).feature_level >= 2
            for sender in ("ann", eve):
                async with cluster.client(node_id, token=cluster.user_token(sender)) as own:
                    await own.messages.send(sender, to=user, text="here", collapse_key="location")
            assert len((await service.messages.pull(user, "phone")).deliveries) == (2 if is_final else 1)
            await service.contacts.block(user, eve)
            async with cluster.client(node_id, token=cluster.user_token(eve)) as own:
                await own.groups.create(eve, eve, member_ids=[user])
            await service.sessions.revoke(user, "tablet")
            await service.sessions.remove_device(user, "tablet")
            await service.sessions.register_device(user, "tablet")
            await service.messages.send("ann", to=user, text="again")
            await service.sessions.revoke(eve)
            await admin.admin.erase_user(eve)

            token = cluster.user_token(user, issued_s=int(time.time()) - 10)
            async with cluster.client(node_id, token=token) as own:
                assert (await own.messages.pull(user, "tablet")).deliveries
            await service.sessions.revoke(user)
        for revoked_user, revoked in self.revoked[:1] + self.revoked[-3:]:
            async with cluster.client(node_id, token=revoked) as own:
                with pytest.raises(Unauthenticated):
                    await own.messages.pull(revoked_user, "phone")
        self.revoked.append((user, token))

    def read_through_gateway(self, tree: Tree) -> None:
        cluster = self.cluster
        with (
            mock.patch.dict(os.environ, tree.environment),
            front(cluster.endpoints, *tls_flags(cluster.tls)) as gateway,
        ):
            for user, token, status in (("bob", cluster.user_token("bob"), 200), (*self.revoked[0], 401)):
                headers = {"Authorization": f"Bearer {token}"}
                answer = gateway.ask("GET", f"/v1/users/{user}/devices/phone/messages", headers=headers)
                assert answer.status == status, answer.body


async def _register(admin: Client, level: int) -> None:
    async def is_reached() -> bool:
        return (await admin.cluster.status()).feature_level == level

    await eventually(is_reached, f"the new cluster is at feature level {level}")
    for user in ("ann", "bob"):
        await admin.sessions.register_device(user, "phone")
    await admin.groups.create("team", "ann", member_ids=["bob"])


async def _story(upgrade: Upgrade) -> None:
    old, old_level = upgrade.old, upgrade.old_tree.level
    async with upgrade.cluster as cluster, cluster.admin() as admin:
        await _register(admin, old_level)
        await upgrade.install(1, NEW)
        for leader in (1, 2, 1):
            await upgrade.lead(leader)
        if old_level < features.LATEST:
            with pytest.raises(RefusedError) as refused:
                await admin.cluster.finalize_upgrade()
            assert refused.value.reason == "MEMBER_TOO_OLD"
        await upgrade.install(2, NEW, signal.SIGKILL)
        await upgrade.install(3, NEW)

        await upgrade.install(1, old, signal.SIGKILL)
        await upgrade.install(2, old)
        await upgrade.install(3, old)
        upgrade.read_through_gateway(CURRENT)

        for node_id in cluster.node_ids:
            await upgrade.install(node_id, NEW)
        async with upgrade.load():
            raised = await admin.cluster.finalize_upgrade()
        assert (raised.previous_level, raised.feature_level) == (old_level, features.LATEST)
        upgrade.read_through_gateway(upgrade.old_tree)

        await cluster.kill(1)
        if old_level < features.LATEST:
            upgrade.select(1, old)
            cluster.start(1)
            assert await cluster.ended(1) == exit_codes.FEATURE_LEVEL
        upgrade.select(1, NEW)
        cluster.start(1)
        await cluster.assert_equal_states()
        assert (await admin.messages.send("ann", group="team", text="hello", message_id="m0")).duplicate
        assert [finding async for step in admin.admin.check() for finding in step.findings] == []


@pytest.mark.parametrize("old", since("0.2.0"))
def test_rolling_upgrade_can_be_rolled_back_and_finalized(
    tmp_path: Path, releases: dict[str, Tree], old: str
) -> None:
    asyncio.run(_story(Upgrade(Cluster(tmp_path, auth=True), old, releases[old])))


@pytest.mark.release(covered_by="test_rolling_upgrade_can_be_rolled_back_and_finalized")
def test_a_release_refuses_a_finalized_log_with_lease_promises(
    tmp_path: Path, releases: dict[str, Tree]
) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=["--lease-reads"]) as cluster:
            node_id, _ = await cluster.followers()

            async def has_promised() -> bool:
                await cluster.assert_equal_states()
                await cluster.kill(node_id)
                with closing(SegmentedLog.examine(cluster.data_directory(node_id) / "log")) as log:
                    if log.recovered.hard_state.promise_ms:
                        return True
                cluster.start(node_id)
                return False

            await eventually(has_promised, "the follower has stored a promise")
            cluster.flags.remove("--lease-reads")
            for version, code in (("0.6.0", exit_codes.CORRUPTION), ("0.7.0", exit_codes.FEATURE_LEVEL)):
                cluster.variables[node_id] = releases[version].environment
                cluster.start(node_id)
                assert await cluster.ended(node_id) == code
            del cluster.variables[node_id]
            cluster.start(node_id)
            await cluster.assert_equal_states()

    asyncio.run(story())


@pytest.mark.parametrize("is_sender_old", [True, False], ids=["to new", "to old"])
@pytest.mark.parametrize("old", since("0.2.0"))
def test_a_snapshot_is_installed_across_versions(
    tmp_path: Path, releases: dict[str, Tree], old: str, is_sender_old: bool
) -> None:
    sender, receiver = (old, NEW) if is_sender_old else (NEW, old)

    async def story() -> None:
        flags = "--log-retained-bytes=0", "--segment-bytes=65536", "--flush-interval-ms=100"
        upgrade = Upgrade(Cluster(tmp_path, auth=True, flags=flags), old, releases[old])
        async with upgrade.cluster as cluster, cluster.admin() as admin:
            await _register(admin, releases[old].level)
            for node_id in (1, 2):
                await upgrade.install(node_id, sender)
            await cluster.kill(3)
            await admin.kv.put(b"missed", b"")
            missed = max([(await cluster.status(node_id)).last_log_index for node_id in (1, 2)])

            async def is_compacted() -> bool:
                await admin.messages.send("ann", group="team", payload=os.urandom(40_000))
                return all(each.first_log_index > missed + 1 for each in await cluster.statuses(1, 2))

            await eventually(is_compacted, "the log no longer has what node 3 needs")
            upgrade.select(3, receiver)
            cluster.start(3)
            await cluster.assert_equal_states()
            await cluster.said(3, "snapshot received")

    asyncio.run(story())
