"""Deployments from `kvraft init`, used as the manual describes."""

from __future__ import annotations

import shlex
import sys
from contextlib import chdir
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner

from kvraft.backup.errors import BackupError
from kvraft.backup.parts import verify
from kvraft.client import KvraftError, SyncClient
from kvraft.commands.main import main
from kvraft.local.ports import free_ports
from kvraft.v1.kv_pb2 import GetRequest, PutRequest
from tests.cluster.harness import PATIENCE_S, until
from tests.cluster.test_initial_auth import Deployment
from tests.docs.blocks import ROOT, blocks_of

pytestmark = pytest.mark.acceptance


def init(cluster: Deployment, *words: str) -> str:
    result = CliRunner().invoke(main, ["init", str(cluster.directory), *words])
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
def test_a_generated_client_fails_over_on_one_channel(tmp_path: Path) -> None:
    page = ROOT / "docs" / "clients" / "languages.md"
    (code,) = (each.code for each in blocks_of(page) if "secure_channel" in each.code)
    with Deployment(tmp_path / "chat") as cluster:
        # Each node has its own host, so that its certificate matches no other node's address.
        addresses = [f"127.0.0.{number}:{port}" for number, port in enumerate(cluster.ports[:6:2], 1)]
        init(cluster, *addresses, *cluster.flags)
        cluster.start_founders()
        names = {}
        with chdir(cluster.directory / "service"):
            exec(code.replace("10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001", ",".join(addresses)), names)
        kv = names["kv"]
        cluster.enter_context(names["channel"])
        served = []

        def succeeds(call, request) -> bool:
            try:
                served.append(call(request, timeout=PATIENCE_S, wait_for_ready=True))
            except grpc.RpcError:
                return False
            return True

        until(lambda: succeeds(kv.Put, PutRequest(key=b"k", value=b"v")), "the cluster serves")
        until(lambda: succeeds(kv.Get, GetRequest(key=b"k")), "the node answers")
        first = served[-1].header.member_id
        cluster.nodes[first - 1].kill()
        cluster.nodes[first - 1].wait()
        until(lambda: succeeds(kv.Get, GetRequest(key=b"k")), "the channel fails over")
        assert (served[-1].kv.value, served[-1].header.member_id != first) == (b"v", True)


def source(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for line in path.read_text().splitlines():
        monkeypatch.setenv(*shlex.split(line)[1].split("=", 1))


def test_a_deployment_serves_a_back_end_and_is_backed_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Deployment(tmp_path / "chat") as cluster:
        directory = cluster.directory
        init(cluster, cluster.endpoints[0], "--gateway=127.0.0.1:1", f"--metrics-port={free_ports(2)[0]}")
        cluster.start(f"--config={directory}/node1/kvraft.toml", "--backup-interval-ms=5s")
        source(directory / "service" / "env", monkeypatch)
        with SyncClient(timeout_s=PATIENCE_S) as service:
            until(lambda: has_auth(service), "auth is enabled")
            service.sessions.register_device("ann", "phone")
            service.changes.subscribe("search")
            service.admin.suspend_user("ann", datetime.now(UTC) + timedelta(days=1))
            service.admin.erase_user("ann")
        until(lambda: any(directory.glob("backups/*.kvraft")), "a backup is written")
        backup = max(directory.glob("backups/*.kvraft"))
        with backup.open("rb") as file:
            assert verify(file, (directory / "backup.key").read_bytes()).row_count
            file.seek(0)
            with pytest.raises(BackupError, match="encrypted"):
                verify(file, None)


def has_auth(client: SyncClient) -> bool:
    try:
        return bool(client.auth.who_am_i().principal)
    except KvraftError:
        return False
