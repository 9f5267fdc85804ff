"""The template unit for further cells on a machine."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path

import pytest

from kvraft.commands.init.variables import read as read_variables
from tests.docs.blocks import ROOT
from tests.unit.commands.test_init import init


@pytest.mark.parametrize("has_cell_0", [True, False])
def test_a_further_cell_does_not_take_the_addresses_of_cell_0(tmp_path: Path, has_cell_0: bool) -> None:
    init(chat := tmp_path / "chat", "a")
    etc, unit = chat / "node1", (ROOT / "deploy/systemd/kvraft@.service").read_text().replace("\\\n", " ")
    (etc / "node.env").write_text(f"{(etc / 'node.env').read_text()}KVRAFT_LOG_LEVEL=debug\n")
    if not has_cell_0:
        (etc / "kvraft.toml").unlink()
    unit = unit.replace("%i", "1").replace("$$", "$").replace("cd /etc/kvraft", "cd .")
    unit = re.sub("/(etc/kvraft|run)/", "", unit)
    for command in re.findall(r"(?m)^ExecStartPre=\+(.*)", unit):
        subprocess.run(shlex.split(command), cwd=etc, check=True)
    variables: dict[str, str] = {}
    for name in re.findall("(?m)^EnvironmentFile=-(.*)", unit):
        variables |= read_variables(etc / name) if (etc / name).exists() else {}
    shared = {"KVRAFT_NODE_ID": "1", "KVRAFT_LOG_LEVEL": "debug"}
    assert variables == (shared if has_cell_0 else read_variables(etc / "node.env"))
