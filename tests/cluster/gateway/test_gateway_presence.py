"""Presence subscriptions and the sessions of SSE readers, with mTLS, RBAC and end users' JWTs."""

from __future__ import annotations

import json
import signal
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import grpc
import pytest
from websockets.sync.client import connect

from kvraft.client import SessionEventKind, SyncClient
from kvraft.testing import LocalCluster
from kvraft.v1 import session_pb2, session_pb2_grpc
from tests.cluster.gateway.test_gateway_end_users import authorize, inbox, next_event, receive
from tests.cluster.support.fronts import SecuredGateway, bearer, secured_front
from tests.cluster.support.harness import PATIENCE_S, until

SESSION_GRACE_S_MAX = 17
"""How long the manual lets a session outlast its reader's token."""
_OPENINGS = (SessionEventKind.OPENED, SessionEventKind.REPLACED)


class PresenceGateway(SecuredGateway):
    def session(self, user: str) -> Any:
        return self.gateway.ask("GET", f"/v1/users/{user}/devices/phone/session").json.get("session", {})

    def end_of(self, session: Any) -> SessionEventKind:
        """Waits for the end of a session, and returns whether it was closed or has expired."""
        until(lambda: not self.session(session["userId"]), "the end of the session")
        epoch = int(session["epoch"])
        with self.service.sessions.watch(user_ids=[session["userId"]], from_revision=epoch) as events:
            ended = next(each for each in events if each.kind not in _OPENINGS)
        assert ended.session.epoch == epoch
        return ended.kind

    def open_session(self, user: str) -> str:
        """Returns the lease of a new session."""
        lease = self.gateway.ask("POST", "/v1/leases", {"ttlMs": 600_000}).json["lease"]["leaseId"]
        opened = self.gateway.ask("POST", f"/v1/users/{user}/devices/phone/session", {"leaseId": lease})
        assert opened.status == 200, opened.body
        return lease

    def acknowledge(self, user: str, token: str, key: str = "") -> Any:
        headers = bearer(token) | ({"Idempotency-Key": key} if key else {})
        return self.gateway.ask("POST", f"{inbox(user)}:acknowledge", {"throughSeq": 1}, headers).json


def online(response: Any) -> dict[str, bool]:
    return {each["userId"]: each["online"] for each in response["presences"]}


@pytest.fixture(scope="module")
def site() -> Iterator[PresenceGateway]:
    with (
        LocalCluster(auth=True) as cluster,
        secured_front(cluster) as gateway,
        SyncClient(
            cluster.endpoints, tls=cluster.tls, token=cluster.service_token, timeout_s=PATIENCE_S
        ) as service,
    ):
        yield PresenceGateway(cluster, gateway, service)


def test_a_reader_is_online_and_acknowledges_without_an_epoch(site: PresenceGateway) -> None:
    ann, bob = site.login("ann"), site.login("bob")
    site.service.messages.send("sender", to="ann", payload=b"hello")
    with site.gateway.stream("/v1/presence:watch?userIds=ann", bob) as presence:
        assert online(next_event(presence)) == {"ann": False}
        with site.gateway.stream(f"{inbox('ann')}?online=true", ann) as messages:
            assert next_event(messages)["seq"] == "1"
            assert online(next_event(presence)) == {"ann": True}
            session, key = site.session("ann"), str(uuid.uuid4())
            assert [site.acknowledge("ann", ann, key)["acknowledged"] for _ in range(2)] == [1, 1]
        assert online(next_event(presence)) == {"ann": False}
    assert site.end_of(session) is SessionEventKind.CLOSED


def test_a_reader_has_no_session_unless_it_asks(site: PresenceGateway) -> None:
    token = site.login("cid")
    site.service.messages.send("sender", to="cid", payload=b"hello")
    with site.gateway.stream(inbox("cid"), token) as messages:
        next_event(messages)
        assert site.session("cid") == {}
    with site.gateway.stream(f"{inbox('cid')}?online=yes", token) as refused:
        assert (refused.status, b"online must be" in refused.read()) == (400, True)


def test_a_reader_yields_to_other_sessions(site: PresenceGateway) -> None:
    token = site.login("dan")
    site.service.messages.send("sender", to="dan", payload=b"hello")
    lease = site.open_session("dan")
    with site.gateway.stream(f"{inbox('dan')}?online=true", token) as messages:
        next_event(messages)
        for _ in range(2):  # a session from before the stream, then one that replaces the stream's
            assert site.session("dan")["leaseId"] == lease
            assert site.acknowledge("dan", token)["reason"] == "SESSION_SUPERSEDED"
            site.gateway.ask("DELETE", f"/v1/leases/{lease}")
            until(lambda: site.session("dan").get("gatewayAddress") == "kvraft:sse", "the reader's session")
            lease = site.open_session("dan")


@pytest.mark.parametrize(
    ("user", "end"),
    [
        ("reconnects", SessionEventKind.CLOSED),
        ("leaves", SessionEventKind.EXPIRED),
        ("leaves-busy-gateway", SessionEventKind.CLOSED),
    ],
)
def test_a_reader_stays_online_while_it_renews_its_token(
    site: PresenceGateway, user: str, end: SessionEventKind
) -> None:
    """An idle gateway's lease expires. If another reader keeps it alive, the session is closed instead."""
    path = f"{inbox(user)}?online=true"
    site.login(user)
    site.service.messages.send("sender", to=user, payload=b"hello")
    with site.gateway.stream(path, site.cluster.user_token(user, lifetime_s=6)) as expiring:
        next_event(expiring)
        until(lambda: site.session(user) != {}, "the reader is online")
        session = site.session(user)
        assert next_event(expiring)["reason"] == "CREDENTIALS_INVALID"
    time.sleep(1)  # the reader fetches a token
    assert site.session(user) == session != {}
    if user == "reconnects":
        with site.gateway.stream(path, site.login(user)) as renewed:
            next_event(renewed)
            # A stream may begin before it has continued the session. Only outliving the lease shows that.
            time.sleep(SESSION_GRACE_S_MAX)
            assert site.session(user) == session
    with ExitStack() as stack:
        if user == "leaves-busy-gateway":
            stack.enter_context(site.gateway.stream(f"{inbox('max')}?online=true", site.login("max")))
        assert site.end_of(session) is end


def test_a_reader_keeps_its_epoch_at_another_gateway(site: PresenceGateway) -> None:
    path, token = f"{inbox('kim')}?online=true", site.login("kim")
    site.service.messages.send("sender", to="kim", payload=b"hello")
    with secured_front(site.cluster) as other, other.stream(path, token):
        until(lambda: bool(site.session("kim")), "the reader's session")
        session = site.session("kim")
        with site.gateway.stream(path, token):
            other.process.send_signal(signal.SIGKILL)
            until(lambda: site.session("kim")["leaseId"] != session["leaseId"], "the other gateway's lease")
            request = {"epoch": session["epoch"], "throughSeq": 1}
            response = site.gateway.ask("POST", f"{inbox('kim')}:acknowledge", request, bearer(token))
            assert response.json.get("acknowledged") == 1, response.body


def test_a_socket_follows_presence_across_a_token_refresh(site: PresenceGateway) -> None:
    token = site.login("eve")
    site.login("fay")
    with connect(f"ws://{site.gateway.address}/v1/socket", proxy=None) as socket:
        authorize(socket, token)
        socket.send(json.dumps({"watchPresence": {"viewerId": "fay", "userIds": ["fay"]}}))
        assert receive(socket, "presenceProblem")["reason"] == "FORBIDDEN"
        socket.send(json.dumps({"watchPresence": {"userIds": ["fay"]}}))
        assert online(receive(socket, "presence")) == {"fay": False}
        authorize(socket, site.login("eve"))
        assert online(receive(socket, "presence")) == {"fay": False}
        site.open_session("fay")
        assert online(receive(socket, "presence")) == {"fay": True}
        site.service.contacts.block("fay", "eve")
        assert online(receive(socket, "presence")) == {"fay": False}


def test_subscriptions_end_with_the_token(site: PresenceGateway) -> None:
    token = site.login("gus")
    with (
        grpc.insecure_channel(site.gateway.address, [("grpc.enable_http_proxy", 0)]) as channel,
        site.gateway.stream("/v1/presence:watch?userIds=nobody", token) as events,
    ):
        call = session_pb2_grpc.SessionServiceStub(channel).WatchPresence(
            session_pb2.WatchPresenceRequest(user_ids=["nobody"]),
            metadata=[("authorization", f"Bearer {token}")],
            timeout=PATIENCE_S,
        )
        assert [each.user_id for each in next(call).presences] == ["nobody"]
        assert online(next_event(events)) == {"nobody": False}
        site.service.sessions.revoke("gus")
        assert next_event(events)["reason"] == "SESSION_REVOKED"
        with pytest.raises(grpc.RpcError) as ended:
            list(call)
        assert ended.value.code() == grpc.StatusCode.UNAVAILABLE


def test_sessions_by_default_end_with_a_crashed_gateway(site: PresenceGateway) -> None:
    token = site.login("hal")
    site.service.messages.send("sender", to="hal", payload=b"hello")
    with secured_front(site.cluster, "--sse-online") as other, other.stream(inbox("hal"), token):
        until(lambda: bool(site.session("hal")), "the reader's session")
        assert site.acknowledge("hal", token)["acknowledged"] == 1  # at the first gateway
        session = site.session("hal")
        other.process.send_signal(signal.SIGKILL)
        assert site.end_of(session) is SessionEventKind.EXPIRED


def test_streams_survive_the_loss_of_each_node(site: PresenceGateway) -> None:
    ivy, jon = site.login("ivy"), site.login("jon")
    with (
        site.gateway.stream(f"{inbox('ivy')}?online=true", ivy),
        site.gateway.stream("/v1/presence:watch?userIds=ivy", jon) as presence,
    ):
        while not online(next_event(presence))["ivy"]:
            pass
        epoch = site.session("ivy")["epoch"]
        for node_id in site.cluster.node_ids:
            site.cluster.kill(node_id)
            site.service.contacts.block("ivy", "jon")
            while online(next_event(presence))["ivy"]:
                pass
            site.service.contacts.unblock("ivy", "jon")
            while not online(next_event(presence))["ivy"]:
                pass
            site.cluster.start(node_id)
        assert site.session("ivy")["epoch"] == epoch
