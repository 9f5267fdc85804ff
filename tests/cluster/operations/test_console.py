"""The console in front of real clusters, without a browser: every page, every action, and who is refused."""

from __future__ import annotations

import asyncio
import html
import re
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from http.cookies import SimpleCookie
from io import BytesIO
from urllib.parse import urlencode

import pytest

from kvraft.backup.parts import verify
from kvraft.client import Access, Grant, KeyRange, NotFound, PushOutcome, Put, SyncClient, Users
from kvraft.console import sessions
from kvraft.console.app import application
from kvraft.console.commands import ConsoleSettings
from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import Front, front
from tests.cluster.support.harness import until
from tests.unit.cli.test_repeated_options import JWKS

SECRET = "what ann writes to bob"


def hidden_fields(page: str) -> dict[str, str]:
    found = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page, re.DOTALL)
    found += re.findall(r'<input name="(.*?)" value="(.*?)" maxlength', page)
    found += re.findall(r'<textarea name="(.*?)".*?>\n(.*?)</textarea>', page, re.DOTALL)
    return {html.unescape(name): html.unescape(value) for name, value in found}


class Visitor:
    """Somebody with a browser that keeps cookies and runs no scripts."""

    def __init__(self, console: Front) -> None:
        self.console = console
        self.cookies: dict[str, str] = {}
        self.status = 0
        self.headers: Mapping[str, str] = {}
        self.page = ""
        """What is shown now."""

    def go(self, url: str, form: Mapping[str, str] | None = None, **headers: str) -> str:
        """Opens a page, or sends a form to it. Follows where that leads."""
        sent = {"Cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items())}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        answer = self.console.ask("GET" if form is None else "POST", url, form and urlencode(form), sent)
        for line in answer.headers.get_all("Set-Cookie", []):
            self.cookies |= {name: each.value for name, each in SimpleCookie(line).items()}
        self.status, self.headers, self.page = answer.status, answer.headers, answer.body.decode()
        return self.go(answer.headers["Location"]) if self.status == HTTPStatus.SEE_OTHER else self.page

    @property
    def hidden(self) -> dict[str, str]:
        """What the forms of this page send if nobody changes them."""
        return hidden_fields(self.page)

    def do(self, url: str, typed: str = "", form: Mapping[str, str] | None = None) -> str:
        """Asks for something, confirms it, and returns what was done."""
        self.go(url, form)
        assert self.status == HTTPStatus.OK, self.page
        done = re.search(
            r'<p class="done" role="status">(.*?)</p>',
            self.go(url, self.hidden | {"typed": typed}),
            re.DOTALL,
        )
        assert done is not None, self.page
        return html.unescape(done[1])


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: LocalCluster) -> Iterator[SyncClient]:
    with SyncClient(cluster.endpoints) as client:
        for user, device in (("ann", "phone"), ("bob", "phone"), ("bob", "laptop"), ("eve", "phone")):
            client.sessions.register_device(user, device)
        client.groups.create("team", "ann", member_ids=["bob"])
        client.contacts.block("ann", "eve")
        for _ in range(3):
            client.messages.send("ann", to="bob", text=SECRET)
        for key in (b"config/a", b"config/b/1", b"config/b/2", b"config/c", b"config/\xff"):
            client.kv.put(key, b'{"a": [1, 2]}')
        yield client


@pytest.fixture(scope="module")
def console(cluster: LocalCluster) -> Iterator[Front]:
    with front(cluster.endpoints, command="console") as console:
        yield console


@pytest.fixture
def visitor(console: Front) -> Visitor:
    return Visitor(console)


@pytest.mark.usefixtures("client")
def test_the_node_page_shows_bytes_by_kind(visitor: Visitor) -> None:
    until(lambda: "Data: queues" in visitor.go("/node?id=1"), "the queued messages are flushed")


def test_console_pages_render_without_message_content(client: SyncClient, visitor: Visitor) -> None:
    lease_id = client.lease.grant(600).lease_id
    client.kv.put(b"online/ann", b"", lease_id=lease_id)
    for url, wanted in {
        "/": "no alarms",
        "/node?id=1": "Unflushed data",
        "/queues": "bob",
        "/queues?order=live_bytes": 'aria-sort="descending"',
        "/queue?user=bob&device=phone": "3",
        "/user": "Users",
        "/user?user=ann": "team",
        "/user?user=nobody": "User not found",
        "/keys": "online/",
        "/keys?prefix=config/": "b/",
        "/key?key=config/a": "&#34;a&#34;: [",
        "/leases": str(lease_id),
        f"/lease?id={lease_id}": "online/ann",
        "/auth": "Auth is disabled",
        "/auth?can=write:keys:": "Allowed.",
        "/audit": "Audit",
        "/audit?verify=yes": "passed verification",
        "/backups": "Download a backup",
        "/tasks": "No node is catching up",
    }.items():
        assert wanted in visitor.go(url), url
        assert (visitor.status, SECRET in visitor.page) == (HTTPStatus.OK, False), url


@pytest.mark.parametrize(
    ("user", "shown"), [("bob ", r"bob\x20"), (" bob", r"\x20bob"), ("bob\xa0", r"bob\xa0"), ("..", "..")]
)
def test_console_addresses_any_id_exactly(
    client: SyncClient, visitor: Visitor, user: str, shown: str
) -> None:
    client.sessions.register_device(user, "phone")
    assert f"<h1>{shown}</h1>" in visitor.go("/user?" + urlencode({"user": user}))
    assert f"<h1>{shown}</h1>" in visitor.go("/user?" + urlencode({"user": shown}))
    (erase,) = re.findall(r'href="(/do/erase_user.*?)"', visitor.page)
    visitor.do(erase, typed=shown)
    with pytest.raises(NotFound):
        client.sessions.list_devices(user)
    assert len(client.sessions.list_devices("bob").devices) == 2


def test_a_form_keeps_the_bytes_of_a_key(client: SyncClient, visitor: Visitor) -> None:
    client.kv.put(b"raw\xff\n/a", b"found-by-its-bytes")
    (prefix,) = re.findall(r'name="key" value="(.*?)"', visitor.go("/keys?prefix=raw%FF%0A/"))
    assert "found-by-its-bytes" in visitor.go("/key?" + urlencode({"key": f"{prefix}a"}))
    client.kv.delete(b"raw\xff\n/a")


def test_console_refuses_expensive_forms(visitor: Visitor) -> None:
    visitor.go("/login", {"token": "x" * (64 << 10)})
    assert visitor.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE
    form = {"as": "JSON", "value": "[" + "{}," * 20_000 + "{}]"}
    assert "too many values" in visitor.go("/do/put_key?key=large", form)


def test_invalid_console_url_shows_an_error_with_its_status(visitor: Visitor) -> None:
    for url, status in {
        "/nothing": HTTPStatus.NOT_FOUND,
        "/do/nothing": HTTPStatus.NOT_FOUND,
        "/node?id=9": HTTPStatus.NOT_FOUND,
        "/node?id=x": HTTPStatus.BAD_REQUEST,
        "/lease?id=5": HTTPStatus.NOT_FOUND,
        "/queue?user=ann&device=none": HTTPStatus.NOT_FOUND,
        "/queues?order=x": HTTPStatus.BAD_REQUEST,
        "/key?key=": HTTPStatus.BAD_REQUEST,
        "/user?user=%5Cud800": HTTPStatus.BAD_REQUEST,
        "/?" + "&".join(map("a{}=".format, range(200))): HTTPStatus.BAD_REQUEST,
    }.items():
        assert '<p class="alarm">' in visitor.go(url), url
        assert visitor.status == status, url


def test_folders_are_listed_page_by_page_each_entry_once(client: SyncClient, visitor: Visitor) -> None:
    names = [f"many/{number:03}" for number in range(120)]
    client.kv.batch_write([Put(f"{name}/{key}".encode(), b"") for name in names for key in ("x", "y")])
    found, url = [], "/keys?prefix=many/"
    while url:
        page = visitor.go(url)
        found += re.findall(r'class="id folder".*?>(\d+)/</a>', page)
        following = re.search(r'<p class="pager"><a class="button" href="(.*?)"', page)
        url = html.unescape(following[1]) if following else ""
    assert found == [name.removeprefix("many/") for name in names]


def test_console_save_fails_if_the_value_has_changed(client: SyncClient, visitor: Visitor) -> None:
    client.kv.put(b"edited", b'{"limit":1}')
    visitor.go("/key?key=edited")
    edit = visitor.hidden | {"value": '{\r\n  "limit": 2\r\n}'}
    client.kv.put(b"edited", b'{"limit":5}')
    assert "modified while you were editing" in visitor.go("/do/put_key?key=edited", edit)
    assert '<div class="removed">-  &#34;limit&#34;: 5</div>' in visitor.page
    confirmed = visitor.hidden
    client.kv.put(b"edited", b'{"limit":6}')
    assert "was not applied" in visitor.go("/do/put_key?key=edited", confirmed)
    assert visitor.status == HTTPStatus.CONFLICT
    assert "revision" in visitor.do("/do/put_key?key=edited", form=edit)
    found = client.kv.get(b"edited").kv
    assert found is not None
    assert found.value == b'{"limit":2}'


def test_invalid_form_input_is_preserved(visitor: Visitor) -> None:
    typed = {"as": "JSON", "value": '{"limit": }'}
    assert "The value is not valid JSON" in visitor.go("/do/put_key?key=typed", typed)
    assert visitor.hidden["value"] == typed["value"]
    assert "confirmation" not in visitor.hidden
    assert "Saved" in visitor.do("/do/put_key?key=typed", form=visitor.hidden | {"value": '{"limit": 1}'})


def test_console_creates_and_deletes_binary_keys(client: SyncClient, visitor: Visitor) -> None:
    key = b"new/\xff\0&"
    url = "key=new/%FF%00%26"
    visitor.do(f"/do/put_key?{url}", form={"as": "hex", "value": "00 ff\r\n0a"})
    found = client.kv.get(key).kv
    assert found is not None
    assert found.value == b"\0\xff\n"
    assert "was deleted" in visitor.do(f"/do/delete_key?{url}")
    assert client.kv.get(key).kv is None


def test_console_keeps_to_the_keys_of_one_owner(client: SyncClient, visitor: Visitor) -> None:
    client.kv.put(b"own/a", b"nobody's")
    visitor.do("/do/put_key?key=own/a&owner=ann", form={"as": "hex", "value": "00"})
    assert client.kv.get(b"own/a", owner="ann").kv.value == b"\0"
    listing = visitor.go("/keys?prefix=own/&owner=ann")
    assert "/key?owner=ann&amp;key=own/a" in listing
    assert "/do/delete_keys?owner=ann&amp;prefix=own/" in listing
    assert "/do/put_key?owner=ann&amp;key=own/a" in visitor.go("/key?key=own/a&owner=ann")
    assert "of ann" in visitor.go("/do/delete_keys?prefix=own/&owner=ann")
    visitor.go("/do/delete_keys?prefix=own/&owner=ann", visitor.hidden | {"typed": "own/"})
    assert client.kv.get(b"own/a", owner="ann").kv is None
    assert client.kv.get(b"own/a").kv.value == b"nobody's"


def test_console_range_delete_spares_keys_written_meanwhile(client: SyncClient, visitor: Visitor) -> None:
    keys = [b"old/%04d" % number for number in range(1_200)]
    for start in range(0, len(keys), 400):
        client.kv.batch_write([Put(key, b"") for key in keys[start : start + 400]])
    assert "1,200 keys" in visitor.go("/do/delete_keys?prefix=old/")
    confirmed = visitor.hidden | {"typed": "old/"}
    client.kv.put(keys[600], b"new")
    assert "1,199 keys were deleted. 1 remain" in visitor.go("/do/delete_keys?prefix=old/", confirmed)
    assert client.kv.get(keys[600]).kv is not None
    assert "1 keys were deleted." in visitor.do("/do/delete_keys?prefix=old/", "old/")


def test_a_prefix_is_deleted_however_large_its_values(client: SyncClient, visitor: Visitor) -> None:
    for number in range(40):
        client.kv.put(b"large/%02d" % number, bytes(1_000_000))
    assert visitor.do("/do/delete_keys?prefix=large/", "large/") == "40 keys were deleted."


def test_a_saved_key_keeps_its_ttl(client: SyncClient, visitor: Visitor) -> None:
    client.kv.put(b"brief", b"1", ttl_s=3_600, owner="ann")
    expire_time = client.kv.get(b"brief", owner="ann").kv.expire_time
    visitor.go("/key?key=brief&owner=ann")
    visitor.do("/do/put_key?key=brief&owner=ann", form=visitor.hidden | {"value": "2"})
    saved = client.kv.get(b"brief", owner="ann").kv
    assert (saved.value, saved.expire_time) == (b"2", expire_time)


def test_an_edit_in_the_preview_is_previewed_again(client: SyncClient, visitor: Visitor) -> None:
    url = "/do/put_key?key=drafted"
    visitor.go(url, {"as": "text", "value": "first"})
    assert '<div class="added">+second</div>' in visitor.go(url, visitor.hidden | {"value": "second"})
    assert visitor.status == HTTPStatus.OK
    assert client.kv.get(b"drafted").kv is None
    assert "Saved" in visitor.go(url, visitor.hidden)


def test_simultaneous_confirmations_apply_once(client: SyncClient, console: Front, visitor: Visitor) -> None:
    client.sessions.register_device("twice", "phone")
    url, forms = "/do/revoke_sessions?user=twice", []
    for _ in range(2):
        visitor.go(url)
        forms += [urlencode(visitor.hidden)] * 2
    cookie = {"Cookie": f"kvraft={visitor.cookies['kvraft']}"}
    with ThreadPoolExecutor(len(forms)) as pool:
        answers = list(pool.map(lambda form: console.ask("POST", url, form, cookie), forms))
    assert {answer.status for answer in answers} == {HTTPStatus.SEE_OTHER}
    assert visitor.go("/audit?user=twice").count("RevokeSessions") == 1


def test_a_lease_is_not_revoked_with_more_than_its_preview(client: SyncClient, visitor: Visitor) -> None:
    lease_id = client.lease.grant(600).lease_id
    url = f"/do/revoke_lease?id={lease_id}"
    assert "0 sessions" in visitor.go(url)
    client.sessions.open("ann", "phone", lease_id)
    assert "has changed since the preview" in visitor.go(url, visitor.hidden | {"typed": str(lease_id)})
    assert "1 sessions" in visitor.page
    client.lease.revoke(lease_id)


@pytest.mark.parametrize(
    "url", ["/user?user=", "/keys?owner=", "/key?owner=ann&key=", "/message?user=ann&sender="]
)
def test_an_invalid_field_keeps_its_form(visitor: Visitor, url: str) -> None:
    typed = "x" * 2_000
    assert f'value="{typed}"' in visitor.go(url + typed)
    assert "failed:" not in visitor.page
    assert "INVALID_ARGUMENT" not in visitor.page


def test_console_logs_out_and_erases_a_user_with_an_audit_entry(client: SyncClient, visitor: Visitor) -> None:
    lease_id = client.lease.grant(600).lease_id
    client.sessions.open("eve", "phone", lease_id)
    client.messages.send("bob", to="eve", text="hi")
    assert "1 sessions were closed" in visitor.do("/do/revoke_sessions?user=eve")
    queue = "user=eve&device=phone"
    assert "1 queued" in visitor.go(f"/do/purge_queue?{queue}")
    assert "does not match" in visitor.go(f"/do/purge_queue?{queue}", visitor.hidden | {"typed": "ann"})
    assert client.messages.queue("eve", "phone").queue.live == 1
    assert "1 messages were deleted" in visitor.do(f"/do/purge_queue?{queue}", "eve")
    client.messages.send("bob", to="eve", text="bad")
    for _ in range(20):
        client.messages.acknowledge("eve", "phone", nacks=[(2, "no")])
    assert "bad" not in visitor.go(f"/queue?{queue}")
    assert "<td>no</td>" in visitor.page
    assert "1 messages were requeued" in visitor.do(f"/do/redrive_dead_letters?{queue}")
    visitor.go("/do/erase_user?user=eve")
    visitor.go("/do/erase_user?user=eve", visitor.hidden | {"typed": "eve", "note": "request 17"})
    assert "rows were erased" in visitor.page
    assert "request 17" in visitor.go("/tasks")
    assert re.search(r"waiting for .*?</td>\s*<td><time", visitor.page), "the due time"
    assert "request 17" in visitor.go("/audit?user=eve&what=erase-user")
    assert "request 17" not in visitor.go("/audit?user=bob")


def row_of(page: str, heading: str, first_cell: str) -> str:
    """Returns the text of a table's row."""
    rows = page.partition(f"<h2>{heading}")[2].partition("<h2>")[0].split("<tr>")
    texts = (" ".join(html.unescape(re.sub("<.*?>", " ", row.partition("</tr>")[0])).split()) for row in rows)
    return next(text for text in texts if text.startswith(f"{first_cell} "))


def test_the_user_page_says_why_a_device_was_not_notified(client: SyncClient, visitor: Visitor) -> None:
    markup = "<b>x"
    for user, device in (("kim", "phone"), (markup, "phone")):
        client.sessions.register_device(user, device)

    def state() -> str:
        return row_of(visitor.go("/user?user=kim"), "Notifications", "phone")

    def notify(outcome: PushOutcome, delay_s: float = 0) -> None:
        client.messages.send(markup, to="kim", text=SECRET, keep_history=True)
        assert "no push worker has taken it" in state()
        (entry,) = client.push.lease().entries
        assert "has not reported the outcome" in state()
        client.push.acknowledge([entry.result(outcome, retry_delay_s=delay_s)])

    assert "it has no push token" in state()
    client.push.set_token("kim", "phone", "secret-1", provider=markup)
    assert "No notification is due" in state()
    notify(PushOutcome.SENT)
    assert f"The last alert was handed to {markup} at" in state()

    until = datetime(2099, 1, 1, tzinfo=UTC)
    client.settings.update_conversation("kim", peer=markup, mute_until=until, disappear_after_s=7_200)
    client.messages.send(markup, to="kim", text=SECRET, keep_history=True)
    assert client.push.lease().entries == ()
    assert "had no alert, because the new messages were muted" in state()
    assert row_of(visitor.page, "Conversations", markup).endswith(" 2 2099-01-01 00:00:00 2 h 0 min")
    assert [each for each in (markup, SECRET, "secret-1") if each in visitor.page] == []

    client.settings.update_conversation("kim", peer=markup, mute_until=None)
    notify(PushOutcome.RETRY, 600)
    assert "failed in 1 attempt and will be retried at" in state()
    client.push.set_token(markup, "phone", "secret-1", provider=markup)
    assert "another device or account took over its push token" in state()
    client.push.delete_token(markup, "phone")
    client.push.set_token("kim", "phone", "secret-2")
    notify(PushOutcome.TOKEN_INVALID)
    assert "the provider rejected its push token" in state()
    client.sessions.open("kim", "phone", client.lease.grant(600).lease_id)
    client.push.set_token("kim", "phone", "secret-3")
    assert "It is connected" in state()


def test_a_missing_message_is_explained(client: SyncClient, visitor: Visitor) -> None:
    client.sessions.register_device("max", "phone")
    client.contacts.block("max", "ida")
    client.messages.send("ida", to="max", text=SECRET, message_id="<b>1")
    client.contacts.unblock("max", "ida")
    assert "blocked the sender" in row_of(visitor.go("/user?user=max"), "Undelivered messages", "phone")
    assert 'action="/message"' in visitor.page
    page = visitor.go("/message?user=max&sender=ida&message=%3Cb%3E1&group=")
    assert ("<td>blocked</td>" in page, SECRET in page, "<b>1" in page) == (True, False, False)
    assert "No such message was accepted since" in visitor.go("/message?user=max&sender=ida&message=2")
    assert "LookupMessage" in visitor.go("/audit?user=max")
    visitor.go("/message?user=max&sender=ida")
    assert visitor.status == HTTPStatus.BAD_REQUEST


def test_a_user_is_suspended_for_a_time(client: SyncClient, visitor: Visitor) -> None:
    client.sessions.register_device("lee", "phone")
    assert "0 B <small>of 1 GiB" in visitor.go("/user?user=lee")
    assert ("/do/suspend_user" in visitor.page, "/do/unsuspend_user" in visitor.page) == (True, False)
    url, start = "/do/suspend_user?user=lee", datetime.now(UTC)
    for hours in ("0", "soon", "9" * 30):
        visitor.go(url)
        visitor.go(url, visitor.hidden | {"hours": hours, "note": "report 20"})
        assert visitor.status == HTTPStatus.BAD_REQUEST
        assert 'name="note" value="report 20"' in visitor.page
    visitor.go(url)
    visitor.go(url, visitor.hidden | {"hours": "48", "note": "report 21"})
    end = client.admin.user_status("lee").suspension_end_time
    assert end is not None
    assert start - timedelta(seconds=1) <= end - timedelta(hours=48) <= datetime.now(UTC)
    assert "report 21" in visitor.go("/audit?user=lee&what=suspend-user")
    assert "Suspended until" in visitor.go("/user?user=lee")
    assert "because the user is suspended" in row_of(visitor.page, "Notifications", "phone")
    visitor.do("/do/unsuspend_user?user=lee")
    assert "Suspended until" not in visitor.go("/user?user=lee")


def test_console_revokes_a_lease_with_its_keys(client: SyncClient, visitor: Visitor) -> None:
    lease_id = client.lease.grant(600).lease_id
    client.kv.put(b"held", b"", lease_id=lease_id)
    assert "1 keys" in visitor.do(f"/do/revoke_lease?id={lease_id}", str(lease_id))
    assert client.kv.get(b"held").kv is None


def test_console_runs_and_audits_cluster_operations(
    client: SyncClient, cluster: LocalCluster, visitor: Visitor
) -> None:
    other = next(each for each in cluster.node_ids if each != cluster.leader())
    assert f"Node {other} is the leader" in visitor.do(f"/do/transfer_leadership?id={other}")
    addresses = {"clients": "127.0.0.1:9", "peers": "127.0.0.1:10", "standby": "yes"}
    assert re.search(
        "kvraft serve --data-dir DIRECTORY .*--join ", visitor.do("/do/add_member", form=addresses)
    )
    assert "has not connected yet" in visitor.go("/tasks")
    assert "was removed" in visitor.do("/do/remove_member?id=4", "node 4")
    assert "feature level" in visitor.do("/do/finalize_upgrade", "finalize")
    visitor.go("/do/promote_member?id=1")
    subjects = [entry.subject for entry in client.admin.all_audit_entries()]
    assert any(subject.startswith("TransferLeadership") for subject in subjects)


def test_console_downloads_a_complete_backup(client: SyncClient, console: Front) -> None:
    answer = console.ask("POST", "/backup")
    assert answer.headers["Content-Disposition"].endswith(".kvraft")
    assert verify(BytesIO(answer.body), None).key_count > 0


def test_console_rejects_cross_site_requests(client: SyncClient, console: Front, visitor: Visitor) -> None:
    url = "/do/delete_key?key=config/a"
    visitor.go(url)
    confirmed = visitor.hidden
    for headers in (
        {"Sec_Fetch_Site": "cross-site"},
        {"Sec_Fetch_Site": "same-site"},
        {"Origin": "https://elsewhere.example"},
        {"Host": "elsewhere.example"},
    ):
        visitor.go(url, confirmed, **headers)
        assert visitor.status == HTTPStatus.FORBIDDEN, headers
    # Nor does what another visitor has seen, or a link.
    assert "was not applied" in Visitor(console).go(url, confirmed)
    visitor.go(f"{url}&{urlencode(confirmed)}")
    assert client.kv.get(b"config/a").kv is not None
    # Who follows a link from elsewhere asks again by themselves, and with their cookie.
    assert 'http-equiv="refresh"' in visitor.go("/", Sec_Fetch_Site="cross-site")
    policy = visitor.headers["Content-Security-Policy"]
    assert "unsafe" not in policy
    assert "frame-ancestors 'none'" in policy


def test_console_uses_only_the_visitors_permissions() -> None:
    with LocalCluster(1, secure=True) as cluster, SyncClient(cluster.endpoints, tls=cluster.tls) as client:
        assert cluster.tls is not None
        client.auth.update_principal("client", ["admin"])  # the console will have its certificate
        client.auth.update_role("support", [Grant(Access.READ, Users("a")), Grant(Access.READ, KeyRange())])
        client.auth.update_principal("root", ["admin"])
        client.auth.update_principal("sam", ["support"])
        tokens = {name: client.auth.create_token(name) for name in ("root", "sam")}
        client.sessions.register_device("ann", "phone")
        client.groups.create("team", "ann", disappear_after_s=3_600)
        client.messages.send("ann", group="team", text=SECRET, keep_history=True)
        client.kv.put(b"key", b"value")
        client.auth.update_issuer("login", JWKS.read_text(), audience="chat", required_claims=["aal=aal2"])
        client.auth.enable()
        assert client.auth.who_am_i().principal == "client"
        files = {"ca": cluster.tls.ca_file, "cert": cluster.tls.cert_file, "key": cluster.tls.key_file}
        flags = [f"--{name}-file={path}" for name, path in files.items()]
        with front(cluster.endpoints, *flags, command="console") as console:
            sam, root = Visitor(console), Visitor(console)
            assert 'name="token"' in sam.go("/key?key=key")
            assert '<p class="alarm" role="alert">' in sam.go("/login", {"token": "kvr1_wrong"})
            assert "value" in sam.go("/login?next=/key?key%3Dkey", {"token": tokens["sam"].token})
            assert "sam" in root.go("/login?next=//elsewhere.example", {"token": tokens["sam"].token})
            root.go("/login", {"token": tokens["root"].token})

            offered = {
                "/": "Add a node",
                "/key?key=key": "/do/delete_key",
                "/user?user=ann": "/do/erase_user",
            }
            for url, button in offered.items():
                assert (button in root.go(url), button in sam.go(url)) == (True, False), url
            assert ("/do/suspend_user" in root.page, "/do/suspend_user" in sam.page) == (True, False)
            assert row_of(root.page, "Conversations", "team").endswith(" 1 h 0 min")
            assert row_of(sam.page, "Conversations", "team").endswith(" unknown")  # not permitted to read it
            assert "lack the permission" in sam.go("/do/delete_key?key=key")
            assert "confirmation" not in sam.hidden
            assert sam.status == HTTPStatus.FORBIDDEN
            assert tokens["sam"].token_id in root.go("/auth")
            assert "requires aal=aal2" in root.page
            assert tokens["sam"].token_id not in sam.go("/auth")
            for url in ("/audit", "/leases", "/backups"):
                sam.go(url)
                assert sam.status == HTTPStatus.FORBIDDEN, url

            client.auth.delete_token(tokens["sam"].token_id)
            assert 'name="token"' in sam.go("/keys")
            old = dict(root.cookies)
            assert 'name="token"' in root.go("/logout", {})
            root.cookies = old
            assert 'name="token"' in root.go("/")


def test_an_idle_login_expires_and_its_draft_survives(monkeypatch: pytest.MonkeyPatch) -> None:
    httpx = pytest.importorskip("httpx", reason="httpx is not installed: make tools")
    now_s = [0.0]
    monkeypatch.setattr(sessions, "monotonic", lambda: now_s[0])

    async def story(endpoints: str, token: str) -> None:
        transport = httpx.ASGITransport(application(ConsoleSettings(endpoints=endpoints)))
        async with httpx.AsyncClient(
            transport=transport, base_url="http://localhost", follow_redirects=True
        ) as web:
            await web.post("/login?next=/keys", data={"token": token})
            url, draft = "/do/put_key?key=idle", {"as": "text", "value": "my draft"}
            form = hidden_fields((await web.post(url, data=draft)).text)
            now_s[0] += sessions.IDLE_S
            assert (await web.get("/keys", headers={"X-Live": "1"})).url.path == "/keys"
            now_s[0] += 1
            login = await web.post(url, data=form)
            assert login.url.path == "/login"
            assert "Your login has ended. The action was not applied." in login.text
            preview = await web.post(login.url, data={"token": token})
            assert "The key will be created" in preview.text
            assert hidden_fields(preview.text)["value"] == "my draft"
            assert "already used" in (await web.post(url, data=form)).text
            await web.post("/logout")

    with LocalCluster(1) as cluster, SyncClient(cluster.endpoints) as client:
        client.auth.update_principal("root", ["admin"])
        token = client.auth.create_token("root").token
        client.auth.enable()
        asyncio.run(story(cluster.endpoints, token))


def test_console_cookie_is_http_only_and_same_site(console: Front) -> None:
    plain = console.ask("GET", "/").headers["Set-Cookie"]
    assert re.fullmatch(r"kvraft=\S+; HttpOnly; Path=/; SameSite=strict", plain)
    encrypted = console.ask("GET", "/", headers={"X-Forwarded-Proto": "https"}).headers["Set-Cookie"]
    assert re.fullmatch(r"__Host-kvraft=\S+; HttpOnly; Path=/; SameSite=strict; Secure", encrypted)


def test_the_user_page_shows_the_daily_write_quota(client: SyncClient, visitor: Visitor) -> None:
    client.sessions.register_device("writer", "phone")
    assert "<dt>Daily write quota</dt><dd>0 B <small>of 256 MiB</small></dd>" in visitor.go(
        "/user?user=writer"
    )
