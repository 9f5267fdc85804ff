"""`kvraft dev --auth` and `LocalCluster(auth=True)`: mTLS, RBAC and an issuer from one flag."""

import shlex
import stat
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvraft.client import KvraftError, SyncClient, TlsFiles
from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from kvraft.testing import LocalCluster
from tests.cluster.development.test_dev import read_until
from tests.cluster.support.fronts import Front
from tests.cluster.support.harness import PATIENCE_S

KVRAFT = [sys.executable, "-m", "kvraft"]


def kvraft(*arguments):
    return subprocess.run([*KVRAFT, *arguments], capture_output=True, text=True, check=False)


def reason_of(call, *arguments):
    with pytest.raises(KvraftError) as failure:
        call(*arguments)
    return failure.value.reason


def register(port, user_id, token):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return Front(port, None).ask("PUT", f"/v1/users/{user_id}/devices/phone", headers=headers).status


def test_each_token_of_a_local_cluster_has_only_its_own_permissions():
    with LocalCluster(1, auth=True) as cluster:

        def client(token):
            return SyncClient(cluster.endpoints, tls=cluster.tls, token=token, timeout_s=PATIENCE_S)

        with client(cluster.admin_token) as admin:
            admin.kv.put(b"config/a", b"1")
        with client(cluster.service_token) as service:
            service.kv.put(b"chat/a", b"1")
            assert service.kv.get(b"config/a").kv.value == b"1"
            assert reason_of(service.kv.put, b"config/a", b"2") == "FORBIDDEN"
            assert reason_of(service.auth.get) == "FORBIDDEN"
        with client(None) as anonymous:
            assert reason_of(anonymous.kv.get, b"chat/a") == "CREDENTIALS_MISSING"
        port = int(cluster.gateway_url.rpartition(":")[2])
        assert register(port, "ann", cluster.user_token("ann")) == 200
        assert register(port, "bob", cluster.user_token("ann")) == 403
        assert register(port, "ann", None) == 401
        assert cluster.leader() == 1


def test_a_cluster_without_auth_has_no_tokens():
    with pytest.raises(ValueError, match="auth=True"):
        LocalCluster(secure=True).user_token("ann")


@contextmanager
def dev(*flags):
    """Yields the variables that the command prints."""
    with subprocess.Popen([*KVRAFT, "dev", "--auth", *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = read_until(process, "^gateway: started", "elected leader")
            exports = [shlex.split(line)[1:] for line in lines if line.startswith("export ")]
            yield dict(word.split("=", 1) for words in exports for word in words)
        finally:
            process.terminate()
    assert process.returncode == exit_codes.OK


def test_dev_keeps_valid_tokens_across_a_restart_and_replaces_lost_ones(tmp_path):
    ports = free_ports(3)
    data = f"--data-dir={tmp_path}"
    flags = [data, "--nodes=1", f"--base-port={ports.start}"]
    assert "has no JWT issuer" in kvraft("dev-token", data, "ann").stderr
    with dev(*flags) as variables:
        token_file = Path(variables["KVRAFT_TOKEN_FILE"])
        service = token_file.read_text()
        assert stat.S_IMODE(token_file.stat().st_mode) == 0o600
        ann = kvraft("dev-token", data, "--device=phone", "ann").stdout.strip()

    assert "add --auth" in kvraft("dev", *flags).stderr
    admin_file = token_file.with_name("admin.token")
    admin_file.unlink()
    with dev(*flags) as variables:
        assert [register(ports[2], "ann", token) for token in (ann, service, None)] == [200, 200, 401]
        files = {
            name: Path(variables[f"KVRAFT_{name.upper()}"]) for name in ("ca_file", "cert_file", "key_file")
        }
        endpoints = variables["KVRAFT_ENDPOINTS"]
        with SyncClient(endpoints, tls=TlsFiles(**files), token=admin_file, timeout_s=PATIENCE_S) as admin:
            assert sorted(token.principal for token in admin.auth.get().tokens) == ["chat-service", "root"]
