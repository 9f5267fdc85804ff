"""`kvraft dev`, as somebody at a terminal meets it."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from kvraft.etcd.v3.rpc_pb2 import PutRequest
from kvraft.etcd.v3.rpc_pb2_grpc import KVStub
from kvraft.local.child_nodes import log_path
from kvraft.local.ports import free_ports
from kvraft.process import exit_codes

PATIENCE_S = 60

pytestmark = pytest.mark.cold_start


@contextmanager
def dev(directory: Path) -> Iterator[subprocess.Popen[str]]:
    """Three nodes on free ports, for etcd's clients too, stopped in the end if the test has not."""
    ports = free_ports(8)
    process = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "kvraft",
            "dev",
            f"--data-dir={directory}",
            f"--base-port={ports.start}",
            "--gateway",
            f"--etcd=127.0.0.1:{ports[-1]}",
        ],
        stdout=subprocess.PIPE,
        text=True,
    )
    with process:
        try:
            yield process
        finally:
            process.terminate()
            process.wait(PATIENCE_S)


def read_until(process: subprocess.Popen[str], *patterns: str) -> list[str]:
    """The lines up to the moment when each pattern was met by one of them."""
    assert process.stdout is not None
    lines: list[str] = []
    wanted = set(patterns)
    for line in process.stdout:
        lines.append(line)
        wanted -= {pattern for pattern in wanted if re.search(pattern, line)}
        if not wanted:
            return lines
    raise AssertionError(f"ended without {wanted}: {lines}")


def test_dev_cluster_survives_a_node_kill_stops_and_restarts(tmp_path: Path) -> None:
    with dev(tmp_path / "data") as process:
        lines = read_until(
            process,
            *(rf"^node{n}: started" for n in (1, 2, 3)),
            "elected leader in term",
            "^gateway: started",
        )
        assert lines[0].startswith("export KVRAFT_ENDPOINTS=127.0.0.1:")
        leader = next(line for line in lines if "elected" in line).split(":")[0]
        (etcd,) = [line.partition("ETCDCTL_ENDPOINTS=")[2] for line in lines if "ETCDCTL" in line]
        with grpc.insecure_channel(etcd.strip()) as channel:
            KVStub(channel).Put(PutRequest(key=b"greeting", value=b"hello"), timeout=PATIENCE_S)

        os.kill(_pid_of(process, leader), signal.SIGKILL)
        lines = read_until(process, rf"^{leader}: died \(SIGKILL\)", "elected leader in term")
        assert not any(line.startswith(f"{leader}: elected") for line in lines)

        process.send_signal(signal.SIGINT)
        survivors = {"node1", "node2", "node3"} - {leader}
        read_until(process, *(rf"^{node}: stopped" for node in (*survivors, "gateway")))
        assert process.wait(PATIENCE_S) == exit_codes.OK

    with dev(tmp_path / "data") as process:
        read_until(process, rf"^{leader}: started", "elected leader in term")


def test_an_interpreted_cluster_says_so_in_one_line(tmp_path: Path, monkeypatch, capfd) -> None:
    monkeypatch.setenv("KVRAFT_PURE_PYTHON", "1")
    with dev(tmp_path) as process:
        read_until(process, "elected leader in term")
    (line,) = capfd.readouterr().err.splitlines()
    assert re.fullmatch(r"kvraft runs interpreted; .* as many messages: unset KVRAFT_PURE_PYTHON", line)
    assert log_path(tmp_path, 1).read_text().count(line) == 1


def _pid_of(process: subprocess.Popen[str], node: str) -> int:
    """The child whose command line names this node."""
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    flag = f"--node-id={node.removeprefix('node')}".encode()
    (pid,) = [int(pid) for pid in children if flag in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")]
    return pid


def test_a_gateway_that_is_not_installed_is_reported_before_anything_starts(tmp_path: Path) -> None:
    """`make demo` omits the gateway's packages."""
    program = "import sys; sys.modules['starlette'] = None; from kvraft.__main__ import main; main()"
    flags = ["--auth", f"--data-dir={tmp_path / 'data'}", f"--base-port={free_ports(7).start}"]
    command = [sys.executable, "-c", program, "dev", *flags]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert ran.returncode == exit_codes.USAGE
    assert "the gateway needs starlette" in ran.stderr
    assert "make quickstart" in ran.stderr
    assert "wheel" in ran.stderr
    assert not (tmp_path / "data").exists()
