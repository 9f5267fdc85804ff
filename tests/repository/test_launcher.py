"""A forked program behaves as an executed one does."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from kvraft.version import __version__
from tests.support import launcher
from tests.support.launcher import relay

PATIENCE_S = 60
KVCTL = [sys.executable, "-m", "kvctl"]
KVRAFT = [sys.executable, "-m", "kvraft"]

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks programs")
either_start = pytest.mark.parametrize(
    "is_forked",
    [pytest.param(True, id="forked"), pytest.param(False, id="cold", marks=pytest.mark.cold_start)],
)


@pytest.fixture
def listener():
    """A node that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(PATIENCE_S)
        yield server


def waiting(listener: socket.socket) -> list[str]:
    return ["--timeout=600", f"--endpoints=127.0.0.1:{listener.getsockname()[1]}", "get", "key"]


def was_forked(pid: int) -> bool:
    return b"template.py" in Path(f"/proc/{pid}/cmdline").read_bytes()


@either_start
def test_a_program_has_its_own_variables_directory_and_streams(tmp_path: Path, is_forked: bool) -> None:
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "node.toml").write_text(f'cluster_name = "{name}"\n')
        flags = ["--config=node.toml", "--data-dir=data", "--initial-member=7=127.0.0.1:1,127.0.0.1:2"]
        ran = subprocess.run(
            [*KVRAFT, "config", "check", *flags],
            cwd=tmp_path / name,
            env=os.environ | ({"KVRAFT_NODE_ID": "7"} if name == "first" else {}),
            capture_output=True,
            text=True,
            check=False,
        )
        if name == "first":
            assert (ran.returncode, ran.stderr) == (0, "")
            assert ran.stdout.startswith("good: node 7 of cluster 'first'")
        else:
            assert (ran.returncode, ran.stdout) == (2, "")
            assert "node_id is not set" in ran.stderr


@either_start
def test_a_program_is_a_child_that_can_be_signaled(listener: socket.socket, is_forked: bool) -> None:
    with subprocess.Popen([*KVCTL, *waiting(listener)], start_new_session=True) as process:
        try:
            assert os.getsid(process.pid) == process.pid
            with listener.accept()[0]:
                assert was_forked(process.pid) is is_forked
                process.send_signal(signal.SIGINT)
                assert process.wait(PATIENCE_S) == 128 + signal.SIGINT
        finally:
            process.kill()


def test_asyncio_waits_for_a_forked_program(listener: socket.socket) -> None:
    async def story() -> int:
        process = await asyncio.create_subprocess_exec(*KVCTL, *waiting(listener))
        assert was_forked(process.pid)
        process.kill()
        return await process.wait()

    assert asyncio.run(story()) == -signal.SIGKILL


@pytest.mark.parametrize("place", ["directory", "PYTHONPATH"])
def test_sources_that_a_test_wrote_are_imported(tmp_path: Path, place: str) -> None:
    (tmp_path / "kvraft").mkdir()
    (tmp_path / "kvraft" / "__init__.py").touch()
    options = (
        {"cwd": tmp_path} if place == "directory" else {"cwd": "/", "env": {"PYTHONPATH": str(tmp_path)}}
    )
    for text in ("one", "another"):
        (tmp_path / "kvraft" / "__main__.py").write_text(f"print('{text}')")
        assert subprocess.check_output(KVRAFT, text=True, **options) == f"{text}\n"


def test_the_error_of_an_import_is_reported(tmp_path: Path) -> None:
    (tmp_path / "broken.py").write_text("import absent")
    template = launcher.Template(["broken"], {"PYTHONPATH": str(tmp_path)})
    with pytest.raises(AssertionError, match="No module named 'absent'"):
        template.fork({}, [0, 1, 2])
    template.close()


@either_start
def test_a_shell_gets_the_output_and_the_exit_code(is_forked: bool) -> None:
    script = (
        "kvraft --version | cat; kvctl no-such-command 2> /dev/null; echo $?; kvctl --version 3< /dev/null"
    )
    printed = subprocess.check_output(["bash", "-c", script], env={"PATH": relay.path()}, text=True)
    assert printed == f"kvraft {__version__}\n2\nkvctl {__version__}\n"


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGKILL, -signal.SIGKILL)])
def test_a_signal_to_a_shell_ends_its_program(listener: socket.socket, number: int, code: int) -> None:
    with subprocess.Popen(
        ["kvctl", *waiting(listener)],
        env={"PATH": relay.path()},
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as command:
        try:
            with listener.accept()[0]:
                os.killpg(command.pid, number)
                command.communicate(timeout=PATIENCE_S)  # returns when no process holds the pipe
            assert command.returncode == code
        finally:
            command.kill()
