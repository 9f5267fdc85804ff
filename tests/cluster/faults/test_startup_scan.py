"""A node that has crashed twice scans its state before it uses it."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import time
import uuid
from pathlib import Path

import pytest

from kvraft.local.child_nodes import serve_command
from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from tests.cluster.faults.test_damage import KEYS, fill
from tests.cluster.support.harness import PATIENCE_S, Cluster, until
from tests.unit.server.ops.test_endpoint import ask

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd's abstract socket")

YEAR_S = 365 * 86_400
PROGRESS = re.compile(r"scanning the state before using it .*rows=(\d+)")
SLOW_NODE = """
import runpy, time
from kvraft.storage.state import resumable_scan

def slow_chunks(rows):
    for row in rows:
        time.sleep(0.1)
        yield [row]

resumable_scan.chunks, resumable_scan.SAVE_INTERVAL_S = slow_chunks, 0
runpy.run_module("kvraft", run_name="__main__")
"""


def interrupted_start(cluster: Cluster, ops_port: int, signal_number: int) -> tuple[int, int]:
    """Starts the node with a scan that would take a minute, and ends it once that has reported progress.
    Returns the exit code, and the number of rows in that report."""
    command = serve_command(
        node_id=1,
        cluster_name="test",
        data_directory=cluster.data_directory(1),
        members=cluster.members,
        program=[sys.executable, "-c", SLOW_NODE],
    )
    name = f"kvraft-test-{uuid.uuid4()}"
    log = cluster.directory / f"{name}.log"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd, log.open("wb") as output:
        systemd.bind(f"\0{name}")
        systemd.settimeout(PATIENCE_S)
        with subprocess.Popen(
            [*command, f"--ops-address=127.0.0.1:{ops_port}"],
            env=os.environ | {"NOTIFY_SOCKET": f"@{name}"},
            stderr=output,
        ) as node:
            try:
                assert [systemd.recv(100) for _ in range(2)] == [
                    b"WATCHDOG=1",
                    b"EXTEND_TIMEOUT_USEC=90000000",
                ]
                assert [ask(ops_port, path)[0] for path in ("/startupz", "/livez", "/readyz")] == [
                    200,
                    200,
                    503,
                ]
                # Another thread writes the log, so the report may follow the notifications.
                until(lambda: PROGRESS.search(log.read_text()) is not None, "the scan logs its progress")
                node.send_signal(signal_number)
                node.wait(PATIENCE_S)
            finally:
                node.kill()
    return node.returncode, int(PROGRESS.search(log.read_text())[1])


def test_the_scan_passes_the_probes_and_resumes(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=["--flush-interval-ms=100"]) as cluster:
            await fill(cluster)
            await cluster.kill(1)
            (cluster.data_directory(1) / "CRASHES").write_text("Fatal Python error: Aborted\n" * 2)
            (ops_port,) = free_ports(1)
            assert interrupted_start(cluster, ops_port, signal.SIGKILL) == (-signal.SIGKILL, 1)
            exit_code, rows = interrupted_start(cluster, ops_port, signal.SIGTERM)
            assert (exit_code, rows > 1) == (exit_codes.OK, True)
            cluster.start(1)
            async with cluster.client() as client:
                assert len((await client.kv.range(page_size=1_000)).kvs) == len(KEYS)

    asyncio.run(story())


def test_a_node_that_was_never_scanned_reports_the_age_of_its_data(tmp_path: Path) -> None:
    async def story() -> None:
        (ops_port,) = free_ports(1)
        async with Cluster(tmp_path, nodes=1, flags=[f"--ops-address=127.0.0.1:{ops_port}"]) as cluster:
            await cluster.kill(1)
            directory, created_s = cluster.data_directory(1), time.time() - YEAR_S
            (directory / "SCANNED").unlink(missing_ok=True)  # as 0.7.0 leaves it
            os.utime(directory / "FORMAT", (created_s, created_s))
            cluster.start(1)
            await cluster.leader()
            metrics = (await asyncio.to_thread(ask, ops_port, "/metrics"))[1]
            assert (
                float(re.search(r"^kvraft_state_scan_age_seconds (\S+)", metrics, re.MULTILINE)[1]) >= YEAR_S
            )

    asyncio.run(story())
