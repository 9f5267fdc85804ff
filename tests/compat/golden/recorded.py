"""Unpacks the clusters that `record.py` recorded, and compares a running cluster with them."""

from __future__ import annotations

import contextlib
import json
import lzma
import tarfile
import time
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any

import grpc

from kvraft.machine import features
from tests.cluster.support.harness import Cluster, eventually
from tests.compat.golden import record
from tests.compat.golden.story import GOLDEN
from tests.compat.upgrading import finalize

RELEASES = sorted(folder.name for folder in (GOLDEN / "clusters").iterdir())
LEVELS = {
    "0.1.0": 2,
    "0.2.0": 1,
    "0.3.0": 2,
    "0.4.0": 3,
    "0.5.0": 4,
    "0.6.0": 5,
    "0.7.0": 6,
    "0.8.0": 7,
    "0.9.0": 8,
    "1.0.0": 9,
}
"""The feature level of each release's cluster when this version has opened it."""

VOLATILE = frozenset({"cluster_id", "member_id", "leader_id", "leader_address", "term", "remaining_ms"})
"""Fields that depend on the serving node or on the time of the call."""


class Recorded:
    """The golden data of one release."""

    def __init__(self, version: str) -> None:
        self.folder = GOLDEN / "clusters" / version
        self.answers = json.loads(lzma.decompress((self.folder / "answers.json.xz").read_bytes()))
        for line in self.answers["exports"]:
            if line.get("expire_time") == "1970-01-01T00:00:00Z":  # 0.1.0 exported an unset time this way
                del line["expire_time"]
        self.ahead, self.current, self.behind = (
            self.answers[role] for role in ("ahead", "current", "behind")
        )
        self.program = ["wrong_clock.py", str(int(self.answers["time"] - time.time()))]
        """Runs kvraft at the time of the recording, so that nothing has expired."""

    def unpack(self, directory: Path, name: str = "cluster") -> None:
        with tarfile.open(self.folder / f"{name}.tar.xz") as archive:
            archive.extractall(directory, filter="data")

    @contextlib.asynccontextmanager
    async def cluster(self, directory: Path, **options: Any) -> AsyncIterator[Cluster]:
        """Yields a cluster whose nodes the caller starts."""
        cluster = Cluster(directory, **options)
        cluster.programs = dict.fromkeys(cluster.node_ids, self.program)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_exit(cluster)
            yield cluster

    @property
    def is_served(self) -> bool:
        """Whether its cluster serves without finalization."""
        return LEVELS[self.folder.name] >= features.SERVED

    async def start_majority(self, cluster: Cluster) -> None:
        """Starts the nodes that lack the uncommitted entry, and lets them serve. Finalization needs all
        members, so for that the third follows once its entry has lost."""
        majority = self.behind, self.current

        async def has_committed() -> bool:
            return [each.applied_index >= last_index for each in await cluster.statuses(*majority)] == [
                True
            ] * 2

        for node_id in majority:
            cluster.start(node_id)
        last_index = (await cluster.status(await cluster.leader(among=majority))).last_log_index
        await eventually(has_committed, "the majority applies its new leader's log")
        if not self.is_served:
            cluster.start(self.ahead)
            await finalize(cluster)

    async def assert_responses(
        self, cluster: Cluster, node_id: int, *, only: Iterable[str] = (), ignored: Iterable[str] = ()
    ) -> None:
        """Repeats the recorded calls, or those of some methods."""
        async with cluster.client(node_id) as client:
            await client.kv.get(b"waits for a leader")
        address = cluster.members[node_id].client_address
        async with grpc.aio.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
            for method, request, expected in self.answers["calls"]:
                if only and method not in only:
                    continue
                found = await record.call(channel, method, request)
                while found == {"error": "UNAVAILABLE"}:  # an election on a busy machine
                    await cluster.leader(among=cluster.processes)
                    assert cluster.processes[node_id].poll() is None
                    found = await record.call(channel, method, request)
                if method == "Session.ListSessions":  # in slot order since 0.2.0
                    for response in (found, expected):
                        response["sessions"].sort(key=lambda session: session["epoch"])
                later = set() if self.is_served else self._omit_finalization(method, found, expected)
                assert_same(found, expected, f"{method} {request} ", VOLATILE | later | set(ignored))

    def _omit_finalization(self, method: str, found: Any, expected: Any) -> set[str]:
        """Removes its audit entries from a response. Returns the fields that have the current revision, which
        those entries have advanced. The response to a repeated write keeps its revision."""
        if method == "Admin.ListAuditEntries":
            found["entries"] = [each for each in found["entries"] if each["subject"] != "FinalizeUpgrade"]
        latest = self.answers["calls"][-1][2]["header"]["revision"]
        return {"header", "sync_revision"} if expected.get("header", {}).get("revision") == latest else set()


def assert_same(found: Any, expected: Any, path: str, ignored: frozenset[str] = VOLATILE) -> None:
    """Compares JSON values. `found` may have fields that were added after the release."""
    if isinstance(expected, dict) and isinstance(found, dict):
        assert found.get("error") == expected.get("error"), f"{path} differs: {found}"
        for field in sorted(expected.keys() - ignored):
            assert_same(found.get(field), expected[field], f"{path}.{field}", ignored)
    elif isinstance(expected, list) and isinstance(found, list) and len(found) == len(expected):
        for position, pair in enumerate(zip(found, expected, strict=True)):
            assert_same(*pair, f"{path}[{position}]", ignored)
    else:
        assert found == expected, f"{path} differs: {found!r}, but the release returned {expected!r}"
