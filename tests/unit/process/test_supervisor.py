"""What systemd hears of a node, and what it thinks of the unit."""

from __future__ import annotations

import re
import socket
import subprocess
from pathlib import Path

import pytest

from kvraft.process import exit_codes
from kvraft.process.supervisor import Supervisor
from tests.support.requirements import program

ROOT = Path(__file__).parents[3]
UNIT = ROOT / "kvraft" / "commands" / "init" / "kvraft.service"
"""deploy/systemd has a symbolic link to it, which not every program unpacks from a ZIP archive."""


@pytest.mark.parametrize("is_abstract", [False, True])
def test_systemd_is_notified_and_its_socket_is_not_inherited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_abstract: bool
) -> None:
    name = f"@kvraft-test-{tmp_path.name}" if is_abstract else str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name[1:]}" if is_abstract else name)
        monkeypatch.setenv("NOTIFY_SOCKET", name)
        supervisor = Supervisor()
        Supervisor().notify("STOPPING=1")
        supervisor.notify("READY=1")
        assert systemd.recv(100) == b"READY=1"
    supervisor.notify("WATCHDOG=1")  # nobody hears it any more


def test_systemd_unit_does_not_restart_on_permanent_errors() -> None:
    (codes,) = re.findall(r"^RestartPreventExitStatus=(.*)$", UNIT.read_text(), re.MULTILINE)
    cured = {exit_codes.OK, exit_codes.UNEXPECTED, exit_codes.ADDRESS_IN_USE, exit_codes.STORAGE_FAILURE}
    assert set(map(int, codes.split())) == {code for code in exit_codes.MEANINGS if code < 100} - cured


@pytest.mark.needs("systemd")
@pytest.mark.parametrize("source", sorted(ROOT.glob("deploy/systemd/*.service")), ids=lambda path: path.name)
def test_systemd_unit_is_valid_and_hardened(source: Path, tmp_path: Path) -> None:
    assert "ProcSubset=" not in source.read_text(), "process metrics need /proc/stat"
    unit = tmp_path / source.name
    unit.write_text(re.sub(r"/opt/kvraft/bin/\w+", program("true"), source.read_text()))
    verified = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True, check=False
    )
    assert (verified.returncode, unit.name in verified.stderr) == (0, False), verified.stderr
    scored = subprocess.run(
        ["systemd-analyze", "security", "--offline=true", "--threshold=20", unit],
        capture_output=True,
        text=True,
        check=False,
    )
    assert scored.returncode == 0, scored.stdout[-600:]
