"""A kvraft cluster with mTLS, RBAC and a JWT issuer, and its gateways."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event

from bench import kvraft_cluster
from bench.chat.servers import Servers
from bench.kvraft_cluster import DEVICE
from bench.peers.system import NODES
from bench.processes import START_S
from kvraft.api.limits import CHANGE_EVENTS_MAX
from kvraft.client import SyncClient
from kvraft.client.cluster import Role, Status
from kvraft.local.auth import LocalAuth
from kvraft.local.cells import endpoints_of
from kvraft.local.certs import LocalCertificates

_HTTP_CONNECTIONS_MAX = 4_000
"""The generator's limit for REST calls."""
_LEASE_INTERVAL_S = 0.25
"""Between two leases of the change feed."""


class Cluster:
    """Running nodes."""

    def __init__(self, directory: Path, nodes: kvraft_cluster.Cells, certificates: LocalCertificates) -> None:
        self._directory = directory
        self._nodes = nodes
        self._tls = certificates.caller
        self._auth = LocalAuth(directory, certificates)
        self._auth.provision(endpoints_of(nodes.cells[0]), timeout_s=START_S)

    @contextmanager
    def gateway(self, users: int, workers: int, port: int | None = None) -> Iterator[Servers]:
        """Runs a gateway for this number of users."""
        files = {"ca": self._tls.ca_file, "cert": self._tls.cert_file, "key": self._tls.key_file}
        flags = [f"--{name}-file={path}" for name, path in files.items()]
        flags.append(f"--connections-max={max(12_000, users + _HTTP_CONNECTIONS_MAX + 100)}")
        if workers > 1:
            flags.append(f"--workers={workers}")
        endpoints, pids = endpoints_of(self._nodes.cells[0]).split(","), self._nodes.pids
        with kvraft_cluster.gateway(self._directory, endpoints, flags, port) as (address, pid):
            yield Servers(
                endpoints=[address],
                gateway_pid=pid,
                cells=[pids[first : first + NODES] for first in range(0, len(pids), NODES)],
                token=partial(self._auth.issuer.mint, device_id=DEVICE),
                log_entries=lambda: sum(each.commit_index for each in self._leaders().values()),
                leader_pids=lambda: list(self._leaders()),
            )

    @contextmanager
    def subscribed(self) -> Iterator[None]:
        """Subscribes to every change with its payload, and runs a worker that acknowledges them."""
        endpoints, is_done = endpoints_of(self._nodes.cells[0]), Event()
        with SyncClient(endpoints, tls=self._auth.admin_tls, timeout_s=START_S) as client:
            client.changes.subscribe("bench", include_payloads=True)

            def work() -> None:
                while not is_done.wait(_LEASE_INTERVAL_S):
                    batches = client.changes.lease("bench", max_events=CHANGE_EVENTS_MAX).batches
                    client.changes.acknowledge("bench", [each.result() for each in batches])

            with ThreadPoolExecutor(1) as pool:
                worker = pool.submit(work)
                try:
                    yield
                finally:
                    is_done.set()
                worker.result()

    def _leaders(self) -> dict[int, Status]:
        """Returns the status of each cell's leader, by PID."""
        members = (member for cell in self._nodes.cells for member in cell.values())
        statuses = {}
        for pid, member in zip(self._nodes.pids, members, strict=True):
            with SyncClient(member.client_address, tls=self._auth.admin_tls, timeout_s=START_S) as node:
                statuses[pid] = node.cluster.status()
        return {pid: status for pid, status in statuses.items() if status.role is Role.LEADER}


@contextmanager
def cluster(directory: Path, cells: int = 1) -> Iterator[Cluster]:
    """Runs cells of three nodes."""
    certificates = LocalCertificates(directory / "certs", range(1, cells * NODES + 1))
    with kvraft_cluster.cells(directory, cells, NODES, certificates) as nodes:
        yield Cluster(directory, nodes, certificates)


@contextmanager
def servers(directory: Path, users: int, workers: int) -> Iterator[Servers]:
    """Runs three nodes and a gateway."""
    with cluster(directory) as nodes, nodes.gateway(users, workers) as gateway:
        yield gateway


@contextmanager
def subscribed_servers(directory: Path, users: int, workers: int) -> Iterator[Servers]:
    """Like `servers`, with a subscription to the change feed and its worker."""
    with cluster(directory) as nodes, nodes.subscribed(), nodes.gateway(users, workers) as gateway:
        yield gateway
