"""Three nodes as child processes, each what `kvraft serve` is."""

from __future__ import annotations

import asyncio
import subprocess
import time
from pathlib import Path

from kvraft.client import Client, Role, Status, TlsFiles
from kvraft.local.cells import Members, endpoints_of
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import loopback_members, start_node
from kvraft.machine import features

NODES = 3
PATIENCE_S = 60.0
"""How long anything may take, on however slow a machine."""
STOP_S = 20.0
"""After SIGTERM; then SIGKILL."""
_POLL_S = 0.05


class NodesError(Exception):
    """The nodes did not do in time what they should."""


class Nodes:
    """The demo's node processes, with their data and status."""

    def __init__(
        self,
        data_directory: Path,
        members: Members | None = None,
        *,
        cell: int = 0,
        certificates: LocalCertificates | None = None,
        admin_tls: TlsFiles | None = None,
    ) -> None:
        """The further arguments describe one cell of a secured cluster."""
        self._directory = data_directory
        self._members = members or loopback_members(NODES)
        self._cell = cell
        self._certificates = certificates
        self._tls = admin_tls
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def node_ids(self) -> list[int]:
        return list(self._members)

    @property
    def endpoints(self) -> str:
        """Of all nodes, running or not."""
        return endpoints_of(self._members)

    def client(self, node_id: int) -> Client:
        """Returns a client that knows of one node only."""
        return Client(self._members[node_id].client_address, tls=self._tls, timeout_s=PATIENCE_S)

    def start(self, node_id: int) -> None:
        """Starts a node that does not run, with the data it had."""
        self._processes[node_id] = start_node(
            node_id=node_id,
            cluster_name="demo",
            cell=self._cell,
            directory=self._directory,
            members=self._members,
            flags=[] if self._certificates is None else self._certificates.flags(node_id),
        )

    def kill(self, node_id: int) -> None:
        """kill -9."""
        self._processes[node_id].kill()
        self._processes[node_id].wait()

    def stop(self) -> None:
        """Stops every node in order, and kills what does not stop."""
        for process in self._processes.values():
            process.terminate()
        for process in self._processes.values():
            try:
                process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    async def leader(self) -> Status:
        """Waits for a leader. Raises NodesError."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            leaders = [each for each in await self._statuses() if each.role is Role.LEADER]
            if leaders:
                return max(leaders, key=lambda each: each.header.term)
            await asyncio.sleep(_POLL_S)
        raise NodesError(f"no leader within {PATIENCE_S:.0f} s; the nodes' logs are in {self._directory}")

    async def ready(self) -> Status:
        """Waits for a leader that has recorded the feature level of a new cluster. Raises NodesError,
        TimeoutError."""
        async with asyncio.timeout(2 * PATIENCE_S):
            while (status := await self.leader()).feature_level < features.LATEST:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)
        return status

    async def digests(self) -> dict[int, int]:
        """Waits until all nodes have applied the same; each one's digest of its state there. Raises
        NodesError."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            statuses = await self._statuses()
            if len(statuses) == NODES and len({each.applied_index for each in statuses}) == 1:
                return {each.header.member_id: each.state_digest for each in statuses}
            await asyncio.sleep(_POLL_S)
        raise NodesError(f"the nodes did not catch up in {PATIENCE_S:.0f} s; see {self._directory}")

    async def _statuses(self) -> list[Status]:
        """Returns the status of each node that responds."""
        async with Client(self.endpoints, tls=self._tls, timeout_s=1.0) as client:
            answers = await client.cluster.status_of_all()
        return [each for each in answers.values() if isinstance(each, Status)]
