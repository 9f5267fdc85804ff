"""The messenger of `examples/browser` in Chromium, behind nginx as `deploy/load-balancers` configures it."""

from __future__ import annotations

import asyncio
import base64
import os
import signal
import time
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually, restore, run, tls_flags
from tests.docs.blocks import ROOT, blocks_of
from tests.docs.messenger import BOTH_EXAMPLES, NEEDS_CHROMIUM, Browser, Device, WebApp, expect

pytestmark = NEEDS_CHROMIUM
LIFETIME_S = 10


class Chat:
    """Two pages that send each other the same numbered texts."""

    def __init__(self, devices: list[Device]) -> None:
        self._devices = devices
        self.texts: list[str] = []

    @classmethod
    async def between(cls, site: WebApp, *users: tuple[str, str]) -> Chat:
        """`users`: two names, each with a transport."""
        devices = [await site.open(user, transport) for user, transport in users]
        for device, (peer, _) in zip(devices, reversed(users), strict=True):
            await device.start_chat(peer)
        return cls(devices)

    async def send(self, count: int = 4) -> None:
        """Queues messages on both pages, without waiting for them."""
        texts = [f"Grüße <b>{len(self.texts) + number}" for number in range(count)]
        self.texts += texts
        for device in self._devices:
            await device.queue(texts)

    async def check(self) -> None:
        """Sends more, and checks that everything so far has arrived once and in order."""
        await self.send()
        for device in self._devices:
            await expect(device.received).to_have_text(self.texts)
            await device.has_sent_all()

    async def resend(self, lost: list[str]) -> None:
        """After a restore, today's example shows what the backup lacks as failed, and the users retry it."""
        for device in self._devices:
            await expect(device.page.locator(".message:has(.failed) .text")).to_have_text(lost)
        for device in self._devices:
            for text in lost:
                await device.press("Retry", device.message(text))
            await device.has_sent_all()
            await eventually(device.load_earlier, "the whole history is shown")
        self.texts = [text for text in self.texts if text not in lost] + lost

    async def see_each_other_online(self) -> None:
        for device in self._devices:
            await expect(device.subtitle).to_have_text("online")


@pytest.mark.nightly(covered_by="docs/test_tutorial.py::test_the_tutorial_works")
@pytest.mark.needs("nginx")
@BOTH_EXAMPLES
def test_secured_chat_survives_failover_refresh_and_restore(tmp_path: Path, release: str | None) -> None:
    async def story() -> None:
        async with Cluster(tmp_path / "old", auth=True) as cluster, AsyncExitStack() as stack:
            site = WebApp(cluster, tmp_path, stack, release)
            first_gateway = site.start_gateway(0)
            site.start_pages(lifetime_s=LIFETIME_S)
            site.start_nginx()
            await site.start_browser()
            site.profile = await site.browser.new_profile()
            chat = await Chat.between(site, ("ann", "sse"), ("bob", "socket"))
            first_tokens_expire_s = time.time() + LIFETIME_S
            stolen = {
                peer: await site.open(user, transport, "stolen", site.long_token(user, "stolen"))
                for user, peer, transport in (("ann", "bob", "socket"), ("bob", "ann", "sse"))
            }
            await chat.check()

            before_revocation = list(chat.texts)
            for peer, page in stolen.items():
                await page.select(peer)
                await expect(page.received).to_have_text(chat.texts)
            async with cluster.client() as service:
                await asyncio.gather(*(service.sessions.revoke(user, "stolen") for user in stolen))

            await chat.send(10)
            os.kill(first_gateway, signal.SIGKILL)
            site.start_gateway(1)
            await chat.check()

            leader = await cluster.leader()
            await chat.send(10)
            await cluster.kill(leader)
            await chat.check()

            await asyncio.sleep(first_tokens_expire_s + 1 - time.time())
            await chat.check()

            backup = tmp_path / "backup.kvraft"
            flags = [f"--endpoints={cluster.endpoints}", *tls_flags(cluster.auth.admin_tls)]
            await run("kvctl", *flags, "backup", "create", backup)
            await chat.check()  # both cursors are now ahead of the backup
            lost = chat.texts[-4:]
            await cluster.kill(*(each for each in cluster.node_ids if each != leader))
            await chat.send()
            restored, _ = await restore(backup, cluster, tmp_path / "new", "--accept-resurrection")
            async with restored:
                if not release:
                    await chat.resend(lost)
                await chat.check()
                await chat.see_each_other_online()
                for page in stolen.values():
                    is_logged_out = partial(page.has_status, "Logged out") if release else page.is_logged_out
                    await is_logged_out()
                    assert await page.received.all_text_contents() == (before_revocation if release else [])
                    await page.page.reload()
                    await is_logged_out()
                    await expect(page.titles).to_have_count(0)
            assert site.browser.faults == []

    asyncio.run(story())
    assert ("&ticket=" if release else "/v1/device") in (tmp_path / "nginx" / "access.log").read_text()
    assert [log for log in tmp_path.glob("*/*.log") if b"eyJhbGci" in log.read_bytes()] == [], (
        "a JWT was logged"
    )
    assert [log for log in tmp_path.glob("gateway*/*.log") if "Traceback" in log.read_text()] == []


@pytest.mark.nightly(covered_by="clients/test_uploads.py::test_a_page_of_another_origin_uploads")
@pytest.mark.parametrize(("auth", "host"), [(False, "localhost"), (True, "localhost"), (True, "127.0.0.1")])
@BOTH_EXAMPLES
def test_browser_chat_works_from_another_origin(
    tmp_path: Path, auth: bool, host: str, release: str | None
) -> None:
    async def story() -> None:
        async with Cluster(tmp_path / "cluster", nodes=1, auth=auth) as cluster, AsyncExitStack() as stack:
            site = WebApp(cluster, tmp_path, stack, release)
            site.start_on_two_origins(host)
            await site.start_browser()
            await (await Chat.between(site, ("..", "sse"), ("é/1;2", "sse"))).check()
            await (await Chat.between(site, (".", "socket"), ("bob", "socket"))).check()
            assert site.browser.faults == []

    asyncio.run(story())


@pytest.mark.nightly(covered_by="clients/chat/test_convergence.py::test_devices_converge_after_each_fault")
@BOTH_EXAMPLES
def test_chat_without_auth_survives_a_restore(tmp_path: Path, release: str | None) -> None:
    """Callers without a token share a pipeline, whose registration the restored cluster does not know."""

    async def story() -> None:
        async with Cluster(tmp_path / "old") as cluster, AsyncExitStack() as stack:
            site, backup = WebApp(cluster, tmp_path, stack, release), tmp_path / "backup.kvraft"
            site.start_on_two_origins(allowed="*")
            await site.start_browser()
            chat = await Chat.between(site, ("ann", "sse"), ("bob", "socket"))
            await run("kvctl", f"--endpoints={cluster.endpoints}", "backup", "create", backup)
            await chat.check()
            await cluster.kill(*cluster.node_ids)
            restored, _ = await restore(backup, cluster, tmp_path / "new", "--accept-resurrection")
            async with restored:
                if not release:
                    await chat.resend(chat.texts)
                await chat.check()
                await chat.see_each_other_online()

    asyncio.run(story())


def test_device_protocol_example_runs_in_a_browser(tmp_path: Path) -> None:
    block, *_ = blocks_of(ROOT / "docs" / "clients" / "devices.md")

    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, auth=True) as cluster, AsyncExitStack() as stack:
            gateway = stack.enter_context(secured_front(cluster))
            page = await (await Browser.launch(stack)).new_page()
            await page.goto(f"http://{gateway.address}/livez")
            script = f"(token) => new Promise((show) => {{ {block.code} }})"
            message = await asyncio.wait_for(page.evaluate(script, cluster.user_token("bob")), PATIENCE_S)
            assert (message["senderId"], base64.b64decode(message["payload"])) == ("bob", b"hello")

    asyncio.run(story())
