"""The console in a real browser: what changes is seen to change, and everybody can use it.

Needs Chromium, and Playwright, which drives it (`make tools`).
"""

from __future__ import annotations

import re
import signal
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from kvraft.client import KeyRange, Put, SyncClient
from kvraft.console import pages  # noqa: F401 - fills the table
from kvraft.console.table import ACTIONS
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from kvraft.tls.authority import Authorities
from tests.cluster.support.console_actions import CASES, CONSOLE_USER, Case, Site
from tests.cluster.support.fronts import Front, front
from tests.cluster.support.harness import PATIENCE_S, tls_flags, until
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
GATE_ACTIONS = ("put_key", "purge_queue", "revoke_device", "erase_user", "transfer_leadership")
"""The landing gate repeats these in a browser. It runs the others once, as in test_console.py."""
UNNAMED = """[...document.querySelectorAll("input:not([type=hidden]), select, textarea")]
    .filter((each) => !each.labels.length && !each.ariaLabel).length"""
CONTRASTS = (Path(__file__).parents[1] / "programs" / "contrasts.js").read_text()


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(cells=2, auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: LocalCluster) -> Iterator[SyncClient]:
    with SyncClient(
        cluster.endpoints, tls=cluster.tls, token=cluster.admin_token, timeout_s=PATIENCE_S
    ) as client:
        for user in ("ann", "bob"):
            client.sessions.register_device(user, "phone")
        client.messages.send("ann", to="bob", text="hi", keep_history=True)
        client.kv.put(b"config/limits", b'{"messages":100}')
        yield client


@pytest.fixture(scope="module")
def site(cluster: LocalCluster, client: SyncClient) -> Site:
    return Site(cluster, client)


@pytest.fixture(scope="module")
def token(site: Site) -> str:
    """Of an administrator who uses only the console."""
    return site.token(CONSOLE_USER, "admin")


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with playwright.sync_playwright() as started:
        browser = started.chromium.launch(executable_path=requirements.browser(), args=["--disable-gpu"])
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def console(cluster: LocalCluster) -> Iterator[Front]:
    with front(cluster.endpoints, *tls_flags(cluster.tls), command="console") as console:
        yield console


@pytest.fixture(scope="module")
def new_context(browser: Any, console: Front) -> Callable[..., Any]:
    def create(**options: Any) -> Any:
        context = browser.new_context(**{"base_url": f"http://localhost:{console.port}", **options})
        context.set_default_timeout(1_000 * PATIENCE_S)
        return context

    return create


def log_in(page: Any, token: str) -> None:
    page.get_by_label("Token").fill(token)
    submit(page, page.get_by_role("button", name="Log in"))


def submit(page: Any, button: Any) -> None:
    """Clicks, and waits for the next page."""
    with page.expect_navigation():
        button.click()


def confirm(page: Any) -> None:
    if (typed := page.locator("input[name=typed]")).count():
        typed.fill(page.locator("label code").inner_text())
    submit(page, page.locator("main button").last)


def text_of(page: Any) -> str:
    return page.locator("main").inner_text()


@pytest.fixture(scope="module")
def login(new_context: Callable[..., Any], token: str) -> Any:
    """What the browser keeps of an administrator who has logged in."""
    with new_context() as context:
        page = context.new_page()
        page.goto("/keys")
        log_in(page, token)
        return context.storage_state()


@pytest.fixture
def visit(new_context: Callable[..., Any]) -> Iterator[Callable[[str], Any]]:
    """Returns a page of another browser after a login with a token."""
    with ExitStack() as stack:

        def open_page(token: str) -> Any:
            page = stack.enter_context(new_context()).new_page()
            page.goto("/auth")
            log_in(page, token)
            return page

        yield open_page


@contextmanager
def watched(context: Any) -> Iterator[Any]:
    """Closes a browser context after use. Any complaint of the browser fails the test, such as a resource
    that the page's policy does not allow."""
    complaints: list[str] = []

    def complain(message: Any) -> None:
        # A page may say that something was not found, or not done; what it is made of has to be there.
        is_page = "Failed to load resource" in message.text and "/static/" not in message.location["url"]
        if message.type in ("error", "warning") and not is_page:
            complaints.append(message.text)

    context.on("console", complain)
    context.on("weberror", lambda error: complaints.append(str(error.error)))
    with context:
        yield context
    assert complaints == []


@pytest.fixture
def page(new_context: Callable[..., Any], login: Any) -> Iterator[Any]:
    """A page of the administrator."""
    with watched(new_context(storage_state=login)) as context:
        yield context.new_page()


@pytest.fixture(scope="module")
def tabs(new_context: Callable[..., Any], login: Any) -> Iterator[list[Any]]:
    """Three tabs of the administrator. Tests share them, because each new tab starts a process."""
    with watched(new_context(storage_state=login)) as context:
        yield [context.new_page() for _ in range(3)]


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
    page.get_by_role("row").get_by_text("leader", exact=True).wait_for()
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


def test_a_failed_confirmation_is_not_repeated_by_a_timer(site: Site, page: Any) -> None:
    user = site.user("waiting", cell=0)
    page.clock.install()
    page.goto(f"/do/erase_user?user={user}")
    page.get_by_label("Requester").fill("asked by mail")
    with site.without_quorum():
        confirm(page)
    assert "quorum" in text_of(page)
    assert "was not applied" in text_of(page)
    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.method))
    page.clock.run_for(60_000)
    page.reload()
    assert "POST" not in requests
    assert page.get_by_label("Requester").input_value() == "asked by mail"
    assert site.client.sessions.list_devices(user).devices


def test_a_purge_deletes_only_what_its_preview_showed(site: Site, page: Any) -> None:
    user = site.user("purged", messages=1)
    page.goto(f"/do/purge_queue?user={user}&device=phone")
    site.user("purged", messages=1)
    confirm(page)
    site.user("purged", messages=2)
    page.reload()
    assert "1 messages were deleted" in text_of(page)
    assert site.client.messages.queue(user, "phone").queue.live == 3


@pytest.mark.parametrize("cell", [0, 1])
def test_the_audit_page_names_a_help_desk_in_any_cell(site: Site, visit: Any, page: Any, cell: int) -> None:
    user = site.user("helped", cell=cell, messages=1, dead_letters=1)
    site.client.sessions.open(user, "phone", site.client.lease.grant(600).lease_id)
    desk = visit(site.token("desk", grants=["write:users:"]))
    for action in ("purge_queue", "redrive_dead_letters", "close_session", "revoke_sessions"):
        desk.goto(f"/do/{action}?user={user}&device=phone")
        confirm(desk)
    page.goto(f"/audit?user={user}&who=desk")
    subjects = [text.split()[0] for text in page.locator("tbody td:nth-child(4)").all_inner_texts()]
    assert subjects == ["RevokeSessions", "CloseSession", "RedriveDeadLetters", "PurgeQueue"]


def test_one_devices_session_is_closed_alone(site: Site, page: Any) -> None:
    lease_id, user, other = site.client.lease.grant(600).lease_id, site.user("closed"), site.user("spared")
    site.client.sessions.register_device(user, "laptop")
    for device in ((user, "phone"), (user, "laptop"), (other, "phone")):
        site.client.sessions.open(*device, lease_id)
    page.goto(f"/user?user={user}")
    submit(page, page.get_by_role("row").filter(has_text="laptop").get_by_role("link", name="Close session"))
    confirm(page)
    assert [each.device_id for each in site.client.sessions.all(lease_id)] == ["phone", "phone"]
    page.goto(f"/do/revoke_lease?id={lease_id}")
    assert "2 sessions of 2 users will be closed" in text_of(page)
    assert page.get_by_label("Type").count() == 1


def test_a_draft_that_back_restores_still_conflicts(client: SyncClient, page: Any) -> None:
    client.kv.put(b"back", b"first")
    page.goto("/key?key=back")
    page.get_by_label("Value").fill("mine")
    submit(page, page.get_by_role("button", name="Save"))
    client.kv.put(b"back", b"theirs")
    page.go_back()
    playwright.expect(page.get_by_label("Value")).to_have_value("mine")
    submit(page, page.get_by_role("button", name="Save"))
    assert "modified while you were editing" in text_of(page)
    assert page.locator(".removed").inner_text() == "-theirs"


def test_a_reloaded_editor_has_no_false_conflict(client: SyncClient, page: Any) -> None:
    page.goto("/key?key=reloaded")
    client.kv.put(b"reloaded", b"theirs")
    page.reload()
    assert page.get_by_label("Value").input_value() == "theirs"
    submit(page, page.get_by_role("button", name="Save"))
    assert page.get_by_role("alert").count() == 0


def test_another_format_keeps_the_edits(page: Any) -> None:
    page.goto("/key?key=formats")
    page.get_by_label("Value").fill("ab")
    submit(page, page.get_by_role("button", name="hex"))
    assert page.get_by_label("Value").input_value() == "61 62"
    for typed, shown in (("61 ff", "61 ff"), ("6", "6"), ("61 63", "ac")):
        page.get_by_label("Value").fill(typed)
        submit(page, page.get_by_role("button", name="text"))
        assert page.get_by_label("Value").input_value() == shown


def test_a_prefix_deletion_covers_exactly_the_previewed_keys(client: SyncClient, page: Any) -> None:
    client.kv.batch_write([Put(b"ten/%d" % number, b"") for number in range(10)])
    page.goto("/do/delete_keys?prefix=ten/")
    client.kv.put(b"ten/5-new", b"")
    confirm(page)
    assert "10 keys were deleted" in text_of(page)
    assert [kv.key for kv in client.kv.range(KeyRange.prefix(b"ten/")).kvs] == [b"ten/5-new"]


def test_a_redrive_covers_exactly_the_previewed_messages(site: Site, page: Any) -> None:
    user = site.user("redriven", dead_letters=2)
    page.goto(f"/do/redrive_dead_letters?user={user}&device=phone")
    site.user("redriven", dead_letters=1)
    confirm(page)
    assert "2 messages were requeued" in text_of(page)
    assert site.client.messages.queue(user, "phone").queue.dead_letters == 1


@pytest.mark.parametrize(
    ("grant", "menu"),
    [
        ("write:keys:cfg/", "Overview Keys Auth Tasks"),
        ("read:users:a", "Overview Users Auth Tasks"),
        ("write:users:", "Overview Queues Users Auth Tasks"),
        ("read:cluster", "Overview Cells Leases Auth Backups Tasks"),
        ("read:all-data", "Overview Auth Audit Backups Tasks"),
    ],
)
def test_a_role_is_offered_only_pages_that_it_can_use(site: Site, visit: Any, grant: str, menu: str) -> None:
    page = visit(site.token(re.sub(r"\W", "-", grant) + "role", grants=[grant]))
    links = page.get_by_role("navigation").get_by_role("link")
    assert links.all_inner_texts() == menu.split()
    for url in [link.get_attribute("href") for link in links.all()]:
        assert page.request.get(url).status == 200, url


def test_a_role_sees_and_deletes_the_keys_of_its_prefix(site: Site, visit: Any, page: Any) -> None:
    site.client.kv.put(b"cfg/a", b"")
    limited = visit(site.token("cfg", grants=["write:keys:cfg/"]))
    submit(limited, limited.get_by_role("link", name="Keys"))
    assert limited.get_by_role("rowheader").all_inner_texts() == ["cfg/"]
    submit(limited, limited.get_by_role("link", name="cfg/").first)
    submit(limited, limited.get_by_role("link", name="Delete all"))
    confirm(limited)
    page.goto("/audit?who=cfg")
    assert "DeleteKeys deleted=1 first='cfg/a'" in text_of(page)


def test_an_end_users_token_is_refused(cluster: LocalCluster, visit: Any) -> None:
    assert "belongs to an end user" in text_of(visit(cluster.user_token("ann")))


def test_a_devices_logout_is_shown_with_its_time(site: Site, page: Any) -> None:
    user = site.user("revoked")
    revoke_time = site.client.sessions.revoke(user, "phone").revoke_time
    page.goto(f"/user?user={user}")
    assert f"Logged out at {revoke_time:%Y-%m-%d %H:%M:%S}" in text_of(page)


def test_a_draft_survives_the_end_of_its_login(site: Site, visit: Any) -> None:
    site.token("ending", "admin")
    ending = site.client.auth.create_token("ending")
    page = visit(ending.token)
    page.goto("/key?key=late")
    page.get_by_label("Value").fill("my draft")
    submit(page, page.get_by_role("button", name="Save"))
    site.client.auth.delete_token(ending.token_id)
    confirm(page)
    assert "Your login has ended. The action was not applied." in text_of(page)
    assert page.get_by_label("Your draft").input_value() == "my draft"
    log_in(page, site.token("ending", "admin"))
    assert site.client.kv.get(b"late").kv is None
    confirm(page)
    assert site.client.kv.get(b"late").kv.value == b"my draft"


def test_stale_data_is_marked(cluster: LocalCluster, console: Front, page: Any) -> None:
    page.goto("/")
    indicator = page.locator("#live")
    indicator.get_by_text("live").wait_for()
    page.locator("#nodes h2").select_text()
    indicator.get_by_text("text is selected").wait_for()
    page.evaluate("getSelection().removeAllRanges()")
    indicator.get_by_text("live").wait_for()
    console.process.send_signal(signal.SIGSTOP)
    try:
        indicator.get_by_text("stale since").wait_for()
    finally:
        console.process.send_signal(signal.SIGCONT)
    indicator.get_by_text("live").wait_for()


def test_the_overview_is_not_green_before_the_nodes_raise_an_alarm(cluster: LocalCluster, page: Any) -> None:
    victim = cluster.leader()
    cluster.kill(victim)
    try:
        page.goto("/")
        assert "no alarms" not in text_of(page)
        assert f"node {victim}" not in page.locator("#tiles").inner_text()
    finally:
        cluster.start(victim)
        until(lambda: "no alarms" in page.request.get("/").text(), "the node is back")


def test_every_action_has_a_case() -> None:
    assert CASES.keys() == ACTIONS.keys()


def open_preview(page: Any, case: Case, url: str) -> Any:
    page.goto(url)
    for label, value in case.typed.items():
        page.get_by_label(label).fill(value)
    if case.typed:
        submit(page, page.locator("main button").last)
    assert page.locator("input[name=confirmation]").count() == 1, text_of(page)
    return page


@pytest.fixture(scope="module")
def after_outage(
    request: pytest.FixtureRequest, site: Site, new_context: Callable[..., Any], login: Any
) -> dict[str, tuple[str, list[str]]]:
    """Confirms every selected action during one outage. Returns the text and the field values of each page
    after a reload, once the cluster is back."""
    selected = (each for each in request.session.items if request.fixturename in each.fixturenames)
    cases = {(name := each.callspec.params["name"]): CASES[name] for each in selected}
    with new_context(storage_state=login) as context, site.cleanup:
        tabs = {
            name: open_preview(context.new_page(), case, case.prepare(site)) for name, case in cases.items()
        }
        before = site.console_writes()
        with site.without_quorum():
            for tab in tabs.values():  # all wait for the console's timeout together
                if (typed := tab.locator("input[name=typed]")).count():
                    typed.fill(tab.locator("label code").inner_text())
                tab.locator("main button").last.click(no_wait_after=True)
            for tab in tabs.values():
                tab.get_by_role("button", name="Preview again").wait_for()
        for tab in tabs.values():
            tab.reload()
        assert site.console_writes() == before
        values = "fields => fields.map((each) => each.value)"
        return {
            name: (text_of(tab), tab.locator("main :is(input, textarea)").evaluate_all(values))
            for name, tab in tabs.items()
        }


@pytest.mark.parametrize(
    "name", [pytest.param(each, marks=() if each in GATE_ACTIONS else pytest.mark.release) for each in CASES]
)
def test_an_action_is_applied_once(name: str, site: Site, after_outage: Any, tabs: list[Any]) -> None:
    case, (text, values) = CASES[name], after_outage[name]
    assert "lost its quorum" in text
    assert "The action was not applied." in text
    assert set(case.typed.values()) <= set(values)

    with site.cleanup:
        url = case.prepare(site)
        first, independent, duplicate = tabs
        open_preview(first, case, url)
        open_preview(independent, case, url)
        duplicate.goto(first.url)
        before = site.console_writes()
        confirm(first)
        assert case.outcome in text_of(first)
        applied = site.console_writes()
        assert applied > before
        if case.can_refill:
            case.prepare(site)
        first.reload()
        assert case.outcome in text_of(first)
        first.go_back()
        assert case.outcome in text_of(first)
        confirm(duplicate)
        confirm(independent)
        assert "was not applied" in text_of(independent)
        assert site.console_writes() == applied


NGINX = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate "{own}/server.pem";
        ssl_certificate_key "{own}/server-key.pem";
        location / {{
            proxy_pass http://{console};
            proxy_http_version 1.1;
            proxy_set_header Host $http_host;
            proxy_set_header X-Forwarded-Proto $scheme;
        }}
    }}
}}"""


@pytest.mark.needs("nginx")
@pytest.mark.parametrize("is_proxied", [False, True], ids=["own certificate", "proxy"])
def test_the_console_works_over_https(
    site: Site, token: str, new_context: Callable[..., Any], tmp_path: Path, is_proxied: bool
) -> None:
    authorities = Authorities.create(tmp_path / "certificates", "local")
    own = authorities.certify_node(1, ["127.0.0.1", "localhost"])
    tls = ssl.create_default_context(cafile=authorities.certify_caller("browser").ca_file)
    start = partial(front, site.cluster.endpoints, *tls_flags(site.cluster.tls), command="console")
    with ExitStack() as stack:
        if is_proxied:
            console, (port,) = stack.enter_context(start("--insecure")), free_ports(1)
            (tmp_path / "nginx.conf").write_text(NGINX.format(port=port, own=own, console=console.address))
            nginx = subprocess.Popen(["nginx", "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"])
            stack.enter_context(nginx)
            stack.callback(nginx.terminate)
            until(Front(port, nginx, tls).is_there, "nginx serves")
        else:
            flags = f"--tls-cert-file={own}/server.pem", f"--tls-key-file={own}/server-key.pem"
            port = stack.enter_context(start(*flags, tls=tls)).port
        origin = f"https://localhost:{port}"
        page = stack.enter_context(new_context(base_url=origin, ignore_https_errors=True)).new_page()
        site.client.kv.put(b"secured", b"")
        page.goto("/do/delete_key?key=secured")
        log_in(page, token)
        confirm(page)
        assert page.url.startswith(origin)
        assert site.client.kv.get(b"secured").kv is None
        assert [(each["name"], each["secure"]) for each in page.context.cookies()] == [
            ("__Host-kvraft", True)
        ]
        submit(page, page.get_by_role("button", name="Log out"))
        page.go_back()
        page.get_by_label("Token").wait_for()
