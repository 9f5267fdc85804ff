"""Follows docs/tutorial.md in Chromium, with its code as written. Only the ports differ."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shlex
import signal
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from kvraft.local.ports import free_ports
from tests.cluster.support.fronts import Front
from tests.cluster.support.harness import PATIENCE_S, eventually
from tests.docs.blocks import ROOT, blocks_of
from tests.docs.messenger import Browser, expect
from tests.docs.web_push import PushService
from tests.support.launcher import relay
from tests.unit.push.mocks import Mocks

PAGE = ROOT / "docs" / "tutorial.md"
PICTURE = ROOT / "docs" / "clients" / "messenger.png"
FIRST_CHAT_LINES_MAX = 15


class Reader:
    """A directory and terminals."""

    def __init__(self, directory: Path, stack: AsyncExitStack) -> None:
        self._directory, self._stack = directory, stack
        ports = free_ports(8)
        self.ports = {"7001": ports[0], "7007": ports[6], "8000": ports[7]}
        self.blocks = [
            re.sub(r"\b(7001|7007|8000)\b", lambda port: str(self.ports[port[0]]), block.code)
            for block in blocks_of(PAGE)
        ]

    def save(self, name: str, code: str) -> None:
        assert f"`{name}`" in PAGE.read_text()
        (self._directory / name).parent.mkdir(exist_ok=True)
        (self._directory / name).write_text(code)

    async def run(self, command: str, *, port: str = "") -> asyncio.subprocess.Process:
        """Starts a command, and waits until it serves the port."""
        path = relay.path()
        process = await asyncio.create_subprocess_exec(
            *shlex.split(command),
            cwd=self._directory,
            env=os.environ | {"PATH": path, "PYTHONUNBUFFERED": "1"},
            stdout=None if port else asyncio.subprocess.PIPE,
        )
        self._stack.push_async_callback(press_ctrl_c, process)

        async def serves() -> bool:
            assert process.returncode is None, command
            with suppress(OSError):
                return bool(await asyncio.to_thread(Front(self.ports[port], None).ask, "GET", "/livez"))
            return False

        if port:
            await eventually(serves, f"{command} serves")
        return process

    async def ask_gateway(self, verb: str, path: str) -> bytes:
        """Calls the gateway as the back end, and returns the response's body."""
        gateway = Front(self.ports["7007"], None)
        gateway.token = (self._directory / "data" / "auth" / "service.token").read_text()
        return (await asyncio.to_thread(gateway.ask, verb, path)).body

    async def has_anns_subscription(self) -> bool:
        return b"p256dh" in await self.ask_gateway("GET", "/v1/users/ann/pushTokens")

    async def remove_bobs_device(self) -> None:
        (device,) = json.loads(await self.ask_gateway("GET", "/v1/users/bob/devices"))["devices"]
        await self.ask_gateway("PUT", "/v1/users/bob/devices/other")  # a user's last device cannot be removed
        await self.ask_gateway("DELETE", f"/v1/users/bob/devices/{device['deviceId']}")

    async def log_in(self, browser: Browser, user: str, password: str) -> Any:
        """Playwright's own `http_credentials` would disable the cache, which an offline reload needs."""
        page, host = await browser.new_page(), f"localhost:{self.ports['8000']}"
        await page.goto(f"http://{user}:{password}@{host}/token")
        await page.goto(f"http://{host}")
        return page


async def press_ctrl_c(process: asyncio.subprocess.Process) -> None:
    with suppress(ProcessLookupError):
        process.send_signal(signal.SIGINT)
    await asyncio.wait_for(process.communicate(), PATIENCE_S)


async def say(page: Any, text: str) -> None:
    await page.locator("[name=text]").fill(text)
    await page.get_by_role("button", name="Send").click()


async def have_status(state: str, *pages: Any) -> None:
    for page in pages:
        await expect(page.locator("#connection")).to_have_text(state)


async def reload(*pages: Any) -> None:
    for page in pages:
        await page.reload()
    await have_status("online", *pages)


def test_the_first_chat_is_short() -> None:
    first = next(block for block in blocks_of(PAGE) if block.language == "javascript")
    assert len(first.code.splitlines()) <= FIRST_CHAT_LINES_MAX


@pytest.mark.needs("chromium")
def test_the_tutorial_works(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(reader: Reader, browser: Browser, mocks: Mocks) -> None:
        dev, server, run_server, html, app, pictures, worker, subscribe, toml, run_push = reader.blocks
        dev += f" --base-port {reader.ports['7001']}"
        cluster = await reader.run(dev, port="7007")
        reader.save("server.py", server)
        await reader.run(run_server, port="8000")
        assert Front(reader.ports["8000"], None).ask("GET", "/token").status == 401
        reader.save("public/index.html", html)
        reader.save("public/app.js", app)
        ann = await reader.log_in(browser, "ann", "apple")
        bob = await reader.log_in(browser, "bob", "banana")
        await have_status("online", ann, bob)
        await say(ann, "<b>Hello")
        await expect(bob.locator("li")).to_have_text(["ann: <b>Hello (sent)"])
        await expect(ann.locator("li")).to_have_text(["ann: <b>Hello (delivered)"])

        await press_ctrl_c(cluster)
        await have_status("offline", ann, bob)
        await say(bob, "Hi")
        await expect(bob.locator("li").last).to_have_text("bob: Hi (pending)")
        await bob.reload()
        await expect(bob.locator("li")).to_have_text(["ann: <b>Hello (sent)", "bob: Hi (pending)"])
        await reader.run(dev, port="7007")
        await expect(ann.locator("li")).to_contain_text(["ann: <b>Hello", "bob: Hi (sent)"])
        await expect(bob.locator("li").last).to_have_text("bob: Hi (delivered)")
        await expect(ann.locator("li")).to_have_count(2)

        app = re.sub(r"(?m)^const render = .*\n", lambda _: pictures, app)
        reader.save("public/app.js", app)
        await reload(ann, bob)
        await ann.locator("[type=file]").set_input_files(PICTURE)
        for page in (ann, bob):
            await page.wait_for_function("document.querySelector('li img')?.naturalWidth > 0")

        reader.save("public/worker.js", worker)
        reader.save("public/app.js", app + subscribe)
        reader.save("push.toml", f'{toml}allowed_hosts = ["{mocks.webpush.url.removeprefix("https://")}"]')
        create_key, push = run_push.splitlines()
        assert await (await reader.run(shlex.join(["sh", "-c", create_key]))).wait() == 0
        await reader.run(push)
        service = await PushService(mocks.webpush, ann.context).install()
        await reload(ann)
        await ann.get_by_role("button", name="Notify me").click()
        await eventually(reader.has_anns_subscription, "the page sets its subscription")
        await ann.goto(f"{ann.url}vapid.txt")
        await say(bob, "Are you there?")
        await service.deliver(ann, await service.received())
        await service.shows(ann, ["bob", "Are you there?"])

        await reader.remove_bobs_device()
        await have_status("stopped", bob)
        await bob.reload()  # with a refreshed token
        await have_status("stopped", bob)
        await bob.context.clear_cookies()  # as when the browser is closed
        await reload(bob)
        assert browser.faults == []

    async def main() -> None:
        async with AsyncExitStack() as stack:
            mocks = await Mocks(tmp_path, monkeypatch).start(stack)
            await story(Reader(tmp_path, stack), await Browser.launch(stack, is_full=True), mocks)

    asyncio.run(main())
