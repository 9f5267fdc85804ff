"""Real nodes under one strace, and a workload that records every write."""

from __future__ import annotations

import asyncio
import os
import random
import re
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType

from kvraft.api.addresses import MemberAddresses
from kvraft.local.child_nodes import loopback_members, serve_command
from kvraft.machine import keys
from kvraft.machine.records import KvRecord
from kvraft.storage.interfaces import StateReader
from tests.cluster.support.unary import UnaryClient
from tests.faults.powerloss import strace
from tests.support import launcher

CLUSTER_NAME = "power"
SEGMENT_BYTES = 65_536
FLAGS = (
    f"--segment-bytes={SEGMENT_BYTES}",
    f"--log-retained-bytes={SEGMENT_BYTES}",
    "--flush-interval-ms=100",
    "--log-level=info",
)
"""Small limits, so that segments are constantly created, dropped and reused, and the state flushed."""
ELECTION_TIMEOUT = "--election-timeout-ms=1500"
"""For clusters of several nodes, so that a busy machine does not cause elections."""
PATIENCE_S = 60.0
_VALUE_BYTES = (10, 10, 300, 300, 2_000, 3_500, 9_000)
_KEYS = 24
_HAS_LEADER = re.compile(r"leader=\d")
_STOPPED_POLLS = 20
"""A traced thread briefly appears stopped at each of its system calls."""


class TracedNodes:
    """Nodes of one cluster, forked from one template that strace follows. Use as a context manager."""

    def __init__(self, directory: Path, count: int) -> None:
        self.directory = directory
        self.members: dict[int, MemberAddresses] = loopback_members(count)
        self.trace = directory / "strace"
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> TracedNodes:
        # Python's imports make about 2,000 traced system calls, and each waits for the tracer. On a busy
        # machine that takes longer than any client timeout, so the imports precede the scenario.
        launcher.install()  # `make powerloss` runs without pytest
        self._template = launcher.Template(launcher.NODE, os.environ, strace.command(self.trace))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()
        self._template.close()

    def data_directory(self, node_id: int) -> Path:
        """Each has its own parent directory, so that changes to the parent can be attributed to the node."""
        return self.directory / str(node_id) / "data"

    def client(self, *node_ids: int) -> UnaryClient:
        """A client of these nodes, or of all running nodes."""
        chosen = node_ids or tuple(self._processes)
        addresses = ",".join(self.members[each].client_address for each in chosen)
        return UnaryClient(addresses, timeout_s=PATIENCE_S)

    def start(self, node_id: int, *overrides: str) -> None:
        self.data_directory(node_id).parent.mkdir(exist_ok=True)
        command = serve_command(
            node_id=node_id,
            cluster_name=CLUSTER_NAME,
            data_directory=self.data_directory(node_id),
            members=self.members,
        )
        flags = FLAGS if len(self.members) == 1 else (*FLAGS, ELECTION_TIMEOUT)
        with self._log(node_id).open("wb") as log, launcher.forking_from(self._template):
            self._processes[node_id] = subprocess.Popen(
                [*command, *flags, *overrides], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def log(self, node_id: int) -> str:
        """The node's output since its last start."""
        return self._log(node_id).read_text(errors="replace")

    def stop(self, node_id: int) -> None:
        """Sends SIGTERM, and expects a clean exit."""
        process = self._processes.pop(node_id)
        process.terminate()
        code = process.wait()
        assert code == 0, f"node {node_id} exited with {code}: {self.log(node_id)[-2_000:]}"

    def kill(self, node_id: int) -> None:
        """Sends SIGKILL between system calls. SIGSTOP comes first, so that each recorded call is whole."""
        process = self._processes.pop(node_id)
        process.send_signal(signal.SIGSTOP)
        deadline = time.monotonic() + PATIENCE_S
        polls = 0
        while polls < _STOPPED_POLLS:
            polls = polls + 1 if _is_stopped(process.pid) else 0
            assert time.monotonic() < deadline, f"node {node_id} does not stop"
        process.kill()
        process.wait()

    def _log(self, node_id: int) -> Path:
        return self.directory / f"node{node_id}.log"


class Load:
    """Puts of seeded values and their responses, which model the state at every revision."""

    def __init__(self, seed: int, history: Sequence[tuple[bytes, bytes]] = ()) -> None:
        """`history` holds the earlier puts."""
        self.leader = 0
        """The leader in the last response."""
        self._rng = random.Random(seed)
        self._puts = dict(enumerate(history, 1))
        """Revision -> key and value."""
        self._acknowledged: list[int] = []

    @property
    def revision(self) -> int:
        """The latest revision."""
        return len(self._puts)

    async def put(self, client: UnaryClient, count: int, *, writers: int = 3, large_bytes: int = 0) -> None:
        """Makes `count` acknowledged writes, and closes the client. `large_bytes` sets the last size."""
        sizes = [self._rng.choice(_VALUE_BYTES) for _ in range(count - 1)]
        sizes.append(large_bytes or _VALUE_BYTES[0])
        values = [(b"key%02d" % self._rng.randrange(_KEYS), self._rng.randbytes(size)) for size in sizes]
        waiting = iter(values)

        async def write() -> None:
            for key, value in waiting:
                response = await client.put(key, value)
                self.leader = response.header.leader_id
                assert response.header.revision not in self._puts, response
                self._acknowledged.append(response.header.revision)
                self._puts[response.header.revision] = key, value

        async with client:
            await asyncio.gather(*(write() for _ in range(writers)))

    @property
    def acknowledged(self) -> list[int]:
        """The revisions of this load, ascending."""
        return sorted(self._acknowledged)

    def problem(self, state: StateReader, revision: int) -> str:
        """A `Model` of the keys' values, for a run in which other writes take revisions too."""
        expected = dict(put for number, put in sorted(self._puts.items()) if number <= revision)
        rows = state.scan(keys.KV, keys.prefix_end(keys.KV))
        found = {keys.kv_user_key(key): KvRecord.decode(row).value for key, row in rows}
        return "" if found == expected else f"the keys differ at revision {revision}"

    def history(self) -> list[tuple[bytes, bytes]]:
        """(key, value) by revision, from 1 on. Requires that there were no other or unacknowledged writes."""
        assert sorted(self._puts) == list(range(1, self.revision + 1)), "a write was duplicated or lost"
        return [self._puts[revision] for revision in range(1, self.revision + 1)]


def rows_at(history: Sequence[tuple[bytes, bytes]], revision: int) -> dict[bytes, KvRecord]:
    """The key-value space after `revision` puts."""
    rows: dict[bytes, KvRecord] = {}
    for number, (key, value) in enumerate(history[:revision], 1):
        before = rows.get(key)
        created, version = (number, 1) if before is None else (before.create_revision, before.version + 1)
        rows[key] = KvRecord(value, created, number, version)
    return rows


async def logged(nodes: TracedNodes, node_id: int, text: str) -> None:
    """Waits until the node has logged the text."""
    await _until(lambda: text in nodes.log(node_id), f"node {node_id} logs {text!r}")


async def leader_known(nodes: TracedNodes, node_id: int) -> None:
    """Waits until the node follows a leader, or leads."""
    await _until(lambda: _HAS_LEADER.search(nodes.log(node_id)) is not None, f"node {node_id} has a leader")


async def compacted(nodes: TracedNodes, node_id: int) -> None:
    """Waits until the node has flushed its state and dropped all segments but the last."""
    log = nodes.data_directory(node_id) / "log"
    await _until(lambda: len(list(log.glob("*.log"))) == 1, f"node {node_id} drops its old segments")


async def _until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        await asyncio.sleep(0.02)


def _is_stopped(pid: int) -> bool:
    stats = [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/stat")]
    return all(stat.rpartition(")")[2].split()[0] in "tT" for stat in stats)
