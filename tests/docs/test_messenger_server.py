"""The process of the example messenger, without a browser."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kvraft.local.ports import free_ports
from tests.cluster.support.harness import PATIENCE_S
from tests.docs.messenger import SERVER


@pytest.mark.release(covered_by="docs/test_messenger.py::test_one_command_starts_everything")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP], ids=["Ctrl-C", "hangup"])
def test_a_signal_from_the_terminal_shuts_the_cluster_down(tmp_path: Path, number: signal.Signals) -> None:
    port, base_port = free_ports(8)[:2]
    command = [sys.executable, SERVER, f"--data-dir={tmp_path / 'data'}", "--push=mailto:ann@example.com"]
    command += [f"--port={port}", f"--base-port={base_port}"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
    ) as server:
        assert any(line.startswith("messenger: open") for line in server.stdout)
        os.killpg(server.pid, number)
        output, _ = server.communicate(timeout=PATIENCE_S)
    assert "exiting immediately" not in output
    assert output.count(": stopped") == 4, output
