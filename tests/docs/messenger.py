"""Runs `examples/browser` in Chromium: the processes in front of a cluster, and a user's actions."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import jwt
import pytest

from bench.processes import running
from kvraft.local.ports import free_ports
from tests.cluster.support.harness import PATIENCE_S, Cluster, tls_flags
from tests.compat.releases import unpack
from tests.docs.blocks import ROOT
from tests.docs.network import Network
from tests.support.requirements import browser

playwright = pytest.importorskip("playwright.async_api", reason="Playwright is not installed: make tools")
NEEDS_CHROMIUM = [pytest.mark.needs("chromium")]

SERVER = ROOT / "examples" / "browser" / "server.py"
RELEASE = "0.3.0"
"""Its example uses REST, tickets, server-sent events and `/v1/socket`, which today's no longer does."""
BOTH_EXAMPLES = pytest.mark.parametrize(
    "release", [pytest.param(None, id="current"), pytest.param(RELEASE, marks=pytest.mark.needs("releases"))]
)
PHOTO = ROOT / "docs" / "operating" / "console.png"
CONTRASTS = (ROOT / "tests" / "cluster" / "programs" / "contrasts.js").read_text()
PHONE = {"width": 360, "height": 680}
LOCATION = {"latitude": 46.55803, "longitude": 7.83521}
SUBMIT = """(texts) => texts.forEach((text) => {
    document.querySelector("#text").value = text;
    document.querySelector("#composer").requestSubmit();
})"""

expect = playwright.expect
expect.set_options(timeout=PATIENCE_S * 1_000)


def secured_cluster(directory: Path) -> Cluster:
    """Returns a cluster like that of `kvraft dev --auth`."""
    return Cluster(directory, auth=True, flags=[f"--media-store={directory / 'media'}"])


def released_server(release: str, directory: Path) -> Path:
    """Extracts the example of a release, and returns its `server.py`."""
    unpack(release, directory, "examples/browser")
    return directory / SERVER.relative_to(ROOT)


class Browser:
    """Chromium with a simulated camera, microphone and location."""

    def __init__(self, chromium: Any, options: dict[str, Any]) -> None:
        self._chromium, self._options = chromium, options
        self.faults: list[str] = []
        """Uncaught exceptions and Content-Security-Policy violations of all pages."""

    @classmethod
    async def launch(cls, stack: AsyncExitStack, *, is_full: bool = False, **options: Any) -> Browser:
        driver = await stack.enter_async_context(playwright.async_playwright())
        flags = ["--use-fake-device-for-media-stream"]
        chromium = await driver.chromium.launch(executable_path=browser(is_full=is_full), args=flags)
        stack.push_async_callback(chromium.close)
        return cls(chromium, {"viewport": {"width": 720, "height": 480}, **options})

    async def new_profile(self, **options: Any) -> Any:
        profile = await self._chromium.new_context(
            ignore_https_errors=True,
            permissions=["camera", "microphone", "geolocation"],
            geolocation=LOCATION,
            **self._options | options,
        )
        profile.set_default_timeout(PATIENCE_S * 1_000)
        profile.on("weberror", lambda failure: self.faults.append(str(failure.error)))
        profile.on("console", self._note_violation)
        return profile

    async def new_page(self) -> Any:
        """Returns a page with a profile of its own, as on a separate device."""
        return await (await self.new_profile()).new_page()

    async def close_profiles(self) -> None:
        for profile in self._chromium.contexts:
            await profile.close()
        self.faults.clear()

    def _note_violation(self, line: Any) -> None:
        if "Content Security Policy" in line.text:
            self.faults.append(line.text)


class Device:
    """One tab. Every method waits for its effect on the page."""

    def __init__(self, page: Any) -> None:
        self.page = page
        self.dialog = page.locator("dialog[open]")
        self.subtitle = page.locator("#chat-subtitle")
        self.texts = page.locator(".message .text")
        self.received = page.locator(".message:not(.own) .text")
        self.events = page.locator("#messages .event")
        self.titles = page.locator(".conversation .name")

    async def log_in(self, url: str, user: str, device: str = "browser", fragment: str = "") -> Device:
        """Calls the login service as the form does, and opens the login's page."""
        query = urlencode({"user": user, "device": device})
        assert (await self.page.request.post(f"{url.rstrip('/')}/login?{query}")).ok
        await self.page.goto(f"{url}?{query}{fragment}")
        return self

    async def is_logged_out(self) -> None:
        await expect(self.page.get_by_role("button", name="Log in", exact=True)).to_be_visible()
        await expect(self.page.locator("#app")).to_be_hidden()

    async def has_status(self, status: str) -> None:
        await expect(self.page.locator("#status")).to_have_text(status)

    async def press(self, name: str, within: Any = None) -> None:
        await self.page.bring_to_front()  # a background tab renders one frame per second
        await (within or self.page).get_by_role("button", name=name, exact=True).click()

    def row(self, title: str) -> Any:
        return self.page.locator(
            ".conversation", has=self.page.locator(".name").get_by_text(title, exact=True)
        )

    def message(self, text: str) -> Any:
        unquoted = self.page.get_by_text(text, exact=True).and_(self.page.locator(":not(.quote *)"))
        return self.page.locator(".message", has=unquoted)

    def quote(self, text: str) -> Any:
        return self.message(text).locator(".quote")

    async def has_reactions(self, text: str, counts: Sequence[str], own: str = "") -> None:
        reactions = self.message(text).get_by_role("group", name="Reactions")
        await expect(reactions.get_by_role("button")).to_have_text(counts)
        await expect(reactions.get_by_role("button", pressed=True)).to_have_text([own] if own else [])

    async def has_unread(self, title: str, count: int) -> None:
        await expect(self.row(title)).to_have_count(1)
        await expect(self.row(title).locator(".unread")).to_have_text([f"{count} unread"] if count else [])

    async def has_receipt(self, text: str, label: str) -> None:
        await expect(self.message(text).locator(".receipt")).to_have_attribute("aria-label", label)

    async def select(self, title: str) -> None:
        await self.page.bring_to_front()
        await self.row(title).click()
        await expect(self.page.locator("#chat-title")).to_have_text(title)

    async def start_chat(self, peer: str) -> None:
        await self.press("New chat")
        await self.dialog.get_by_label("User name").fill(peer)
        await self.page.keyboard.press("Enter")
        await expect(self.page.locator("#chat-title")).to_have_text(peer)

    async def create_group(self, title: str, members: str) -> None:
        await self.press("New group")
        await self.dialog.get_by_label("Title").fill(title)
        await self.dialog.get_by_label("Members").fill(members)
        await self.press("Create group")
        await expect(self.page.locator("#chat-title")).to_have_text(title)

    async def submit_channel(self, name: str, button: str) -> None:
        await self.press("New chat")
        await self.press("Follow or create a channel")
        await self.dialog.get_by_label("Channel name").fill(name)
        await self.press(button)

    async def choose(self, dialog: str, option: str, *, checked: bool = True) -> None:
        """Sets a checkbox or radio button in a dialog, and waits until the cluster has accepted it."""
        await self.press(dialog)
        await self.dialog.get_by_label(option, exact=True).set_checked(checked)
        await self.close_dialog()

    async def close_dialog(self) -> None:
        await expect(self.dialog).to_have_attribute("aria-busy", "false")
        await expect(self.dialog.locator(".error")).to_be_empty()
        await self.press("Done")

    async def say(self, text: str) -> None:
        await self.page.get_by_label("Message", exact=True).fill(text)
        await self.page.keyboard.press("Enter")

    async def queue(self, texts: Sequence[str]) -> None:
        """Submits many messages at once."""
        await self.page.evaluate(SUBMIT, texts)

    async def has_sent_all(self) -> None:
        await expect(self.page.locator(".receipt:is([title=Sending], .failed)")).to_have_count(0)

    async def load_earlier(self) -> bool:
        """Asks for an earlier page, and returns whether there was none."""
        return await self.page.locator("#earlier").evaluate("(button) => button.hidden || button.click()")

    async def act(self, text: str, action: str) -> None:
        """Chooses from a message's menu. A release's example has buttons instead of the menu."""
        if await self.page.locator("#actions").count():
            await self.press("Message actions", self.message(text))
            await self.press(action, self.dialog)
        else:
            await self.press(action, self.message(text))

    async def share(self, button: str) -> None:
        """Presses a button of the composer, or of its menu."""
        if await self.page.locator("#attachments").get_by_text(button).count():
            await self.press("Attach")
        await self.press(button)

    async def attach(self, name: str, mime_type: str, content: bytes, kind: str = "a photo or video") -> None:
        async with self.page.expect_file_chooser() as chooser:
            await self.share(f"Attach {kind}")
        await (await chooser.value).set_files({"name": name, "mimeType": mime_type, "buffer": content})

    async def record(self, button: str) -> None:
        await self.share(button)
        await self.press("Send recording")  # enabled after one second
        await expect(self.dialog).to_have_count(0)


class WebApp:
    """The processes in front of a cluster, and a browser."""

    def __init__(
        self, cluster: Cluster, directory: Path, stack: AsyncExitStack, release: str | None = None
    ) -> None:
        """With `release`, the pages are that release's example. The servers are always today's."""
        self.cluster, self.directory, self._stack, self.release = cluster, directory, stack, release
        self._server = released_server(release, directory) if release else SERVER
        self.proxy_port, self.page_port, self._second_page_port, *self.gateway_ports = free_ports(5)
        self.url = f"https://localhost:{self.proxy_port}/"
        self.url_behind_network = f"http://localhost:{self._second_page_port}/"
        self.page_flags: list[str] = []
        self.browser: Any = None
        self.profile: Any = None
        """If set, all pages share these cookies."""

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

    def start_pages(self, gateway: str = "", lifetime_s: int = 300, port: int = 0) -> None:
        port = port or self.page_port
        arguments = [f"--data-dir={self.cluster.directory}", f"--gateway={gateway}"]
        arguments += [f"--port={port}", f"--lifetime-s={lifetime_s}", *self.page_flags]
        self.start(f"pages{port}", [sys.executable, str(self._server), *arguments], port)

    def start_on_two_origins(self, gateway_host: str = "localhost", allowed: str = "") -> None:
        """Starts a gateway and the pages without a proxy, as the example does."""
        origin = f"http://localhost:{self.page_port}"
        self.url = f"{origin}/"
        self.start_gateway(0, f"--allow-origin={allowed or origin}")
        self.start_pages(f"http://{gateway_host}:{self.gateway_ports[0]}")

    async def start_with_a_network(self) -> Network:
        """Also serves pages at `url_behind_network`, which reach the gateway through the returned proxy."""
        ports = {self.page_port: self.gateway_ports[0], self._second_page_port: self.proxy_port}
        self.url = f"http://localhost:{self.page_port}/"
        self.start_gateway(0, *(f"--allow-origin=http://localhost:{port}" for port in ports))
        for port, gateway_port in ports.items():
            self.start_pages(f"http://localhost:{gateway_port}", port=port)
        network = Network(self.gateway_ports[0])
        return await self._stack.enter_async_context(network.listening(self.proxy_port))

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
        self.start("nginx", ["nginx", "-e", "stderr", "-c", str(file), "-g", options], self.proxy_port)

    async def start_browser(self, **options: Any) -> None:
        self.browser = await Browser.launch(self._stack, **options)

    async def open(
        self, user: str, transport: str = "socket", device: str = "browser", token: str = "", url: str = ""
    ) -> Device:
        """Opens the page. With `token`, its login always returns that one. Only a release has transports."""
        page = await (self.profile or self.browser).new_page()
        if token:
            await page.route(
                "**/token?*", lambda route: route.fulfill(json={"token": token, "expiresIn": 3_600})
            )
        opened = Device(page)
        if self.release:
            query = {"user": user, "device": device, "transport": transport}
            await page.goto(f"{url or self.url}?{urlencode(query)}")
        else:
            await opened.log_in(url or self.url, user, device)
        await opened.has_status("Connected")
        return opened

    def long_token(self, user: str, device: str) -> str:
        """Returns a JWT that does not fit into one cookie."""
        token = self.cluster.user_token(user, device_id=device)
        claims = jwt.decode(token, options={"verify_signature": False}) | {"groups": "x" * 3_500}
        key = (self.cluster.directory / "auth" / "issuer-key.pem").read_bytes()
        return jwt.encode(claims, key, "ES256", jwt.get_unverified_header(token))
