"""The servers that clients call. Each starts when a row first needs it."""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from bench import kvraft_cluster
from bench.chat.redis import replicated
from bench.peers import etcd, jetstream, kvraft
from bench.peers.system import Nodes
from bench.processes import START_S

Start = Callable[[Path], AbstractContextManager[Nodes]]


@dataclass(frozen=True, slots=True)
class Server:
    """Three nodes, and optionally a process in front of them."""

    nodes: Start
    front: str = ""
    """The `kvraft` subcommand of that process."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """A running server."""

    endpoints: Sequence[str] = ()
    """Of the nodes. For etcd, Redis and kvraft without TLS, the first was the leader at the start."""
    front: str = ""
    pids: Sequence[int] = ()
    credentials: Sequence[str] = ()
    """Flags for kvctl and the Go programs."""


class Pool:
    """Keeps servers running until `close`, so that the rows of a feature share them and their data."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._sites: dict[Server, Site] = {}

    def close(self) -> None:
        self._sites.clear()
        self._stack.close()

    def site(self, server: Server) -> Site:
        if server not in self._sites:
            self._sites[server] = self._start(server)
        return self._sites[server]

    def _start(self, server: Server) -> Site:
        directory = self._stack.enter_context(scratch())
        if not server.front:
            nodes = self._stack.enter_context(server.nodes(directory))
            return Site(endpoints=nodes.endpoints, pids=nodes.pids, credentials=nodes.credentials)
        behind = self.site(Server(server.nodes))
        address, pid = self._stack.enter_context(
            kvraft_cluster.gateway(directory, behind.endpoints, subcommand=server.front)
        )
        return replace(behind, front=address, pids=[*behind.pids, pid])


@contextmanager
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="kvraft-bench-") as directory:
        yield Path(directory)


def call_etcd(endpoint: str, method: str, request: Mapping[str, object]) -> dict[str, Any]:
    """Calls etcd's JSON gateway, which responds once the cluster has a leader. Raises OSError."""
    with closing(HTTPConnection(endpoint, timeout=START_S)) as connection:
        connection.request("POST", f"/v3/{method}", json.dumps(request))
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"etcd refused {method}: {response.read()!r}")
        return dict(json.load(response))


def _leader_first(endpoints: Sequence[str], pids: Sequence[int], leader: str) -> Nodes:
    nodes = sorted(zip(endpoints, pids, strict=True), key=lambda node: node[0] != leader)
    return Nodes(endpoints=[endpoint for endpoint, _ in nodes], pids=[pid for _, pid in nodes])


@contextmanager
def _kvraft(directory: Path) -> Iterator[Nodes]:
    media_store = f"--media-store={directory / 'media'}"  # a cluster has no default
    with kvraft_cluster.cluster(directory, flags=lambda _: [media_store]) as cluster:
        leader = asyncio.run(kvraft_cluster.leader_address(cluster.addresses))
        yield _leader_first(cluster.addresses, cluster.pids, leader)


@contextmanager
def _etcd(directory: Path) -> Iterator[Nodes]:
    def leads(endpoint: str) -> bool:
        status = call_etcd(endpoint, "maintenance/status", {})
        return bool(status["leader"] == status["header"]["member_id"])

    with etcd.ETCD.nodes(directory) as nodes:
        (leader,) = filter(leads, nodes.endpoints)
        yield _leader_first(nodes.endpoints, nodes.pids, leader)


KVRAFT = Server(_kvraft)
GATEWAY = Server(_kvraft, front="gateway")
PROXY = Server(_kvraft, front="etcd")
SECURED = Server(kvraft.SECURED.nodes)
ETCD = Server(_etcd)
JETSTREAM = Server(jetstream.JETSTREAM.nodes)
REDIS = Server(replicated)
