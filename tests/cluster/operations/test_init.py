"""Deployments from `kvraft init`, used as the manual describes."""

from __future__ import annotations

import asyncio
import json
import shlex
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.backup.errors import BackupError
from kvraft.backup.parts import verify
from kvraft.client import Grant, KvraftError, SyncClient
from kvraft.commands.main import main
from kvraft.local.ports import free_ports
from tests.cluster.security.test_initial_auth import Deployment
from tests.cluster.support.harness import PATIENCE_S, run, until
from tests.support.settings import push_config


def init(cluster: Deployment, *words: str) -> str:
    result = CliRunner().invoke(main, ["init", str(cluster.directory), *words])
    assert result.exit_code == 0, result.output
    return result.output


def source(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for line in path.read_text().splitlines():
        match shlex.split(line, comments=True):
            case [".", other]:
                source(Path(other), monkeypatch)
            case ["export", assignment]:
                monkeypatch.setenv(*assignment.split("=", 1))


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


def test_a_node_a_cell_and_a_gateway_are_added(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def follow(*words: str) -> None:
        """Runs the commands that `kvraft init` prints, except those that move all shards."""
        for line in init(cluster, *words).split("\n\n")[-1].splitlines()[1:]:
            match shlex.split(line):
                case ["kvraft", "serve", *flags, "&"]:
                    cluster.start(*flags)
                case ["kvraft", "gateway", *flags, "&"] if "--add=gateway" in words:
                    cluster.start(*flags, command="gateway")
                case [".", path]:
                    source(Path(path), monkeypatch)
                case ["kvctl", "health" | "cell" | "member" as command, *rest]:
                    asyncio.run(run("kvctl", command, *rest))

    def voters() -> list[int]:
        return [each.id for each in admin.cluster.status().members if not each.learner]

    def gateway_knows_cells() -> bool:
        headers = {"Authorization": f"Bearer {(cluster.directory / 'admin/token').read_text()}"}
        with closing(HTTPConnection(gateway, timeout=PATIENCE_S)) as connection, suppress(ConnectionError):
            connection.request("GET", "/v1/cells", headers=headers)
            return len(json.load(connection.getresponse()).get("cells", ())) == 2
        return False

    with Deployment(tmp_path / "chat") as cluster:
        first, second, of_cell, gateway = cluster.endpoints
        follow(first, "--gateway=127.0.0.1:1", f"--metrics-port={free_ports(5)[0]}")
        admin = cluster.enter_context(SyncClient(timeout_s=PATIENCE_S))
        until(lambda: has_auth(admin), "auth is enabled")

        (cluster.directory / "node2").mkdir()
        refused = CliRunner().invoke(main, ["init", str(cluster.directory), "--add=node", second])
        assert (refused.exit_code, len(admin.cluster.status().members)) == (2, 1), refused.output
        follow("--add=node", second)
        until(lambda: voters() == [1, 3], "the new member votes")
        assert f"KVRAFT_ENDPOINTS={first},{second}\n" in (cluster.directory / "admin/endpoints").read_text()

        follow("--add=cell", of_cell)
        follow("--add=gateway", gateway)
        until(gateway_knows_cells, "the new gateway serves")
        add_push_workers(cluster, admin)


def add_push_workers(cluster: Deployment, admin: SyncClient) -> None:
    token_file = cluster.directory / "admin/token"
    token = token_file.read_text()
    token_file.write_text("revoked")
    refused = CliRunner().invoke(main, ["init", str(cluster.directory), "--add=push", "127.0.0.1"])
    assert (refused.exit_code, (cluster.directory / "push").exists()) == (2, False), refused.output
    token_file.write_text(token)
    for name in ("push", "push2"):
        file = cluster.directory / name / "push.toml"
        assert init(cluster, "--add=push", "127.0.0.1").endswith(f"kvraft push --config {file} &\n")
        own = push_config(file)
        with SyncClient(
            own.endpoints.split(",")[0], tls=own.tls, token=own.token_file, timeout_s=PATIENCE_S
        ) as worker:
            assert worker.push.lease().entries == ()
            assert not worker.auth.can(Grant.parse("read:users:"))
    admin.sessions.register_device("bob", "phone")
    tested = CliRunner().invoke(main, ["push", "test", "bob", f"--config={file}"])
    assert (tested.exit_code, tested.output) == (1, "kvraft: bob has no push token\n")


def has_auth(client: SyncClient) -> bool:
    try:
        return bool(client.auth.who_am_i().principal)
    except KvraftError:
        return False
