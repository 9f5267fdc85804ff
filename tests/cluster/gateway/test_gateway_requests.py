"""Rules that hold for a request on every route, and the details of HTTP."""

from __future__ import annotations

import gzip
import socket
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import product
from urllib.parse import quote

import pytest

from kvraft.gateway.grpc_frames import framed
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from kvraft.v1 import kv_pb2, lease_pb2, message_pb2
from tests.cluster.support.fronts import Front, bearer, front, secured_front
from tests.cluster.support.harness import PATIENCE_S
from tests.cluster.support.routes import OK, REQUEST_ROUTES, Connection

ORIGIN = "https://chat.example"
JSON = {"Content-Type": "application/json"}
GRANT = "/kvraft.v1.LeaseService/GrantLease"


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def gateway(cluster: LocalCluster) -> Iterator[Front]:
    with secured_front(cluster, f"--allow-origin={ORIGIN}") as gateway:
        yield gateway


@pytest.mark.parametrize("route", REQUEST_ROUTES)
def test_an_idempotency_key_grants_one_lease(gateway: Front, route: str) -> None:
    with closing(Connection(route, gateway, gateway.token)) as connection:
        first, again, other = (
            connection.call(lease_pb2.GrantLeaseRequest(ttl_ms=ttl_ms), f"one-lease-over-{route}")
            for ttl_ms in (600_000, 600_000, 700_000)
        )
    assert first.verdict == again.verdict == OK
    assert first.result.lease == again.result.lease
    assert other.verdict == ("IDEMPOTENCY_KEY_REUSED", "no")


def test_a_large_address_book_and_its_users_take_one_call_each(gateway: Front) -> None:
    assert gateway.ask("PUT", "/v1/users/uploader/devices/phone").status == 200
    user_ids = [f"{each:064}" for each in range(5_000)]
    book = {"updates": [{"contact": {"contactId": each, "displayName": "Name"}} for each in user_ids]}
    headers = {**JSON, "Connect-Timeout-Ms": "60000"}
    assert gateway.ask("POST", "/v1/users/uploader/contacts:upload", book, headers).json["changed"] == 5_000
    found = gateway.ask("POST", "/v1/users:find", {"userIds": [*user_ids[:999], "uploader"]}, JSON)
    assert found.json["userIds"] == ["uploader"]


@pytest.mark.parametrize("path", ["/v1/leases", GRANT])
def test_two_different_keys_are_refused(gateway: Front, path: str) -> None:
    body = {"ttlMs": 60_000, "requestId": {"idempotencyKey": "A" * 24}}
    answer = gateway.ask("POST", path, body, {**JSON, "Idempotency-Key": "b" * 16})
    assert (answer.status, b"set only one" in answer.body) == (400, True)


@pytest.mark.parametrize(
    "media_type", ["grpc-web+proto", "grpc-web", "grpc-web-text", "grpc+json", "grpc", "connect+proto"]
)
def test_an_unsupported_protocol_is_refused_before_the_write(gateway: Front, media_type: str) -> None:
    """Native gRPC is among them because this is HTTP/1.1."""
    body = framed(kv_pb2.PutRequest(key=b"chat/unsupported").SerializeToString())
    put = gateway.ask("POST", "/kvraft.v1.KvService/Put", body, {"Content-Type": f"application/{media_type}"})
    assert (put.status, put.json["applied"]) == (415, "no")
    assert gateway.ask("GET", "/v1/keys/chat/unsupported").status == 404


def test_a_pull_waits_longer_than_the_gateway_timeout(cluster: LocalCluster, gateway: Front) -> None:
    assert gateway.ask("PUT", "/v1/users/idle/devices/phone").status == 200
    request = message_pb2.PullMessagesRequest(user_id="idle", device_id="phone", wait={"seconds": 6})
    with secured_front(cluster, "--timeout=5") as hasty, ThreadPoolExecutor(8) as threads:

        def pull(case: tuple[str, str]) -> tuple[str, str]:
            with closing(Connection(case[0], hasty, case[1])) as connection:
                began_s = time.monotonic()
                outcome = connection.call(request)
            assert time.monotonic() - began_s > 5, outcome
            return outcome.verdict

        cases = product(("unary", "BatchCall", "REST", "Connect"), (hasty.token, cluster.user_token("idle")))
        assert list(threads.map(pull, cases)) == [OK] * 8


@pytest.mark.parametrize(("path", "unsupported"), [("/v1/leases", 415), (GRANT, 501)])
def test_compressed_json_is_accepted(gateway: Front, path: str, unsupported: int) -> None:
    body = b'{"ttlMs": 60000}'
    for encoding, data, status in (
        ("gzip", gzip.compress(body), 200),
        ("Deflate", zlib.compress(body), 200),
        ("identity", body, 200),
        ("gzip", gzip.compress(body)[:-4], 400),
        ("gzip", gzip.compress(body) * 2, 400),
        ("br", body, unsupported),
    ):
        headers = {"Content-Type": "Application/JSON ; charset=utf-8", "Content-Encoding": encoding}
        assert gateway.ask("POST", path, data, headers).status == status, encoding


def test_a_compressed_value_is_stored_as_sent(gateway: Front) -> None:
    value = gzip.compress(b"text")
    gateway.ask("PUT", "/v1/keys/chat/packed", value, {"Content-Encoding": "gzip"})
    assert gateway.ask("GET", "/v1/keys/chat/packed").body == value


@pytest.mark.parametrize("verb", ["GET", "HEAD"])
def test_a_read_evaluates_its_conditions(gateway: Front, verb: str) -> None:
    old, new = (gateway.ask("PUT", "/v1/keys/chat/tagged", "1").headers["ETag"] for _ in range(2))
    for headers, status in (
        ({"If-Match": new}, 200),
        ({"If-Match": f"{old}, {new}"}, 200),
        ({"If-Match": "*"}, 200),
        ({"If-Match": old}, 412),
        ({"If-Match": f"W/{new}"}, 412),
        ({"If-Match": old, "If-None-Match": new}, 412),
        ({"If-None-Match": "*"}, 304),
        ({"If-None-Match": old}, 200),
    ):
        answer = gateway.ask(verb, "/v1/keys/chat/tagged", headers=headers)
        assert (answer.status, answer.headers["ETag"]) == (status, new), headers


def test_an_allowed_origin_may_send_any_header(gateway: Front) -> None:
    names = "authorization,baggage,cache-control,sentry-trace"
    preflight = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": names}
    allowed = gateway.ask("OPTIONS", "/v1/keys/a", headers={**preflight, "Origin": ORIGIN})
    assert (allowed.status, allowed.headers["Access-Control-Allow-Headers"]) == (200, names)
    assert gateway.ask("OPTIONS", "/v1/keys/a", headers={**preflight, "Origin": "null"}).status == 400


@pytest.mark.parametrize(
    "name", [".", "..", "-", "...", "bob ", "a/../b", "%2E", "a:export", "a+b?c#d", "é\\"]
)
def test_every_id_and_key_is_addressed_exactly(cluster: LocalCluster, gateway: Front, name: str) -> None:
    is_dot = name in (".", "..")
    segment = "-" if is_dot else quote(name, safe="")
    device = f"/v1/users/{segment}/devices/{segment}" + (f"?userId={name}&device_id={name}" if is_dot else "")
    assert gateway.ask("PUT", device, headers=bearer(cluster.user_token(name, device_id=name))).status == 200
    admin = bearer(cluster.admin_token)
    gateway.ask("PUT", f"/v1/keys/{segment}" + (f"?key={name}" if is_dot else ""), "1", admin)
    exactly = f"/v1/keys?range.start={quote(name)}&range.end={quote(name)}%00"
    assert len(gateway.ask("GET", exactly, headers=admin).json["kvs"]) == 1


def test_the_placeholder_cannot_hide_an_ordinary_id_from_a_proxy(gateway: Front) -> None:
    assert gateway.ask("GET", "/v1/users/-/devices?userId=bob").status == 400


@pytest.fixture(scope="module")
def stranded() -> Iterator[tuple[Front, int]]:
    """A gateway whose only node refuses connections, and its metrics port."""
    with socket.socket() as node:
        node.bind(("127.0.0.1", 0))
        (port,) = free_ports(1)
        flags = "--timeout=1", f"--metrics-address=127.0.0.1:{port}"
        with front(f"127.0.0.1:{node.getsockname()[1]}", *flags) as gateway:
            yield gateway, port


@pytest.mark.parametrize("route", REQUEST_ROUTES)
def test_gateway_errors_name_no_node(gateway: Front, stranded: tuple[Front, int], route: str) -> None:
    for target, token in ((gateway, gateway.token), (gateway, "wrong"), (stranded[0], "")):
        with closing(Connection(route, target, token)) as connection:
            outcome = connection.call(lease_pb2.GrantLeaseRequest(ttl_ms=1))
        assert outcome.applied == "no"
        assert "127.0.0.1" not in outcome.result


@pytest.mark.parametrize(("path", "status"), [(b"/livez", b"200"), (b"/readyz", b"503")])
def test_the_metrics_port_serves_http_1_0_probes(
    stranded: tuple[Front, int], path: bytes, status: bytes
) -> None:
    with socket.create_connection(("127.0.0.1", stranded[1]), PATIENCE_S) as probe:
        probe.sendall(b"GET %s HTTP/1.0\r\n\r\n" % path)
        assert probe.recv(100).split()[1] == status
