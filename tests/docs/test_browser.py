"""The messenger of `examples/browser` in Chromium, behind nginx as `deploy/load-balancers` configures it."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import jwt
import pytest

from bench.processes import running
from kvraft.local.ports import free_ports
from tests.cluster.harness import PATIENCE_S, Cluster, restore, run, tls_flags
from tests.docs.blocks import ROOT

playwright = pytest.importorskip("playwright.async_api", reason="Playwright is not installed: make tools")
CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="there is no chromium on PATH"),
]

PAGE = ROOT / "examples" / "browser"
LIFETIME_S = 10
SEND = """([to, texts]) => texts.forEach((text) => {
    document.querySelector("#to").value = to;
    document.querySelector("#text").value = text;
    document.querySelector("form").requestSubmit();
})"""


class Site:
    """The processes in front of a cluster, and one browser profile for all users."""

    def __init__(self, cluster: Cluster, directory: Path, stack: AsyncExitStack) -> None:
        self.cluster, self.directory, self._stack = cluster, directory, stack
        self.proxy_port, self.page_port, *self.gateway_ports = free_ports(4)
        self.url = f"https://localhost:{self.proxy_port}/?gateway="
        self.browser: Any = None

    def start(self, name: str, command: Sequence[str], port: int) -> int:
        (logs := self.directory / name).mkdir()
        return self._stack.enter_context(running([command], [port], logs))[0]

    def start_gateway(self, index: int, *flags: str) -> int:
        port = self.gateway_ports[index]
        command = [sys.executable, "-m", "kvraft", "gateway", f"--listen=127.0.0.1:{port}", *flags]
        command += [
            f"--endpoints={self.cluster.endpoints}",
            "--log-level=debug",
            *tls_flags(self.cluster.tls),
        ]
        return self.start(f"gateway{index}", command, port)

    def start_pages(self) -> None:
        if self.cluster.auth is None:
            arguments = ["-m", "http.server", "--bind=127.0.0.1", f"--directory={PAGE}", str(self.page_port)]
        else:
            arguments = [str(PAGE / "server.py"), f"--data-dir={self.cluster.directory}"]
            arguments += [f"--port={self.page_port}", f"--lifetime-s={LIFETIME_S}"]
        self.start("pages", [sys.executable, *arguments], self.page_port)

    def start_nginx(self) -> None:
        """Changes only addresses and paths in the shipped configuration."""
        here = self.directory / "nginx"
        files = dict(flag.split("=", 1) for flag in self.cluster.certificates.flags(1))
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        text = (ROOT / "deploy" / "load-balancers" / "nginx.conf").read_text()
        for shipped, local in {
            "10.0.0.10:443": f"127.0.0.1:{self.proxy_port}",
            "10.0.0.4:8080": f"127.0.0.1:{self.gateway_ports[0]}",
            "10.0.0.5:8080": f"127.0.0.1:{self.gateway_ports[1]}",
            "10.0.0.6:8000": f"127.0.0.1:{self.page_port}",
            "/etc/nginx/tls/cert.pem": files["--tls-cert-file"],
            "/etc/nginx/tls/key.pem": files["--tls-key-file"],
            "/var/log/nginx": str(here),
            "http {": "http {" + "".join(f"{kind}_temp_path {here / kind};" for kind in kinds),
        }.items():
            text = text.replace(shipped, local)
        assert "10.0.0." not in text
        (file := self.directory / "nginx.conf").write_text(text)
        options = f"daemon off; master_process off; pid {here}/pid; error_log stderr info;"
        self.start("nginx", [NGINX, "-e", "stderr", "-c", str(file), "-g", options], self.proxy_port)

    async def start_browser(self) -> None:
        driver = await self._stack.enter_async_context(playwright.async_playwright())
        browser = await driver.chromium.launch(executable_path=CHROMIUM)
        self._stack.push_async_callback(browser.close)
        self.browser = await browser.new_context(
            ignore_https_errors=True, viewport={"width": 320, "height": 200}
        )
        self.browser.set_default_timeout(2 * PATIENCE_S * 1_000)

    async def open(self, user: str, transport: str, device: str = "browser", token: str = "") -> Any:
        """Opens the page. With `token`, its login always returns that one."""
        page = await self.browser.new_page()
        if token:
            await page.route(
                "**/token?*", lambda route: route.fulfill(json={"token": token, "expiresIn": 3_600})
            )
        await page.goto(f"{self.url}&user={user}&device={device}&transport={transport}")
        await shows(page, "connected")
        return page

    def long_token(self, user: str, device: str) -> str:
        """Returns a JWT that does not fit into one cookie."""
        token = self.cluster.user_token(user, device_id=device)
        claims = jwt.decode(token, options={"verify_signature": False}) | {"groups": "x" * 3_500}
        key = (self.cluster.directory / "auth" / "issuer-key.pem").read_bytes()
        return jwt.encode(claims, key, "ES256", jwt.get_unverified_header(token))


async def shows(page: Any, text: str) -> None:
    try:
        await page.get_by_text(text, exact=True).wait_for()
    except playwright.TimeoutError:
        pytest.fail(f"{page.url} does not show {text!r}:\n{await page.inner_text('body')}")


async def received(page: Any) -> list[str]:
    lines = await page.locator("li").all_text_contents()
    return [line.partition(": ")[2] for line in lines if not line.startswith("to ")]


class Chat:
    """Two pages that send each other the same numbered texts."""

    def __init__(self, pages: dict[str, Any]) -> None:
        self._peers = list(zip(pages.values(), reversed(pages), strict=True))
        self.texts: list[str] = []

    async def send(self, count: int = 4) -> None:
        """Queues messages on both pages, without waiting for them."""
        texts = [f"Grüße <b>{len(self.texts) + number}" for number in range(count)]
        self.texts += texts
        for page, peer in self._peers:
            await page.evaluate(SEND, [peer, texts])

    async def check(self) -> None:
        """Sends more, and checks that everything so far has arrived once and in order."""
        await self.send()
        for page, peer in self._peers:
            await shows(page, f"{peer}: {self.texts[-1]}")
            assert await received(page) == self.texts
            await page.wait_for_function("!document.querySelector('.waits')")


@pytest.mark.skipif(NGINX is None, reason="nginx is not installed")
def test_secured_chat_survives_failover_refresh_and_restore(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path / "old", auth=True) as cluster, AsyncExitStack() as stack:
            site = Site(cluster, tmp_path, stack)
            first_gateway = site.start_gateway(0)
            site.start_pages()
            site.start_nginx()
            await site.start_browser()
            chat = Chat({"ann": await site.open("ann", "sse"), "bob": await site.open("bob", "socket")})
            first_tokens_expire_s = time.time() + LIFETIME_S
            stolen = {
                peer: await site.open(user, transport, "stolen", site.long_token(user, "stolen"))
                for user, peer, transport in (("ann", "bob", "socket"), ("bob", "ann", "sse"))
            }
            await chat.check()

            before_revocation = list(chat.texts)
            for peer, page in stolen.items():
                await shows(page, f"{peer}: {chat.texts[-1]}")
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
            await cluster.kill(*(each for each in cluster.node_ids if each != leader))
            await chat.send()
            restored, _ = await restore(backup, cluster, tmp_path / "new", "--accept-resurrection")
            async with restored:
                await chat.check()
                for page in stolen.values():
                    await shows(page, "logged out")
                    assert await received(page) == before_revocation
                    await page.reload()
                    await shows(page, "logged out")
                    assert await received(page) == []

    asyncio.run(story())
    assert "?ticket=" in (tmp_path / "nginx" / "access.log").read_text()
    assert [log for log in tmp_path.glob("*/*.log") if b"eyJhbGci" in log.read_bytes()] == [], (
        "a JWT was logged"
    )
    assert [log for log in tmp_path.glob("gateway*/*.log") if "Traceback" in log.read_text()] == []


@pytest.mark.nightly
@pytest.mark.parametrize(("auth", "host"), [(False, "localhost"), (True, "localhost"), (True, "127.0.0.1")])
def test_chat_from_another_origin(tmp_path: Path, auth: bool, host: str) -> None:
    async def story() -> None:
        async with Cluster(tmp_path / "cluster", nodes=1, auth=auth) as cluster, AsyncExitStack() as stack:
            site = Site(cluster, tmp_path, stack)
            origin = f"http://localhost:{site.page_port}"
            site.url = f"{origin}/?gateway=http://{host}:{site.gateway_ports[0]}"
            site.start_gateway(0, f"--allow-origin={origin}")
            site.start_pages()
            await site.start_browser()
            pages = {user: await site.open(user, "sse") for user in ("..", "é/1;2")}
            await Chat(pages).check()
            await Chat({user: await site.open(user, "socket") for user in (".", "bob")}).check()

    asyncio.run(story())


@pytest.mark.nightly
def test_chat_without_auth_survives_a_restore(tmp_path: Path) -> None:
    """Callers without a token share a pipeline, whose registration the restored cluster does not know."""

    async def story() -> None:
        async with Cluster(tmp_path / "old") as cluster, AsyncExitStack() as stack:
            site, backup = Site(cluster, tmp_path, stack), tmp_path / "backup.kvraft"
            site.url = f"http://localhost:{site.page_port}/?gateway=http://localhost:{site.gateway_ports[0]}"
            site.start_gateway(0, "--allow-origin=*")
            site.start_pages()
            await site.start_browser()
            chat = Chat({"ann": await site.open("ann", "sse"), "bob": await site.open("bob", "socket")})
            await run("kvctl", f"--endpoints={cluster.endpoints}", "backup", "create", backup)
            await chat.check()
            await cluster.kill(*cluster.node_ids)
            restored, _ = await restore(backup, cluster, tmp_path / "new", "--accept-resurrection")
            async with restored:
                await chat.check()

    asyncio.run(story())
