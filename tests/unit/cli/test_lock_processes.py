"""The work under `kvctl lock` ends before the lock does, with its children, however kvctl ends."""

from __future__ import annotations

import os
import pty
import resource
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from kvctl.process import children, guardian
from kvraft.client import SyncClient
from tests.unit.cli.served import PATIENCE_S, Served
from tests.unit.cli.test_process import CONTROL_STDIN

JOB = """
echo $$ $PPID
sh -c 'echo $$; exec sleep 600' &
timeout 600 sh -c 'echo $$; exec sleep 600' &
(env -i PATH="$PATH" nohup sh -c 'echo $$; exec sleep 600' &)
sh -c 'trap "sleep 0.2; exit" INT TERM HUP; echo $$; while :; do sleep 0.05; done'
"""
"""Its children: a background job, one in another process group, an orphan, and one that is slow to exit."""


def is_running(pid: int) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


def wait_for(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.01)


class Job:
    """kvctl with a running script."""

    def __init__(self, kvctl: subprocess.Popen[str], child_count: int) -> None:
        self.kvctl = kvctl
        self.script, self.guardian = map(int, kvctl.stdout.readline().split())
        self.pids = [self.script, *(int(kvctl.stdout.readline()) for _ in range(child_count))]

    def running(self) -> list[int]:
        return list(filter(is_running, self.pids))


@contextmanager
def started(served: Served, *arguments: str, child_count: int = 4) -> Iterator[Job]:
    command = [sys.executable, "-m", "kvctl", *arguments]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, env=served.environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True, process_group=0
    ) as kvctl:
        job = Job(kvctl, child_count)
        try:
            yield job
        finally:
            kvctl.kill()
            for pid in job.running():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


def finished(served: Served, *arguments: str) -> tuple[int, str]:
    """Returns the exit code and stderr of a kvctl process."""
    with served.process(*arguments) as process:
        _, stderr = process.communicate(timeout=PATIENCE_S)
    return process.returncode, stderr


def lease_ids(client: SyncClient) -> list[int]:
    return [each.lease_id for each in client.lease.list().leases]


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("send", [os.kill, os.killpg])
def test_after_a_signal_the_next_holder_runs_alone(served: Served, send, signum: int) -> None:
    with served.client() as client, started(served, "lock", "name", "sh", "-c", JOB) as job:
        send(job.kvctl.pid, signum)
        with client.lock("name"):
            assert job.running() == []
        assert job.kvctl.wait(PATIENCE_S) == 128 + signum


def test_the_children_of_a_killed_script_end_before_the_lock(served: Served) -> None:
    with served.client() as client, started(served, "lock", "name", "sh", "-c", JOB) as job:
        os.kill(job.script, signal.SIGKILL)
        with client.lock("name"):
            assert job.running() == []
        assert job.kvctl.wait(PATIENCE_S) == 128 + signal.SIGKILL


@pytest.mark.parametrize(
    ("send", "signum"), [(os.kill, signal.SIGKILL), (os.killpg, signal.SIGKILL), (os.kill, signal.SIGQUIT)]
)
def test_the_work_of_a_killed_kvctl_ends_while_its_lease_lasts(served: Served, send, signum: int) -> None:
    with served.client() as client, started(served, "lock", "--ttl=600", "name", "sh", "-c", JOB) as job:
        resource.prlimit(job.kvctl.pid, resource.RLIMIT_CORE, (0, 0))
        send(job.kvctl.pid, signum)
        wait_for(lambda: not job.running())
        assert len(lease_ids(client)) == 1


@pytest.mark.parametrize(("send", "signum"), [(os.kill, signal.SIGSTOP), (os.killpg, signal.SIGTSTP)])
def test_the_work_of_a_stopped_kvctl_ends_with_its_lease(served: Served, send, signum: int) -> None:
    with started(served, "lock", "--ttl=2", "name", "sh", "-c", JOB) as job:
        send(job.kvctl.pid, signum)
        wait_for(lambda: not job.running())
        os.killpg(job.kvctl.pid, signal.SIGCONT)
        assert job.kvctl.wait(PATIENCE_S) == 8


def test_the_loss_of_the_lock_kills_the_children(served: Served) -> None:
    with served.client() as client, started(served, "lock", "--ttl=2", "name", "sh", "-c", JOB) as job:
        served.expire(*lease_ids(client))
        assert job.kvctl.wait(PATIENCE_S) == 8
        assert job.running() == []


def test_renewals_extend_the_deadline(served: Served) -> None:
    assert served.run("lock", "--ttl=2", "name", "sleep", "2.2").exit_code == 0


def test_no_process_outlives_its_guardian(served: Served) -> None:
    with served.client() as client, started(served, "lock", "name", "sh", "-c", JOB) as job:
        os.kill(job.guardian, signal.SIGKILL)
        with client.lock("name"):
            assert job.running() == []
        assert job.kvctl.wait(PATIENCE_S) == 128 + signal.SIGKILL


def test_a_killed_guardian_ends_only_its_own_processes(tmp_path: Path) -> None:
    def leave_a_process(name: str, then: str) -> int:
        script = f'(sleep 600 & echo $! > "$PID_FILE"); {then}'
        children.run(["sh", "-c", script], {"PID_FILE": str(tmp_path / name)}, stdin=b"")
        return int((tmp_path / name).read_text())

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as earlier_child:
        server = leave_a_process("server", "sleep 0.02")  # start times have a resolution of 10 ms
        try:
            orphan = leave_a_process("orphan", "kill -9 $PPID")
            assert not Path(f"/proc/{orphan}").exists()
            assert (is_running(server), is_running(earlier_child.pid)) == (True, True)
            assert guardian._from_proc()[server][0] != os.getpid()
        finally:
            os.kill(server, signal.SIGKILL)


def before_setsid(expression: str, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes guardians evaluate an expression just before they leave the process group."""
    hook = f"import os, time; setsid = os.setsid; os.setsid = lambda: ({expression}, setsid())\n"
    (copy := directory / "guardian.py").write_text(hook + Path(guardian.__file__).read_text())
    monkeypatch.setattr(guardian, "__file__", str(copy))


def test_a_command_does_not_start_if_its_guardian_is_killed_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before_setsid("os.kill(os.getpid(), 9)", tmp_path, monkeypatch)
    with pytest.raises(OSError, match="the process that was to start touch has exited"):
        children.run(["touch", str(tmp_path / "ran")], {}, stdin=b"")
    assert not (tmp_path / "ran").exists()


def test_a_command_starts_only_after_its_guardian_has_left_the_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a signal for the group could kill or stop the guardian of a running command."""
    before_setsid("time.sleep(0.3)", tmp_path, monkeypatch)
    script = "import os, sys; sys.exit(1 if os.getpgid(os.getppid()) == os.getpgid(0) else 42)"
    assert children.run([sys.executable, "-S", "-c", script], {}, stdin=b"").exit_code == 42


def test_a_signal_for_the_parent_of_the_script_reaches_kvctl(served: Served) -> None:
    with served.process("lock", "name", "sh", "-c", "kill $PPID; sleep 600") as process:
        assert process.wait(PATIENCE_S) == 128 + signal.SIGTERM


def test_a_nested_command_gets_a_signal_once(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    script = "trap 'trap : TERM; sleep 0.5; exit $?' TERM; sleep 600 & echo $$ $PPID; wait"
    inner = sys.executable, "-m", "kvctl", "lock", "inner", "sh", "-c", script
    with started(served, "lock", "outer", *inner, child_count=0) as job:
        table, signaled = guardian._from_proc(), []
        inner_kvctl = table[job.guardian][0]
        with monkeypatch.context() as patch:
            patch.setattr(os, "kill", lambda pid, _: signaled.append(pid))
            guardian.Descendants(table[inner_kvctl][0]).send(signal.SIGTERM)
        assert signaled == [inner_kvctl]
        job.kvctl.terminate()
        assert job.kvctl.wait(PATIENCE_S) == 0


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGKILL])
def test_the_children_of_a_watch_command_end_with_kvctl(served: Served, signum: int) -> None:
    served.run("put", "k", "v")
    with started(served, "watch", "k", "--start-revision=1", "--exec", shlex.join(["sh", "-c", JOB])) as job:
        job.kvctl.send_signal(signum)
        wait_for(lambda: not job.running())


def test_a_child_that_ignores_sigterm_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(children, "GRACE_S", 0.1)
    script = 'trap "" TERM; sleep 600 & echo $! > "$PID_FILE"; kill -9 $$'
    outcome = children.run(["sh", "-c", script], {"PID_FILE": str(tmp_path / "pid")}, stdin=b"")
    assert outcome.exit_code == 128 + signal.SIGKILL
    assert not is_running(int((tmp_path / "pid").read_text()))


def test_a_command_need_not_read_its_input() -> None:
    assert children.run(["true"], {}, stdin=bytes(1 << 20)).exit_code == 0


def test_a_command_runs_if_stdin_is_closed(served: Served) -> None:
    kvctl = [sys.executable, "-m", "kvctl", "lock", "name", "sh", "-c", "exit 42"]
    command = ["sh", "-c", 'exec "$@" <&-', "sh", *kvctl]
    result = subprocess.run(command, env=served.environment, capture_output=True, check=False)
    assert (result.returncode, result.stderr) == (42, b"")


def test_an_ignored_sigchld_does_not_reach_the_guardian_or_the_command() -> None:
    script = "import signal, sys; sys.exit(1 if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN else 42)"
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        assert children.run([sys.executable, "-S", "-c", script], {}, stdin=b"").exit_code == 42
    finally:
        signal.signal(signal.SIGCHLD, before)


def test_a_command_gets_the_default_action_of_sigpipe() -> None:
    assert children.run(["sh", "-c", "kill -PIPE $$"], {}, stdin=b"").exit_code == 128 + signal.SIGPIPE


@pytest.mark.needs("ps")
def test_ps_finds_the_same_processes_as_proc() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert guardian._from_ps()[child.pid][0] == guardian._from_proc()[child.pid][0] == os.getpid()


# --- a command that exits by itself ---------------------------------------------------------------

LEAVES_A_CHILD = "echo $$ $PPID; exec 3<&0; cat <&3 >/dev/null 2>&1 & echo $!"


def test_a_server_that_the_command_has_started_can_continue_without_the_lock(served: Served) -> None:
    arguments = "lock", "name", "--no-wait-for-children", "sh", "-c", LEAVES_A_CHILD
    with started(served, *arguments, child_count=1) as job:
        assert job.kvctl.wait(PATIENCE_S) == 0
        assert job.running() == job.pids[1:]


def test_the_lock_is_held_for_background_processes(served: Served) -> None:
    arguments = "lock", "name", "sh", "-c", LEAVES_A_CHILD
    with started(served, *arguments, child_count=1) as job:
        wait_for(lambda: not is_running(job.script))
        assert finished(served, "lock", "name", "--wait=0.8", "true")[0] == 11
        assert job.kvctl.communicate(timeout=PATIENCE_S) == ("", "")
        assert job.kvctl.returncode == 0


def test_awaited_background_processes_do_not_outlive_their_guardian(served: Served) -> None:
    arguments = "lock", "name", "--wait-for-children", "sh", "-c", LEAVES_A_CHILD
    with started(served, *arguments, child_count=1) as job:
        wait_for(lambda: not Path(f"/proc/{job.script}").exists())
        os.kill(job.guardian, signal.SIGKILL)
        assert (job.kvctl.wait(PATIENCE_S), job.running()) == (128 + signal.SIGKILL, [])


# --- the terminal, options and waiting ------------------------------------------------------------


def test_an_interactive_command_reads_the_terminal_and_handles_ctrl_c(served: Served) -> None:
    script = 'read line </dev/tty; trap "exit 5" INT; echo "got $line"; while :; do sleep 0.05; done'
    ours, theirs = pty.openpty()
    kvctl = [sys.executable, "-m", "kvctl", "lock", "name", "sh", "-c", script]
    with subprocess.Popen(
        [sys.executable, "-c", CONTROL_STDIN, *kvctl],
        env=served.environment,
        stdin=theirs,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        try:
            os.write(ours, b"yes\n")
            assert process.stdout.readline() == b"got yes\n"
            os.write(ours, b"\x03")
            assert process.wait(PATIENCE_S) == 5
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


@pytest.mark.parametrize("wait_s", ["0", "0.1"])
def test_a_limited_wait_runs_the_command_only_if_the_lock_is_free(served: Served, wait_s: str) -> None:
    arguments = "lock", "name", "--wait", wait_s, "--", "sh", "-c", "exit 42"
    with served.client() as client, client.lock("name") as held:
        exit_code, stderr = finished(served, *arguments)
        assert (exit_code, "still busy" in stderr) == (11, True)
        assert lease_ids(client) == [held.lease_id]
    assert finished(served, *arguments) == (42, "")


@contextmanager
def frozen(served: Served) -> Iterator[None]:
    """The node keeps its connections, and answers nothing."""
    thawed = threading.Event()
    served.loop.call_soon_threadsafe(thawed.wait)
    try:
        yield
    finally:
        thawed.set()
        served.run("get", "k")  # otherwise it would accept the waiting connections while it stops


def test_a_limited_wait_ends_at_a_frozen_node(served: Served) -> None:
    with frozen(served):
        exit_code, stderr = finished(served, "lock", "name", "--wait=0.1", "--timeout=600", "true")
    assert (exit_code, stderr.count("did not respond")) == (3, 1)


@pytest.mark.release(covered_by="test_a_limited_wait_ends_at_a_frozen_node")
def test_a_limited_wait_ends_if_the_node_freezes_meanwhile(served: Served) -> None:
    arguments = "lock", "name", "--wait=5", "--ttl=600", "--timeout=600", "true"
    with served.client() as client, client.lock("name", ttl_s=600), served.process(*arguments) as process:
        wait_for(lambda: len(lease_ids(client)) == 2)
        with frozen(served):
            assert process.wait(PATIENCE_S) == 3


@pytest.mark.release(covered_by="test_a_limited_wait_runs_the_command_only_if_the_lock_is_free")
def test_a_limited_wait_does_not_limit_the_command(served: Served) -> None:
    assert finished(served, "lock", "name", "--wait=1", "sleep", "3.2") == (0, "")


@pytest.mark.parametrize(
    "before",
    ["name --ttl 5 --", "name --ttl=5", "--ttl 5 name -o json --", "name --hex", "-- name", "name --"],
)
def test_options_may_follow_the_name_but_not_the_command(served: Served, before: str) -> None:
    command = "sh", "-c", 'test "$*" = "--ttl x -- -o"', "sh", "--ttl", "x", "--", "-o"
    assert served.run("lock", *before.split(), *command).exit_code == 0


@pytest.mark.parametrize(
    ("after", "error"), [("--ttl", "requires an argument"), ("--tll 5 -- true", "No such option")]
)
def test_a_wrong_option_after_the_name_is_not_run(served: Served, after: str, error: str) -> None:
    result = served.run("lock", "name", *after.split())
    assert (result.exit_code, error in result.stderr) == (2, True)
