"""The simulator's linearizability check on real processes, while leaders are paused and killed."""

from __future__ import annotations

import asyncio
import random
import signal
from itertools import count
from pathlib import Path

import grpc
import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from kvraft.local.ports import free_ports
from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.cluster.operations.test_ops import get
from tests.cluster.support.harness import Cluster, eventually
from tests.sim.checkers.linearizability import Before, Effect, KeyOperation, check_key
from tests.sim.history import FOREVER

KEYS = (b"chat/a", b"chat/b", b"chat/c")
CALLS_PER_PHASE = 600
CALL_TIMEOUT_S = 5.0
"""Long enough for a call to be answered by a leader that was paused and deposed meanwhile."""


class History:
    """The puts and gets of all callers."""

    def __init__(self) -> None:
        self.by_key: dict[bytes, list[KeyOperation]] = {key: [] for key in KEYS}
        self.completed = 0
        self.has_ended = False
        self._moments = count()

    async def call(self, channel: grpc.aio.Channel, seed: int) -> None:
        stub, chance = kv_pb2_grpc.KvServiceStub(channel), random.Random(seed)
        while not self.has_ended:
            operation = self._put if chance.random() < 0.4 else self._get
            try:
                await operation(stub, chance.choice(KEYS))
                self.completed += 1
            except grpc.aio.AioRpcError:
                await asyncio.sleep(0.1)

    async def _put(self, stub, key: bytes) -> None:
        invoked, returned = next(self._moments), FOREVER
        value = b"%d" % invoked
        try:
            await stub.Put(kv_pb2.PutRequest(key=key, value=value), timeout=CALL_TIMEOUT_S)
            returned = next(self._moments)
        finally:
            what = f"[{invoked}..{returned}] put {value}"
            self.by_key[key].append(KeyOperation(what, invoked, returned, effect=Effect.SET, value=value))

    async def _get(self, stub, key: bytes) -> None:
        invoked = next(self._moments)
        response = await stub.Get(kv_pb2.GetRequest(key=key), timeout=CALL_TIMEOUT_S)
        returned, value = next(self._moments), response.kv.value if response.HasField("kv") else None
        what = f"[{invoked}..{returned}] get {value}"
        self.by_key[key].append(KeyOperation(what, invoked, returned, Before.VALUE, value))

    async def more(self) -> None:
        wanted = self.completed + CALLS_PER_PHASE

        async def is_reached() -> bool:
            return self.completed >= wanted

        await eventually(is_reached, "more calls complete")


async def turns_of(address: str) -> dict[str, float]:
    families = text_string_to_metric_families(await asyncio.to_thread(get, address, "/metrics"))
    samples = (sample for family in families for sample in family.samples)
    return {sample.labels["kind"]: sample.value for sample in samples if sample.name == "kvraft_turns_total"}


async def assert_mostly_short_turns(history: History, addresses: list[str]) -> None:
    before = [await turns_of(address) for address in addresses]
    await history.more()
    for address, earlier in zip(addresses, before, strict=True):
        turns = await turns_of(address)
        assert turns["short"] - earlier["short"] > turns["general"] - earlier["general"], (earlier, turns)


async def check(cluster: Cluster, variables: dict[str, str]) -> None:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(len(cluster.node_ids))]
    for node_id, address in zip(cluster.node_ids, addresses, strict=True):
        cluster.own_flags[node_id], cluster.variables[node_id] = [f"--ops-address={address}"], variables
    history = History()
    async with cluster, asyncio.TaskGroup() as callers:
        connect = cluster.channel if cluster.auth else grpc.aio.insecure_channel
        channels = [connect(member.client_address) for member in cluster.members.values()]
        for seed, channel in enumerate(2 * channels):
            callers.create_task(history.call(channel, seed))
        await assert_mostly_short_turns(history, addresses)

        paused = await cluster.leader()
        cluster.signal(paused, signal.SIGSTOP)
        await history.more()
        cluster.signal(paused, signal.SIGCONT)
        await history.more()

        await cluster.kill(killed := await cluster.leader())
        await history.more()
        cluster.start(killed)
        await cluster.said(killed, "serving")
        await history.more()
        history.has_ended = True
    for channel in channels:
        await channel.close()
    for key, operations in history.by_key.items():
        check_key(key, operations, steps_max=3_000_000)


def test_calls_at_every_node_are_linearizable(tmp_path: Path) -> None:
    asyncio.run(check(Cluster(tmp_path, auth=True), {}))


@pytest.mark.release(covered_by="test_calls_at_every_node_are_linearizable")
@pytest.mark.parametrize(
    ("nodes", "variables"),
    [(5, {}), (3, {"KVRAFT_PURE_PYTHON": "1", "KVRAFT_TRANSPORT": "grpcio"})],
    ids=["five nodes", "interpreted"],
)
def test_other_deployments_are_linearizable(tmp_path: Path, nodes: int, variables: dict[str, str]) -> None:
    asyncio.run(check(Cluster(tmp_path, nodes=nodes), variables))
