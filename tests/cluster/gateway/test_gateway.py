"""The gateway in front of a real cluster, as curl and a browser use it."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import EVENTS, Answer, Front, front, secured_front
from tests.cluster.support.harness import PATIENCE_S


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def gateway(cluster: LocalCluster) -> Iterator[Front]:
    with secured_front(cluster, "--allow-origin=https://mine.example") as gateway:
        yield gateway


def send(gateway: Front, text: str) -> Answer:
    kind = "CONTENT_TYPE_TEXT"
    message = {"messageId": text, "senderId": "ann", "userId": "bob", "contentType": kind, "payload": "aGk="}
    return gateway.ask("POST", "/v1/messages", {"message": message})


def test_keys_are_read_written_and_compared(gateway: Front) -> None:
    put = gateway.ask("PUT", "/v1/keys/chat/greetings/en", "hello")
    got = gateway.ask("GET", "/v1/keys/chat/greetings/en")
    assert (got.body, got.headers["ETag"]) == (b"hello", put.headers["ETag"])
    assert (
        gateway.ask(
            "GET", "/v1/keys/chat/greetings/en", headers={"If-None-Match": got.headers["ETag"]}
        ).status
        == 304
    )
    changed = gateway.ask("PUT", "/v1/keys/chat/greetings/en", "hi", {"If-Match": got.headers["ETag"]})
    assert changed.status == 200
    late = gateway.ask("PUT", "/v1/keys/chat/greetings/en", "hullo", {"If-Match": got.headers["ETag"]})
    assert (late.status, late.json["applied"]) == (412, "no")
    assert late.headers["ETag"] == changed.headers["ETag"]
    assert gateway.ask("PUT", "/v1/keys/chat/greetings/en", "x", {"If-None-Match": "*"}).status == 412
    key = {"Idempotency-Key": "6f1c2a54-9f0e-4b7a"}
    once, again = (gateway.ask("PUT", "/v1/keys/chat/greetings/fr", "salut", key) for _ in range(2))
    assert (once.status, once.headers["ETag"]) == (200, again.headers["ETag"])
    assert gateway.ask("PUT", "/v1/keys/chat/greetings/fr", "allo", key).status == 422
    only_new = {"Idempotency-Key": "0b8e7d11-52c3-4f6d", "If-None-Match": "*"}
    once, again = (gateway.ask("PUT", "/v1/keys/chat/greetings/it", "ciao", only_new) for _ in range(2))
    assert (once.status, once.headers["ETag"]) == (200, again.headers["ETag"])
    assert gateway.ask("GET", "/v1/keys?range.prefix=chat/greetings/").json["kvs"][0]["value"] == "aGk="
    deleted = gateway.ask(
        "DELETE", "/v1/keys/chat/greetings/en", headers={"If-Match": changed.headers["ETag"]}
    )
    assert (deleted.status, deleted.json["deleted"]) == (200, True)
    missing = gateway.ask("GET", "/v1/keys/chat/greetings/en")
    assert (missing.status, missing.headers["Content-Type"]) == (404, "application/problem+json")


def test_unsupported_http_precondition_changes_nothing(gateway: Front) -> None:
    tag = gateway.ask("PUT", "/v1/keys/chat/conditions", "1").headers["ETag"]
    for verb, path, headers in (
        ("PUT", "/v1/keys/chat/conditions", {"If-None-Match": tag}),
        ("PUT", "/v1/keys/chat/conditions", {"If-None-Match": "*", "If-Match": tag}),
        ("PUT", "/v1/keys/chat/conditions?returnPrevious=true", {"If-Match": tag}),
        ("PUT", "/v1/keys/chat/conditions/new", {"If-Match": '"0"'}),
        ("DELETE", "/v1/keys/chat/conditions", {"If-None-Match": "*"}),
        ("DELETE", "/v1/keys?range.prefix=chat/conditions", {"If-Match": tag}),
    ):
        assert gateway.ask(verb, path, headers=headers).status == 400, (verb, path, headers)
    there = gateway.ask("GET", "/v1/keys?range.prefix=chat/conditions").json["kvs"]
    assert [(each["value"], f'"{each["modRevision"]}"') for each in there] == [("MQ==", tag)]
    gzipped = {"If-None-Match": f"W/{tag}"}
    assert gateway.ask("GET", "/v1/keys/chat/conditions", headers=gzipped).status == 304


def test_invalid_etags_and_event_ids_are_refused(gateway: Front) -> None:
    for number in ("18446744073709551616", "9" * 5_000, "-1", "many"):
        put = gateway.ask("PUT", "/v1/keys/chat/a", "1", {"If-Match": f'"{number}"'})
        assert (put.status, put.json["applied"]) == (400, "no")
        for path in ("/v1/keys/chat/a", "/v1/users/bob/devices/phone/messages"):
            assert gateway.ask("GET", path, headers={**EVENTS, "Last-Event-ID": number}).status == 400
    assert gateway.ask("HEAD", "/v1/keys/chat/a", headers=EVENTS).headers["Content-Type"] == EVENTS["Accept"]


def test_message_stream_resumes_after_interruptions(cluster: LocalCluster, gateway: Front) -> None:
    """A browser is connected while the leader dies, goes away, and comes back to another gateway."""
    inbox = "/v1/users/bob/devices/phone/messages"
    with secured_front(cluster) as other:
        assert gateway.ask("PUT", "/v1/users/bob/devices/phone").status == 200
        assert (sent := send(gateway, "1")).status == 200, sent.body
        with gateway.events(inbox) as heard:
            assert heard.get(timeout=PATIENCE_S)[1]["message"]["messageId"] == "1"
            victim = cluster.leader()
            cluster.kill(victim)
            while (answer := send(other, "2")).status != 200:
                assert answer.json["reason"] in {
                    "NO_LEADER",
                    "CONNECT_FAILED",
                    "CONNECTION_LOST",
                    "NOT_APPLIED",
                }
            number, event = heard.get(timeout=PATIENCE_S)
            assert event["message"]["messageId"] == "2"
            cluster.start(victim)
        assert send(gateway, "3").status == 200
        with other.events(inbox, last=number) as heard:
            number, event = heard.get(timeout=PATIENCE_S)
            assert event["message"]["messageId"] == "3"
        done = other.ask("POST", f"{inbox}:acknowledge", {"throughSeq": number})
        assert done.json["acknowledged"] == 3
        assert other.ask("GET", inbox).json["deliveries"] == []


def test_key_changes_arrive_as_server_sent_events(gateway: Front) -> None:
    first = gateway.ask("PUT", "/v1/keys/chat/config/a", "1")
    last = str(int(first.headers["ETag"].strip('"')) - 1)
    with gateway.events("/v1/keys?range.prefix=chat/config/", last=last) as heard:
        gateway.ask("PUT", "/v1/keys/chat/config/b", "2")
        keys = [heard.get(timeout=PATIENCE_S)[1]["events"][0]["key"] for _ in range(2)]
    assert keys == [b64encode(key).decode() for key in (b"chat/config/a", b"chat/config/b")]
    refused = gateway.ask("GET", "/v1/keys?range.prefix=chat/config/&keysOnly=true", headers=EVENTS)
    assert (refused.status, refused.json["reason"]) == (400, "INVALID_ARGUMENT")
    assert "keysOnly" in refused.json["detail"]


def test_cross_site_rest_write_is_refused(gateway: Front) -> None:
    """A browser sends simple requests of any page, also to a gateway on the same machine."""
    anonymous = Front(gateway.port, gateway.process)  # 401: the request reached the cluster
    batch = {"operations": [{"put": {"key": "YQ==", "value": "MQ=="}}]}
    for headers, status in (
        ({"Sec-Fetch-Site": "cross-site", "Origin": "https://elsewhere.example"}, 403),
        ({"Origin": "https://elsewhere.example"}, 403),
        ({"Sec-Fetch-Site": "cross-site", "Origin": "https://mine.example"}, 401),
        ({"Sec-Fetch-Site": "same-origin"}, 401),
        ({}, 401),
    ):
        assert anonymous.ask("POST", "/v1/keys:batchWrite", batch, headers).status == status, headers


def test_gateway_enforces_its_caller_policy(cluster: LocalCluster, tmp_path: Path) -> None:
    policy = tmp_path / "policy.toml"
    policy.write_text('methods = ["Put", "Range"]\nstreams_max = 1\nrequest_bytes_max = 10\n')
    with secured_front(cluster, f"--policy-file={policy}") as gateway:
        assert gateway.ask("GET", "/v1/keys/chat/a").status == 403
        assert gateway.ask("PUT", "/v1/keys/chat/a", "0123456789").status == 200
        assert gateway.ask("PUT", "/v1/keys/chat/a", "0123456789+").status == 413
        with gateway.events("/v1/keys?range.prefix=chat/x"):
            second = gateway.ask("GET", "/v1/keys?range.prefix=chat/x", headers=EVENTS)
    assert (second.status, second.json["reason"]) == (429, "OVERLOADED")


def test_gateway_uses_only_the_callers_permissions(gateway: Front) -> None:
    nobody = Front(gateway.port, gateway.process).ask("GET", "/v1/keys/config/a")
    assert (nobody.status, nobody.headers["WWW-Authenticate"]) == (401, "Bearer")
    assert gateway.ask("GET", "/v1/keys/config/a").status == 404
    refused = gateway.ask("PUT", "/v1/keys/config/a", "1")
    assert (refused.status, refused.json["reason"]) == (403, "FORBIDDEN")
    assert gateway.ask("GET", "/v1/keys/config/a", headers={"Authorization": "Basic x"}).status == 401


def test_gateway_reports_request_metrics_and_health(cluster: LocalCluster) -> None:
    (port,) = free_ports(1)
    with secured_front(cluster, f"--metrics-address=127.0.0.1:{port}") as gateway:
        assert gateway.ask("GET", "/readyz").status == 200
        gateway.ask("PUT", "/v1/keys/chat/counted", "1")
        gateway.ask("GET", "/v1/keys/chat/none")
        with (
            gateway.events("/v1/keys?range.prefix=chat/x"),
            urlopen(f"http://127.0.0.1:{port}/metrics") as answer,
        ):
            lines = answer.read().decode().splitlines()
    assert 'kvraft_gateway_requests_total{code="200",method="Put"} 1.0' in lines
    assert 'kvraft_gateway_requests_total{code="404",method="Get"} 1.0' in lines
    assert 'kvraft_gateway_streams{kind="events"} 1.0' in lines
    with front(f"127.0.0.1:{port}", "--timeout=0.5") as gateway:
        assert gateway.ask("GET", "/readyz").status == 503, "no node is there"
        lonely = gateway.ask("GET", "/v1/keys/chat/a")
        assert (lonely.status, lonely.headers["Retry-After"]) == (503, "1")
