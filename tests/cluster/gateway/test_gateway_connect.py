"""Connect, as clients of browsers speak it (connectrpc.com/docs/protocol)."""

from __future__ import annotations

import base64
from collections.abc import Iterator

import pytest
from google.rpc import error_details_pb2

from kvraft.testing import LocalCluster
from kvraft.v1 import kv_pb2
from tests.cluster.support.fronts import Front, secured_front

JSON = {"Content-Type": "application/json", "Connect-Protocol-Version": "1"}
PROTO = {"Content-Type": "application/proto", "Connect-Protocol-Version": "1"}


@pytest.fixture(scope="module")
def gateway() -> Iterator[Front]:
    with LocalCluster(1, auth=True) as cluster, secured_front(cluster) as gateway:
        yield gateway


def test_connect_accepts_json_and_binary_protobuf(gateway: Front) -> None:
    put = gateway.ask("POST", "/kvraft.v1.KvService/Put", {"key": "Y2hhdC9h", "value": "MQ=="}, JSON)
    assert (put.status, put.headers["Content-Type"]) == (200, "application/json")
    asked = kv_pb2.GetRequest(key=b"chat/a").SerializeToString()
    got = gateway.ask("POST", "/kvraft.v1.KvService/Get", asked, PROTO)
    assert (got.status, got.headers["Content-Type"]) == (200, "application/proto")
    kv = kv_pb2.GetResponse.FromString(got.body).kv
    assert (kv.value, kv.mod_revision) == (b"1", int(put.json["header"]["revision"]))


@pytest.mark.parametrize(
    ("headers", "body", "status", "code", "reason"),
    [
        (JSON, {"key": "Y2hhdC9h" * 100}, 400, "invalid_argument", "INVALID_ARGUMENT"),
        (JSON, {"key": "Y2hhdC9h", "leaseId": "99"}, 404, "not_found", "LEASE_NOT_FOUND"),
        (JSON, b"{", 400, "invalid_argument", "INVALID_ARGUMENT"),
        ({**JSON, "Connect-Timeout-Ms": "9" * 5_000}, {}, 400, "invalid_argument", "INVALID_ARGUMENT"),
        (PROTO, b"?", 400, "invalid_argument", "INVALID_ARGUMENT"),
    ],
)
def test_connect_error_has_the_grpc_details(
    gateway: Front, headers: dict[str, str], body: object, status: int, code: str, reason: str
) -> None:
    answer = gateway.ask("POST", "/kvraft.v1.KvService/Put", body, headers)
    assert (answer.status, answer.json["code"]) == (status, code)
    detail = next(each for each in answer.json["details"] if each["type"] == "google.rpc.ErrorInfo")
    info = error_details_pb2.ErrorInfo.FromString(base64.b64decode(detail["value"] + "=="))
    assert (info.reason, info.metadata["applied"]) == (reason, "no")


def test_cross_site_connect_write_is_refused(gateway: Front) -> None:
    foreign = {**JSON, "Origin": "https://elsewhere.example"}
    assert (
        Front(gateway.port, gateway.process)
        .ask("POST", "/kvraft.v1.KvService/Put", {"key": "Y2hhdC9h"}, foreign)
        .status
        == 403
    )
