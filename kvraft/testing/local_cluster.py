"""Real nodes as child processes on free ports of this machine, in a temporary directory.

They are what `kvraft serve` is, with an election timeout for one machine and small log files, so that
they are up soon. Nothing is simulated: what is acknowledged is fsynced on a majority here as well.
"""

from __future__ import annotations

import http
import http.client
import os
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Self

from kvraft.client import KvraftError, Role, SyncClient
from kvraft.local.cells import await_nodes, endpoints_of, join_cells, loopback_cells
from kvraft.local.child_nodes import (
    TemporaryDirectory,
    gateway_log_path,
    log_path,
    start_gateway,
    start_node,
)
from kvraft.local.ports import free_ports
from kvraft.machine import features
from kvraft.tls.files import TlsFiles

if TYPE_CHECKING:
    from kvraft.local.auth import LocalAuth
    from kvraft.local.certs import LocalCertificates

START_S = 60.0
"""How long a leader may take to be there, on however slow a machine."""
_FLAGS = ("--election-timeout-ms=300", "--heartbeat-interval-ms=60", "--segment-bytes=4194304")
_POLL_S = 0.02
_LOG_LINES = 10


class LocalClusterError(Exception):
    """The cluster failed to start or elect a leader. The message includes the last log lines."""


class LocalCluster:
    """A single-use context manager that runs `nodes` nodes as child processes, with IDs starting at 1.

    With `cells` above 1 the cluster is sharded: each cell has `nodes` nodes and an equal share of the shards.
    Node IDs continue from one cell to the next.

    The processes and their data are removed on exit, even if this process is killed. They do not inherit
    `KVRAFT_` variables or proxy settings.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        cells: int = 1,
        secure: bool = False,
        gateway: bool = False,
        auth: bool = False,
        flags: Sequence[str] = (),
    ) -> None:
        """`secure` enables mTLS on all connections; clients need `tls`. `gateway` starts an HTTP gateway,
        which needs the `gateway` extra. `auth` adds both of these, RBAC and a local JWT issuer; clients also
        need `service_token`, `admin_token` or a `user_token`. `flags` are further flags of `kvraft serve`
        for every node, such as `--media-quota-bytes=1000000`."""
        if nodes < 1:
            raise ValueError(f"nodes is {nodes}: expected at least one")
        if cells < 1:
            raise ValueError(f"cells is {cells}: expected at least one")
        self._flags = tuple(flags)
        self._cells = loopback_cells(cells, nodes)
        self._members = {node_id: each for members in self._cells for node_id, each in members.items()}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._directory: TemporaryDirectory | None = None
        self._is_secure = secure or auth
        self._has_auth = auth
        self._auth: LocalAuth | None = None
        self._certificates: LocalCertificates | None = None
        self._gateway_port = free_ports(1)[0] if gateway or auth else None
        self._gateway: subprocess.Popen[bytes] | None = None

    @property
    def gateway_url(self) -> str:
        """The base URL of the gateway's REST and event APIs."""
        if self._gateway_port is None:
            raise ValueError("this cluster has no gateway: use LocalCluster(gateway=True)")
        return f"http://127.0.0.1:{self._gateway_port}"

    @property
    def endpoints(self) -> str:
        """The `endpoints` argument for `Client` and `SyncClient`: "host:port,host:port,...". In a sharded
        cluster, these are the nodes of cell 0."""
        return endpoints_of(self._cells[0])

    @property
    def tls(self) -> TlsFiles | None:
        """The `tls` argument for `Client` and `SyncClient`; None for a plaintext cluster."""
        return None if self._certificates is None else self._certificates.caller

    @property
    def service_token(self) -> str:
        """The token of a least-privilege service: it can write all users' data and the keys under `chat/`,
        and read the keys under `config/`."""
        return self._credentials.service_token

    @property
    def admin_token(self) -> str:
        """The token of an administrator, who has every permission."""
        return self._credentials.admin_token

    def user_token(
        self, user_id: str, *, device_id: str = "", lifetime_s: float = 3_600, issued_s: float | None = None
    ) -> str:
        """Returns a JWT for an end user, or for one of the user's devices. It is valid for `lifetime_s` from
        `issued_s` (Unix time; default: now). Raises ValueError."""
        return self._credentials.issuer.mint(
            user_id, device_id=device_id, lifetime_s=lifetime_s, issued_s=issued_s
        )

    @property
    def _credentials(self) -> LocalAuth:
        if self._auth is None:
            raise ValueError("this cluster has no tokens: use `with LocalCluster(auth=True)`")
        return self._auth

    @property
    def node_ids(self) -> list[int]:
        """The IDs of all nodes, including stopped ones."""
        return list(self._members)

    def nodes_of(self, cell: int) -> list[int]:
        """Returns the IDs of a cell's nodes. Raises ValueError."""
        if not 0 <= cell < len(self._cells):
            raise ValueError(f"cell is {cell}: expected 0 to {len(self._cells) - 1}")
        return list(self._cells[cell])

    def endpoint(self, node_id: int) -> str:
        """Returns a node's client address."""
        return self._members[node_id].client_address

    def leader(self, cell: int = 0) -> int:
        """Waits for the leader of a cell and returns its node ID. Raises LocalClusterError."""
        node_ids = self.nodes_of(cell)
        deadline = time.monotonic() + START_S
        with SyncClient(endpoints_of(self._cells[cell]), tls=self._admin_tls, timeout_s=1.0) as client:
            while time.monotonic() < deadline:
                running = [each for each in node_ids if self._processes[each].poll() is None]
                for node_id in running:
                    if self._leads(client, node_id):
                        return node_id
                if not running:
                    break
                time.sleep(_POLL_S)
        raise LocalClusterError(f"no leader within {START_S:.0f} s\n{self._last_lines()}")

    def kill(self, *node_ids: int) -> None:
        """Kills nodes with SIGKILL to simulate a crash."""
        for node_id in node_ids:
            self._processes[node_id].kill()
        for node_id in node_ids:
            self._processes[node_id].wait()

    def pause(self, node_id: int) -> None:
        """Suspends a node with SIGSTOP, so that it stops responding."""
        self._processes[node_id].send_signal(signal.SIGSTOP)

    def resume(self, node_id: int) -> None:
        """Resumes a paused node."""
        self._processes[node_id].send_signal(signal.SIGCONT)

    def start(self, node_id: int) -> None:
        """Restarts a killed node with its existing data."""
        process = self._processes.get(node_id)
        if process is not None and process.poll() is None:
            raise ValueError(f"node {node_id} is already running")
        if process is not None and process.stdin is not None:
            process.stdin.close()
        certificates = [] if self._certificates is None else self._certificates.flags(node_id)
        cell = (node_id - 1) // len(self._cells[0])
        self._processes[node_id] = start_node(
            node_id=node_id,
            cluster_name="local",
            cell=cell,
            directory=self._path,
            members=self._cells[cell],
            flags=[*_FLAGS, *certificates, *self._flags],
        )

    def log(self, node_id: int) -> str:
        """Returns a node's log output."""
        return log_path(self._path, node_id).read_text(errors="replace")

    def __enter__(self) -> Self:
        if not hasattr(os, "fork"):
            raise LocalClusterError("nodes need Linux or macOS; on Windows run the tests in WSL")
        self._directory = TemporaryDirectory("kvraft-")
        try:
            if self._is_secure:
                from kvraft.local.certs import LocalCertificates  # imports server modules

                self._certificates = LocalCertificates(self._path / "certs", self._members)
            for node_id in self._members:
                self.start(node_id)
            self.leader()
            self._set_up()
            if self._gateway_port is not None:
                self._start_gateway(f"127.0.0.1:{self._gateway_port}")
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end()

    def _set_up(self) -> None:
        """Waits for the feature level, which a new cluster records just after its first election. Then
        enables auth and joins the cells. Raises LocalClusterError."""

        def has_level(node: SyncClient) -> bool:
            return node.cluster.status().feature_level >= features.LATEST

        try:
            await_nodes(self._cells[0], self.tls, START_S, has_level)
            if self._has_auth:
                self._enable_auth()
            if len(self._cells) > 1:
                join_cells(self._cells, self._admin_tls, timeout_s=START_S)
        except KvraftError as error:
            raise LocalClusterError(f"the cluster did not start: {error}\n{self._last_lines()}") from error

    def _enable_auth(self) -> None:
        from kvraft.local.auth import LocalAuth  # slow to import, and pytest loads this module in every run

        assert self._certificates is not None
        self._auth = LocalAuth(self._path, self._certificates)
        self._auth.provision(self.endpoints, timeout_s=START_S)

    def _start_gateway(self, address: str) -> None:
        """Starts it and waits until it serves. Raises LocalClusterError."""
        self._gateway = start_gateway(
            directory=self._path, members=self._cells[0], address=address, tls=self.tls
        )
        deadline = time.monotonic() + START_S
        while not _serves(address):
            if self._gateway.poll() is not None or time.monotonic() > deadline:
                log = gateway_log_path(self._path).read_text(errors="replace")
                raise LocalClusterError(f"the gateway did not start within {START_S:.0f} s\n{log}")
            time.sleep(_POLL_S)

    def _end(self) -> None:
        processes = [*self._processes.values(), *([] if self._gateway is None else [self._gateway])]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()
            if process.stdin is not None:
                process.stdin.close()
        assert self._directory is not None
        self._directory.close()

    def _leads(self, client: SyncClient, node_id: int) -> bool:
        try:
            status = client.cluster.status(self.endpoint(node_id))
        except KvraftError:
            return False
        return status.role is Role.LEADER and status.applied_index > 0

    @property
    def _admin_tls(self) -> TlsFiles | None:
        return self.tls if self._auth is None else self._auth.admin_tls

    @property
    def _path(self) -> Path:
        assert self._directory is not None, "enter the cluster first"
        return self._directory.path

    def _last_lines(self) -> str:
        lines = []
        for node_id in self._members:
            lines += [f"node {node_id}: {line}" for line in self.log(node_id).splitlines()[-_LOG_LINES:]]
        return "\n".join(lines)


def _serves(address: str) -> bool:
    """Returns whether a gateway does."""
    connection = http.client.HTTPConnection(address, timeout=START_S)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == http.HTTPStatus.OK
    except OSError:
        return False
    finally:
        connection.close()
