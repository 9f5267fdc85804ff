"""The manual's generated clients fail over between the nodes of `kvraft init`, under mTLS.

Each program is the manual's code and a loop. For each line of input, the loop writes that line to a key and
reads it back, and prints the ID of the member that responded and the value, or 0 and the error. Python and Go
use stubs from the manual's commands. Both end with the manual's calls while a node is down.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cluster.operations.test_init import init
from tests.cluster.security.test_initial_auth import Deployment
from tests.cluster.support.harness import PATIENCE_S, until
from tests.cluster.support.wan import Wan
from tests.docs.blocks import ROOT, blocks_of
from tests.support.launcher import relay

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8"),
]

BLOCKS = blocks_of(ROOT / "docs" / "clients" / "grpc.md")

PYTHON = """
MANUAL
import sys
from kvraft.v1.kv_pb2 import GetRequest, PutRequest
from kvraft.v1.kv_pb2_grpc import KvServiceStub

kv = KvServiceStub(channel)
for line in sys.stdin:
    try:
        kv.Put(PutRequest(key=b"k", value=line.strip().encode()), timeout=5)
        found = kv.Get(GetRequest(key=b"k"), timeout=5)
        print(found.header.member_id, found.kv.value.decode(), flush=True)
    except grpc.RpcError as error:
        print(0, repr(error.details()), flush=True)
"""

JS = """
MANUAL
import { createInterface } from "node:readline";

const key = Buffer.from("k");
for await (const line of createInterface(process.stdin)) {
  try {
    await call("put", { key, value: Buffer.from(line) });
    const found = await call("get", { key });
    console.log(`${found.header.memberId} ${found.kv.value}`);
  } catch (error) {
    console.log("0", JSON.stringify(error.message));
  }
}
"""

GO = """
package main

import (
    "bufio"; "context"; "fmt"; "os"; "time"

    kvraftv1 "example.com/app/kvraft/v1"
)

func main() {
    channel, ctx := connect()
    kv := kvraftv1.NewKvServiceClient(channel)
    attempt := func(value []byte) (*kvraftv1.GetResponse, error) {
        ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
        defer cancel()
        if _, err := kv.Put(ctx, &kvraftv1.PutRequest{Key: []byte("k"), Value: value}); err != nil {
            return nil, err
        }
        return kv.Get(ctx, &kvraftv1.GetRequest{Key: []byte("k")})
    }
    for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
        if found, err := attempt(lines.Bytes()); err != nil {
            fmt.Printf("0 %q\\n", err)
        } else {
            fmt.Println(found.Header.MemberId, string(found.Kv.Value))
        }
    }
    example()
}
"""


class Sites(Deployment):
    """Each node's peer port is behind a relay. Each fault is a context manager."""

    def start_founders(self) -> None:
        self._wan = self.enter_context(Wan())
        ports = enumerate(self.ports[1:6:2], 1)
        self._peers = [self._wan.relay(f"127.0.0.{node}:{port}", str(node)) for node, port in ports]
        self._running = {node: self._start(node) for node in (1, 2, 3)}

    def _start(self, node: int) -> subprocess.Popen[bytes]:
        config = self.directory / f"node{node}" / "kvraft.toml"
        self.start(f"--config={config}", f"--peer-address={self._peers[node - 1]}")
        self._wan.place(self.nodes[-1].pid, str(node))
        return self.nodes[-1]

    @contextmanager
    def partition(self, node: int) -> Iterator[None]:
        self._wan.lose(str(node))
        try:
            yield
        finally:
            self._wan.restore(str(node))

    @contextmanager
    def hang(self, node: int) -> Iterator[None]:
        self._running[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._running[node].send_signal(signal.SIGCONT)

    @contextmanager
    def crash(self, node: int) -> Iterator[None]:
        self._running[node].kill()
        self._running[node].wait()
        try:
            yield
        finally:
            self._running[node] = self._start(node)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with Sites(tmp_path_factory.mktemp("channel") / "chat") as deployment:
        # Each node has its own host, so that its certificate matches no other node's address.
        ports = enumerate(deployment.ports[:6:2], 1)
        deployment.endpoints = [f"127.0.0.{number}:{port}" for number, port in ports]
        init(deployment, *deployment.endpoints, *deployment.flags)
        deployment.start_founders()
        yield deployment


def block(language: str, marker: str) -> str:
    (code,) = (each.code for each in BLOCKS if each.language == language and marker in each.code)
    return code


def build(language: str, code: str, directory: Path) -> list[str | Path]:
    """Returns the command that runs the manual's code in the directory."""
    (directory / "protos").symlink_to(ROOT / "protos")
    path = {"PATH": f"{directory / 'bin'}:{relay.path()}"}
    if language == "python":
        subprocess.run(["bash", "-ec", block("sh", "--python_out")], cwd=directory, env=path, check=True)
        (directory / "kvraft" / "__init__.py").touch()  # hides the installed package
        calls = block("python", "SendMessage").replace(
            "timeout=5", f"timeout={PATIENCE_S}, wait_for_ready=True"
        )
        return [sys.executable, "-c", PYTHON.replace("MANUAL", code) + calls]
    if language == "js":
        shutil.copytree(Path(__file__).with_name("grpc_js"), directory, dirs_exist_ok=True)
        subprocess.run(["npm", "ci", "--no-audit", "--ignore-scripts"], cwd=directory, check=True)
        (directory / "main.js").write_text(JS.replace("MANUAL", code))
        return ["node", "main.js"]
    for name in ("go.mod", "go.sum"):  # for their versions of gRPC and the plugins
        shutil.copy(ROOT / "clients" / "go" / name, directory)
    (directory / "manual.go").write_text(code.replace("func main()", "func example()"))
    (directory / "main.go").write_text(GO)
    prepare = "go mod edit -module example.com/app\ngo build -o bin/ tool\n"
    script = f"{prepare}{block('sh', '--go_out')}go build -o main ."
    subprocess.run(["bash", "-ec", script], cwd=directory, env=os.environ | path, check=True)
    return [directory / "main"]


@pytest.mark.parametrize(
    "language",
    [
        "python",
        pytest.param("js", marks=pytest.mark.needs("node")),
        pytest.param("go", marks=pytest.mark.needs("go")),
    ],
)
@pytest.mark.parametrize("fault", ["partition", pytest.param("hang", marks=pytest.mark.release)])
def test_a_generated_client_fails_over(language: str, fault: str, cluster: Sites, tmp_path: Path) -> None:
    fail_over(language, block(language, "kvraft.internal"), [fault, "crash"], cluster, tmp_path)


@pytest.mark.parametrize(
    ("config", "fault"),
    [
        ("service_config", "crash"),
        pytest.param("service_config_numbered", "crash", marks=pytest.mark.release),
        pytest.param("service_config_numbered_failover", "partition", marks=pytest.mark.release),
    ],
)
def test_another_service_config_fails_over(config: str, fault: str, cluster: Sites, tmp_path: Path) -> None:
    code = block("python", "kvraft.internal").replace("service_config_failover", config)
    fail_over("python", code, [fault], cluster, tmp_path)


def fail_over(language: str, code: str, faults: list[str], cluster: Sites, tmp_path: Path) -> None:
    """Injects each fault into a node that the client uses."""
    shown = ("127.0.0.1:7001", "127.0.0.1:7003", "127.0.0.1:7005")
    for example, address in zip(shown, cluster.endpoints, strict=True):
        assert example in code
        code = code.replace(example, address)
    shutil.copytree(cluster.directory / "service", tmp_path, dirs_exist_ok=True)
    command, pipe = build(language, code, tmp_path), subprocess.PIPE

    def served_by(value: str) -> int:
        print(value, file=client.stdin, flush=True)
        member, found = reader.submit(client.stdout.readline).result(PATIENCE_S).strip().split(" ", 1)
        print(member, found)
        assert member == "0" or found == value
        return int(member)

    def steady_members() -> list[int]:
        """Retries would hide a channel that still sends every third call to the faulty node."""
        members: list[int] = []

        def is_steady() -> bool:
            members.append(served_by(str(len(members))))
            return len(members) >= 6 and all(members[-6:])

        until(is_steady, "6 consecutive writes and reads succeed")
        return members[-6:]

    with (
        ThreadPoolExecutor(1) as reader,
        subprocess.Popen(command, cwd=tmp_path, stdin=pipe, stdout=pipe, text=True) as client,
    ):
        try:
            for fault in faults:
                used = steady_members()[-1]
                with getattr(cluster, fault)(used):
                    assert used not in steady_members()
                    if fault == faults[-1] and language != "js":
                        output = client.communicate(timeout=PATIENCE_S)[0]
                        assert (client.returncode, output) == (0, "hi\n" if language == "python" else "")
        finally:
            client.kill()
