"""What a terminal sees: lines that fit it, and progress that never gets into the output."""

from __future__ import annotations

import fcntl
import os
import pty
import struct
import subprocess
import sys
import termios
from pathlib import Path

import pytest
from rich.cells import cell_len
from rich.text import Text

from kvctl.root import kvctl
from tests.support.fakes.kv_server import FakeNode, FakeServer

PATIENCE_S = 60


def run_on_terminal(server: FakeServer, *arguments: str, columns: int, is_piped: bool) -> tuple[bytes, str]:
    """Runs kvctl and returns what came through a pipe, if stdout is one, and what the terminal was told."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
    environment = {**os.environ, "KVRAFT_ENDPOINTS": server.endpoint, "TERM": "xterm"}
    environment.pop("COLUMNS", None)  # of the terminal that the tests run in
    with subprocess.Popen(
        [sys.executable, "-m", "kvctl", *arguments],
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE if is_piped else theirs,
        stderr=theirs,
    ) as process:
        os.close(theirs)
        told = b""
        try:
            while data := os.read(ours, 1 << 16):
                told += data
        except OSError:
            pass  # the other side is closed
        piped, _ = process.communicate(timeout=PATIENCE_S)
    os.close(ours)
    assert process.returncode == 0, told
    return piped or b"", told.decode()


def test_a_line_of_wide_characters_fits_the_terminal(server: FakeServer, node: FakeNode) -> None:
    node.put("键".encode(), "漢字".encode() * 20)
    node.put(b"plain", b"x" * 40)
    _, told = run_on_terminal(server, "ls", columns=21, is_piped=False)
    assert [cell_len(line) for line in told.splitlines()] == [21, 21]


def test_status_fits_the_terminal_and_a_pipe_gets_all_columns(server: FakeServer) -> None:
    _, told = run_on_terminal(server, "status", columns=80, is_piped=False)
    lines = [Text.from_ansi(line).plain for line in told.splitlines()]
    assert max(map(cell_len, lines)) <= 80
    assert {"ENDPOINT", "ROLE", "APPLIED", "VERSION", "ALARMS"} <= set(lines[0].split())
    assert server.endpoint in lines[1]
    piped, _ = run_on_terminal(server, "status", columns=80, is_piped=True)
    assert {b"COMMIT", b"DIGEST", b"LOG"} <= set(piped.split())


def test_status_cuts_no_value_at_any_width(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def status() -> list[str]:
        kvctl.main(["--endpoints", server.endpoint, "status"], "kvctl", standalone_mode=False)
        return Text.from_ansi(capsys.readouterr().out).plain.splitlines()

    headings, values, *_ = status()
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    for columns in range(60, 141, 4):
        monkeypatch.setenv("COLUMNS", str(columns))
        shown = status()
        assert cell_len(shown[0]) <= columns
        assert set(shown[0].split()) <= set(headings.split())
        assert set(shown[1].split()) <= set(values.split())


def test_progress_stays_on_the_terminal(server: FakeServer, node: FakeNode, tmp_path: Path) -> None:
    node.put(b"k", b"v")
    lines, told = run_on_terminal(server, "export", columns=80, is_piped=True)
    assert lines == b'{"key":"k","value":"v"}\n'
    assert "exporting" in told
    (tmp_path / "keys.jsonl").write_bytes(lines)
    file = str(tmp_path / "keys.jsonl")
    answer, told = run_on_terminal(server, "import", file, "-o", "json", columns=80, is_piped=True)
    assert answer.startswith(b'{"lines": 1, "stored": 1, "skipped": 0,')
    assert answer.count(b"\n") == 1
    assert "importing" in told
