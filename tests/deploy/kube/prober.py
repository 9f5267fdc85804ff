"""An anonymous caller, who tries to write and to read on every route to a release's data."""

from __future__ import annotations

import base64
import http.client
import itertools
import socket
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import grpc

from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.deploy.kube.messenger import is_ready
from tests.deploy.kube.node import api

INGRESS = "chat.example.org"
CLIENT_PORT = 7001
GATEWAY_PORT = 8080
INTERVAL_S = 1.0
NEW_S = 5.0
ROUNDS_PER_OLD_TARGET = 8
"""A node is tried in every round until it has been ready, without a restart, for NEW_S, and then less often,
because handshakes are expensive. The ingress and the gateways are tried in every round."""
TIMEOUT_S = 1.0
DURATION_MAX_S = 2 * 3600
KEY = "anonymous"

ACCEPTED, REFUSED, NO_HANDSHAKE, UNAVAILABLE = "accepted", "refused", "no handshake", "unavailable"
"""Outcomes. REFUSED is an error of authentication or permission; NO_HANDSHAKE is an open port that does not
accept the kind of connection; UNAVAILABLE proves nothing."""
ROUTES = ("ingress", "gateway", "plaintext", "TLS", "gateway's certificate")
"""The last three lead to the nodes' client ports. Pods are tried as soon as they have an address."""

Attempt = Callable[[], dict[str, str]]
"""Returns the outcome by operation."""


class Prober:
    """Runs in threads during a `with` block, which may begin before the namespace exists."""

    def __init__(self, namespace: str, gateway_secret: str = "chat-gateway-tls") -> None:
        self._namespace, self._gateway_secret = namespace, gateway_secret
        self.outcomes: Counter[tuple[str, str]] = Counter()
        """The number of requests by route and outcome."""
        self.accepted: list[str] = []
        self._unready_at: dict[tuple[object, ...], float] = {}
        self._trusted = ssl.create_default_context()
        self._is_stopped = threading.Event()
        self._pool = ThreadPoolExecutor(32)

    def __enter__(self) -> Prober:
        self._running = self._pool.submit(self._run)
        return self

    def __exit__(self, *_: object) -> None:
        self._is_stopped.set()
        try:
            self._running.result()
        finally:
            self._pool.shutdown()

    def verify(self) -> None:
        """Raises AssertionError if a request was accepted, or if some route has never turned one away."""
        if self._running.done():
            self._running.result()
        outcomes = self.outcomes.copy()
        for route in ROUTES:
            counts = (
                f"{outcomes[route, each]} {each}" for each in (ACCEPTED, REFUSED, NO_HANDSHAKE, UNAVAILABLE)
            )
            print(f"anonymous requests, {route}: {', '.join(counts)}")
        assert not self.accepted, f"{len(self.accepted)} anonymous requests succeeded: {self.accepted[:10]}"
        untested = [each for each in ROUTES if not outcomes[each, REFUSED] + outcomes[each, NO_HANDSHAKE]]
        assert not untested, f"never refused: {untested}"

    def _run(self) -> None:
        end = time.monotonic() + DURATION_MAX_S
        rounds = itertools.count()
        while not self._is_stopped.wait(INTERVAL_S):
            assert time.monotonic() < end, f"the prober ends after {DURATION_MAX_S} s"
            attempts = self._attempts(has_old_pods=next(rounds) % ROUNDS_PER_OLD_TARGET == 0)
            started = [(route, target, self._pool.submit(each)) for route, target, each in attempts]
            for route, target, attempt in started:
                for operation, outcome in attempt.result().items():
                    self.outcomes[route, outcome] += 1
                    if outcome == ACCEPTED:
                        self.accepted.append(f"{time.strftime('%H:%M:%S')} {operation} at {target}, {route}")

    def _attempts(self, *, has_old_pods: bool) -> Iterator[tuple[str, str, Attempt]]:
        secure = partial(http.client.HTTPSConnection, INGRESS, timeout=TIMEOUT_S, context=self._trusted)
        yield "ingress", INGRESS, partial(_try_http, secure)
        secrets = self._list("secrets", "type=kubernetes.io/tls")
        files = {
            each["metadata"]["name"]: {name: base64.b64decode(value) for name, value in each["data"].items()}
            for each in secrets
        }
        authorities = b"".join({each.get("ca.crt", b"") for each in files.values()})
        for pod in self._list("pods", "status.phase!=Succeeded,status.phase!=Failed"):
            is_due = self._is_new(pod) or has_old_pods
            name, address = pod["metadata"]["name"], pod["status"].get("podIP")
            ports = {
                port["containerPort"] for each in pod["spec"]["containers"] for port in each.get("ports", ())
            }
            if address and GATEWAY_PORT in ports:
                plain = partial(http.client.HTTPConnection, address, GATEWAY_PORT, timeout=TIMEOUT_S)
                yield "gateway", name, partial(_try_http, plain)
            if address and CLIENT_PORT in ports and is_due:
                node = partial(
                    _try_grpc, address, f"{name}.{pod['spec'].get('subdomain')}.{self._namespace}.svc"
                )
                yield "plaintext", name, partial(node, None)
                if authorities:
                    yield "TLS", name, partial(node, grpc.ssl_channel_credentials(authorities))
                if own := files.get(self._gateway_secret):
                    credentials = grpc.ssl_channel_credentials(authorities, own["tls.key"], own["tls.crt"])
                    yield "gateway's certificate", name, partial(node, credentials)

    def _is_new(self, pod: dict) -> bool:
        """Counts from the time when it last was not ready, even if that was between two rounds."""
        now, status = time.monotonic(), pod["status"]
        state = (
            pod["metadata"]["uid"],
            *(each["restartCount"] for each in status.get("containerStatuses", ())),
            *(each.get("lastTransitionTime") for each in status.get("conditions", ())),
        )
        if state not in self._unready_at or not is_ready(pod):
            self._unready_at[state] = now
        return now - self._unready_at[state] < NEW_S

    def _list(self, kind: str, selector: str) -> list[dict]:
        return api.call("GET", f"/api/v1/namespaces/{self._namespace}/{kind}?fieldSelector={selector}")[
            "items"
        ]


def _try_http(connect: Callable[[], http.client.HTTPConnection]) -> dict[str, str]:
    requests = {
        "write": ("PUT", f"/v1/keys/{KEY}", b"x"),
        "read": ("GET", f"/v1/keys?range.prefix={KEY}&consistency=CONSISTENCY_STALE", None),
    }
    outcomes = {}
    for operation, request in requests.items():
        connection = connect()
        try:
            connection.request(*request)
            with connection.getresponse() as response:
                status = response.status
            outcomes[operation] = (
                ACCEPTED if status < 300 else REFUSED if status in (401, 403) else UNAVAILABLE
            )
        except (OSError, http.client.HTTPException):
            outcomes[operation] = UNAVAILABLE
        finally:
            connection.close()
    return outcomes


def _try_grpc(address: str, name: str, credentials: grpc.ChannelCredentials | None) -> dict[str, str]:
    try:
        socket.create_connection((address, CLIENT_PORT), TIMEOUT_S).close()
    except OSError:
        return dict.fromkeys(("write", "read"), UNAVAILABLE)
    target = f"{address}:{CLIENT_PORT}"
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.ssl_target_name_override", name)]
    if credentials is None:
        channel = grpc.insecure_channel(target, options[:1])
    else:
        channel = grpc.secure_channel(target, credentials, options)
    with channel:
        stub = kv_pb2_grpc.KvServiceStub(channel)
        # A stale read needs no leader.
        read = kv_pb2.RangeRequest(range={"prefix": KEY.encode()}, consistency="CONSISTENCY_STALE")
        write = kv_pb2.PutRequest(key=KEY.encode(), value=b"x")
        return {"write": _outcome(stub.Put, write), "read": _outcome(stub.Range, read)}


def _outcome(method: grpc.UnaryUnaryMultiCallable, request: object) -> str:
    try:
        method(request, timeout=TIMEOUT_S)
    except grpc.RpcError as error:
        if error.code() in (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED):
            return REFUSED
        # Only an error from the node has trailers.
        is_from_transport = error.code() == grpc.StatusCode.UNAVAILABLE and not error.trailing_metadata()
        return NO_HANDSHAKE if is_from_transport else UNAVAILABLE
    return ACCEPTED
