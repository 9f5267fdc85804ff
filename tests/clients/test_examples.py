"""The generated clients of `examples/`: Ann writes to Bob while nodes crash, hang or lose their peers."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from kvraft.testing import LocalCluster
from tests.clients.languages import ROOT
from tests.cluster.support.harness import PATIENCE_S, Cluster
from tests.cluster.support.wan import Wan

EXAMPLES = {
    "go": "go run . {endpoints}",
    "java": "mvn -q compile exec:java '-Dexec.args={endpoints}'",
    "rust": "cargo run --quiet -- {endpoints}",
    "typescript": "npm start {endpoints}",
}
"""How each is built and run, in its folder."""
EXPECTED = [f"Hello {number}" for number in range(1, 301)]
KILL_AT = (60, 120, 180)

pytestmark = pytest.mark.parametrize(
    "language",
    [
        pytest.param("go", marks=pytest.mark.needs("go")),
        pytest.param("java", marks=pytest.mark.needs("java")),
        # Its dependencies take minutes to compile.
        pytest.param("rust", marks=[pytest.mark.needs("rust"), pytest.mark.nightly]),
        pytest.param("typescript", marks=pytest.mark.needs("node")),
    ],
)


@pytest.mark.release(covered_by="clients/test_one_channel.py::test_a_generated_client_fails_over")
def test_example_delivers_each_message_once_and_in_order(language: str) -> None:
    with LocalCluster() as cluster:
        command = shlex.split(EXAMPLES[language].format(endpoints=cluster.endpoints.replace(",", " ")))
        folder = ROOT / "examples" / language
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as story:
            assert story.stdout is not None
            read: list[str] = []
            output = ""
            for line in story.stdout:
                output += line
                read += re.findall(r"Hello \d+", line)  # Maven puts escape sequences around it
                if len(read) in KILL_AT:
                    leader = cluster.leader()
                    cluster.kill(leader)
                    cluster.start(leader)
    assert story.returncode == 0, output  # Maven prints errors to stdout
    assert read == EXPECTED


@pytest.mark.parametrize("fault", ["partition", "hang"])
@pytest.mark.release(covered_by="clients/test_one_channel.py::test_a_generated_client_fails_over")
def test_an_example_avoids_a_faulty_node(language: str, fault: str, tmp_path: Path) -> None:
    """An example that kept calling the node would wait for over 100 timeouts."""

    async def scenario() -> list[str]:
        async with cluster:
            for node_id, process in cluster.processes.items():
                wan.place(process.pid, str(node_id))
            command = shlex.split(EXAMPLES[language].format(endpoints=cluster.endpoints.replace(",", " ")))
            story = await asyncio.create_subprocess_exec(
                *command, cwd=ROOT / "examples" / language, stdout=subprocess.PIPE, process_group=0
            )
            try:
                output = await story.stdout.readuntil(b"Hello 10")
                if fault == "hang":
                    cluster.processes[1].send_signal(signal.SIGSTOP)
                else:
                    wan.lose("1")
                output += (await asyncio.wait_for(story.communicate(), PATIENCE_S))[0]
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(story.pid, signal.SIGKILL)
                await story.wait()
        assert story.returncode == 0, output
        return re.findall(r"Hello \d+", output.decode())

    cluster = Cluster(tmp_path)
    with Wan() as wan:
        for node_id in cluster.node_ids:
            wan.expose(cluster, node_id, str(node_id))
        assert asyncio.run(scenario()) == EXPECTED
