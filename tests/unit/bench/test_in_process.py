"""The benchmarks that call the services on a stand-in for the node run to their end."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path


def output_of(module: str, *arguments: str) -> str:
    command = [sys.executable, "-m", f"bench.{module}", *arguments]
    return subprocess.run(
        command, cwd=Path(__file__).parents[3], stdout=subprocess.PIPE, text=True, check=True
    ).stdout


def test_the_history_benchmark_reports_pages_and_synchronization() -> None:
    output = output_of("history", "300", "--conversations=10", "--rounds=1")
    assert "backward, packed" in output
    assert "synchronize" in output


def test_the_cpu_benchmark_reports_each_workload() -> None:
    assert output_of("cpu", "--operations=64", "--mailboxes=64", "--rounds=1").count("digest") == 5
