"""Event streams, tickets and sockets with mTLS, RBAC and end users' JWTs."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPResponse
from typing import Any

import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import ClientConnection, connect

from kvraft.client import SyncClient
from kvraft.process import descriptors
from kvraft.transport.limits import STREAMS_MAX
from tests.cluster.support.fronts import EVENTS, Front, SecuredGateway, front
from tests.cluster.support.harness import PATIENCE_S, Cluster, tls_flags, until

FRIEND = "https://chat.example.org"


def bearer(token: str) -> dict[str, str]:
    """Unlike that of `fronts`, it sends an empty token too."""
    return {"Authorization": f"Bearer {token}"}


def inbox(user: str) -> str:
    return f"/v1/users/{user}/devices/phone/messages"


class FollowerGateway(SecuredGateway):
    """The gateway knows only one follower."""

    @property
    def socket_url(self) -> str:
        return f"ws://127.0.0.1:{self.gateway.port}/v1/socket"

    def send(self, user: str) -> None:
        self.service.messages.send("sender", to=user, payload=b"hello")

    def ticket(self, token: str) -> tuple[str, dict[str, str]]:
        """Returns a ticket and the header with its cookie."""
        answer = self.gateway.ask("POST", "/v1/tickets", headers=bearer(token))
        assert answer.status == 200, answer.body
        assert "HttpOnly; SameSite=Strict" in answer.headers["Set-Cookie"]
        return answer.json["ticket"], {"Cookie": answer.headers["Set-Cookie"].partition(";")[0]}

    @contextmanager
    def stream(self, path: str, headers: dict[str, str]) -> Iterator[HTTPResponse]:
        with closing(self.gateway.connection()) as connection:
            connection.request("GET", path, headers=EVENTS | headers)
            yield connection.getresponse()

    @contextmanager
    def socket(self, user: str, token: str) -> Iterator[ClientConnection]:
        ask, headers = self.gateway.ask, bearer(token)
        lease = ask("POST", "/v1/leases", {"ttlMs": 600_000}, headers).json["lease"]["leaseId"]
        opened = ask("POST", f"/v1/users/{user}/devices/phone/session", {"leaseId": lease}, headers).json
        attach = {"attachmentId": 1, "userId": user, "deviceId": "phone", "epoch": opened["session"]["epoch"]}
        with connect(self.socket_url, proxy=None) as socket:
            socket.send(json.dumps({"authorization": f"Bearer {token}", "commands": [{"attach": attach}]}))
            receive(socket, "attached")
            yield socket


def next_event(stream: HTTPResponse) -> Any:
    assert stream.status == 200, stream.read()
    return next(json.loads(line[5:]) for line in stream if line.startswith(b"data:"))


def receive(socket: ClientConnection, kind: str) -> Any:
    """Returns the next event or message of a kind. No delivery or problem may precede it."""
    while True:
        message = json.loads(socket.recv(PATIENCE_S))
        assert "127.0.0.1" not in str(message)
        for each in message.get("events", [message]):
            if kind in each:
                return each[kind]
            assert not each.keys() & {"delivery", "problem"}, each


def close_code(socket: ClientConnection) -> int:
    receive(socket, "problem")
    with pytest.raises(ConnectionClosed) as closed:
        socket.recv(PATIENCE_S)
    return closed.value.rcvd.code


def authorize(socket: ClientConnection, token: str) -> None:
    socket.send(json.dumps({"authorization": f"Bearer {token}"}))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FollowerGateway]:
    with asyncio.Runner() as runner, ExitStack() as stack:
        # An election on a starved machine would close the sockets.
        cluster = Cluster(
            tmp_path_factory.mktemp("site"), nodes=2, auth=True, flags=["--election-timeout-ms=3000"]
        )
        runner.run(cluster.__aenter__())
        stack.callback(lambda: runner.run(cluster.__aexit__(None, None, None)))
        follower = cluster.members[runner.run(cluster.followers())[0]].client_address
        flags = [*tls_flags(cluster.tls), f"--allow-origin={FRIEND}", f"--timeout={PATIENCE_S}"]
        service = SyncClient(
            cluster.endpoints, tls=cluster.tls, token=cluster.service_token, timeout_s=PATIENCE_S
        )
        yield FollowerGateway(
            cluster, stack.enter_context(front(follower, *flags)), stack.enter_context(service)
        )


def test_bad_credentials_get_401(site: FollowerGateway) -> None:
    expired = site.login("ann", issued_s=time.time() - 7_200)
    for token in ("", "nonsense", "a.b.c", "é", "x" * 15_500, expired):
        with site.stream(inbox("ann"), bearer(token)) as stream:
            assert stream.status == 401
            assert b"127.0.0.1" not in stream.read()
        assert site.gateway.ask("POST", "/v1/tickets", headers=bearer(token)).status == 401
        with connect(site.socket_url, proxy=None) as socket:
            authorize(socket, token)
            assert close_code(socket) == 4401


def test_auth_failures_do_not_affect_other_users(site: FollowerGateway) -> None:
    expired = bearer(site.login("eve", issued_s=time.time() - 7_200))
    for number in range(50):
        assert site.gateway.ask("GET", "/v1/me", headers=expired).status in (401, 429)
        valid = bearer(site.cluster.user_token(f"user{number}"))
        assert site.gateway.ask("GET", "/v1/me", headers=valid).status == 200


def test_ticket_selects_its_cookie_and_survives_a_refresh(site: FollowerGateway) -> None:
    tickets = {user: site.ticket(site.login(user)) for user in ("bob", "cyd")}
    jar = {"Cookie": "; ".join(cookie["Cookie"] for _, cookie in tickets.values())}
    for user, (ticket, cookie) in tickets.items():
        site.send(user)
        with site.stream(f"{inbox(user)}?ticket={ticket}", jar) as stream:
            assert next_event(stream)["message"]["userId"] == user
        same_ticket, new_cookie = site.ticket(site.login(user))
        assert same_ticket == ticket
        assert new_cookie != cookie


def test_ticket_authenticates_only_event_streams_of_trusted_origins(site: FollowerGateway) -> None:
    ticket, cookie = site.ticket(site.login("dan"))
    url = f"{inbox('dan')}?ticket={ticket}"
    for path, headers, status in (
        (url, {}, 401),
        (inbox("dan"), cookie, 401),
        (url, cookie | {"Accept": "application/json"}, 401),
        (f"/v1/users/dan/devices?ticket={ticket}", cookie, 406),
        (f"{inbox('bob')}?ticket={ticket}", cookie, 403),
        (url, cookie | {"Origin": "https://other.example.org"}, 403),
        (url, cookie | {"Sec-Fetch-Site": "same-site"}, 403),
        (url, cookie | {"Origin": FRIEND, "Sec-Fetch-Site": "same-site"}, 200),
    ):
        with site.stream(path, headers) as stream:
            assert stream.status == status, (path, headers)
    for path in (f"{inbox('dan')}:acknowledge", "/v1/tickets"):
        assert site.gateway.ask("POST", f"{path}?ticket={ticket}", {}, cookie | EVENTS).status == 401
    assert site.gateway.ask("POST", "/v1/tickets?path=/%3BDomain=example.org").status == 400
    deleted = site.gateway.ask("DELETE", f"/v1/tickets?ticket={ticket}")
    assert deleted.headers["Set-Cookie"].startswith(f"kvraft-{ticket}-0=; Max-Age=0")


def test_nothing_is_delivered_after_revocation(site: FollowerGateway) -> None:
    token = site.login("fay")
    with site.stream(inbox("fay"), bearer(token)) as stream, site.socket("fay", token) as socket:
        assert (
            site.gateway.ask(
                "POST", "/v1/users/fay:revokeSessions", {}, bearer(site.cluster.service_token)
            ).status
            == 200
        )
        assert site.gateway.ask("GET", "/v1/me", headers=bearer(site.login("fay"))).status == 200
        site.send("fay")
        assert next_event(stream)["reason"] == "SESSION_REVOKED"
        assert close_code(socket) == 4401


def test_refresh_keeps_only_its_own_socket_open(site: FollowerGateway) -> None:
    long, short = site.login("gus"), site.login("gus", lifetime_s=8)
    with site.socket("gus", short) as socket, connect(site.socket_url, proxy=None) as other:
        authorize(other, short)
        site.send("gus")
        unacknowledged = receive(socket, "delivery")
        authorize(socket, long)
        assert receive(socket, "authorized")["expireTime"]
        assert close_code(other) == 4401
        site.send("gus")
        assert int(receive(socket, "delivery")["seq"]) == int(unacknowledged["seq"]) + 1


@pytest.mark.parametrize(("user", "device"), [("ivy", "phone"), ("hal", "laptop"), ("hal", "")])
def test_refresh_cannot_change_the_subject(site: FollowerGateway, user: str, device: str) -> None:
    with site.socket("hal", site.login("hal")) as socket:
        authorize(socket, site.cluster.user_token(user, device_id=device))
        assert close_code(socket) == 4403


def test_service_with_a_limited_role_receives(site: FollowerGateway) -> None:
    site.login("jan")
    with site.socket("jan", site.cluster.service_token) as socket:
        site.send("jan")
        assert receive(socket, "delivery")["message"]["userId"] == "jan"


def test_websocket_origin_is_checked_behind_a_proxy(site: FollowerGateway) -> None:
    origin = "https://proxy.example.org"
    with pytest.raises(InvalidStatus) as refused:
        connect(site.socket_url, origin=origin, proxy=None)
    assert refused.value.response.status_code == 403
    assert b"proxy_set_header Host" in refused.value.response.body
    own = f"https://127.0.0.1:{site.gateway.port}"
    for accepted, headers in ((own, {}), (FRIEND, {}), (origin, {"Sec-Fetch-Site": "same-origin"})):
        with connect(site.socket_url, origin=accepted, additional_headers=headers, proxy=None) as socket:
            assert socket.response.status_code == 101


def test_enabling_auth_applies_to_open_streams_at_once(site: FollowerGateway) -> None:
    site.login("kim")
    site.login("lee")
    message = {"senderId": "ann", "userId": "lee", "contentType": "CONTENT_TYPE_TEXT", "payload": "aGk="}

    def send_anonymously(message_id: str) -> int:
        return site.gateway.ask(
            "POST", "/v1/messages", {"message": message | {"messageId": message_id}}
        ).status

    with SyncClient(site.cluster.endpoints, tls=site.cluster.auth.admin_tls, timeout_s=PATIENCE_S) as admin:
        admin.auth.disable()
        until(lambda: send_anonymously("before") == 200, "auth is disabled")
        with site.stream(inbox("kim"), {}) as stream:
            admin.auth.enable()
            assert send_anonymously("after") == 401
            assert admin.messages.pull("lee", "phone").deliveries[-1].message.message_id == "before"
            site.send("kim")
            assert next_event(stream)["status"] == 401


@pytest.mark.release(
    covered_by="unit/proxy/test_backend.py::test_calls_of_distinct_tokens_fill_connections_and_free_them"
)
def test_gateway_serves_more_users_than_one_connection_has_streams(site: FollowerGateway) -> None:
    descriptors.raise_limit()
    with ExitStack() as stack:
        users = [f"idle{number}" for number in range(STREAMS_MAX + 76)]
        streams = [stack.enter_context(site.stream(inbox(user), bearer(site.login(user)))) for user in users]
        for user, stream in zip(users[::-100], streams[::-100], strict=True):
            site.send(user)
            assert next_event(stream)["message"]["userId"] == user


def test_gateway_calls_move_to_the_leader(site: FollowerGateway) -> None:
    token, cluster = site.login("lea"), site.cluster

    def responder(gateway: Front) -> tuple[str, str]:
        header = gateway.ask("GET", "/v1/users/lea/devices", headers=bearer(token)).json["header"]
        return header["memberId"], header["leaderId"]

    follower, leader = responder(site.gateway)
    endpoints = ",".join(cluster.members[int(each)].client_address for each in (follower, leader))
    with front(endpoints, *tls_flags(cluster.tls), f"--timeout={PATIENCE_S}") as gateway:
        assert responder(gateway) == (follower, leader) != (leader, leader)
        until(lambda: responder(gateway) == (leader, leader), "the leader responds")
