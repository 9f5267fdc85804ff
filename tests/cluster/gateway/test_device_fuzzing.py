"""Mutated frames of devices and of gateways: each is served or refused, and harms nobody else."""

from __future__ import annotations

import json
import random
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import grpc
import pytest
from websockets.exceptions import ConnectionClosed

from kvraft.testing import LocalCluster
from kvraft.v1 import history_pb2
from kvraft.v1.device_pb2 import ConnectDeviceRequest
from kvraft.v1.gateway_pb2 import MultiplexRequest
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import Front, front
from tests.cluster.support.harness import PATIENCE_S

rounds = pytest.mark.parametrize(
    ("seed", "count"),
    [(150, 150), *(pytest.param(seed, 2_000, marks=pytest.mark.nightly) for seed in range(10))],
)

_SEND = text("eve", "m")
_SEND.message.sender_id = "eve"
_MARK = history_pb2.MarkReadRequest(user_id="eve", peer_id="eve", through_revision=1)
_CALLS = [
    {"id": 1, "method": "SendMessage", "request": _SEND.SerializeToString()},
    {"id": 2, "method": "MarkRead", "request": _MARK.SerializeToString()},
    {"id": 3, "method": "WhoAmI"},
]
_JSON = {
    "calls": [
        {"id": "1", "method": "SendMessage", "request": {"message": {"userId": "eve", "payload": "aGk="}}}
    ],
    "watchPresence": {"userIds": ["ann"]},
    "acknowledgeThroughSeq": 0,
}
_VALUES = (None, True, -1, 1e400, 2**64, 0.5, "", "\ud800", "\0", [], [None], [[]], {}, {"": {}}, [{}])


def mutated(rng: random.Random, data: bytes) -> bytes:
    changed = bytearray(data)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(changed) + 1)
        insert = rng.choice(
            (b"", rng.randbytes(1), b"\xff" * 9, b"\x0b" * 200, data[rng.randrange(len(data)) :])
        )
        changed[at : at + rng.choice((0, 1, 1, 8))] = insert
    return bytes(changed)


def retyped(rng: random.Random, value: object) -> object:
    """Replaces some of the values in a JSON document."""
    if rng.random() < 0.1:
        return rng.choice(_VALUES)
    if isinstance(value, dict):
        return {name: retyped(rng, each) for name, each in value.items()}
    return [retyped(rng, each) for each in value] if isinstance(value, list) else value


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LocalCluster, Front, Path]]:
    log = tmp_path_factory.mktemp("gateway") / "log"
    with LocalCluster(nodes=1) as cluster, front(cluster.endpoints, log=log) as gateway:
        yield cluster, gateway, log


@pytest.fixture
def bystander(site: tuple[LocalCluster, Front, Path]) -> Iterator[None]:
    """Stays connected, and can still chat afterwards."""
    _, gateway, log = site
    with Device(gateway.address, "", user_id="ann", device_id="phone") as ann:
        ann.ready()
        yield
        note = text("ann", str(ann.ready().processed_through_seq))
        note.message.sender_id = "ann"
        ann.call(note)
        assert ann.receive().message.message_id == note.message.message_id
    assert "unexpectedly" not in log.read_text()
    assert "Traceback" not in log.read_text()


@rounds
@pytest.mark.usefixtures("bystander")
@pytest.mark.parametrize("transport", ["protobuf", pytest.param("JSON", marks=pytest.mark.nightly)])
def test_fuzzed_device_frames_cause_no_internal_error(
    site: tuple[LocalCluster, Front, Path], transport: str, seed: int, count: int
) -> None:
    rng, reasons = random.Random(seed), set()
    valid = ConnectDeviceRequest(calls=_CALLS, watch_presence={"user_ids": ["ann"]}).SerializeToString()
    for _ in range(count):
        if transport == "protobuf":
            data: str | bytes = mutated(rng, valid)
        elif rng.random() < 0.5:
            data = mutated(rng, json.dumps(_JSON).encode()).decode("latin-1")
        else:
            data = json.dumps(retyped(rng, _JSON))
        with Device(site[1].address, "", transport, user_id="eve", device_id="phone") as eve:
            eve.ready()
            with suppress(ConnectionClosed):
                eve.socket.send(data)
            eve.frame(ping=1 << 40)
            eve.wait(lambda: eve.state.pong == 1 << 40 or eve.close_error is not None)
            reasons |= {eve.state.close.reason, *(each.error.reason for each in eve.state.results)}
    assert {"", "INVALID_ARGUMENT"} <= reasons
    assert "INTERNAL" not in reasons


@rounds
@pytest.mark.usefixtures("bystander")
def test_fuzzed_multiplex_requests_cause_no_internal_error(
    site: tuple[LocalCluster, Front, Path], seed: int, count: int
) -> None:
    rng, codes = random.Random(seed), set()
    opening = {"hello": {"user_id": "eve", "device_id": "phone"}, "may_register": True}
    first = MultiplexRequest(gateway_key=bytes(32), commands=[{"handle": 1, "open": opening}])
    commands = [
        *({"call": each} for each in _CALLS),
        {"acknowledge_through_seq": 5},
        {"watch_presence": {"user_ids": ["ann"]}},
        {"refresh_token": "token"},
        {"close": {"is_broken": True}},
    ]
    valid = MultiplexRequest(commands=[{"handle": 1, **each} for each in commands]).SerializeToString()
    with grpc.insecure_channel(site[0].endpoints) as channel:
        for _ in range(count):
            opened = threading.Event()

            def requests(opened=opened) -> Iterator[bytes]:
                yield first.SerializeToString()
                opened.wait(PATIENCE_S)
                yield mutated(rng, valid)

            call = channel.stream_stream("/kvraft.v1.GatewayService/Multiplex")(
                requests(), timeout=PATIENCE_S
            )
            with suppress(grpc.RpcError):
                for response in call:
                    if response:
                        opened.set()
            codes.add(call.code())
    assert codes == {grpc.StatusCode.OK, grpc.StatusCode.INVALID_ARGUMENT}
