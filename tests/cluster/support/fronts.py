"""Gateways and consoles that run, and what calls them."""

from __future__ import annotations

import http.client
import json
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from pathlib import Path
from queue import Queue
from typing import Any

import pytest

from kvraft.client import SyncClient
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from tests.cluster.support.harness import PATIENCE_S, Cluster, tls_flags

EVENTS = {"Accept": "text/event-stream"}


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"} if token else {}


class Answer:
    """What came back."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        self.status = response.status
        self.headers = response.headers
        self.body = response.read()

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Front:
    """A gateway that runs, or what stands before several, and a caller of it."""

    def __init__(
        self, port: int, process: subprocess.Popen[bytes], tls: ssl.SSLContext | None = None
    ) -> None:
        self.tls = tls
        self.port = port
        self.process = process
        self.address = f"127.0.0.1:{port}"
        self.token = ""
        """Sent with every request that has no Authorization header of its own."""

    def is_there(self) -> bool:
        """Whether it answers."""
        try:
            return self.ask("GET", "/livez").status == 200
        except OSError:
            return False

    def connection(self) -> http.client.HTTPConnection:
        if self.tls is None:
            return http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
        return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=PATIENCE_S, context=self.tls)

    def ask(self, verb: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Answer:
        data = json.dumps(body) if isinstance(body, dict) else body
        with closing(self.connection()) as connection:
            connection.request(verb, path, data, {**bearer(self.token), **(headers or {})})
            return Answer(connection.getresponse())

    @contextmanager
    def stream(self, path: str, token: str) -> Iterator[http.client.HTTPResponse]:
        """Opens an event stream, and disconnects afterwards."""
        with closing(self.connection()) as connection:
            connection.request("GET", path, headers=EVENTS | bearer(token))
            opened = connection.sock
            yield connection.getresponse()
            opened.shutdown(socket.SHUT_RDWR)

    @contextmanager
    def events(self, path: str, last: str = "") -> Iterator[Queue[tuple[str, Any]]]:
        """What `EventSource` would hear: the id and the data of each event."""
        connection = self.connection()
        connection.request(
            "GET", path, headers={**EVENTS, **bearer(self.token), **({"Last-Event-ID": last} if last else {})}
        )
        response = connection.getresponse()
        assert response.status == 200
        heard: Queue[tuple[str, Any]] = Queue()

        def listen() -> None:
            number = ""
            try:
                for line in response:
                    name, _, value = line.decode().rstrip("\n").partition(": ")
                    if name == "id":
                        number = value
                    elif name == "data":
                        heard.put((number, json.loads(value)))
            except (OSError, ValueError, AttributeError):
                pass  # it was closed

        threading.Thread(target=listen, daemon=True).start()
        yield heard
        connection.sock.shutdown(socket.SHUT_RDWR)
        connection.close()


@contextmanager
def front(
    endpoints: str,
    *flags: str,
    command: str = "gateway",
    tls: ssl.SSLContext | None = None,
    log: Path | None = None,
    open_files: int | None = None,
    host: str = "127.0.0.1",
) -> Iterator[Front]:
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "kvraft", command, f"--listen={host}:{port}", *flags]
    if open_files is not None:
        command = ["sh", "-c", f'ulimit -n {open_files} && exec "$@"', "sh", *command]
    with nullcontext() if log is None else log.open("w") as stderr:
        process = subprocess.Popen(
            [*command, f"--endpoints={endpoints}"], stdin=subprocess.DEVNULL, stderr=stderr
        )
    gateway = Front(port, process, tls)
    try:
        while not gateway.is_there():
            assert process.poll() is None
            time.sleep(0.05)
        yield gateway
    finally:
        process.terminate()
        assert process.wait(PATIENCE_S) in (0, -signal.SIGKILL)


@contextmanager
def secured_front(cluster: LocalCluster | Cluster, *flags: str, **options: Any) -> Iterator[Front]:
    """A gateway with mTLS to a secured cluster, called with the least-privilege service token."""
    flags = *tls_flags(cluster.tls), f"--timeout={PATIENCE_S / 2}", *flags
    with front(cluster.endpoints, *flags, **options) as gateway:
        gateway.token = cluster.service_token
        yield gateway


class SecuredGateway:
    """A secured cluster, its gateway, and a client with the service token."""

    def __init__(self, cluster: LocalCluster | Cluster, gateway: Front, service: SyncClient) -> None:
        self.cluster, self.gateway, self.service = cluster, gateway, service

    def login(self, user: str, **options: Any) -> str:
        self.service.sessions.register_device(user, "phone")
        return self.cluster.user_token(user, device_id="phone", **options)


Reach = Callable[..., AbstractContextManager[str]]
"""Where clients of some endpoints are sent, for as long as it is entered."""


@contextmanager
def _directly(endpoints: str, *_: str) -> Iterator[str]:
    yield endpoints


@contextmanager
def _through_a_gateway(endpoints: str, *flags: str) -> Iterator[str]:
    with front(endpoints, *flags) as gateway:
        yield f"127.0.0.1:{gateway.port}"


either_way = pytest.mark.parametrize(
    "reach", [pytest.param(_directly, id="nodes"), pytest.param(_through_a_gateway, id="gateway")]
)
"""A generated client, or the library, cannot tell a node from the gateway before it."""
