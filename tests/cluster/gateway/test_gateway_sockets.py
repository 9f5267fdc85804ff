"""Receiving over a WebSocket, as a phone does: acknowledged, resumed, taken over."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import ClientConnection, connect

from kvraft.testing import LocalCluster
from tests.cluster.gateway.test_gateway import send
from tests.cluster.support.fronts import Front, front
from tests.cluster.support.harness import PATIENCE_S

DEVICE = "/v1/users/bob/devices/phone"


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


class Phone:
    """A device with a session, and its socket."""

    def __init__(self, gateway: Front, sockets: ExitStack) -> None:
        self._sockets = sockets
        lease = gateway.ask("POST", "/v1/leases", {"ttlMs": "600000"}).json["lease"]["leaseId"]
        opened = gateway.ask("POST", f"{DEVICE}/session", {"leaseId": lease})
        assert opened.status == 200, opened.body
        self._epoch = opened.json["session"]["epoch"]
        self._url = f"ws://127.0.0.1:{gateway.port}/v1/socket"
        self._socket: ClientConnection
        self._heard: deque[Any] = deque()

    def attach(self, **options: Any) -> None:
        """Connects, and again where nobody leads just now."""
        while True:
            self._socket = self._sockets.enter_context(connect(self._url, proxy=None))
            self.say(
                attach={"attachmentId": 1, "userId": "bob", "deviceId": "phone", "epoch": self._epoch}
                | options
            )
            try:
                self.hear("attached")
            except ConnectionClosed:
                continue  # nobody leads just now
            return

    def say(self, **command: Any) -> None:
        self._socket.send(json.dumps({"commands": [command]}))

    def hear(self, kind: str) -> Any:
        """Waits for an event of this kind."""
        while True:
            while self._heard:
                event = self._heard.popleft()
                if kind in event:
                    return event[kind]
            self._heard.extend(json.loads(self._socket.recv(PATIENCE_S)).get("events", ()))


def test_the_socket_and_event_streams_deliver_silent_messages(cluster: LocalCluster) -> None:
    message = {"messageId": "key", "senderId": "ann", "userId": "bob", "silent": True, "payload": "aGk="}
    inbox = f"{DEVICE}/messages"
    with front(cluster.endpoints) as gateway, ExitStack() as sockets:
        assert gateway.ask("PUT", DEVICE).status == 200
        message["contentType"] = "CONTENT_TYPE_TEXT"
        assert gateway.ask("POST", "/v1/messages", {"message": message}).status == 200
        found = gateway.ask("GET", inbox).json["deliveries"]
        with gateway.events(inbox) as heard:
            found.append(heard.get(timeout=PATIENCE_S)[1])
        phone = Phone(gateway, sockets)
        phone.attach()
        found.append(phone.hear("delivery"))
        phone.say(acknowledge={"attachmentId": 1, "throughSeq": found[0]["seq"]})
        phone.hear("ackConfirmed")
    assert [each["message"].get("payload", "") for each in found] == ["aGk="] * 3


def test_websocket_delivery_resumes_after_interruptions(cluster: LocalCluster) -> None:
    with front(cluster.endpoints) as gateway, ExitStack() as sockets:
        assert gateway.ask("PUT", DEVICE).status == 200
        phone = Phone(gateway, sockets)
        phone.attach()
        for text in "12":
            assert send(gateway, text).status == 200
        first, second = phone.hear("delivery"), phone.hear("delivery")
        phone.say(acknowledge={"attachmentId": 1, "throughSeq": first["seq"]})
        assert phone.hear("ackConfirmed")["ackFloor"] == first["seq"]

        victim = cluster.leader()
        cluster.kill(victim)
        with pytest.raises(ConnectionClosed):
            phone.hear("nothing")
        phone.attach()
        assert phone.hear("delivery")["seq"] == second["seq"], "it was not acknowledged"
        cluster.start(victim)

        other = Phone(gateway, sockets)
        assert phone.hear("closed")["reason"] == "SESSION_SUPERSEDED"
        other.attach()
        assert other.hear("delivery")["seq"] == second["seq"]

        gateway.process.terminate()
        with pytest.raises(ConnectionClosed) as stopped:
            other.hear("nothing")
        assert stopped.value.rcvd is not None
        assert stopped.value.rcvd.code == 4503
        assert gateway.process.wait(PATIENCE_S) == 0


def test_websocket_refuses_malformed_frames_and_foreign_origins(cluster: LocalCluster) -> None:
    with front(cluster.endpoints) as gateway:
        url = f"ws://127.0.0.1:{gateway.port}/v1/socket"
        for nonsense in ('{"commands": [{"sing": {}}]}', '{"commands": [{"attach": ""}]}', b"{}"):
            with connect(url, proxy=None) as socket:
                socket.send(nonsense)
                assert json.loads(socket.recv(PATIENCE_S))["problem"]["reason"] == "INVALID_ARGUMENT"
                with pytest.raises(ConnectionClosed) as closed:
                    socket.recv(PATIENCE_S)
                assert closed.value.rcvd is not None
                assert closed.value.rcvd.code == 4400
        for refused, origin in ((url, "https://elsewhere.example"), (f"{url}s", None)):
            with pytest.raises(InvalidStatus), connect(refused, origin=origin, proxy=None):
                pass


def test_a_request_with_many_long_nacks_fits(cluster: LocalCluster) -> None:
    with front(cluster.endpoints) as gateway, ExitStack() as sockets:
        assert gateway.ask("PUT", DEVICE).status == 200
        phone = Phone(gateway, sockets)
        phone.attach()
        nacks = [{"seq": seq, "reason": "\x01" * 256, "delay": "1s"} for seq in range(1, 1_001)]
        phone.say(acknowledge={"attachmentId": 2, "nacks": nacks})
        phone.say(detach={"attachmentId": 1})
        phone.hear("closed")
