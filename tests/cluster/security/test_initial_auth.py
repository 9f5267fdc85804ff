"""A cluster from `kvraft init` never serves an anonymous caller."""

from __future__ import annotations

import asyncio
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvraft.client import STALE, Client, KvraftError, PermissionDenied, TlsFiles
from kvraft.local.ports import free_ports
from tests.cluster.support.harness import PATIENCE_S, eventually, run


class Deployment(ExitStack):
    """Three nodes on this machine, and the address of a fourth."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        self.ports = free_ports(8)
        self.flags = ["--gateway=127.0.0.1:1", f"--metrics-port={free_ports(4)[0]}"]
        self.endpoints = [f"127.0.0.1:{port}" for port in self.ports[::2]]
        self.nodes: list[subprocess.Popen[bytes]] = []

    def start(self, *flags: str, command: str = "serve") -> None:
        words = [sys.executable, "-m", "kvraft", command, "--stop-at-eof", *flags]
        self.nodes.append(self.enter_context(subprocess.Popen(words, stdin=subprocess.PIPE)))

    def start_founders(self) -> None:
        for node_id in (1, 2, 3):
            self.start(f"--config={self.directory}/node{node_id}/kvraft.toml")

    def client(self, endpoints: list[str], role: str = "", timeout_s: float = PATIENCE_S) -> Client:
        """Without a role, it has the administrator's certificate but no token."""
        own = self.directory / (role or "admin")
        tls = TlsFiles(ca_file=own / "ca.pem", cert_file=own / "client.pem", key_file=own / "client-key.pem")
        return Client(endpoints, tls=tls, token=own / "token" if role else None, timeout_s=timeout_s)

    async def knock(self, endpoint: str, reasons: set[str]) -> None:
        """Calls a node anonymously until it is cancelled. Fails the test if a call is served."""
        async with self.client([endpoint], timeout_s=0.2) as client:
            while True:
                for call in (
                    lambda: client.cluster.status(endpoint),
                    lambda: client.kv.get(b"k", consistency=STALE),
                    lambda: client.kv.put(b"k", b"anonymous"),
                ):
                    with pytest.raises(KvraftError) as refused:
                        pytest.fail(f"{endpoint} served an anonymous call: {await call()}")
                    reasons.add(refused.value.reason)
                await asyncio.sleep(0.01)


def test_initial_auth_holds_at_first_start_after_a_crash_and_on_a_new_member(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async def story(cluster: Deployment) -> None:
        await run("kvraft", "init", str(cluster.directory), *cluster.endpoints[:3], *cluster.flags)
        seen: list[set[str]] = [set() for _ in cluster.endpoints]

        async def refuse_by_auth(count: int) -> bool:
            return all("CREDENTIALS_MISSING" in each for each in seen[:count])

        async with asyncio.TaskGroup() as group, cluster.client(cluster.endpoints[:3], "admin") as admin:
            knocking = [
                group.create_task(cluster.knock(*each)) for each in zip(cluster.endpoints, seen, strict=True)
            ]
            cluster.start_founders()
            await eventually(lambda: refuse_by_auth(3), "auth is enabled")
            async with cluster.client(cluster.endpoints[:3], "service") as service:
                await service.kv.put(b"k", b"v")
                with pytest.raises(PermissionDenied):
                    await service.auth.disable()
            await admin.auth.delete_principal("chat-service")
            for node, reasons in zip(cluster.nodes, seen, strict=False):
                node.kill()
                node.wait()
                reasons.clear()
            (cluster.directory / "node1" / "initial-auth.json").unlink()
            cluster.start_founders()
            await eventually(lambda: refuse_by_auth(3), "the nodes restart")
            assert [each.name for each in (await admin.auth.get()).principals] == ["root"]

            await run("kvraft", "certs", "node", str(cluster.directory), "--id=4", "--host=127.0.0.1")
            shutil.copy(cluster.directory / "backup.key", cluster.directory / "node4")
            added = await admin.cluster.add_member(cluster.endpoints[3], f"127.0.0.1:{cluster.ports[7]}")
            flags = shlex.join(added.serve_flags)
            for node_id in (1, 2, 3):
                flags = flags.replace(f"/node{node_id}/", "/node4/")
            cluster.start(
                f"--data-dir={tmp_path / 'data4'}", f"--join={added.invitation}", *shlex.split(flags)
            )
            await eventually(lambda: refuse_by_auth(4), "the new member has caught up")
            assert (await admin.kv.get(b"k")).kv.value == b"v"
            for task in knocking:
                task.cancel()

    with Deployment(tmp_path / "chat") as cluster:
        asyncio.run(story(cluster))
    log = capfd.readouterr().err
    assert ("auth is enabled" in log, "auth-disabled" in log, "refusing clients" in log) == (
        True,
        False,
        False,
    )
