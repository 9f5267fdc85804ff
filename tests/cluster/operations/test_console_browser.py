"""The console in a real browser: what changes is seen to change, and everybody can use it.

Needs Chromium, and Playwright, which drives it (`make tools`).
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kvraft.client import SyncClient
from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import Front, front
from tests.cluster.support.harness import PATIENCE_S
from tests.support import requirements

playwright = pytest.importorskip("playwright.sync_api", reason="Playwright is not installed: make tools")
pytestmark = pytest.mark.needs("chromium")

PAGES = (
    "/",
    "/node?id=1",
    "/cells",
    "/queues",
    "/queue?user=bob&device=phone",
    "/user?user=ann",
    "/keys?prefix=config/",
    "/key?key=config/limits",
    "/leases",
    "/auth?can=write:keys:",
    "/audit?verify=yes",
    "/backups",
    "/tasks",
    "/do/erase_user?user=ann",
    "/do/suspend_user?user=ann",
    "/do/delete_key?key=config/limits",
    "/nothing",
)
UNNAMED = """[...document.querySelectorAll("input:not([type=hidden]), select, textarea")]
    .filter((each) => !each.labels.length && !each.ariaLabel).length"""
CONTRASTS = (Path(__file__).parents[1] / "programs" / "contrasts.js").read_text()


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def token(cluster: LocalCluster) -> str:
    """Of an administrator."""
    with SyncClient(cluster.endpoints) as client:
        for user in ("ann", "bob"):
            client.sessions.register_device(user, "phone")
        client.messages.send("ann", to="bob", text="hi", keep_history=True)
        client.kv.put(b"config/limits", b'{"messages":100}')
        client.auth.update_principal("root", ["admin"])
        token = client.auth.create_token("root").token
        client.auth.enable()
    return token


@pytest.fixture(scope="module")
def client(cluster: LocalCluster, token: str) -> Iterator[SyncClient]:
    with SyncClient(cluster.endpoints, token=token) as client:
        yield client


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with playwright.sync_playwright() as started:
        browser = started.chromium.launch(executable_path=requirements.browser())
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def console(cluster: LocalCluster, token: str) -> Iterator[Front]:
    with front(cluster.endpoints, command="console") as console:
        yield console


@pytest.fixture(scope="module")
def login(browser: Any, console: Front, token: str) -> Any:
    """What the browser keeps of an administrator who has logged in."""
    context = browser.new_context(base_url=f"http://localhost:{console.port}")
    page = context.new_page()
    page.goto("/keys")
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    page.get_by_role("heading", name="Keys").wait_for()
    kept = context.storage_state()
    context.close()
    return kept


@pytest.fixture
def page(browser: Any, console: Front, login: Any) -> Iterator[Any]:
    """A page of theirs. Whatever the browser complains of fails the test, such as what its policy does not
    let it load."""
    context = browser.new_context(base_url=f"http://localhost:{console.port}", storage_state=login)
    context.set_default_timeout(1_000 * PATIENCE_S)
    page, complaints = context.new_page(), list[str]()

    def complain(message: Any) -> None:
        # A page may say that something was not found, or not done; what it is made of has to be there.
        is_page = "Failed to load resource" in message.text and "/static/" not in message.location["url"]
        if message.type in ("error", "warning") and not is_page:
            complaints.append(message.text)

    page.on("console", complain)
    page.on("pageerror", lambda error: complaints.append(str(error)))
    yield page
    context.close()
    assert complaints == []


def test_console_page_updates_after_a_leader_failure(
    cluster: LocalCluster, client: SyncClient, page: Any
) -> None:
    victim = client.cluster.status().header.leader_id
    page.goto("/")
    row = page.get_by_role("row").filter(has=page.get_by_role("rowheader", name=str(victim), exact=True))
    row.get_by_text("leader").wait_for()
    page.evaluate("document.title = 'not loaded again'")
    cluster.kill(victim)
    row.get_by_text("down").wait_for()
    page.get_by_role("row").get_by_text("leader").wait_for()
    cluster.start(victim)
    row.get_by_text("follower").wait_for()
    assert page.title() == "not loaded again"


def test_concurrent_console_edit_shows_a_conflict_and_keeps_the_input(client: SyncClient, page: Any) -> None:
    page.goto("/key?key=config/limits")
    page.get_by_label("Value").fill('{"messages": 200}')
    client.kv.put(b"config/limits", b'{"messages":300}')
    page.get_by_role("button", name="Save").click()
    page.get_by_text("modified while you were editing").wait_for()
    page.locator(".removed", has_text="300").wait_for()
    client.kv.put(b"config/limits", b'{"messages":400}')
    page.get_by_role("button", name="Save").click()
    page.get_by_role("alert").get_by_text("was not applied").wait_for()
    page.get_by_role("button", name="Save").click()
    page.get_by_role("heading", name="Done").wait_for()
    found = client.kv.get(b"config/limits").kv
    assert found is not None
    assert found.value == b'{"messages":200}'


def test_a_queue_is_purged_without_a_mouse(client: SyncClient, page: Any) -> None:
    press = page.keyboard.press

    def reach(name: str) -> None:
        for _ in range(60):
            press("Tab")
            if page.evaluate("document.activeElement.textContent.trim()") == name:
                return
        raise AssertionError(f"nothing called {name!r} can be reached by the keyboard")

    page.goto("/queues")
    press("Tab")
    press("Enter")  # skips the menu
    reach("bob")
    press("Tab")
    press("Enter")
    page.wait_for_url("**/queue?*")
    reach("Purge…")
    press("Enter")
    page.wait_for_url("**/do/purge_queue?*")
    page.locator("input:focus").wait_for()  # autofocus takes effect with the first frame, after the load
    page.keyboard.type("bob")
    press("Enter")
    page.get_by_text("1 messages were deleted").wait_for()
    page.locator("a:focus", has_text="Continue").wait_for()
    press("Enter")
    page.wait_for_url("**/queue?*")
    assert client.messages.queue("bob", "phone").queue.live == 0


def test_every_page_can_be_read_on_a_phone(page: Any) -> None:
    page.set_viewport_size({"width": 360, "height": 640})
    for url in PAGES:
        page.goto(url)
        assert page.evaluate("document.documentElement.scrollWidth") <= 360, url
        assert page.evaluate(UNNAMED) == 0, url
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            assert page.evaluate(CONTRASTS) == [], (url, scheme)
