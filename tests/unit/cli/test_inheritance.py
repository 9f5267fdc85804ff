"""A user's command behaves as if the caller of kvctl or kvraft had started it."""

from __future__ import annotations

import ctypes
import os
import shlex
import signal
import subprocess
import sys
from itertools import takewhile
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.process import inheritance
from tests.unit.cli.served import PATIENCE_S, Served

pytestmark = [pytest.mark.cold_start, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]
COLD_PATIENCE_S = 6 * PATIENCE_S
"""A node's imports take 3 s of CPU time, which a loaded machine stretches beyond `PATIENCE_S`."""
KVCTL = [sys.executable, "-m", "kvctl"]
CRON = {"PATH": os.defpath, "EMPTY": "", "LATIN": os.fsdecode(b"\xe9")}


def output(command: list[str], environment: dict[str, str], **options: Any) -> list[str]:
    ran = subprocess.run(
        command, env=environment, stdout=subprocess.PIPE, check=True, timeout=COLD_PATIENCE_S, **options
    )
    return os.fsdecode(ran.stdout).splitlines()


def under_lock(served: Served, *command: str) -> list[str]:
    return [*KVCTL, f"--endpoints={served.node.endpoints}", "lock", "job", "--", *command]


def variables(lines: list[str]) -> dict[str, str]:
    """Parses the output of `env`, and omits the documented variables."""
    return dict(line.split("=", 1) for line in lines if not line.startswith("KVRAFT_"))


@pytest.mark.parametrize(
    "own", [{}, {"LC_CTYPE": "POSIX"}, {"LC_CTYPE": "C.UTF-8", "GRPC_VERBOSITY": "ERROR"}], ids=str
)
def test_a_command_gets_the_callers_environment(served: Served, own: dict[str, str]) -> None:
    assert variables(output(under_lock(served, "env"), CRON | own)) == CRON | own


def test_the_command_of_a_watch_gets_the_callers_environment(served: Served) -> None:
    served.run("put", "key", "value")
    watch = [*KVCTL, f"--endpoints={served.node.endpoints}", "watch", "key", "--start-revision=1"]
    with subprocess.Popen([*watch, "--exec=env LAST="], env=CRON, stdout=subprocess.PIPE) as kvctl:
        lines = [os.fsdecode(each).rstrip("\n") for each in takewhile(b"LAST=\n".__ne__, kvctl.stdout)]
        kvctl.terminate()
    assert variables([each for each in lines if "=" in each]) == CRON


def test_a_command_gets_the_callers_descriptors_and_no_others(served: Served) -> None:
    with Path(os.devnull).open() as file:
        command = under_lock(served, "sh", "-c", "ls /proc/$$/fd; :")
        listed = output(command, CRON, stdin=subprocess.DEVNULL, pass_fds=[file.fileno()])
        assert sorted(map(int, listed)) == [0, 1, 2, file.fileno()]


def test_a_command_runs_if_its_caller_has_over_1024_descriptors(served: Served) -> None:
    opening = 'ulimit -Sn 2000; for n in {3..1100}; do eval "exec $n</dev/null"; done; exec "$@"'
    command = under_lock(served, "ls", "/proc/self/fd/1100")
    assert output(["bash", "-c", opening, "bash", *command], CRON) == ["/proc/self/fd/1100"]


def test_a_command_gets_the_callers_ignored_and_blocked_signals(served: Served) -> None:
    def prepare() -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1])
        for each in (signal.SIGHUP, signal.SIGINT, signal.SIGUSR2):
            signal.signal(each, signal.SIG_IGN)

    show = ["grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"]
    expected = output(show, CRON, preexec_fn=prepare)
    assert output(under_lock(served, *show), CRON, preexec_fn=prepare) == expected


def test_a_backup_command_gets_the_callers_environment_without_the_supervisors_socket() -> None:
    node = """
import asyncio, contextlib, sys
from kvraft.__main__ import main
sys.argv = ["kvraft", "--version"]
with contextlib.suppress(SystemExit):
    main()
from kvraft.backup_writer.scheduled_backups import _run
from kvraft.process.supervisor import Supervisor
Supervisor()
asyncio.run(_run(["env"]))
"""
    _version, *lines = output([sys.executable, "-uc", node], CRON | {"NOTIFY_SOCKET": "/nowhere"})
    assert variables(lines) == CRON


def test_the_original_environment_is_found_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = b"".join(each.encode() + b"\0" for each in shlex.split("kvctl '' LC_CTYPE=argument"))
    reported = (3).to_bytes(4, sys.byteorder) + b"/opt/kvctl\0\0\0" + arguments + b"LC_CTYPE=C\0"

    def sysctl(_name: Any, _length: int, block: Any, size: Any, *_: Any) -> int:
        block.raw, size._obj.value = reported, len(reported)
        return 0

    monkeypatch.setattr(ctypes, "CDLL", lambda _: SimpleNamespace(sysctl=sysctl))
    assert inheritance._entries_on_macos() == [b"LC_CTYPE=C", b""]
