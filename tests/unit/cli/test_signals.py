"""SIGTERM and SIGHUP end kvctl as Ctrl-C does: nothing that is held outlives it."""

from __future__ import annotations

import asyncio
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from kvctl.process import signals
from kvraft.client import SyncClient
from tests.unit.cli.served import Served

ENDING = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
CHILD = """
import signal, sys, time
def told(signum, frame):
    sys.exit(40 + signum)
for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(signum, told)
print("ready", flush=True)
while True:  # pause() would miss a signal that arrives just before it
    time.sleep(0.05)
"""


def command_of(script: Path) -> str:
    return shlex.join([sys.executable, str(script)])


def test_signal_handlers_are_restored_afterwards() -> None:
    before = [signal.getsignal(signum) for signum in ENDING]
    with signals.raised():
        assert [signal.getsignal(signum) for signum in ENDING] != before
        signals.run(asyncio.sleep(0))
    assert [signal.getsignal(signum) for signum in ENDING] == before
    signals.run(asyncio.sleep(0))
    assert [signal.getsignal(signum) for signum in ENDING] == before


def leases(client: SyncClient) -> int:
    return len(client.lease.list().leases)


@pytest.mark.parametrize("signum", ENDING)
def test_elected_leader_resigns_on_a_signal(served: Served, signum: int) -> None:
    with served.client() as client, served.process("elect", "night", "host-1", "--ttl", "600") as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith("host-1\t")
        process.send_signal(signum)
        assert process.communicate(timeout=30) == ("", "")
        assert process.returncode == 128 + signum
        assert leases(client) == 0


@pytest.mark.parametrize("signum", ENDING)
def test_waiting_caller_leaves_the_queue_on_a_signal(served: Served, signum: int) -> None:
    with served.client() as client:
        other = client.lease.grant(600).lease_id
        client.kv.put(b"kvraft/lock/night\0%016x" % other, b"", lease_id=other)
        before = leases(client)
        with served.process("lock", "--ttl", "600", "night", "--", "true") as process:
            while leases(client) == before and process.poll() is None:
                pass
            process.send_signal(signum)
            assert process.communicate(timeout=30) == ("", "")
            assert process.returncode == 128 + signum
        assert leases(client) == before


@pytest.mark.parametrize("signum", ENDING)
def test_a_command_under_a_lock_gets_the_signal(served: Served, signum: int) -> None:
    with (
        served.client() as client,
        served.process("lock", "--ttl", "600", "night", "--", sys.executable, "-c", CHILD) as process,
    ):
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        process.send_signal(signum)
        assert process.wait(30) == 40 + signum
        assert leases(client) == 0


@pytest.mark.parametrize("signum", ENDING)
def test_a_command_of_a_watch_gets_the_signal(served: Served, signum: int, tmp_path: Path) -> None:
    script = tmp_path / "child.py"
    script.write_text(CHILD)
    with served.client() as client:
        written = client.kv.put(b"k", b"v").header.revision
        arguments = ["watch", "k", "--start-revision", str(written), "--exec", command_of(script)]
        with served.process(*arguments) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            process.send_signal(signum)
            assert process.communicate(timeout=30) == ("", "")
            assert process.returncode == 40 + signum


@pytest.mark.parametrize("signum", ENDING)
@pytest.mark.parametrize("kind", ["watch", "session watch"])
def test_watch_exits_quietly_on_a_signal(served: Served, kind: str, signum: int) -> None:
    with served.client() as client:
        client.sessions.register_device("ann", "phone")
        lease_id = client.lease.grant(600).lease_id
        seen = client.sessions.open("ann", "phone", lease_id).header.revision
        written = client.kv.put(b"k", b"v").header.revision
        arguments = {
            "watch": ["watch", "k", "--start-revision", str(written)],
            "session watch": ["session", "watch", "ann", "--from-revision", str(seen)],
        }
        with served.process(*arguments[kind]) as process:
            assert process.stdout is not None
            process.stdout.readline()
            process.send_signal(signum)
            assert process.communicate(timeout=30) == ("", "")
            assert process.returncode == 128 + signum


def test_a_postponed_signal_lets_the_block_finish() -> None:
    steps = []

    def work() -> None:
        with signals.postponed():
            signal.raise_signal(signal.SIGTERM)
            steps.append("finished")
        steps.append("went on")

    with signals.raised(), pytest.raises(signals.Interrupted) as raised:
        work()
    assert (steps, raised.value.signum) == (["finished"], signal.SIGTERM)


def test_a_postponed_signal_interrupts_a_block_that_hangs() -> None:
    steps = []

    def work() -> None:
        with signals.postponed():
            signal.raise_signal(signal.SIGTERM)
            time.sleep(60)
            steps.append("finished")

    with signals.raised(), pytest.raises(signals.Interrupted):
        work()
    assert steps == []


def test_a_signal_during_a_finalizer_is_not_lost() -> None:
    class Finalized:
        def __del__(self) -> None:
            signal.raise_signal(signal.SIGTERM)

    def work() -> None:
        Finalized()
        for _ in range(300):
            time.sleep(0.1)

    with pytest.raises(signals.Interrupted), signals.raised():
        work()


@pytest.mark.parametrize("kind", ["watch", "lock", "lock on a busy loop"])
def test_a_signal_while_a_command_starts_is_forwarded(
    served: Served, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = tmp_path / "child.py"
    script.write_text(CHILD.replace("while True:", "for _ in range(400):"))

    class SignalledPopen(subprocess.Popen[bytes]):
        def __init__(self, command: list[str], **options: Any) -> None:
            super().__init__(command, **{**options, "stdout": subprocess.PIPE})
            assert self.stdout is not None
            with self.stdout:
                self.stdout.readline()
            self.stdout = None
            if kind == "lock on a busy loop":  # it handles the signal before it resumes the task
                asyncio.get_running_loop().call_soon(asyncio.current_task().cancel, signal.SIGTERM)
            else:
                signal.raise_signal(signal.SIGTERM)

    with served.client() as client:
        written = client.kv.put(b"k", b"v").header.revision
    arguments = {
        "watch": ["watch", "k", "--start-revision", str(written), "--exec", command_of(script)],
        "lock": ["lock", "night", "--", sys.executable, str(script)],
    }
    monkeypatch.setattr(subprocess, "Popen", SignalledPopen)
    with signals.raised():
        assert served.run(*arguments[kind.split(maxsplit=1)[0]]).exit_code == 40 + signal.SIGTERM
