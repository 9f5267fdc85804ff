"""Expensive and unfinished requests are refused within 512 MiB, while other callers are served."""

from __future__ import annotations

import gzip
import json
import os
import re
import select
import socket
import struct
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import grpc
import pytest
from websockets.sync.client import connect

from kvraft.testing import LocalCluster
from kvraft.v1.group_pb2 import AddGroupMembersRequest
from tests.cluster.support.fronts import Front, bearer, secured_front
from tests.cluster.support.harness import PATIENCE_S, until
from tests.cluster.support.routes import REQUEST_ROUTES, Connection
from tests.faults.hostile import http2

MEMORY_MIB_MAX = 512
UPLOADS, UPLOAD_BYTES = 140, 4_000_000
BATCH = "/kvraft.v1.KvService/BatchWrite"
EMPTY_OBJECTS = b'{"operations":[' + b"{}," * 1_300_000 + b"{}]}"
EMPTY_MESSAGES = b"\x0a\x00" * 2_000_000


def peak_mib(gateway: Front) -> int:
    return (
        int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{gateway.process.pid}/status").read_text())[0]) >> 10
    )


def cpu_s(gateway: Front) -> float:
    """Unlike elapsed time, CPU time does not depend on the load of the machine."""
    ticks = Path(f"/proc/{gateway.process.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


@pytest.fixture(scope="module")
def gateway() -> Iterator[Front]:
    with LocalCluster(1, auth=True) as cluster, secured_front(cluster) as gateway:
        yield gateway


@pytest.fixture(autouse=True)
def other_caller(gateway: Front) -> Iterator[None]:
    done = threading.Event()

    def keep_writing() -> None:
        while True:
            assert gateway.ask("PUT", "/v1/keys/chat/small", "1").status == 200
            if done.wait(0.1):
                return

    with ThreadPoolExecutor(1) as threads:
        writing = threads.submit(keep_writing)
        yield
        done.set()
        writing.result()
    print(f"peak memory of the gateway: {peak_mib(gateway)} MiB")
    assert peak_mib(gateway) < MEMORY_MIB_MAX


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.parametrize(
    ("path", "kind"), [("/v1/keys:batchWrite", "json"), (BATCH, "json"), (BATCH, "proto")]
)
def test_a_million_values_are_refused_cheaply(gateway: Front, path: str, kind: str, encoding: str) -> None:
    body = EMPTY_OBJECTS if kind == "json" else EMPTY_MESSAGES
    headers = {"Content-Type": f"application/{kind}", "Content-Encoding": encoding}
    before_s = cpu_s(gateway)
    answer = gateway.ask("POST", path, gzip.compress(body, 1) if encoding == "gzip" else body, headers)
    assert answer.status == 400
    assert (
        b"more than 16,384 values" if kind == "json" else b"operations has too many entries"
    ) in answer.body
    print(f"CPU time: {cpu_s(gateway) - before_s:.2f} s")
    assert cpu_s(gateway) - before_s < 1


@pytest.mark.parametrize("compression", [grpc.Compression.NoCompression, grpc.Compression.Gzip])
def test_value_count_limit_applies_to_grpc(gateway: Front, compression: grpc.Compression) -> None:
    with (
        grpc.insecure_channel(gateway.address, compression=compression) as channel,
        pytest.raises(grpc.RpcError, match="operations has too many entries"),
    ):
        channel.unary_unary(BATCH)(EMPTY_MESSAGES, timeout=PATIENCE_S)


@pytest.mark.parametrize("count", [500_000, 2_090_000])
def test_a_receive_stream_with_too_many_commands_ends(gateway: Front, count: int) -> None:
    with grpc.insecure_channel(gateway.address) as channel:
        call = channel.stream_stream("/kvraft.v1.MessageService/ReceiveMessages")(
            iter([b"\x0a\x00" * count]), metadata=[("authorization", gateway.token)], timeout=PATIENCE_S
        )
        assert call.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert call.details().startswith("commands has too many entries; at most 2,000 are allowed")


@pytest.mark.parametrize("route", REQUEST_ROUTES)
def test_a_list_past_its_limit_is_refused_on_every_route(gateway: Front, route: str) -> None:
    request = AddGroupMembersRequest(group_id="team", user_ids=[f"user-{number}" for number in range(1_001)])
    with closing(Connection(route, gateway, gateway.token)) as connection:
        outcome = connection.call(request)
    assert outcome.verdict == ("INVALID_ARGUMENT", "no")
    assert "user_ids has too many entries; at most 1,000 are allowed" in outcome.result


def test_a_list_in_a_query_is_counted(gateway: Front) -> None:
    answer = gateway.ask("GET", "/v1/presence?" + "&".join(["user_ids=bob"] * 101))
    assert answer.status == 400
    assert b"user_ids has too many entries" in answer.body


def test_a_socket_with_too_many_commands_is_closed(gateway: Front) -> None:
    with connect(f"ws://{gateway.address}/v1/socket", additional_headers=bearer(gateway.token)) as receiver:
        receiver.send(json.dumps({"commands": [{}] * 2_001}))
        assert "commands has too many entries" in json.loads(receiver.recv(PATIENCE_S))["problem"]["detail"]


@pytest.mark.parametrize("method", ["Get", "Put", "Watch"])
def test_too_many_headers_are_refused(gateway: Front, method: str) -> None:
    headers = {f"x{number}": "1" for number in range(200)}
    with grpc.insecure_channel(gateway.address) as channel:
        call = channel.unary_stream(f"/kvraft.v1.KvService/{method}")(b"", metadata=list(headers.items()))
        assert call.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert "too many headers" in call.details()
    answer = gateway.ask("GET", "/v1/keys/chat/small", None, headers)
    assert (answer.status, answer.json["reason"]) == (431, "INVALID_ARGUMENT")


def test_the_size_limit_applies_after_decompression(gateway: Front) -> None:
    body = gzip.compress(b" " * (16 << 20), 1)
    headers = {"Content-Type": "application/json", "Content-Encoding": "gzip"}
    for path in ("/v1/keys:batchWrite", BATCH):
        assert gateway.ask("POST", path, body, headers).status == 413


def test_unfinished_http_uploads_make_way_for_new_requests(gateway: Front) -> None:
    head = "POST {} HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n"
    with ExitStack() as stack:
        uploads = []
        for path in ("/v1/keys:batchWrite", BATCH) * (UPLOADS // 2):
            upload = stack.enter_context(socket.create_connection(("127.0.0.1", gateway.port), PATIENCE_S))
            with suppress(ConnectionError):
                upload.sendall(head.format(path, UPLOAD_BYTES + 1).encode() + bytes(UPLOAD_BYTES))
            uploads.append(upload)
        until(lambda: len(select.select(uploads, [], [], 0)[0]) >= UPLOADS - 25, "the oldest are refused")
        assert uploads[0].recv(100).startswith(b"HTTP/1.1 429")
        assert gateway.ask("PUT", "/v1/keys/chat/large", bytes(1 << 20)).status == 200


def upload_unfinished(connection: http2.Connection, path: str, token: str) -> None:
    """Sends all but the last byte of a message, within HTTP/2 flow control."""
    stream_id = connection.open(path, headers_more=(("authorization", token),))
    rest, windows = memoryview(http2.message(bytes(UPLOAD_BYTES)))[:-1], {0: 65_535, stream_id: 65_535}
    while rest:
        if size := min(*windows.values(), len(rest)):
            connection.send(connection.data(stream_id, bytes(rest[:size])))
            rest, windows = rest[size:], {each: left - size for each, left in windows.items()}
        elif (frame := connection.receive()) is None or frame.kind == http2.RST_STREAM:
            pytest.fail("the newest upload was refused")
        elif frame.kind == http2.WINDOW_UPDATE:
            windows[frame.stream_id] += int.from_bytes(frame.payload)
        elif frame.kind == http2.SETTINGS and not frame.flags:
            windows[stream_id] += dict(struct.iter_unpack(">HI", frame.payload))[4] - 65_535
            connection.send(http2.frame(http2.SETTINGS, http2.ACK, 0))


def test_unfinished_grpc_messages_share_the_budget(gateway: Front) -> None:
    with ExitStack() as stack:
        for path in (BATCH, "/kvraft.v1.PipelineService/Pipeline") * (UPLOADS // 2):
            connection = stack.enter_context(http2.Connection(gateway.address, timeout_s=PATIENCE_S))
            upload_unfinished(connection, path, gateway.token)
        assert gateway.ask("PUT", "/v1/keys/chat/large", bytes(1 << 20)).status == 200


@pytest.mark.sampled
@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.parametrize("is_valid", [False, True])
def test_concurrent_large_requests_are_processed_or_get_429(
    gateway: Front, encoding: str, is_valid: bool
) -> None:
    puts = [{"put": {"key": f"Y2hhdC9{letter}", "value": "A" * 1_300_000}} for letter in "hij"]
    body = json.dumps({"operations": puts}).encode() if is_valid else EMPTY_OBJECTS
    body = gzip.compress(body) if encoding == "gzip" else body

    def post(_: int) -> int:
        try:
            return gateway.ask("POST", "/v1/keys:batchWrite", body, {"Content-Encoding": encoding}).status
        except ConnectionError:  # refused while it was still being sent
            return 429

    with ThreadPoolExecutor(UPLOADS) as threads:
        assert set(threads.map(post, range(UPLOADS))) - {429} == {200 if is_valid else 400}
