"""Partial faults of node 1 of a cluster, as a caller in another process meets them."""

from __future__ import annotations

import asyncio
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from kvraft.client import KvraftError
from tests.cluster.support.harness import Cluster, eventually
from tests.cluster.support.wan import Wan

CALLER = "caller"
_CUTS = {"unreachable": (CALLER,), "isolated": ("2", "3"), "vanished": (CALLER, "2", "3")}
FAULTS = (*_CUTS, "hung", "stalled")


class Partitions(Wan):
    """A link that is cut delivers its data when it is repaired, as TCP does."""

    def prepare(self, cluster: Cluster) -> None:
        """Takes a cluster that has not started yet."""
        self.cluster = cluster
        self._cut: list[set[str]] = []
        self._bytes = Counter[frozenset[str]]()
        self._trigger = cluster.directory / "stalled"
        cluster.programs[1] = ["controlled_disk.py", str(self._trigger)]
        for node_id in cluster.node_ids:
            self.expose(cluster, node_id, str(node_id))

    @property
    def direct_bytes(self) -> int:
        """The traffic between the caller and node 1."""
        return self._bytes[frozenset((CALLER, "1"))]

    async def elect(self, node_id: int = 1) -> None:
        """Makes a node the leader. Call it again in a wait, because a busy machine causes elections."""

        async def leads() -> bool:
            with suppress(KvraftError):
                status = await admin.cluster.status()
                if status.header.leader_id == node_id:
                    return not any(each.learner for each in status.members)
                await admin.cluster.transfer_leadership(node_id)
            return False

        async with self.cluster.admin() as admin:
            await eventually(leads, f"node {node_id} leads")

    @contextmanager
    def fault(self, name: str) -> Iterator[None]:
        """Injects one of `FAULTS`."""
        for node_id, process in self.cluster.processes.items():
            self.place(process.pid, str(node_id))
        self._cut = [{"1", other} for other in _CUTS.get(name, ())]
        if name == "hung":
            self.cluster.signal(1, signal.SIGSTOP)
        elif name == "stalled":
            self._trigger.write_text("inf")
        try:
            yield
        finally:
            self._cut = []
            self._trigger.unlink(missing_ok=True)
            self.cluster.signal(1, signal.SIGCONT)

    async def _forward(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        ends: Callable[[tuple[int, ...]], set[str]],
    ) -> None:
        data = b"start"
        with suppress(OSError):
            while data:
                data = await reader.read(1 << 16)
                while (sites := ends(tuple(self._sites))) in self._cut:  # noqa: ASYNC110 - set by a thread
                    await asyncio.sleep(0.05)
                self._bytes[frozenset(sites)] += len(data)
                if not writer.is_closing():
                    writer.write(data)
        writer.close()
