"""What end users see through a gateway while a cell is down or held: lists, presence and logouts."""

from __future__ import annotations

import asyncio
import hashlib
import signal
import time
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, TypeVar

import pytest

from kvraft.client import SyncClient
from tests.cluster.gateway.test_gateway_end_users import inbox, next_event
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import Answer, Front, bearer, front, secured_front
from tests.cluster.support.harness import PATIENCE_S, tls_flags, until
from tests.unit.cli.served import run_at

T = TypeVar("T")


class FailingCells:
    """Three cells of one node each. The gateway and the service know only cell 1."""

    def __init__(self, runner: asyncio.Runner, cells: Cells, gateway: Front, service: SyncClient) -> None:
        self._runner, self.cells, self.gateway, self.service = runner, cells, gateway, service

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        return self._runner.run(call)

    def user(self, cell_id: int, prefix: str) -> str:
        user_id = self.run(self.cells.user_in(cell_id, prefix))
        self.service.sessions.register_device(user_id, "phone")
        return user_id

    def token(self, user_id: str) -> str:
        return self.cells[0].user_token(user_id, device_id="phone")

    def ask(self, token: str, path: str) -> Answer:
        return self.gateway.ask("GET", path, headers=bearer(token))

    def get(self, token: str, path: str) -> Any:
        answer = self.ask(token, path)
        assert answer.status == 200, answer.body
        return answer.json

    def kvctl(self, *words: str) -> Any:
        return run_at(self.cells[1].endpoints, *words, *tls_flags(self.cells[0].auth.admin_tls))

    @contextmanager
    def fault(self, kind: str, cell_id: int) -> Iterator[None]:
        """Afterwards every cell reaches every other again."""
        cell, probe = self.cells[cell_id], self.user(cell_id, "probe")
        if kind == "held":
            self.run(self.cells.call("HoldCells", hold_id=7, duration={"seconds": 60}))
        elif kind == "hanging":
            cell.signal(1, signal.SIGSTOP)
        else:
            self.run(cell.kill(1))
        try:
            yield
        finally:
            if kind == "held":
                self.run(self.cells.call("HoldCells", hold_id=7))
            elif kind == "hanging":
                cell.signal(1, signal.SIGCONT)
            else:
                cell.start(1)
        self.run(self.cells.settled())
        path = f"/v1/presence?viewerId={probe}&userIds={probe}"
        until(lambda: not self.get(self.gateway.token, path)["presences"][0]["unavailable"], "it returns")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FailingCells]:
    with asyncio.Runner() as runner, ExitStack() as stack:
        cells = runner.run(Cells(tmp_path_factory.mktemp("cells"), cells=3, auth=True).__aenter__())
        stack.callback(lambda: runner.run(cells.__aexit__(None, None, None)))
        for first, cell_id in ((0, 2), (64, 1), (512, 2), (640, 1)):
            runner.run(cells.move_shards(first, cell_id, 64, wait=False))
        runner.run(cells.moved())
        home = cells[0]
        service = SyncClient(cells[1].endpoints, tls=home.tls, token=home.service_token, timeout_s=PATIENCE_S)
        yield FailingCells(
            runner, cells, stack.enter_context(secured_front(cells[1])), stack.enter_context(service)
        )


def marks(entries: list[Any], key: str) -> dict[str, bool]:
    return {each.get(key) or each["peerId"]: each["unavailable"] for each in entries}


def presences(response: Any) -> dict[str, tuple[bool, bool]]:
    return {each["userId"]: (each["online"], each["unavailable"]) for each in response["presences"]}


@pytest.mark.parametrize("fault", ["hanging", pytest.param("dead", marks=pytest.mark.nightly)])
def test_lists_return_what_is_reachable_and_mark_the_rest(
    site: FailingCells, fault: str, tmp_path: Path
) -> None:
    ann, bob, cut = (site.user(cell_id, f"{fault}-lists") for cell_id in (1, 0, 2))
    near, far = (site.run(site.cells.user_in(cell_id, f"{fault}-group")) for cell_id in (0, 2))
    service, token, backend = site.service, site.token(ann), site.gateway.token
    photo = service.media.upload(bob, b"photo")
    for group_id in (far, near):
        group = {"groupId": group_id, "historyRetention": {"maxMessages": 10}}
        site.gateway.ask("POST", "/v1/groups", {"group": group, "ownerId": bob, "memberIds": [ann, cut]})
        sent = service.messages.send(bob, group=group_id, media=photo, keep_history=True)
    service.messages.send(bob, to=ann, payload=b"hello", keep_history=True)
    site.run(site.cells.settled())
    for reader in (bob, cut):
        service.history.mark_read(reader, group=near, through_revision=sent.header.revision)
    lease = site.gateway.ask("POST", "/v1/leases", {"ttlMs": 600_000}).json["lease"]["leaseId"]
    for each in (ann, bob, cut):
        site.gateway.ask("POST", f"/v1/users/{each}/devices/phone/session", {"leaseId": lease})
    site.run(site.cells.settled())
    conversation, users = f"/v1/users/{ann}/conversation?groupId={near}", f"userIds={bob}&userIds={cut}"
    assert cut in [each["userId"] for each in site.get(token, conversation)["readMarkers"]]
    memberships = site.get(token, f"/v1/users/{ann}/groups")["groups"]

    with ExitStack() as streams:
        earlier = streams.enter_context(site.gateway.stream(f"/v1/presence:watch?{users}", token))
        assert presences(next_event(earlier)) == {bob: (True, False), cut: (True, False)}
        with site.fault(fault, 2):
            listed = site.get(token, f"/v1/users/{ann}/conversations")["conversations"]
            assert marks(listed, "groupId") == {bob: False, near: False, far: True}
            assert [("lastEntry" in each, each["unreadCount"]) for each in listed] == [
                (each.get("groupId") != far, "1") for each in listed
            ]
            groups = site.get(token, f"/v1/users/{ann}/groups")["groups"]
            assert groups == [each | {"unavailable": each["groupId"] == far} for each in memberships]
            found = site.get(token, conversation)
            assert cut not in [each["userId"] for each in found["readMarkers"]]
            assert found["readMarkersIncomplete"]
            expected = {bob: (True, False), cut: (False, True)}
            assert presences(site.get(token, f"/v1/presence?{users}")) == expected
            later = streams.enter_context(site.gateway.stream(f"/v1/presence:watch?{users}", token))
            assert presences(next_event(later)) == expected
            if fault == "dead":  # a hang is noticed only by the connection's keepalive
                assert presences(next_event(earlier)) == {cut: (True, True)}
            assert service.media.read(photo, viewer_id=ann) == b"photo"

            for path, field in ((f"/v1/sessions?leaseId={lease}&", "sessions"), ("/v1/queues?", "queues")):
                for page_size in (1, 1_000):
                    query = f"{path}allowPartial=true&pageSize={page_size}&pageToken="
                    pages = [site.get(backend, query)]
                    while pages[-1]["nextPageToken"]:
                        pages.append(site.get(backend, query + pages[-1]["nextPageToken"]))
                    user_ids = [each["userId"] for page in pages for each in page[field]]
                    assert sorted(each for each in user_ids if each in (ann, bob, cut)) == sorted((ann, bob))
                    assert {each for page in pages for each in page["unavailableCellIds"]} == {2}
            queues = site.kvctl("msg", "queues")
            assert (queues.exit_code, ann in queues.stdout) == (3, True)
            assert "unavailable cells: 2" in queues.stderr
            assert "unavailable" in site.kvctl("presence", cut, "--viewer", ann).stdout
            if fault == "dead":
                audit = site.kvctl("audit", "list", "--timeout=1")
                assert (audit.exit_code, "cell 1 joined" in audit.stdout) == (3, True)
                for export in (("msg", "export"), ("user", "export", ann)):
                    failed = site.kvctl(*export, "-f", str(tmp_path / "export"), "--timeout=6")
                    assert (failed.exit_code, "cell 2 has been unavailable" in failed.stderr) == (3, True)
                    assert not (tmp_path / "export").exists()
        assert presences(next_event(later)) == {cut: (True, False)}
    assert not any(
        marks(site.get(token, f"/v1/users/{ann}/conversations")["conversations"], "groupId").values()
    )


@pytest.mark.parametrize("fault", ["held", "hanging", pytest.param("dead", marks=pytest.mark.nightly)])
def test_a_logout_in_one_cell_ends_calls_and_streams_in_another(site: FailingCells, fault: str) -> None:
    """The users are in cell 2. Their sends and presence watches involve only cell 1."""
    friend = site.user(1, f"{fault}-friend")
    revocations = {site.user(2, f"{fault}-{device_id}"): device_id for device_id in ("", "phone")}
    tokens = {user_id: site.token(user_id) for user_id in revocations}

    def send(user_id: str) -> int:
        message = {"messageId": user_id, "userId": friend, "contentType": "CONTENT_TYPE_TEXT"}
        return site.gateway.ask("POST", "/v1/messages", {"message": message}, bearer(tokens[user_id])).status

    with ExitStack() as streams:
        watches = {}
        for user_id, token in tokens.items():
            watches[user_id] = streams.enter_context(
                site.gateway.stream(f"/v1/presence:watch?userIds={friend}", token)
            )
            next_event(watches[user_id])
            assert send(user_id) == 200
        with site.fault(fault, 0):
            for user_id, device_id in revocations.items():
                headers = bearer(site.cells[0].user_token(user_id))
                revoked = site.gateway.ask(
                    "POST", f"/v1/users/{user_id}:revokeSessions", {"deviceId": device_id}, headers
                )
                assert revoked.status == 200, revoked.body
                until(lambda: send(user_id) == 401, "cell 1 refuses the token")  # noqa: B023
                assert b"SESSION_REVOKED" in watches[user_id].read()
            if fault == "held":
                assert site.run(site.cells.statuses())[2].outbox_entries == 0
            sessions = site.get(site.token(friend), f"/v1/sessions?userId={friend}")
            assert (sessions["sessions"], sessions["unavailableCellIds"]) == ([], [])


def test_the_token_of_a_removed_device_is_refused_in_every_cell(site: FailingCells) -> None:
    user_id, friend = site.user(2, "removing"), site.user(1, "removing-friend")
    old, as_user = bearer(site.token(user_id)), bearer(site.cells[0].user_token(user_id))
    devices, conversations = f"/v1/users/{user_id}/devices", f"/v1/users/{user_id}/conversations"
    send = {"message": {"messageId": "m", "userId": friend, "contentType": "CONTENT_TYPE_TEXT"}}
    assert site.gateway.ask("POST", "/v1/messages", send, old).status == 200
    assert site.gateway.ask("PUT", f"{devices}/laptop", {}, as_user).status == 200
    assert site.gateway.ask("DELETE", f"{devices}/phone", headers=as_user).status == 200
    until(lambda: site.gateway.ask("POST", "/v1/messages", send, old).status == 401, "cell 1 refuses it")
    assert site.gateway.ask("GET", conversations, headers=old).json["reason"] == "SESSION_REVOKED"
    assert site.gateway.ask("PUT", f"{devices}/phone", {}, old).status == 401
    assert site.gateway.ask("GET", conversations, headers=as_user).json["reason"] == "CREDENTIALS_INVALID"
    refreshed = bearer(site.cells[0].user_token(user_id))
    assert site.gateway.ask("GET", conversations, headers=refreshed).status == 200
    renewed = bearer(site.cells[0].user_token(user_id, device_id="phone"))
    assert site.gateway.ask("PUT", f"{devices}/phone", {}, renewed).status == 200


def use_everything(site: FailingCells, gateway: Front, ann: str, bob: str) -> None:
    """Makes the requests that name no single user, and a service's first write."""
    as_ann = bearer(site.token(ann))

    def ask(verb: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Answer:
        answer = gateway.ask(verb, path, body, headers)
        assert answer.status in (200, 201), (path, answer.body)
        return answer

    ask("POST", "/v1/pushEntries:lease", {})
    ask("GET", "/readyz")
    assert ask("POST", "/v1/tickets", headers=as_ann).json["ticket"]
    assert ask("GET", "/v1/me", headers=as_ann).json["principal"] == f"user:{ann}"
    upload = f"/v1/users/{ann}/media?sha256={hashlib.sha256(b'photo').hexdigest()}"
    media_id = ask("POST", upload, b"photo", as_ann).json["media"]["mediaId"]
    assert ask("GET", f"/v1/users/{ann}/media/{media_id}/content", headers=as_ann).body == b"photo"
    message = {"messageId": media_id, "senderId": ann, "contentType": "CONTENT_TYPE_TEXT"}
    requests = [{"message": message | {"userId": each}} for each in (ann, bob)]
    results = ask("POST", "/v1/messages:batchSend", {"requests": requests}).json["results"]
    assert ["error" in each for each in results] == [False, False]
    queues = ask("GET", "/v1/queues?allowPartial=true&pageSize=1000").json["queues"]
    assert {ann, bob} <= {each["userId"] for each in queues}
    ask("POST", f"/v1/users/{bob}:revokeSessions", {})
    ask("PUT", f"/v1/users/{bob}/blocked/mallory", {})


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["dead", "hanging"])
def test_users_of_other_cells_do_not_notice_an_outage_of_cell_0(site: FailingCells, fault: str) -> None:
    ann, bob, leaver = (site.user(cell_id, f"{fault}-home-{n}") for n, cell_id in enumerate((1, 2, 2)))
    home, token = site.cells[0], site.token(leaver)
    site.service.media.upload(ann, b"photo")  # the cluster's first upload records the store in cell 0
    listed = f"{home.endpoints},{site.cells[1].endpoints}"
    with secured_front(home, "--timeout=10") as gateway, ExitStack() as streams:
        through = FailingCells(site._runner, site.cells, gateway, site.service)
        # The gateway's first request: it has no map yet, so this stream starts in cell 0.
        watch = streams.enter_context(gateway.stream(f"/v1/presence:watch?userIds={bob}", token))
        next_event(watch)
        status = "/v1/status"
        cluster_id = gateway.ask("GET", status).json["header"]["clusterId"]
        revision = site.service.kv.put(b"chat/home", b"").header.revision
        # Each cell has its own cluster ID.
        until(
            lambda: through.get(site.token(ann), "/v1/me")["header"]["clusterId"] != cluster_id,
            "the gateway has the map",
        )
        with site.fault(fault, 0):
            use_everything(site, gateway, ann, bob)
            assert presences(next_event(watch)) == {bob: (False, False)}, "it continues in another cell"
            assert gateway.ask("POST", f"/v1/users/{leaver}:revokeSessions", {}).status == 200
            assert b"SESSION_REVOKED" in watch.read()

            late = streams.enter_context(front(listed, "--timeout=10", *tls_flags(home.tls)))
            late.token = gateway.token
            until(lambda: late.ask("GET", "/readyz").status == 200, "the new gateway is ready")
            through = FailingCells(site._runner, site.cells, late, site.service)
            through.get(site.token(ann), "/v1/me")
            use_everything(site, late, ann, bob)

            own = streams.enter_context(
                SyncClient(site.cells[1].endpoints, tls=home.tls, token=site.token(ann))
            )
            own.messages.send(ann, to=bob, payload=b"hello")
            backend = streams.enter_context(
                SyncClient(
                    site.cells[1].endpoints,
                    tls=home.tls,
                    token=home.service_token,
                    timeout_s=PATIENCE_S,
                    direct_routing=False,
                )
            )
            backend.sessions.register_device(ann, "laptop")
        assert backend.kv.put(b"chat/home", b"").header.revision > revision, "it registers again"
        assert late.ask("GET", status).json["header"]["clusterId"] == cluster_id


def test_an_idle_reader_outside_cell_0_keeps_its_session_quietly(site: FailingCells) -> None:
    """The revision of cell 0, which reports session events, is ahead of the user's cell."""
    ann = site.user(1, "reader")
    site.service.messages.send("sender", to=ann, payload=b"hello")
    for number in range(50):
        site.service.kv.put(b"chat/%d" % number, b"")
    path = f"/v1/users/{ann}/devices/phone/session"

    def operations() -> int:
        return home.cluster.status(with_load=True).load.operations

    def session() -> Any:
        return site.gateway.ask("GET", path).json.get("session", {})

    with (
        SyncClient(site.cells.endpoints, tls=site.cells[0].auth.admin_tls) as home,
        site.gateway.stream(f"{inbox(ann)}?online=true", site.token(ann)) as messages,
    ):
        next_event(messages)
        until(lambda: session() != {}, "the reader is online")
        site.run(site.cells.settled())
        first, before = session(), operations()
        time.sleep(1)  # the period that is observed
        assert operations() - before <= 4, "more than the watch, a renewal and these status requests"
        assert session() == first
        assert site.gateway.ask("DELETE", f"{path}?epoch={first['epoch']}").status == 200
        until(
            lambda: session().get("epoch", first["epoch"]) != first["epoch"], "the reader has a new session"
        )
