"""The story of `examples/`, told with plain generated code: Ann writes to Bob while leaders are killed."""

from __future__ import annotations

import re
import shlex
import subprocess

import pytest

from kvraft.testing import LocalCluster
from tests.clients.languages import ROOT

EXAMPLES = {
    "go": "go run . {endpoints}",
    "java": "mvn -q compile exec:java '-Dexec.args={endpoints}'",
    "rust": "cargo run --quiet -- {endpoints}",
    "typescript": "npm start {endpoints}",
}
"""How each is built and run, in its folder."""
EXPECTED = [f"Hello {number}" for number in range(1, 301)]
KILL_AT = (60, 120, 180)


@pytest.mark.parametrize(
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
def test_each_message_comes_once_and_in_order(language: str) -> None:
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
