"""What signals do to a process, before anything was begun and while it stops."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

PATIENCE_S = 60
STOPPING = """
import os, signal, sys
from kvraft.process import log_output, signals
signals.handle()
log_output.make_nonblocking("stderr")
stopping = []
signals.on_stop(lambda: stopping.append(True))
os.kill(os.getpid(), signal.{first})
print("asked once", len(stopping), flush=True)
os.kill(os.getpid(), signal.{second})
print("still there", flush=True)
"""

pytestmark = pytest.mark.cold_start


def run(program: str, *words: str) -> subprocess.CompletedProcess[str]:
    command = [*words, sys.executable, "-c", program]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_S)


@pytest.mark.parametrize("first", ["SIGTERM", "SIGINT", "SIGHUP"])
@pytest.mark.parametrize("second", ["SIGTERM", "SIGINT"])
def test_second_signal_exits_immediately_with_a_message(first: str, second: str) -> None:
    ended = run(STOPPING.format(first=first, second=second))
    assert ended.returncode == 128 + signal.Signals[second]
    assert ended.stdout == "asked once 1\n"
    assert ended.stderr.startswith(f"kvraft: {second} during shutdown: exiting immediately")


def test_signal_before_startup_exits_cleanly() -> None:
    program = (
        "import os, signal; from kvraft.process import signals; signals.handle(); os.kill(os.getpid(), {})"
    )
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        assert run(program.format(int(number))).returncode == 0


def test_inherited_ignored_sighup_stays_ignored() -> None:
    program = (
        "import os, signal; from kvraft.process import signals; signals.handle(); "
        "os.kill(os.getpid(), 1); exit(9)"
    )
    assert run(program, "nohup").returncode == 9


@pytest.mark.parametrize(("command", "code"), [("serve", 0), ("dev", 0), ("demo", 128 + signal.SIGTERM)])
def test_a_signal_is_heard_while_the_command_is_still_being_imported(
    command: str, code: int, tmp_path: Path
) -> None:
    """The first process of a container would not be ended by it otherwise, nor ever."""
    words = [sys.executable, "-m", "kvraft", command, f"--data-dir={tmp_path / 'data'}"]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        while not _catches(process.pid, signal.SIGTERM):
            assert process.poll() is None, "ended before it had a handler"
        process.terminate()
        assert process.wait(PATIENCE_S) == code
    assert not (tmp_path / "data").exists()


def exit_code_after_sigterm(command: str) -> int:
    return run(
        "import os, sys, kvraft.__main__ as program; "
        f"sys.argv[1:] = {command.split()}; "
        "program.import_structlog = lambda: os.kill(os.getpid(), 15); program.main()"
    ).returncode


@pytest.mark.parametrize(
    "command", ["inspect .", "restore --until=latest", "config check", "gateway --check", "push check"]
)
def test_an_interrupted_check_has_not_succeeded(command: str) -> None:
    assert exit_code_after_sigterm(command) == 128 + signal.SIGTERM


@pytest.mark.parametrize("command", ["gateway", "push --config test"])
def test_a_server_that_is_still_starting_stops_cleanly(command: str) -> None:
    assert exit_code_after_sigterm(command) == 0


def test_nothing_of_the_program_is_imported_before_signals_are_handled() -> None:
    ended = run(
        "import sys, kvraft.__main__; print(*sorted(m for m in sys.modules if m.startswith('kvraft')))"
    )
    assert ended.stdout.split() == ["kvraft", "kvraft.__main__", "kvraft.compiled", "kvraft.version"]


def _catches(pid: int, number: int) -> bool:
    status = Path(f"/proc/{pid}/status").read_text()
    (caught,) = (line.split()[1] for line in status.splitlines() if line.startswith("SigCgt"))
    return bool(int(caught, 16) >> (number - 1) & 1)


@pytest.mark.parametrize("is_terminal", [False, True])
def test_a_hangup_reloads_from_the_first_moment_unless_a_terminal_has_ended(*, is_terminal: bool) -> None:
    program = f"""
import os, signal
from kvraft.process import signals
os.isatty = lambda _: {is_terminal}
signals.handle(reloads=True)
os.kill(os.getpid(), signal.SIGHUP)
signals.on_stop(lambda: print("stops"))
signals.on_reload(lambda: print("reloads"))
os.kill(os.getpid(), signal.SIGHUP)
"""
    ended = run(program)
    assert (ended.returncode, ended.stdout) == (0, "" if is_terminal else "reloads\nreloads\n")


@pytest.mark.parametrize("is_terminal", [False, True])
def test_a_hangup_reloads_under_nohup(*, is_terminal: bool) -> None:
    """Only GNU's nohup takes the terminal away from standard input."""
    program = f"""
import os, signal
from kvraft.process import signals
os.isatty = lambda _: {is_terminal}
signals.handle(reloads=True)
signals.on_reload(lambda: print("reloads"))
os.kill(os.getpid(), signal.SIGHUP)
"""
    ended = run(program, "nohup")
    assert (ended.returncode, ended.stdout) == (0, "reloads\n")
