"""A logout reaches every reachable cell within a second. Stories for `tests.sim.cells`, in virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import pytest

from kvraft.api.limits import DAY_MS
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine.users.auth import revocations
from kvraft.node.cells import holds, host, replicator
from tests.sim.cells.site import CELLS, ThreeCells, on_three_cells

LIMIT_S = 0.5
"""A node takes the other half of the second to end idle streams."""


async def configure_auth(site: ThreeCells) -> None:
    """Revocations are recorded only from then on."""
    await site.write(0, Command(user_data={"update_role": {"role": {"name": "any"}}}))
    await asyncio.sleep(1)


async def log_out(site: ThreeCells, cell_id: int, kind: str = "revoke_sessions", **fields: str) -> str:
    user_id = site.user(cell_id)
    await site.write(cell_id, Command(user_data={kind: {"user_id": user_id, **fields}}))
    return user_id


def refusing(site: ThreeCells, user_id: str) -> list[int]:
    """Returns the cells whose nodes all refuse the tokens of a user's phone."""
    return [
        cell.cell_id
        for cell in site.world.cells[:CELLS]
        if all(revocations.cutoff(node.state, user_id, "phone")[0] for node in cell.nodes)
    ]


async def add_records(site: ThreeCells, cell_id: int, user_ids: Iterable[str]) -> None:
    row = RevocationRow(user_time_ms=site.node(cell_id).time_ms()).SerializeToString()
    rows = [{"key": revocations.digest(each), "value": row} for each in user_ids]
    await host.apply(site.node(cell_id).cells, cell_id, CellCommand(merge_revocations={"rows": rows}))


@pytest.mark.parametrize("device_id", ["", "phone"])
@pytest.mark.parametrize("fault", ["hold", "cell 0 hangs"])
def test_a_logout_needs_neither_the_outbox_nor_cell_0(fault: str, device_id: str) -> None:
    async def story(site: ThreeCells) -> None:
        await configure_auth(site)
        if fault == "hold":
            await holds.hold(site.node(0).cells, 7, 60_000)
        else:
            site.hang(0, 60)
        user_id = await log_out(site, 1, device_id=device_id)
        await asyncio.sleep(LIMIT_S)
        assert refusing(site, user_id) == ([0, 1, 2] if fault == "hold" else [1, 2])
        await log_out(site, 1, "remove_device", device_id="phone")
        await log_out(site, 1, "erase_user")
        await asyncio.sleep(LIMIT_S)
        assert {1, 2} <= set(refusing(site, user_id))

    on_three_cells(story)


@pytest.mark.parametrize("kind", ["revoke_sessions", "remove_device"])
@pytest.mark.parametrize("is_mutant", [False, True], ids=["correct", "only tokens with dev are revoked"])
def test_the_login_of_a_logged_out_device_is_revoked_in_every_cell(
    kind: str, is_mutant: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(site: ThreeCells) -> None:
        await site.apply(0, update_issuer={"issuer": {"name": "login"}})
        await asyncio.sleep(1)
        device = {"user_id": site.user(1), "device_id": "tablet", "login_time": {"seconds": 5}}
        await site.apply(1, register_device=device)
        user_id = await log_out(site, 1, kind, device_id="tablet")
        await asyncio.sleep(LIMIT_S)
        records = [revocations.find(site.node(each).state, user_id) for each in range(CELLS)]
        assert all(each.stolen_logins_ms == [5_000] for each in records) is not is_mutant

    if is_mutant:
        monkeypatch.setattr(revocations, "revoke_login", lambda *_: False)
    on_three_cells(story)


def test_a_cell_that_returns_learns_of_a_logout_even_if_its_origin_is_gone() -> None:
    async def story(site: ThreeCells) -> None:
        await configure_auth(site)
        site.world.cells[0].elect(30)
        user_id = await log_out(site, 1)
        await asyncio.sleep(10)
        site.hang(1, 60)
        await asyncio.sleep(20 + 1)
        assert refusing(site, user_id) == [0, 1, 2]

    on_three_cells(story)


def test_a_backlog_delays_no_new_logout_and_is_sent_completely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replicator, "REVOCATIONS_MAX", 2)
    earlier = [f"earlier{number}" for number in range(300)]

    async def story(site: ThreeCells) -> None:
        await configure_auth(site)
        for first in range(0, len(earlier), 100):  # many share a millisecond
            await add_records(site, 1, earlier[first : first + 100])
        site.world.cells[1].elect(0.1)
        await asyncio.sleep(0.4)
        user_id = await log_out(site, 1)
        await asyncio.sleep(LIMIT_S)
        assert refusing(site, user_id) == [0, 1, 2]
        assert any(refusing(site, each) == [1] for each in earlier), "the backlog is too short for this test"
        await asyncio.sleep(30)
        assert [each for each in earlier if refusing(site, each) != [0, 1, 2]] == []

    on_three_cells(story)


def test_cells_stop_sending_a_logout_to_each_other() -> None:
    async def story(site: ThreeCells) -> None:
        await configure_auth(site)
        site.world.cells[2].skew_ms = 300
        for cell_id in range(CELLS):
            await log_out(site, cell_id, device_id="phone")
        await asyncio.sleep(2)
        entries = [len(cell.log) for cell in site.world.cells]
        await asyncio.sleep(10)
        assert [len(cell.log) for cell in site.world.cells] == entries

    on_three_cells(story)


def test_the_record_of_an_erasure_is_not_resent_daily_but_reaches_a_cell_that_was_away() -> None:
    async def pass_days(site: ThreeCells, days: int) -> None:
        site.world.epoch_ms += days * DAY_MS
        for cell_id in range(CELLS):
            await site.apply(cell_id, record_operation={})
        await asyncio.sleep(3)

    def records(site: ThreeCells) -> list[RevocationRow]:
        return [revocations.find(site.node(each).state, site.user(1)) for each in range(CELLS)]

    async def story(site: ThreeCells) -> None:
        site.hang(2, 10)
        await site.apply(1, erase_user={"user_id": site.user(1)})
        await asyncio.sleep(1)
        await pass_days(site, 2)
        assert [bool(each.erase_time_ms) for each in records(site)] == [True, True, False]
        await asyncio.sleep(15)
        assert all(each.erase_time_ms for each in records(site))
        await pass_days(site, 2)
        kept = records(site)
        await pass_days(site, 700)
        assert records(site) == kept
        await pass_days(site, 40)
        assert not any(each.erase_time_ms for each in records(site))

    on_three_cells(story)
