"""Runs pytest beside new test clusters. The tests mostly wait, so two clusters share the whole drill."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack

import pytest

from tests.deploy.kube import cluster
from tests.deploy.kube.cache import HERE, ROOT
from tests.deploy.kube.prepare import prepare

FIRST_FILES = ("test_cluster.py", "test_manual.py")
"""They take about as long as all the others."""


def halves(options: Sequence[str]) -> list[list[str]]:
    """Returns pytest's arguments for each of two clusters."""
    first = [str(HERE / each) for each in FIRST_FILES]
    return [[*options, *first], [*options, str(HERE), *(f"--ignore={each}" for each in first)]]


def run(invocations: Sequence[Sequence[str]]) -> int:
    """Runs pytest with each list of arguments in a cluster of its own, and returns an exit code."""
    started = time.monotonic()

    def say(number: int, line: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - started), 60)
        print(f"[{number} {minutes:2}:{seconds:02}] {line.rstrip()}\n", end="", flush=True)

    def relay(number: int, process: subprocess.Popen[str]) -> None:
        with process:
            for line in process.stdout:
                say(number, line)

    prepare(ROOT)
    running = []
    with ExitStack() as stack:
        for number, arguments in enumerate(invocations, 1):
            say(number, "starting the cluster")
            own = cluster.Cluster(f"{cluster.NAME}-pytest{number}")
            stack.enter_context(own.running())
            command = own.enter(sys.executable, "-u", "-m", "pytest", "--durations=0", *arguments)
            process = subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
            )
            thread = threading.Thread(target=relay, args=(number, process), daemon=True)
            thread.start()
            running.append((process, thread))
        for _, thread in running:
            thread.join()
    codes = [process.returncode for process, _ in running]
    for number, code in enumerate(codes, 1):
        say(number, f"the cluster has ended; pytest's exit code was {code}")
    # An option such as -k can leave one cluster without tests.
    relevant = [code for code in codes if code != pytest.ExitCode.NO_TESTS_COLLECTED] or codes
    return max(relevant, key=abs)
