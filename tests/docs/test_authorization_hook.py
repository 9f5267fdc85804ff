"""The guide to the authorization hook, and the hook's errors in the example messenger."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack, chdir
from pathlib import Path

import pytest

from bench.processes import running
from kvraft.local.ports import free_ports
from tests.clients.chat import build
from tests.cluster.support.harness import Cluster, until
from tests.docs.blocks import ROOT, blocks_of
from tests.docs.messenger import NEEDS_CHROMIUM, Browser, Device, WebApp, expect
from tests.support.fakes.hook_back_end import ALLOW, REASON, REFUSE, running_back_end

pytestmark = [*NEEDS_CHROMIUM, pytest.mark.needs("node")]


@pytest.mark.parametrize(
    "flags",
    [pytest.param(["--encrypted"], id="encrypted"), pytest.param([], id="plain", marks=pytest.mark.release)],
)
def test_only_matched_users_can_write(tmp_path: Path, flags: list[str]) -> None:
    build.example()
    hook_port, port, base_port = free_ports(9)[:3]
    blocks = blocks_of(ROOT / "docs" / "guides" / "authorization-hook.md")
    program, script = (block.code.replace("9000", str(hook_port)) for block in blocks[:2])
    assert len(program.splitlines()) <= 30
    (tmp_path / "matches.py").write_text(program)
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    _installation, *preparation, back_end, messenger = script.splitlines()
    subprocess.run(["sh", "-ec", "\n".join(preparation)], cwd=tmp_path, check=True)
    commands = [[sys.executable, *line.removesuffix("&").split()[1:]] for line in (back_end, messenger)]
    commands[1] += [f"--port={port}", f"--base-port={base_port}", *flags]

    async def story() -> None:
        async with AsyncExitStack() as stack:
            browser = await Browser.launch(stack)
            ann, bob, eve = [Device(await browser.new_page()) for _ in range(3)]
            for user, device in {"bob": bob, "ann": ann, "eve": eve}.items():
                await device.log_in(f"http://localhost:{port}/", user)
                await device.has_status("Connected")
            await eve.start_chat("bob")
            await eve.say("Spam")
            await expect(eve.message("Spam")).to_contain_text("You can write only to your matches.")
            await ann.start_chat("bob")
            await ann.say("Hello")
            await bob.select("ann")
            await expect(bob.received).to_have_text(["Hello"])
            await expect(bob.titles).to_have_text(["ann"])
            assert browser.faults == []

    with chdir(tmp_path), running(commands, [hook_port, port, base_port + 6], tmp_path):
        asyncio.run(story())


@pytest.mark.release(covered_by="test_only_matched_users_can_write")
def test_encrypted_chat_survives_refusals_and_an_outage(tmp_path: Path) -> None:
    async def story() -> None:
        async with AsyncExitStack() as stack:
            back_end = stack.enter_context(running_back_end(tmp_path))
            cluster = await stack.enter_async_context(Cluster(tmp_path / "cluster", nodes=1, auth=True))
            site = WebApp(cluster, tmp_path, stack)
            site.page_flags, site.url = ["--encrypted"], f"http://localhost:{site.page_port}"
            site.start_gateway(0, f"--allow-origin={site.url}", "--workers=2", *back_end.flags)
            site.start_pages(f"http://localhost:{site.gateway_ports[0]}")
            await site.start_browser()
            bob, tablet, ann = (
                await site.open("bob"),
                await site.open("ann", device="tablet"),
                await site.open("ann"),
            )

            back_end.decide = lambda event: ALLOW if event["groupId"] else REFUSE
            await ann.create_group("Club", "bob")
            await ann.say("To all")
            for reader in (bob, tablet):
                await reader.select("Club")
                await expect(reader.texts).to_have_text(["To all"])
            await ann.start_chat("bob")
            await ann.say("1")
            await expect(ann.message("1")).to_contain_text(REASON)
            back_end.always(ALLOW)
            await ann.press("Retry")
            await bob.select("ann")
            await expect(bob.received).to_have_text(["1"])

            back_end.always(500)
            back_end.events.clear()
            await ann.queue(["2", "3", "4"])
            await asyncio.to_thread(until, lambda: len(back_end.events) >= 2, "a retry")
            back_end.always(ALLOW)
            await tablet.select("bob")
            for reader in (bob, tablet):
                await expect(reader.texts).to_have_text(["1", "2", "3", "4"])
            assert site.browser.faults == []

    build.example()
    asyncio.run(story())
