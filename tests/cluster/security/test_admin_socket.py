"""`kubectl exec ... kvctl`: only the admin socket, in a cluster with mTLS and RBAC."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest
import yaml

from kvraft.api import relay
from kvraft.client import Client, KvraftError, PermissionDenied, Unavailable
from kvraft.local.child_nodes import loopback_members
from kvraft.peers.cell_links import ACCEPT_S
from kvraft.tls.authority import Authorities
from tests.cluster.support.harness import Cluster, eventually, run, until
from tests.deploy.rendering import template


@pytest.fixture
def socket(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The path of `local_socket`, with the environment of a pod."""
    with tempfile.TemporaryDirectory() as directory:
        monkeypatch.setenv("KVRAFT_ENDPOINTS", f"unix:{directory}/admin.sock")
        yield f"{directory}/admin.sock"


async def kvctl(*words: str | Path) -> str:
    return await run("kvctl", "--timeout=30", *words)


async def health() -> list[bool]:
    found = json.loads(await kvctl("health", "--cluster", "-o", "json"))
    return [found["serves"], *("unreachable" not in each["message"] for each in found["endpoints"])]


class Pods(ExitStack):
    """Two cells of one node, with the chart's configuration files, on loopback."""

    def __init__(self, directory: Path, *, tls: bool) -> None:
        super().__init__()
        self._directory, self.members = directory, loopback_members(2)
        values = f"cells=2,founders=1,replicas=1,tls.enabled={str(tls).lower()},auth.enabled=false"
        rendered = template(
            "--set", f"{values},config.segment_bytes=4MiB,tls.clients.issuer.name=a,tls.peers.issuer.name=b"
        )
        secrets = [each for each in yaml.safe_load_all(rendered.stdout) if each and each["kind"] == "Secret"]
        self._configs = [each["stringData"]["pod-1.toml"] for each in secrets]
        self._certificates = Authorities.create(directory / "certs", "chat").certify_node(1, ["127.0.0.1"])
        self._nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.sockets = self.enter_context(tempfile.TemporaryDirectory())

    def start(self, cell_id: int, *flags: str) -> None:
        if cell_id in self._nodes:
            self._nodes[cell_id].communicate()
        member, text = self.members[cell_id + 1], self._configs[cell_id]
        for pattern, local in {
            r'[^"]+:7001': member.client_address,
            r'[^"]+:7002': member.peer_address,
            "ops_address.*": "",
            "/data": self._directory / f"data{cell_id}",
            "/run/kvraft/admin.sock": f"{self.sockets}/{cell_id}",
            "/etc/kvraft/clients/tls": self._certificates / "server",
            "/etc/kvraft/clients/ca": self._certificates / "client-ca",
            "/etc/kvraft/peers/tls": self._certificates / "peer",
            "/etc/kvraft/peers/ca": self._certificates / "peer-ca",
            r"\.crt": ".pem",
            r"\.key": "-key.pem",
        }.items():
            text = re.sub(pattern, str(local), text)
        (file := self._directory / f"cell{cell_id}.toml").write_text(text)
        command = [sys.executable, "-m", "kvraft", "serve", f"--config={file}", "--stop-at-eof", *flags]
        self._nodes[cell_id] = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE))


@pytest.mark.needs("helm")
@pytest.mark.parametrize(("tls", "cell_id"), [(True, 0), (False, 1)], ids=["TLS in cell 0", "RBAC in cell 1"])
def test_admin_socket_commands_cover_all_cells(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tls: bool, cell_id: int
) -> None:
    async def stops_at_the_alarm() -> bool:
        move = [sys.executable, "-m", "kvctl", "shard", "move", "64", "--to=1"]
        ran = await asyncio.to_thread(subprocess.run, move, capture_output=True, text=True)
        assert ran.returncode != 0
        return "has the alarm no-space" in ran.stderr

    async def story(pods: Pods) -> None:
        for each in (1, 0):
            pods.start(each)
        for each in (1, 0):
            monkeypatch.setenv("KVRAFT_ENDPOINTS", f"unix:{pods.sockets}/{each}")
            until(Path(pods.sockets, str(each)).exists, "the node starts")
        for line in ("principal set root admin", "token add root", "auth enable"):
            await kvctl(*line.split())
        await kvctl("cell", "add", "1", pods.members[2].peer_address)
        monkeypatch.setenv("KVRAFT_ENDPOINTS", f"unix:{pods.sockets}/{cell_id}")
        await kvctl("shard", "move", "0-63", "--to=1")
        await kvctl("backup", "create", tmp_path / "backup")
        await kvctl("backup", "verify", tmp_path / "backup")
        await kvctl("check")
        await kvctl("usage")
        audited = await kvctl("audit", "list")
        assert set(re.findall(r"(?im)^ *(\d) (?=.*back-?up).* local\b", audited)) == {"0", "1"}, audited
        statuses = json.loads(await kvctl("status", "--all-cells", "-o", "json"))
        assert {(each["cell_id"], each["reachable"]) for each in statuses} == {(0, True), (1, True)}
        assert await health() == [True, True, True]
        pods.start(1, "--disk-reserve-bytes=1000TiB")
        await eventually(stops_at_the_alarm, "the move reads the alarm")

    with Pods(tmp_path, tls=tls) as pods:
        asyncio.run(story(pods))


def test_an_unsharded_cluster_relays_only_reports(tmp_path: Path, socket: str) -> None:
    async def check_a_slow_node(cluster: Cluster) -> None:
        """Only the caller's timeout decides when a node counts as unreachable."""
        slow = cluster.members[3].client_address
        async with Client(slow, via=f"unix:{socket}", timeout_s=30) as client:
            cluster.signal(3, signal.SIGSTOP)
            asyncio.get_running_loop().call_later(ACCEPT_S + 0.5, cluster.signal, 3, signal.SIGCONT)
            assert (await client.cluster.status(slow)).header.member_id == 3

    async def story() -> None:
        cluster = Cluster(tmp_path, auth=True)
        cluster.own_flags[1] = [f"--local-socket={socket}"]
        async with cluster:
            assert await health() == [True] * 4
            await check_a_slow_node(cluster)
            via, other = f"unix:{socket}", cluster.members[2]
            async with Client(other.client_address, via=via, timeout_s=2) as client:
                assert (await client.with_timeout(30).cluster.status()).header.member_id == 2
                with pytest.raises(PermissionDenied, match="does not relay this method"):
                    await client.with_timeout(30).auth.get()
                with pytest.raises(KvraftError, match="not a cell of a cluster"):
                    await client.cells.shard_map(linearizable=False)
            async with Client(other.peer_address, via=via) as client:
                with pytest.raises(Unavailable, match="no member of this cluster"):
                    await client.cluster.status(other.peer_address)
            async with cluster.channel(cluster.members[1].client_address) as channel:
                with pytest.raises(grpc.aio.AioRpcError, match="only the admin socket"):
                    await channel.unary_unary(relay.PREFIX + other.client_address + relay.STATUS)(b"")
            await cluster.kill(3)
            assert await health() == [True, True, True, False]

    asyncio.run(story())
