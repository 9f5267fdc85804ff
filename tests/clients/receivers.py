"""Scripts for an end user who receives while the leader, the token or the whole cluster is replaced."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.client import Client, Unauthenticated
from kvraft.testing import LocalCluster
from tests.clients.driver import Driver, Refused, Request
from tests.clients.scripts import refused
from tests.clients.secured import PATIENCE_S, admin, connect
from tests.cluster.support.harness import Cluster, restore

TOKEN_LIFETIME_S = 5


async def round_trip(driver: Driver, receiving: Request, user_id: str, text: str) -> None:
    """The user sends a message to their own device, receives it and acknowledges it."""
    await driver.do("send", sender_id=user_id, user_id=user_id, message_id=text, text=text)
    message = await receiving.event()
    assert message["text"] == text
    await driver.do("ack", of=receiving.number, seq=message["seq"])


async def follows_the_leader(driver: Driver, cluster: LocalCluster, route: str) -> None:
    """Leader discovery needs no permission, and a logout ends receiving with its own reason."""
    user_id, token = route, cluster.user_token(route)
    leader = await asyncio.to_thread(cluster.leader)
    follower, successor = (each for each in cluster.node_ids if each != leader)
    if route == "gateway":
        address = cluster.gateway_url.removeprefix("http://")
        await driver.do("connect", endpoints=address, timeout_s=PATIENCE_S, token=token)
    else:
        endpoints = cluster.endpoints if route == "nodes" else cluster.endpoint(follower)
        await connect(driver, cluster, endpoints=f"{endpoints},", timeout_s=PATIENCE_S, token=token)
    await driver.do("register", user_id=user_id, device_id="phone")
    receiving = driver.begin("receive", user_id=user_id, device_id="phone")
    await round_trip(driver, receiving, user_id, "before")
    async with admin(cluster) as operator:
        await operator.cluster.transfer_leadership(successor)
    await round_trip(driver, receiving, user_id, "after")
    await driver.do("revoke", user_id=user_id)
    await refused(receiving.ended, "SESSION_REVOKED", "no")


async def outlives_its_token(driver: Driver, cluster: LocalCluster, directory: Path) -> None:
    """Receiving continues while the token is refreshed, and fails with the right reason once it is not."""
    file = directory / "token"

    def refresh() -> str:
        token = cluster.user_token("cyd", lifetime_s=TOKEN_LIFETIME_S)
        (new := directory / "new").write_text(f"{token}\n", encoding="utf-8-sig")
        new.replace(file)
        return token

    async def keep_fresh() -> None:
        while True:
            await asyncio.sleep(0.25)
            refresh()

    async def use(token: str) -> None:
        async with Client(cluster.endpoints, tls=cluster.tls, token=token, timeout_s=PATIENCE_S) as client:
            while await client.auth.who_am_i():  # noqa: ASYNC110 - expiry has no event
                await asyncio.sleep(0.25)

    refresh()
    async with asyncio.TaskGroup() as tasks:
        refreshing = tasks.create_task(keep_fresh())
        await connect(driver, cluster, timeout_s=PATIENCE_S, token=None, token_file=str(file))
        await driver.do("register", user_id="cyd", device_id="phone")
        receiving = driver.begin("receive", user_id="cyd", device_id="phone")
        await round_trip(driver, receiving, "cyd", "before")
        with pytest.raises(Unauthenticated):
            await use(refresh())  # it expires no sooner than the tokens of the open streams
        await round_trip(driver, receiving, "cyd", "after")
        refreshing.cancel()
    await refused(receiving.ended, "CREDENTIALS_INVALID", "no")


async def receives_after_a_restore(driver: Driver, directory: Path) -> None:
    """A restore ends the session. The same client then receives every later message, although the term has
    gone back, and its earlier acknowledgements delete none of them."""
    saved, file = directory / "backup", directory / "token"
    async with Cluster(directory / "old", nodes=1, auth=True) as old, admin(old) as operator:
        await operator.sessions.register_device("bob", "phone")
        saved.write_bytes(b"".join([chunk.data async for chunk in operator.cluster.backup()]))
        for _ in range(3):  # each restart raises the term
            await old.kill(1)
            old.start(1)
            await old.leader()
        file.write_text(old.user_token("bob"))
        await connect(driver, old, timeout_s=PATIENCE_S, token=None, token_file=str(file))
        before = driver.begin("receive", user_id="bob", device_id="phone")
        await round_trip(driver, before, "bob", "acknowledged")
        await operator.messages.send("ann", to="bob", text="pending")
        pending = await before.event()
    late = driver.begin("ack", of=before.number, seq=pending["seq"])
    new, _ = await restore(saved, old, directory / "new", "--accept-resurrection")
    async with new, admin(new) as operator:
        file.write_text(new.user_token("bob"))
        for text in "1234":
            await operator.messages.send("ann", to="bob", text=text)
        for request in (before, late):
            with pytest.raises(Refused):
                await request.ended
        after = driver.begin("receive", user_id="bob", device_id="phone")
        messages = [await after.event() for _ in range(4)]
        assert [each["text"] for each in messages] == list("1234")
        await driver.do("ack", of=after.number, seq=messages[0]["seq"])
        await after.stop()
        assert (await operator.messages.queue("bob", "phone")).queue.live == 3
