"""The story of `examples/`, told with plain generated code: Ann writes to Bob while leaders are killed."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess

import pytest

from kvraft.testing import LocalCluster
from tests.clients.languages import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.toolchain]

EXAMPLES = {
    "go": "go run . {endpoints}",
    "java": "mvn -q compile exec:java '-Dexec.args={endpoints}'",
    "rust": "cargo run --quiet -- {endpoints}",
    "typescript": "npm start {endpoints}",
}
"""How each is built and run, in its folder. Where the first word is not installed, it is skipped."""
EXPECTED = [f"Hello {number}" for number in range(1, 301)]
KILL_AT = (60, 120, 180)


@pytest.mark.parametrize(
    "language",
    [pytest.param(each, marks=pytest.mark.nightly) if each == "rust" else each for each in EXAMPLES],
)  # Rust's dependencies take minutes to compile
def test_each_message_comes_once_and_in_order(language: str) -> None:
    tool = EXAMPLES[language].split()[0]
    if shutil.which(tool) is None:
        pytest.skip(f"examples/{language}: {tool} is not installed")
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
