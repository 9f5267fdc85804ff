"""`make coverage` counts the branches of killed child processes."""

from __future__ import annotations

import subprocess
import sys
import venv
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROGRAM = """\
import os, sys
if len(sys.argv) > 1:
    os.kill(os.getpid(), 9)
if os.sep:
    pass
"""
COMMAND = """
import subprocess, sys
for arguments in ([], ["die"]):
    subprocess.run([sys.executable, sys.argv[1], *arguments], env={})
sys.exit(3)
"""


def test_a_killed_child_with_another_environment_is_measured(tmp_path: Path) -> None:
    venv.create(tmp_path / "venv", symlinks=True)
    python, program = tmp_path / "venv/bin/python", tmp_path / "kvraft/program.py"
    program.parent.mkdir()
    program.write_text(PROGRAM)
    command = [python, "-m", "tests.support.branches", "missed", python, "-c", COMMAND, program]
    ran = subprocess.run(
        command, cwd=tmp_path, env={"PYTHONPATH": str(ROOT)}, capture_output=True, text=True, check=False
    )
    if sys.version_info < (3, 14):
        assert (ran.returncode, ran.stdout) == (1, "")
        assert "It needs Python 3.14" in ran.stderr
    else:
        assert ran.returncode == 3
        assert ran.stdout.split()[-5:] == ["75.00%", "3", "of", "4", "total"]
        assert (tmp_path / "missed").read_text() == "kvraft/program.py:4: <module> never jumps: if os.sep:\n"
