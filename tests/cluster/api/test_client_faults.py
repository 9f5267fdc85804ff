"""A client that is lost by no wrong argument, cancelled task, other loop, fork or blocked loop."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from kvraft.testing import LocalCluster

PROGRAM = Path(__file__).parents[1] / "programs" / "client_faults.py"
PATIENCE_S = 60.0


def test_application_survives_misusing_the_client() -> None:
    with LocalCluster(nodes=3) as cluster:
        command = [sys.executable, PROGRAM, cluster.endpoints]
        ended = subprocess.run(command, capture_output=True, timeout=PATIENCE_S, check=False)
    assert ended.returncode == 0, ended.stderr.decode()
    assert ended.stdout.endswith(b"all is well\n")
