"""The `kvraft_cell_*` metrics of two live cells: in each phase of a move, and while a cell is down."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import grpc
import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from kvraft.api.shards import SHARDS
from kvraft.local.ports import free_ports
from kvraft.tls.credentials import CallerCredentials
from tests.cluster.cells.test_cell_reads import PHONE, Receiver, TwoCells, on_site
from tests.cluster.operations.test_ops import get
from tests.cluster.programs.pause_at_step import Pauses
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually

ROOT = Path(__file__).parents[3]
NAMING_FILES = (
    "docs/reference/metrics.md",
    "deploy/prometheus/kvraft.rules.yml",
    "deploy/grafana/kvraft.json",
)
PHASES = ("copying", "frozen", "receiving", "verified", "cleaning")
PREFIX = "kvraft_cell_"

Samples = dict[str, float]
"""By the name without its prefix, followed by the label values: "moves frozen"."""


async def scrape(address: str) -> Samples:
    families = text_string_to_metric_families(await asyncio.to_thread(get, address, "/metrics"))
    return {
        " ".join((sample.name.removeprefix(PREFIX), *sample.labels.values())): sample.value
        for family in families
        for sample in family.samples
        if sample.name.startswith(PREFIX)
    }


class Monitored(TwoCells):
    """Two cells of one node each. Cell 1 starts with the first 64 shards."""

    pauses: Pauses
    addresses: list[str]
    started_s: float
    """No age can exceed the time since then, unless it has the wrong unit."""
    unsharded: list[Samples]
    """Scraped before cell 1 was added."""

    async def scrape(self, cell_id: int) -> Samples:
        return await scrape(self.addresses[cell_id])

    async def paused_at(self, step: str) -> None:
        async def is_reached() -> bool:
            return self.pauses.is_reached(step)

        await eventually(is_reached, f"a task pauses before {step}")

    async def assert_ages(self, cell_id: int, name: str) -> None:
        """Checks that a gauge grows, and that its unit is seconds."""
        values = [(await self.scrape(cell_id))[name]]

        async def has_grown() -> bool:
            values.append((await self.scrape(cell_id))[name])
            return values[-1] > values[0]

        await eventually(has_grown, f"{name} grows in cell {cell_id}")
        assert values[-1] < time.monotonic() - self.started_s

    async def assert_phase(self, cell_id: int, phase: str | None, shards: float) -> None:
        samples = await self.scrape(cell_id)
        assert samples["shards"] == shards
        assert {each: samples[f"moves {each}"] for each in PHASES} == {each: each == phase for each in PHASES}
        assert not any(samples[f"move_phase_seconds {each}"] for each in PHASES if each != phase)
        if phase is not None:
            await self.assert_ages(cell_id, f"move_phase_seconds {phase}")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Monitored]:
    async def start() -> Monitored:
        started_s, cells = time.monotonic(), Cells(tmp_path_factory.mktemp("cells"), auth=True, joined=False)
        pauses, addresses = Pauses(cells.directory / "pauses"), [f"127.0.0.1:{n}" for n in free_ports(2)]
        cells[0].programs[1] = pauses.program
        for cluster, address in zip(cells, addresses, strict=True):
            cluster.own_flags[1] = [f"--ops-address={address}"]
        await stack.enter_async_context(cells)
        credentials = CallerCredentials(cells[0].tls).current
        channels = [grpc.aio.secure_channel(each.members[1].client_address, credentials) for each in cells]
        site = Monitored(runner, cells, [await stack.enter_async_context(each) for each in channels])
        site.pauses, site.addresses, site.started_s = pauses, addresses, started_s
        site.unsharded = [await scrape(each) for each in addresses]
        await cells.add(1)
        await cells.move_shards(0, 1, 64)
        await cells.settled()
        return site

    stack = AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            yield runner.run(start())
        finally:
            runner.run(stack.aclose())


def test_unsharded_node_reports_no_cell_metrics(site: Monitored) -> None:
    assert site.unsharded == [{}, {}]


@on_site
async def test_every_documented_metric_is_reported_by_every_cell(site: Monitored) -> None:
    for cell_id in (0, 1):
        await site.at(cell_id)(
            "RegisterDevice", user_id=await site.cells.user_in(1 - cell_id), device_id=PHONE
        )
        samples = await site.scrape(cell_id)
        assert samples["id"] == cell_id
        reported = {each.split()[0] for each in samples}
        reported |= {each.removesuffix("_bucket") for each in reported}
        for file in NAMING_FILES:
            named = set(re.findall(rf"{PREFIX}(\w+)", (ROOT / file).read_text()))
            assert named, file
            assert named - reported == set(), file


@on_site
async def test_a_move_is_reported_in_each_phase(site: Monitored) -> None:
    cells, pauses, count = site.cells, site.pauses, 8
    before = [await site.scrape(each) for each in (0, 1)]
    source, destination = (each["shards"] for each in before)
    assert (source + destination, destination) == (SHARDS, (await cells.shard_map()).owners[:].count(1))
    for step in ("freeze", "commit", "sweep"):
        pauses.before(step)
    await cells.move_shards(512, 1, count, wait=False)

    await site.paused_at("freeze")
    await site.assert_phase(0, "copying", source)
    await site.assert_phase(1, "receiving", destination)
    pauses.resume("freeze")

    await site.paused_at("commit")
    await site.assert_phase(0, "frozen", source)
    await site.assert_phase(1, "verified", destination)
    pauses.resume("commit")

    await site.paused_at("sweep")
    version = (await cells.moved()).version
    await site.assert_phase(0, "cleaning", source - count)
    await site.assert_phase(1, None, destination + count)
    pauses.resume("sweep")

    await cells.settled()
    await site.assert_phase(0, None, source - count)
    after = [await site.scrape(each) for each in (0, 1)]
    assert version > before[0]["map_version test"]
    assert [(each["map_version test"], each["move_retries"]) for each in after] == [(version, 0)] * 2
    freezes = [after[each]["freeze_seconds_count"] - before[each]["freeze_seconds_count"] for each in (0, 1)]
    assert freezes == [1, 0]
    paused_s = after[0]["freeze_seconds_sum"] - before[0]["freeze_seconds_sum"]
    assert 0 < paused_s < time.monotonic() - site.started_s


@on_site
async def test_only_requests_for_another_cell_count_as_proxied(site: Monitored) -> None:
    users = [await site.user(cell_id, "proxied") for cell_id in (0, 1)]
    epochs = [await site.open_session(each) for each in users]
    for owner, (user_id, epoch) in enumerate(zip(users, epochs, strict=True)):
        before = await site.scrape(0)
        for number in range(3):
            await site.send(f"text {number}", user_id=user_id)
        for _ in range(2):
            await site.service("ListDevices", user_id=user_id)
        receiver = Receiver(site.service)
        await receiver.attach(1, user_id, epoch)
        receiver.call.cancel()
        after = await site.scrape(0)
        names = [f"proxied_total {kind}" for kind in ("write", "read", "stream")]
        assert [after.get(each, 0) - before.get(each, 0) for each in names] == (
            [3, 2, 1] if owner else [0] * 3
        )


@on_site
async def test_the_outbox_and_the_retries_grow_while_a_cell_is_down(site: Monitored) -> None:
    cells, pauses = site.cells, site.pauses
    ann, bob = await site.user(0, "near"), await site.user(1, "far")
    group_id = await site.group(0, "team", ann, bob)
    pauses.before("open")
    await cells.move(ann, 1, wait=False)
    await site.paused_at("open")
    await cells[1].kill(1)
    try:
        pauses.resume("open")
        for number in range(3):
            await site.send(f"text {number}", ann, group_id=group_id)

        async def was_restarted() -> bool:
            return (await cells.shard_map()).moves[0].retries >= 2

        await eventually(was_restarted, "the move is restarted twice")
        pauses.before("open")
        await site.paused_at("open")
        shard_map, samples = await cells.shard_map(), await site.scrape(0)
        assert samples["move_retries"] == shard_map.moves[0].retries
        assert samples["map_version test"] == shard_map.version
        assert samples["outbox_entries"] == 3
        await site.assert_ages(0, "outbox_oldest_seconds")
    finally:
        cells[1].start(1)
    pauses.resume("open")
    await cells.settled()
    assert await cells.owner(ann) == 1
    for cell_id in (0, 1):
        samples = await site.scrape(cell_id)
        assert [samples[each] for each in ("outbox_entries", "outbox_oldest_seconds", "move_retries")] == [
            0
        ] * 3
