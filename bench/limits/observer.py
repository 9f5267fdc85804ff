"""Watches the nodes during a case: their loops, their memory, their term, and another caller's writes."""

from __future__ import annotations

import contextlib
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from bench.limits.nodes import OPTIONS, Nodes
from kvraft.v1 import kv_pb2, kv_pb2_grpc

_WRITE_INTERVAL_S, _SAMPLE_INTERVAL_S = 0.025, 0.005
_WRITE_TIMEOUT_S = 30


@dataclass(slots=True)
class Figures:
    """The worst of any node."""

    iteration_s: float = 0
    delay_s: float = 0
    growth_bytes: int = 0
    refusal_s: float = 0
    incidents: list[str] = field(default_factory=list)


class Observer:
    """It runs in threads, so that a case's own work in the event loop delays no write."""

    def __init__(self, nodes: Nodes, address: str) -> None:
        self._nodes, self._address = nodes, address
        self._threads: list[threading.Thread] = []
        self._is_over = threading.Event()

    def begin(self) -> None:
        """Starts to observe, and discards any earlier figures."""
        self.stop()
        self._figures, self._term = Figures(), self._nodes.term()
        for probe in self._nodes.probes:
            probe.seconds = 0
        self._is_over.clear()
        baselines = {each.pid: _anonymous_bytes(each.pid) for each in self._nodes.processes}
        self._threads = [
            threading.Thread(target=self._write),
            threading.Thread(target=self._sample, args=(baselines,)),
        ]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Ends the threads."""
        self._is_over.set()
        for thread in self._threads:
            thread.join()

    def end(self) -> Figures:
        """Stops, and returns the figures since `begin`."""
        self.stop()
        figures = self._figures
        figures.iteration_s = max(each.seconds for each in self._nodes.probes)
        figures.incidents += self._nodes.exits()
        if self._nodes.term() > self._term:
            figures.incidents.append("election")
        return figures

    def _write(self) -> None:
        figures, request = self._figures, kv_pb2.PutRequest(key=b"another caller", value=b"v")
        with grpc.insecure_channel(self._address, OPTIONS) as channel:
            while not self._is_over.is_set():
                began_s = time.monotonic()
                try:
                    kv_pb2_grpc.KvServiceStub(channel).Put(request, timeout=_WRITE_TIMEOUT_S)
                except grpc.RpcError as error:
                    figures.incidents.append(f"another caller's write failed: {error.details()}")
                    return
                finally:
                    figures.delay_s = max(figures.delay_s, time.monotonic() - began_s)
                self._is_over.wait(_WRITE_INTERVAL_S)

    def _sample(self, baselines: dict[int, int]) -> None:
        while not self._is_over.wait(_SAMPLE_INTERVAL_S):
            growths = (_anonymous_bytes(pid) - before for pid, before in baselines.items())
            self._figures.growth_bytes = max(self._figures.growth_bytes, *growths)


def _anonymous_bytes(pid: int) -> int:
    """Returns a process's resident memory without mapped files, or 0 if it has exited."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("RssAnon:"):
                return int(line.split()[1]) << 10
    return 0
