"""Requests past a limit that pass a proxy. Only the benchmark has them, because they need its processes."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from bench.limits.cases.stateless import flood
from bench.limits.catalog import PAST_LIMIT, State
from bench.limits.cell import Cell
from bench.processes import running
from kvraft.etcd.v3 import rpc_pb2
from kvraft.local.child_nodes import PROGRAM
from kvraft.local.ports import free_ports

_ETCD = "etcdserverpb.KV"


@contextlib.asynccontextmanager
async def _through(cell: Cell, proxy: str) -> AsyncIterator[None]:
    """Starts a proxy, and sends the cell's calls to it."""
    (port,) = free_ports(1)
    command = [*PROGRAM, proxy, f"--listen=127.0.0.1:{port}", f"--endpoints={cell.address}"]
    with tempfile.TemporaryDirectory() as logs, running([command], [port], Path(logs)):
        async with cell.redirected(f"127.0.0.1:{port}"):
            yield


@State.of()
async def proxies(_cell: Cell) -> None:
    """A new cluster."""


async def _send_commands(cell: Cell, size_bytes: int) -> None:
    async with _through(cell, "gateway"):
        await cell.call("WhoAmI")
        await cell.begin()
        await cell.call_encoded("ReceiveMessages", flood(1, size_bytes))


proxies.add(
    "gateway-1-MB-of-commands", "ReceiveMessages", lambda cell: _send_commands(cell, 1_000_000), PAST_LIMIT
)
proxies.add(
    "gateway-4-MB-of-commands", "ReceiveMessages", lambda cell: _send_commands(cell, 4_180_000), PAST_LIMIT
)


@proxies.case("Txn", PAST_LIMIT)
async def of_etcd(cell: Cell) -> None:
    request = rpc_pb2.TxnRequest()
    for number in range(2_000):
        request.success.add(request_put={"key": b"put%d" % number})
        request.success.add(request_delete_range={"key": b"delete%d" % number})
    async with _through(cell, "etcd"):
        await cell.call_encoded("Txn", b"", service=_ETCD)
        await cell.begin()
        await cell.call_encoded("Txn", request.SerializeToString(), service=_ETCD)
