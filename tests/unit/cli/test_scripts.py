r"""Golden scripts: what kvctl prints, to the byte, as text and as JSON.

A script has a command after `$ `, what it reads from stdin after `> `, and then what it prints: stdout,
stderr, and its exit code unless that is 0. `pytest --rewrite-scripts` records the output anew; the diff is
the review. The node's clock stands still, so that times are the same in every run.
"""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path

import pytest

from kvraft.machine import features
from tests.support.fakes.cell_service import fake_cells
from tests.unit.cli.served import run_at, serving
from tools.codegen.command_tree import commands, named

SCRIPTS = sorted((Path(__file__).parent / "scripts").glob("*.txt"))
AT_A_LEADER = {"lookup", "changes", "moderation", "replies"}
BACKUP = "tests/cluster/backups/test_backup.py restores one"
CHANCE = "a token is made by chance: tests/cluster/security/test_auth.py"
MEDIA = "needs a media store: tests/cluster/api/test_client_streams.py"
WITHOUT_SCRIPT = {
    "auth enable": CHANCE,
    "token add": CHANCE,
    "token list": CHANCE,
    "token renew": CHANCE,
    "token rm": CHANCE,
    "backup create": BACKUP,
    "backup list": "needs a log archive: tests/cluster/backups/test_point_in_time.py",
    "backup show": BACKUP,
    "backup verify": BACKUP,
    "cell rejoin": "needs a restored cell: tests/cluster/backups/test_cell_restore.py",
    "bench get": "measures",
    "bench msg": "measures",
    "bench put": "measures",
    "bench txn": "measures",
    "bench watch": "measures",
    "completion": "click's own",
    "device directory": "kvctl cannot upload keys: tests/unit/cli/test_directory.py",
    "elect": "needs an event loop with signals",
    "log verify": "needs nodes with logs",
    "scrub": "needs nodes with files: tests/cluster/faults/test_damage.py",
    "rolling-restart": "tests/cluster/operations/test_members.py restarts nodes",
    "lock": "needs an event loop with signals",
    **{f"media {each}": MEDIA for each in ("adopt", "delete", "download", "info", "list", "upload")},
    "msg import": "says how long it took",
    "msg receive": "needs a leader that delivers",
    "session watch": "goes on",
    "diagnose": "writes what is measured",
    "top": "measures",
    "user erasure": "needs a node with files",
    "user export": "is a document",
    "watch": "goes on",
}
UPTIME = re.compile(r'"uptime_ms": \d+')


@pytest.fixture
def utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.usefixtures("utc")
@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_script_prints_its_recorded_transcript(
    path: Path, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    recorded = path.read_text()
    with _cluster(path, tmp_path) as endpoints:
        printed = "".join(_run(endpoints, command, stdin) for command, stdin in _commands(recorded))
    if request.config.getoption("--rewrite-scripts"):
        path.write_text(printed)
    else:
        assert printed == recorded


@contextmanager
def _cluster(script: Path, directory: Path) -> Iterator[str]:
    """Yields the endpoints that a script runs against."""
    if script.stem in ("cells", "placement"):
        with fake_cells() as cells, chdir(directory):
            cells.failing.add(100)
            yield cells.endpoints
    else:
        with serving() as served:
            if script.stem in ("history_and_push", "upgrade"):
                served.node.node.told.feature_level = features.SERVED
            if script.stem in AT_A_LEADER:
                served.node.node.lead()
            yield served.node.endpoints


def _commands(script: str) -> Iterator[tuple[str, list[str]]]:
    """Each command with the lines that it reads."""
    lines = [line for line in script.splitlines() if line.startswith(("$ ", "> "))]
    while lines:
        command, stdin = lines.pop(0), list[str]()
        while lines and lines[0].startswith("> "):
            stdin.append(lines.pop(0).removeprefix("> "))
        yield command.removeprefix("$ "), stdin


def _run(endpoints: str, command: str, stdin: list[str]) -> str:
    program, *arguments = shlex.split(command)
    assert program == "kvctl"
    result = run_at(endpoints, *arguments, stdin="".join(f"{line}\n" for line in stdin).encode())
    asked = "".join([f"$ {command}\n", *(f"> {line}\n" for line in stdin)])
    ended = f"exit code {result.exit_code}\n" if result.exit_code else ""
    printed = (result.stdout + result.stderr).replace(endpoints, "NODE:7001")
    return asked + UPTIME.sub('"uptime_ms": 7', printed) + ended


def test_every_command_has_a_script() -> None:
    text = "".join(path.read_text() for path in SCRIPTS)
    missing = {named(path) for path, _ in commands() if f"$ kvctl {named(path)}" not in text}
    assert missing == set(WITHOUT_SCRIPT)
