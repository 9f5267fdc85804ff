"""Keys with an owner on real cells, through the library, generated clients, REST and kvctl."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path

import grpc

from kvraft.client import Client, KeyRange
from kvraft.v1 import kv_pb2, kv_pb2_grpc, pipeline_pb2, pipeline_pb2_grpc
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import PATIENCE_S
from tests.unit.cli.served import run_at


async def reads_through(endpoint: str, owner: str) -> list[bytes]:
    """Returns an owner's session as each kind of read of a generated client sees it."""
    async with grpc.aio.insecure_channel(endpoint) as channel:
        keys, pipeline = kv_pb2_grpc.KvServiceStub(channel), pipeline_pb2_grpc.PipelineServiceStub(channel)
        batch = pipeline_pb2.PipelineRequest(reads={"keys": [b"session"], "owner": owner})
        of_range = {"range": {"prefix": b"session"}, "owner": owner}
        found = [
            (await keys.Get(kv_pb2.GetRequest(key=b"session", owner=owner), timeout=PATIENCE_S)).kv,
            *(await keys.Range(kv_pb2.RangeRequest(**of_range), timeout=PATIENCE_S)).kvs,
            *[
                kv
                async for page in keys.StreamRange(kv_pb2.StreamRangeRequest(**of_range))
                for kv in page.kvs
            ],
            *[each.kv async for part in pipeline.Pipeline(iter([batch])) for each in part.values],
        ]
        return [kv.value for kv in found]


def use_rest(endpoints: str) -> None:
    with front(endpoints) as gateway:
        path = "/v1/keys/session?owner=ann"
        assert gateway.ask("GET", path).body == b"ann"
        assert gateway.ask("PUT", path, "new", headers={"If-None-Match": "*"}).status == 412
        assert gateway.ask("GET", "/v1/keys:stream?owner=ann").body.count(b'"key"') == 1
        assert gateway.ask("GET", path, headers={"Accept": "text/event-stream"}).status == 400
        assert gateway.ask("DELETE", "/v1/keys?range.prefix=&owner=").status == 400


async def work_without_cell_0(cells: Cells, client: Client) -> None:
    cells[0].signal(1, signal.SIGSTOP)
    try:
        assert (await client.kv.touch(b"session", ttl_s=3_600, owner="ann")).kv.value == b"ann"
        assert (await client.kv.increment(b"logins", owner="ann")).value == 1
        assert await reads_through(cells[1].endpoints, "ann") == [b"ann"] * 4
    finally:
        cells[0].signal(1, signal.SIGCONT)


def test_sessions_move_outlast_cell_0_and_end_with_their_user(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path) as cells, cells.client(1) as client:
            for owner in ("ann", "ben", None):
                await client.kv.put(b"session", (owner or "nobody").encode(), ttl_s=600, owner=owner)
            await cells.move("ann", 1)
            for cell in cells:
                for owner in ("ann", "ben"):
                    assert await reads_through(cell.endpoints, owner) == [owner.encode()] * 4
            await asyncio.to_thread(use_rest, cells[0].endpoints)
            await work_without_cell_0(cells, client)

            exported = (await asyncio.to_thread(run_at, cells[0].endpoints, "export")).stdout
            lines = [json.loads(line) for line in exported.splitlines()]
            assert {(each.get("owner"), each["value"]) for each in lines} == {
                (None, "nobody"),
                ("ann", "ann"),
                ("ann", "1"),
                ("ben", "ben"),
            }
            assert (await client.admin.erase_user("ann")).existed
            assert (await client.kv.touch(b"session", ttl_s=600, owner="ann")).kv is None
            assert [owner async for owner, _ in client.kv.owned_keys()] == ["ben"]

            await asyncio.to_thread(run_at, cells[0].endpoints, "import", "-", stdin=exported.encode())
            logins, session = (await client.kv.range(KeyRange(), owner="ann")).kvs
            assert logins.expire_time is None
            assert session.expire_time is not None

    asyncio.run(story())
