"""Three nodes with default settings and a memory cap, which can start again from a copy of their data."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import grpc

from bench.cpu_share import cpu_time_s
from bench.limits.probe import LongestIteration
from bench.processes import START_S
from kvraft.local.child_nodes import log_path, loopback_members, start_node
from kvraft.machine import features
from kvraft.v1 import cluster_pb2, cluster_pb2_grpc

CAP_BYTES = 512 << 20
OPTIONS = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1))
_QUIET_S, _QUIET_SHARE = 0.3, 0.15
"""A node has no work left if it uses less than this share of a core for this long."""
_SETTLE_S = 300


class Nodes:
    """One cell in a directory."""

    def __init__(self, directory: Path) -> None:
        self._data, self._saved = directory / "data", directory / "saved"
        self._data.mkdir()
        self._members = loopback_members(3)
        self._probe_paths = {each: directory / f"probe{each}" for each in self._members}
        self.probes = [LongestIteration(each) for each in self._probe_paths.values()]
        self.processes: list[subprocess.Popen[bytes]] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[str]:
        """Starts the nodes, and yields the address of their leader."""
        capped = ("prlimit", f"--data={CAP_BYTES}", sys.executable, "-m", "bench.limits.probe")
        self.processes = [
            start_node(
                node_id=each,
                cluster_name="bench",
                directory=self._data,
                members=self._members,
                program=(*capped, str(probe)),
            )
            for each, probe in self._probe_paths.items()
        ]
        try:
            yield self._await_leader()
        finally:
            for process in self.processes:
                process.terminate()
            for process in self.processes:
                process.communicate()

    def save(self) -> None:
        """Keeps the data of the stopped nodes for `restore`."""
        self._data.rename(self._saved)

    def restore(self) -> None:
        """Replaces the data of the stopped nodes with a copy of the saved data."""
        shutil.rmtree(self._data, ignore_errors=True)
        subprocess.run(["cp", "-a", "--reflink=auto", self._saved, self._data], check=True)
        os.sync()  # otherwise the copy would delay the nodes' writes

    def exits(self) -> list[str]:
        """Returns the last line of the log of each node that has exited."""
        return [
            f"node {node_id} exited: {self._last_line(node_id)}"
            for node_id, process in zip(self._members, self.processes, strict=True)
            if process.poll() is not None
        ]

    def term(self) -> int:
        """Returns the highest term of any node that responds."""
        return max((status.header.term for _, status in self._statuses()), default=0)

    def settle(self) -> None:
        """Waits until all nodes have finished the work that continues after a response."""
        deadline_s = time.monotonic() + _SETTLE_S
        while not self.exits():
            before = [cpu_time_s(each.pid) for each in self.processes]
            time.sleep(_QUIET_S)
            used_s = [cpu_time_s(each.pid) - was for each, was in zip(self.processes, before, strict=True)]
            if max(used_s) < _QUIET_S * _QUIET_SHARE:
                return
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"the nodes are still busy after {_SETTLE_S} s")

    def _last_line(self, node_id: int) -> str:
        return log_path(self._data, node_id).read_text(errors="replace").strip().rpartition("\n")[2]

    def _await_leader(self) -> str:
        deadline_s = time.monotonic() + START_S
        while time.monotonic() < deadline_s and not self.exits():
            ready = [each for each in self._statuses() if each[1].feature_level == features.LATEST]
            for address, status in ready if len(ready) == len(self._members) else ():
                if status.role == cluster_pb2.ROLE_LEADER and status.applied_index == status.last_log_index:
                    return address
            time.sleep(0.05)
        raise RuntimeError(f"the nodes have no leader: {self.exits()}")

    def _statuses(self) -> Iterator[tuple[str, cluster_pb2.StatusResponse]]:
        for address in (each.client_address for each in self._members.values()):
            with grpc.insecure_channel(address, OPTIONS) as channel, contextlib.suppress(grpc.RpcError):
                yield (
                    address,
                    cluster_pb2_grpc.ClusterServiceStub(channel).Status(
                        cluster_pb2.StatusRequest(), timeout=5
                    ),
                )
