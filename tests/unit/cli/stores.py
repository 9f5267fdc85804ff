"""Real Redis and etcd servers on loopback, as sources of imports."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from redis import Redis

from kvraft.local.ports import free_ports
from tests.cluster.support.harness import until


@contextmanager
def _server(directory: Path, port: int, program: str, *flags: object) -> Iterator[None]:
    log = directory / f"{port}.log"

    def listens() -> bool:
        assert process.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    command = [program, *map(str, flags)]
    with log.open("wb") as out, subprocess.Popen(command, cwd=directory, stdout=out, stderr=out) as process:
        try:
            until(listens, f"{program} listens")
            yield
        finally:
            process.kill()


class RedisServer(Redis):
    def __init__(self, port: int) -> None:
        super().__init__("127.0.0.1", port, protocol=2)
        self.port = port

    def url(self, login: str = "") -> str:
        return f"redis://{login}127.0.0.1:{self.port}"

    def do(self, *words: object) -> Any:
        return self.execute_command(*words)


@contextmanager
def redis_server(directory: Path, *flags: object) -> Iterator[RedisServer]:
    (port,) = free_ports(1)
    flags = ("--port", port, "--save", "", "--bind", "127.0.0.1", *flags)
    with _server(directory, port, "redis-server", *flags), RedisServer(port) as client:
        yield client


@contextmanager
def redis_cluster(directory: Path) -> Iterator[list[RedisServer]]:
    """Three shards."""
    with ExitStack() as stack:
        shards: list[RedisServer] = []
        for number, bus in enumerate(free_ports(3)):
            flags = "--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-config-file", f"{bus}.conf"
            shard = stack.enter_context(redis_server(directory, *flags))
            shard.do("CLUSTER", "ADDSLOTSRANGE", 16_384 * number // 3, 16_384 * (number + 1) // 3 - 1)
            for other in shards:
                other.do("CLUSTER", "MEET", "127.0.0.1", shard.port, bus)
            shards.append(shard)
        until(lambda: all(b"state:ok" in each.do("CLUSTER", "INFO") for each in shards), "a Redis Cluster")
        yield shards


class EtcdServer:
    def __init__(self) -> None:
        self.port, self.tls_port, self.peer_port = free_ports(3)
        self.headers: dict[str, str] = {}

    def url(self, login: str = "") -> str:
        return f"etcd://{login}127.0.0.1:{self.port}"

    def call(self, path: str, **fields: object) -> dict[str, Any]:
        body = json.dumps(fields, default=lambda data: b64encode(data).decode()).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}/v3/{path}", body, self.headers)
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)

    def enable_auth(self, password: str) -> None:
        self.call("auth/user/add", name="root", password=password)
        self.call("auth/role/add", name="root")
        self.call("auth/user/grant", user="root", role="root")
        self.call("auth/enable")

    def invalidate_tokens(self, password: str) -> None:
        self.headers = {}
        self.headers["Authorization"] = self.call("auth/authenticate", name="root", password=password)[
            "token"
        ]
        self.call("auth/user/changepw", name="root", password=password)


@contextmanager
def etcd_server(directory: Path, *tls_flags: str) -> Iterator[EtcdServer]:
    etcd = EtcdServer()
    peer = f"http://127.0.0.1:{etcd.peer_port}"
    urls = f"http://127.0.0.1:{etcd.port}" + (f",https://127.0.0.1:{etcd.tls_port}" if tls_flags else "")
    flags = [f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}", f"--listen-peer-urls={peer}"]
    flags += [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}", "--bcrypt-cost=4"]
    with _server(directory, etcd.port, "etcd", *flags, *tls_flags):
        yield etcd
    shutil.rmtree(directory / "default.etcd")
