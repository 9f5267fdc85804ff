"""`kvraft dev --defaults`, and `kvctl upgrade status` on real nodes."""

import json
import shlex
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from kvraft.v1.contact_pb2 import UpdateContactRequest
from kvraft.v1.contact_pb2_grpc import ContactServiceStub
from kvraft.v1.kv_pb2 import DeleteRangeRequest
from kvraft.v1.kv_pb2_grpc import KvServiceStub
from tests.cluster.development.test_dev import read_until
from tests.cluster.development.test_dev_auth import KVRAFT, kvraft, register
from tests.cluster.support.harness import PATIENCE_S

BACKUPS = ("backup_directory", "backup_key_file", "backup_archive_interval_ms")


@contextmanager
def dev(directory, *flags):
    """Yields the process and the variables that the command prints."""
    command = [*KVRAFT, "dev", "--nodes=1", "--gateway", f"--data-dir={directory}", *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = read_until(process, "^gateway: started", "elected leader")
            exports = [shlex.split(line)[1:] for line in lines if line.startswith("export ")]
            yield process, dict(word.split("=", 1) for words in exports for word in words)
        finally:
            process.terminate()
    assert process.returncode == exit_codes.OK


def kvctl(variables, *words):
    return subprocess.check_output([sys.executable, "-m", "kvctl", *words], env=variables, text=True)


def report(variables):
    found = json.loads(kvctl(variables, "upgrade", "status", "-o", "json"))["recommended"]
    lacking = {(each["cell"], each["key"], each["state"]) for each in found["lacking"]}
    return lacking, {each["component"] for each in found["unknown"]}


def first_socket(process):
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    words = (word for pid in children for word in Path(f"/proc/{pid}/cmdline").read_text().split("\0"))
    return next(word.partition("=")[2] for word in words if word.endswith("node1.sock"))


def test_a_secured_sharded_cluster_lacks_only_backups(tmp_path):
    ports = free_ports(5)
    flags = ["--auth", "--defaults=0.9", "--cells=2", f"--base-port={ports.start}"]
    with dev(tmp_path, *flags) as (process, variables):
        ann = kvraft("dev-token", f"--data-dir={tmp_path}", "ann").stdout.strip()
        assert [register(ports[4], "ann", token) for token in (ann, None)] == [200, 401]
        lacking = {(cell, key, "missing") for cell in (0, 1) for key in BACKUPS}
        socket = {"KVRAFT_ENDPOINTS": f"unix:{first_socket(process)}"}
        assert report(socket) == (lacking, {"gateway", "push"})

        kvctl(socket, "principal", "set", "ops", "operator")
        (token_file := tmp_path / "ops.token").write_text(kvctl(socket, "token", "add", "ops"))
        operator = variables | {"KVRAFT_TOKEN_FILE": str(token_file)}
        assert report(operator) == (lacking, {"issuer", "gateway", "push"})


def test_defaults_prune_queues_only_in_a_new_cluster_and_need_no_auth(tmp_path):
    ports = free_ports(3)
    port = f"--base-port={ports.start}"
    lacking = {(None, key, "missing") for key in (*BACKUPS, "auth")} | {(None, "require_auth", "disabled")}
    with dev(tmp_path, port, "--defaults=0.9") as (_, variables):
        assert register(ports[2], "ann", None) == 200
        assert report(variables)[0] == lacking
        kvctl(variables, "quota", "set", "--absent-after=off")
        with grpc.insecure_channel(variables["KVRAFT_ENDPOINTS"]) as channel:
            with pytest.raises(grpc.RpcError, match="empty range"):
                KvServiceStub(channel).DeleteRange(DeleteRangeRequest(), timeout=PATIENCE_S)
            unmasked = UpdateContactRequest(user_id="ann", update={"contact": {"contact_id": "bob"}})
            with pytest.raises(grpc.RpcError, match=r"update_mask.* is empty"):
                ContactServiceStub(channel).UpdateContact(unmasked, timeout=PATIENCE_S)
            kvctl(variables, "del", "--prefix=", "--yes")
    with dev(tmp_path, port, "--defaults=0.9") as (_, variables):
        assert report(variables)[0] == lacking | {(None, "absent_after", "missing")}
