"""The credentials of a deployment from `kvraft init` expire, and are renewed."""

from __future__ import annotations

import json
from contextlib import closing, suppress
from datetime import timedelta
from http.client import HTTPConnection
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.client import Alarm, SyncClient
from kvraft.commands.main import main
from kvraft.local.ports import free_ports
from kvraft.tls.authority import Authorities
from tests.cluster.operations.test_init import has_auth, init, source
from tests.cluster.security.test_initial_auth import Deployment
from tests.cluster.support.harness import PATIENCE_S, until
from tests.support.certificates import Issued, issue
from tests.unit.cli.served import run_at


def get(address: str, path: str) -> str:
    with closing(HTTPConnection(address, timeout=PATIENCE_S)) as connection, suppress(ConnectionError):
        connection.request("GET", path)
        response = connection.getresponse()
        return f"{response.status} {response.read().decode()}"
    return ""


def certificate_alarms(admin: SyncClient) -> list[Alarm]:
    return [each for each in admin.cluster.alarms() if each.kind == "client-certificate-expiring"]


@pytest.mark.parametrize("hours_left", [24, -1])
def test_a_gateways_certificate_is_reported_and_renewed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], hours_left: int
) -> None:
    with Deployment(tmp_path / "chat") as cluster:
        directory, (node, gateway, *_), ports = cluster.directory, cluster.endpoints, free_ports(2)
        init(cluster, node, f"--gateway={gateway}", f"--metrics-port={ports[0]}")
        aged = issue(Issued.read(directory, "client-ca"), hours=(-8_000, hours_left))
        aged.write(directory / "gateway", "client")
        cluster.start(f"--config={directory}/node1/kvraft.toml")
        cluster.start(f"--config={directory}/gateway/gateway.toml", command="gateway")
        source(directory / "admin/env", monkeypatch)
        admin = cluster.enter_context(SyncClient(timeout_s=PATIENCE_S))
        until(lambda: has_auth(admin), "auth is enabled")
        metric = 'kvraft_gateway_certificate_expiring{link="nodes"} 1'
        until(lambda: metric in get(f"127.0.0.1:{ports[1]}", "/metrics"), "the gateway has the metric")
        until(lambda: "certificate needs renewal" in "".join(capfd.readouterr()), "the gateway warns")
        if hours_left > 0 or admin.cluster.status().transport != "grpcio":
            until(lambda: bool(certificate_alarms(admin)), "the node warns")
            (alarm,) = certificate_alarms(admin)
            assert alarm.advisory
            assert ("'CN=leaf' expires" if hours_left > 0 else "has expired") in alarm.message
            assert run_at(node, "status", "--check").exit_code == 3
        # Ten years also extend the CAs.
        assert CliRunner().invoke(main, ["certs", "renew", str(directory), "--days=3650"]).exit_code == 0
        until(lambda: get(gateway, "/v1/keys/k").startswith("401"), "the gateway reaches the node")
        if hours_left > 0:
            until(lambda: run_at(node, "status", "--check").exit_code == 0, "the alarm ends")
            renew_tokens(node, directory)
        else:
            Authorities(directory).certify_caller("admin", timedelta(minutes=-1))
            assert "'CN=admin' expired" in run_at(node, "get", "k", "--timeout=0.3").stderr


def renew_tokens(node: str, directory: Path) -> None:
    """kvctl authenticates with the file that it replaces."""
    file, old_ids = directory / "admin/token", []
    file.chmod(0o640)
    for _ in range(3):
        old_ids.append(json.loads(run_at(node, "token", "renew", str(file), "-ojson").stdout)["old_token_id"])
    for refused, code in ((file, 5), (directory / "backup.key", 1)):  # a fifth token, and none
        before, result = refused.read_bytes(), run_at(node, "token", "renew", str(refused))
        assert (result.exit_code, refused.read_bytes()) == (code, before), result.output
    assert [run_at(node, "token", "rm", each).exit_code for each in old_ids] == [0, 0, 0]
    assert "root" in run_at(node, "auth", "whoami").stdout
    assert (file.stat().st_mode & 0o777, list(directory.rglob("*.part"))) == (0o640, [])
