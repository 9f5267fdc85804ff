"""A kvraft cluster with mTLS, RBAC and a JWT issuer, and its gateways."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from threading import Event

from bench import kvraft_cluster
from bench.chat import hook
from bench.chat.servers import Servers
from bench.kvraft_cluster import DEVICE
from bench.peers.system import NODES
from bench.processes import START_S
from kvraft.api.limits import CHANGE_EVENTS_MAX, PUSH_ENTRIES_MAX
from kvraft.client import BlockScope, Client, SyncClient
from kvraft.client.cluster_results import Role
from kvraft.client.status_results import Status
from kvraft.local.auth import LocalAuth
from kvraft.local.cells import endpoints_of
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import PROGRAM

_HTTP_CONNECTIONS_MAX = 4_000
"""The generator's limit for REST calls."""
_LEASE_INTERVAL_S = 0.25
"""Between two leases of a worker."""
_TABLET = "tablet"


class Cluster:
    """Running nodes."""

    def __init__(
        self,
        directory: Path,
        nodes: kvraft_cluster.Cells,
        certificates: LocalCertificates,
        program: Sequence[str] = PROGRAM,
        issued_s: float | None = None,
    ) -> None:
        """`issued_s` is the time of the JWTs, if the nodes' clock is behind."""
        self._issued_s = issued_s
        self._directory = directory
        self._program = program
        self._nodes = nodes
        self._tls = certificates.caller
        self._auth = LocalAuth(directory, certificates)
        self._auth.provision(endpoints_of(nodes.cells[0]), timeout_s=START_S)

    @property
    def pids(self) -> Sequence[int]:
        return self._nodes.pids

    @property
    def _tls_flags(self) -> list[str]:
        files = {"ca": self._tls.ca_file, "cert": self._tls.cert_file, "key": self._tls.key_file}
        return [f"--{name}-file={path}" for name, path in files.items()]

    @property
    def service_flags(self) -> list[str]:
        """The flags with which a generator authenticates as a service."""
        return [*self._tls_flags, f"--token-file={self._auth.service_token_file}"]

    @contextmanager
    def gateway(
        self, users: int, workers: int, port: int | None = None, extra_flags: Sequence[str] = ()
    ) -> Iterator[Servers]:
        """Runs a gateway for this number of users."""
        flags = self._tls_flags
        flags.append(f"--connections-max={max(12_000, users + _HTTP_CONNECTIONS_MAX + 100)}")
        flags += kvraft_cluster.release_flags(*self._program)
        flags += extra_flags
        if workers > 1:
            flags.append(f"--workers={workers}")
        endpoints, pids = endpoints_of(self._nodes.cells[0]).split(","), iter(self._nodes.pids)
        with self.admin() as client:
            shard_map = client.cells.shard_map()
        with kvraft_cluster.gateway(self._directory, endpoints, flags, port, self._program) as (address, pid):
            yield Servers(
                endpoints=[address],
                gateway_pid=pid,
                log_directories=[self._directory],
                cells=[list(islice(pids, len(members))) for members in self._nodes.cells],
                token=partial(self._auth.issuer.mint, device_id=DEVICE, issued_s=self._issued_s),
                tablet_token=partial(self._auth.issuer.mint, device_id=_TABLET, issued_s=self._issued_s),
                cell_of=shard_map.cell_of,
                log_entries=lambda: sum(each.commit_index for each in self.leaders().values()),
                leader_pids=lambda: list(self.leaders()),
            )

    @contextmanager
    def _subscribed(self) -> Iterator[None]:
        """Subscribes to every change with its payload, and runs a worker that acknowledges them."""
        with self.admin() as client:
            client.changes.subscribe("bench", include_payloads=True)

            def work() -> None:
                batches = client.changes.lease("bench", max_events=CHANGE_EVENTS_MAX).batches
                client.changes.acknowledge("bench", [each.result() for each in batches])

            with _repeating(work):
                yield

    @contextmanager
    def mixed(self, users: Sequence[str]) -> Iterator[None]:
        """Gives each user an offline device with a push token, and two blocks. Runs the workers of the push
        feed and of a subscription."""
        self.run(partial(_equip, users=users))
        with self.admin() as client:

            def work() -> None:
                if entries := client.push.lease(max_entries=PUSH_ENTRIES_MAX).entries:
                    client.push.acknowledge([each.result() for each in entries])

            with self._subscribed(), _repeating(work):
                yield

    def run(self, work: Callable[[Client], Awaitable[None]]) -> None:
        """Runs work with an administrator's asyncio client."""

        async def connected() -> None:
            endpoints = endpoints_of(self._nodes.cells[0])
            async with Client(endpoints, tls=self._auth.admin_tls, timeout_s=START_S) as client:
                await work(client)

        asyncio.run(connected())

    def admin(self) -> SyncClient:
        return SyncClient(endpoints_of(self._nodes.cells[0]), tls=self._auth.admin_tls, timeout_s=START_S)

    def leaders(self) -> dict[int, Status]:
        """Returns the status of each cell's leader, by PID."""
        members = (member for cell in self._nodes.cells for member in cell.values())
        statuses = {}
        for pid, member in zip(self._nodes.pids, members, strict=True):
            with SyncClient(member.client_address, tls=self._auth.admin_tls, timeout_s=START_S) as node:
                statuses[pid] = node.cluster.status()
        return {pid: status for pid, status in statuses.items() if status.role is Role.LEADER}


async def _equip(client: Client, users: Sequence[str]) -> None:
    async def equip(user: str) -> None:
        await client.sessions.register_device(user, _TABLET)
        await client.push.set_token(user, _TABLET, f"offline-{user}", provider="example")
        await client.contacts.block(user, "spammer", scope=BlockScope.DIRECT_AND_GROUPS)
        await client.contacts.block(user, "stranger")

    await asyncio.gather(*map(equip, users))


@contextmanager
def _repeating(work: Callable[[], None]) -> Iterator[None]:
    is_done = Event()

    def repeat() -> None:
        while not is_done.wait(_LEASE_INTERVAL_S):
            work()

    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(repeat)
        try:
            yield
        finally:
            is_done.set()
        worker.result()


@contextmanager
def cluster(
    directory: Path,
    sizes: Sequence[int] = (NODES,),
    program: Sequence[str] = PROGRAM,
) -> Iterator[Cluster]:
    """Runs cells with these numbers of nodes. `program` is the `kvraft` command."""
    certificates = LocalCertificates(directory / "certs", range(1, sum(sizes) + 1))
    with kvraft_cluster.cells(directory, sizes, certificates, program) as nodes:
        yield Cluster(directory, nodes, certificates, program)


@contextmanager
def servers(directory: Path, users: int, workers: int, program: Sequence[str] = PROGRAM) -> Iterator[Servers]:
    """Runs three nodes and a gateway."""
    with cluster(directory, program=program) as nodes, nodes.gateway(users, workers) as gateway:
        yield gateway


@contextmanager
def hooked_servers(directory: Path, users: int, workers: int, cache_s: int = 0) -> Iterator[Servers]:
    """Like `servers`, with an authorization hook that takes 20 ms."""
    with (
        hook.back_end(directory, cache_s) as flags,
        cluster(directory) as nodes,
        nodes.gateway(users, workers, extra_flags=flags) as gateway,
    ):
        yield gateway
