"""Nodes and a gateway that run from the configuration files of a user of the last release."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

import jwt

from kvraft.client import TlsFiles
from kvraft.local.ports import free_ports
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import Front
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually, until
from tests.compat.releases import Tree
from tests.compat.upgrading import at_level, select

ISSUER = "chat-login"
SWITCHES = ("pace_writes", "strict_delete_range", "strict_update_mask", "fence_damaged_state")
"""Some that 0.9.0 recommends for a node, and that have been removed."""
GATEWAY_SWITCHES = ("require_leader", "strict_settings")


def _enabling(switches: tuple[str, ...]) -> str:
    return "".join(f"{key} = true\n" for key in switches)


class Credentials:
    """Those of `kvraft init`, with the attributes that `Cluster` reads from its certificates and its auth."""

    def __init__(self, directory: Path) -> None:
        self.caller, self.admin_tls = (
            TlsFiles(ca_file=each / "ca.pem", cert_file=each / "client.pem", key_file=each / "client-key.pem")
            for each in (directory / "service", directory / "root")
        )
        self.service_token_file = directory / "service" / "token"
        self.issuer_key = (directory / "service" / "issuer-key.pem").read_text()


class Cell(Cluster):
    """Three nodes whose only argument is their configuration file."""

    def file(self, node_id: int) -> Path:
        return self.directory / f"node{node_id}" / "kvraft.toml"

    def start(self, node_id: int) -> None:
        self._launch(node_id, [sys.executable, "-m", "kvraft", "serve", f"--config={self.file(node_id)}"])

    async def provision(self) -> None:
        """Does nothing: the nodes apply `initial_auth_file`."""

    def user_token(self, user_id: str, *, age_s: int = 0) -> str:
        issued_s = int(time.time()) - age_s
        claims = {"iss": ISSUER, "aud": "chat", "sub": user_id, "iat": issued_s, "exp": issued_s + 3_600}
        claims["auth_time"] = issued_s
        return jwt.encode(claims, self.auth.issuer_key, "ES256", headers={"kid": "1"})


class Deployment(Cells):
    """A secured one is written by the release's `kvraft init`, and an open one by hand. In each, node 1 of
    cell 0 and the gateway also name removed settings. The files never change afterward."""

    def __init__(self, directory: Path, release: Tree, *, cells: int, is_secured: bool) -> None:
        self.directory, self._release = directory / "chat", release
        paths = [self.directory, self.directory / "cell1"][:cells]
        self.clusters = {cell_id: Cell(path) for cell_id, path in enumerate(paths)}
        (self._gateway_port,) = free_ports(1)
        self._gateway_file = self.directory / "gateway" / "gateway.toml"
        if is_secured:
            self._initialize()
        else:
            self._write_files()
        for file, switches in ((self[0].file(1), SWITCHES), (self._gateway_file, GATEWAY_SWITCHES)):
            file.write_text(_enabling(switches) + file.read_text())

    async def __aenter__(self) -> Deployment:
        async def has_auth() -> bool:
            async with self.admin() as admin:
                return (await admin.auth.who_am_i()).enabled

        async with AsyncExitStack() as stack:
            for cell in self:
                select(cell, self._release)
                await stack.enter_async_context(cell)
            await at_level(self, self._release.level)
            if self[0].auth:
                await eventually(has_auth, "the nodes apply `initial_auth_file`")
            if len(self.clusters) > 1:
                await self.add(1)
                await self.spread()
            self.stack = stack.pop_all()
        return self

    @contextmanager
    def gateway(self, tree: Tree) -> Iterator[Front]:
        """Runs the gateway with a version."""
        command = [sys.executable, "-m", "kvraft", "gateway", f"--config={self._gateway_file}"]
        process = subprocess.Popen(command, env=os.environ | tree.environment, stdin=subprocess.DEVNULL)
        gateway = Front(self._gateway_port, process)
        try:
            until(lambda: process.poll() is not None or gateway.is_there(), "the gateway starts")
            assert process.poll() is None
            yield gateway
        finally:
            process.terminate()
            process.wait(PATIENCE_S)

    def _initialize(self) -> None:
        for cell in reversed(self.clusters.values()):
            cell.directory.rmdir()
        init = ("-m", "kvraft", "init", self.directory)
        flags = (f"--issuer={ISSUER}", f"--gateway=127.0.0.1:{self._gateway_port}", "--metrics-port=0")
        for cell_id, cell in self.clusters.items():
            self._release.python(*init, *cell.endpoints.split(","), *(["--add=cell"] if cell_id else flags))
        self._release.python("-m", "kvraft", "certs", "client", self.directory, "root")
        assert 'defaults = "0.9"' in self[0].file(2).read_text()
        for cell in self:
            cell.certificates = cell.auth = Credentials(self.directory)

    def _write_files(self) -> None:
        for cell_id, cell in self.clusters.items():
            members = ", ".join(
                f'{{id = {n}, client_address = "{m.client_address}", peer_address = "{m.peer_address}"}}'
                for n, m in cell.members.items()
            )
            for node_id in cell.node_ids:
                cell.data_directory(node_id).mkdir()
                cell.file(node_id).write_text(
                    f'cluster_name = "chat"\ncell = {cell_id}\nnode_id = {node_id}\n'
                    f'data_dir = "{cell.data_directory(node_id)}/data"\ninitial_members = [{members}]\n'
                )
        self._gateway_file.parent.mkdir()
        self._gateway_file.write_text(
            f'endpoints = "{self.endpoints}"\nlisten = "127.0.0.1:{self._gateway_port}"\n'
        )
