"""kvctl as a Windows process, against real nodes."""

from __future__ import annotations

import gzip
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvraft.client import SyncClient

PATIENCE_S = 120
KVCTL = [sys.executable, "-m", "kvctl", f"--timeout={PATIENCE_S}"]
PIPES = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
BINARY = b"a\nb\r\nc\x1ad\x00\xff"
"""A file in text mode changes its line endings, and ends at 0x1a."""
TYPED = ["pa$OS", "%OS%", "*", "~", "~/a", "[a-z]", "C:\\new\\", 'say "hi"', "grüße 日本語 🙂", "a\nb\r\nc"]
JOB = """
import subprocess, sys, time
child = "import time; file = open('busy', 'w'); print('started', flush=True); time.sleep(600)"
subprocess.Popen([sys.executable, "-c", child])
time.sleep(600)
"""
"""Windows cannot delete the file while the job's child lives."""
CTRL_C = """
import runpy, signal, sys, threading
threading.Thread(target=lambda: sys.stdin.read(1) and signal.raise_signal(signal.SIGINT), daemon=True).start()
runpy.run_module("kvctl", run_name="__main__")
"""
"""Runs kvctl. A byte on stdin raises SIGINT in another thread, as a console does for Ctrl-C."""


def kvctl(*arguments: str, stdin: bytes = b"", exit_code: int = 0) -> bytes:
    ran = subprocess.run(
        [*KVCTL, *arguments], input=stdin, capture_output=True, timeout=PATIENCE_S, check=False
    )
    assert ran.returncode == exit_code, ran.stderr.decode()
    return ran.stdout


@contextmanager
def started(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, **PIPES) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_until_deleted(path: str) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            return os.remove(path)
        except PermissionError:
            assert time.monotonic() < deadline_s
            time.sleep(0.05)


@pytest.fixture
def client() -> Iterator[SyncClient]:
    with SyncClient(timeout_s=PATIENCE_S) as client:
        yield client


@pytest.mark.parametrize("text", TYPED, ids=range(len(TYPED)))
def test_arguments_stay_as_typed(client: SyncClient, text: str) -> None:
    Path("a").touch()  # for the wildcards to match
    kvctl("put", text, text)
    assert client.kv.get(text.encode()).kv.value == text.encode()


def test_values_stay_as_stored(client: SyncClient) -> None:
    Path("value").write_bytes(BINARY)
    kvctl("put", "piped", stdin=BINARY)
    kvctl("cas", "filed", "--expect=0", "--file=value")
    assert kvctl("get", "piped", "--raw") == kvctl("get", "filed", "--to-file=/dev/stdout") == BINARY
    client.kv.put(b"text", "ü\n日\r\n".encode())
    assert kvctl("get", "text") == "ü\n日\r\n\n".encode()
    assert json.loads(kvctl("get", "text", "-o", "json"))["kv"]["value"] == "ü\n日\r\n"


def test_a_printed_id_can_be_an_argument() -> None:
    lease_id = kvctl("lease", "grant", "600").decode().removesuffix("\n")  # as `$(...)` does in Git Bash
    assert lease_id.isdigit()


def test_output_is_appended_to_a_redirected_file(client: SyncClient) -> None:
    client.kv.put(b"logged", BINARY)
    Path("log").write_bytes(b"earlier\n")
    command = subprocess.list2cmdline([*KVCTL, "get", "logged", "--to-file", "/dev/stdout"])
    subprocess.run(f"{command} >> log", shell=True, check=True, **PIPES)
    assert Path("log").read_bytes() == b"earlier\n" + BINARY


def test_a_closed_pipe_has_its_exit_code(client: SyncClient) -> None:
    client.kv.put(b"large", bytes(1 << 20))
    with started(*KVCTL, "get", "large", "--raw") as process:
        process.stdout.close()
        assert (process.wait(PATIENCE_S), process.stderr.read()) == (141, b"")


WRITERS = [
    "get file --to-file",
    "export -f",
    "backup create",
    "audit export -f",
    "msg export -f",
    "user export writer -f",
    "media download kvraft://media/writer/file -f",
    "diagnose",
]


@pytest.mark.parametrize("command", WRITERS)
def test_a_command_replaces_its_file(client: SyncClient, command: str) -> None:
    client.kv.put(b"file", BINARY)
    client.sessions.register_device("writer", "phone")
    client.messages.send("writer", to="writer", text="note")
    client.media.upload("writer", BINARY, media_id="file")
    Path("out").write_bytes(b"earlier")
    kvctl(*command.split(), ".\\out")
    assert os.listdir() == ["out"]
    assert Path("out").read_bytes() not in (b"", b"earlier")
    if command.startswith(("get", "media")):
        assert Path("out").read_bytes() == BINARY
        kvctl(*command.split(), "NUL")


def test_an_open_file_is_kept_with_an_error(client: SyncClient) -> None:
    client.kv.put(b"file", BINARY)
    Path("out").write_bytes(b"earlier")
    with Path("out").open("rb"):
        kvctl("get", "file", "--to-file=out", exit_code=2)
    assert (os.listdir(), Path("out").read_bytes()) == (["out"], b"earlier")


def test_an_export_is_imported(client: SyncClient) -> None:
    client.kv.put(b"exported/a", BINARY)
    kvctl("export", "--prefix=exported/", "-f", "keys.jsonl.gz")
    assert gzip.decompress(Path("keys.jsonl.gz").read_bytes()) == kvctl("export", "--prefix=exported/")
    client.kv.delete(b"exported/a")
    kvctl("import", "keys.jsonl.gz")
    assert client.kv.get(b"exported/a").kv.value == BINARY


def test_an_import_knows_time_zones(client: SyncClient) -> None:
    client.sessions.register_device("traveler", "phone")
    line = {"id": "z", "from": "ann", "to": "traveler", "text": "hi", "time": "2026-01-01 12:00"}
    kvctl(
        "msg",
        "import",
        "-",
        "--history",
        "--dry-run",
        "--time-zone=Asia/Tokyo",
        stdin=json.dumps(line).encode(),
    )


def test_an_encrypted_backup_is_verified_from_a_pipe() -> None:
    Path("key").write_bytes(BINARY * 8)
    backup = kvctl("backup", "create", "-", "--encryption-key=key")
    kvctl("backup", "verify", "-", "--encryption-key=key", stdin=backup)


@pytest.mark.usefixtures("sharded")
def test_a_sharded_cluster_is_backed_up_and_planned() -> None:
    kvctl("backup", "create", "monday")
    kvctl("backup", "verify", "monday")
    kvctl("shard", "plan", "-f", "plan.json")
    assert json.loads(Path("plan.json").read_bytes())
    assert sorted(os.listdir()) == ["monday", "plan.json"]


def test_a_token_file_is_renewed() -> None:
    kvctl("principal", "set", "renewer", "viewer")
    Path("token").write_bytes(old := kvctl("token", "add", "renewer"))
    kvctl("token", "renew", "token")
    assert Path("token").read_bytes() != old
    kvctl("status", "--token-file=token")


def test_a_lock_runs_a_batch_file_by_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("bin").mkdir()
    Path("bin/report.cmd").write_text("@echo %1 %KVRAFT_FENCING_TOKEN%\n@exit 42\n")
    monkeypatch.setenv("PATH", str(Path("bin").absolute()), prepend=os.pathsep)
    argument, token = kvctl("lock", "batch", "--", "report", "*", exit_code=42).split()
    assert (argument, token.isdigit()) == (b"*", True)


def test_a_busy_lock_has_its_exit_code(client: SyncClient) -> None:
    with client.lock("busy", ttl_s=PATIENCE_S):
        kvctl("lock", "busy", "--wait=0", "--", sys.executable, "-c", "", exit_code=11)


def test_the_children_of_a_command_end_with_a_killed_kvctl() -> None:
    with started(*KVCTL, "lock", "killed", "--ttl=600", sys.executable, "-c", JOB) as process:
        assert process.stdout.readline().strip() == b"started"
        with pytest.raises(PermissionError):
            os.remove("busy")
        process.kill()
        wait_until_deleted("busy")


def test_the_children_of_a_command_end_with_its_lock(client: SyncClient) -> None:
    before = {each.lease_id for each in client.lease.list().leases}
    with started(*KVCTL, "lock", "lost", "--ttl=20", sys.executable, "-c", JOB) as process:
        assert process.stdout.readline().strip() == b"started"
        (lease_id,) = {each.lease_id for each in client.lease.list().leases} - before
        client.lease.revoke(lease_id)
        assert process.wait(PATIENCE_S) == 8
        os.remove("busy")


@pytest.mark.parametrize("command", ["watch interrupted --start-revision=1", "elect interrupted me"])
def test_ctrl_c_ends_a_waiting_command(client: SyncClient, command: str) -> None:
    client.kv.put(b"interrupted", b"v")
    with started(sys.executable, "-c", CTRL_C, *command.split()) as process:
        assert process.stdout.readline()
        os.write(process.stdin.fileno(), b"c")
        assert process.wait(PATIENCE_S) == 130
    assert client.election("interrupted").leader() is None


def test_a_worker_gets_exact_payloads_and_acknowledges_only_successes(client: SyncClient) -> None:
    client.sessions.register_device("jobs", "worker")
    for payload in (BINARY, b"fail"):
        client.messages.send("app", to="jobs", payload=payload)
    Path("work.py").write_text(
        "import sys\nassert (job := sys.stdin.buffer.read()) != b'fail'\nprint(job.hex())"
    )
    output = kvctl(
        "msg", "receive", "jobs", "worker", "--exec", f'"{sys.executable}" .\\work.py', exit_code=7
    )
    assert output.split() == [BINARY.hex().encode()]
    assert [each.message.payload for each in client.messages.pull("jobs", "worker").deliveries] == [b"fail"]
