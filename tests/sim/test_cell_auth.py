"""A cell fetches the auth rows that it has not received yet. Stories for `tests.sim.cells`."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from kvraft.machine.cells import copies
from kvraft.node.cells import remote_rows, replicator
from tests.sim.cells.site import ThreeCells, on_three_cells


async def change_unnoticed(site: ThreeCells, monkeypatch: pytest.MonkeyPatch) -> None:
    """Adds roles that cell 0 does not send to the other cells."""
    old = replicator.auth_copy(site.node(0).state)
    monkeypatch.setattr(replicator, "auth_copy", lambda _: old)
    for number in range(5):
        await site.apply(0, update_role={"role": {"name": f"role{number}", "grants": [{"users": "u" * 100}]}})


def auth_rows(site: ThreeCells, cell_id: int) -> list[tuple[bytes, bytes]]:
    return list(site.node(cell_id).state.scan(*copies.AUTH_ROWS))


def test_rows_that_exceed_one_response_are_fetched(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: ThreeCells) -> None:
        await change_unnoticed(site, monkeypatch)
        monkeypatch.setattr(remote_rows, "RESPONSE_BYTES_MAX", 200)
        await site.node(1).cells.refresh_auth()
        assert auth_rows(site, 1) == auth_rows(site, 0)

    on_three_cells(story)


def test_concurrent_callers_share_one_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a key rotation, every connecting device asks for the new keys."""

    async def story(site: ThreeCells) -> None:
        await change_unnoticed(site, monkeypatch)
        cells, copied = site.node(1).cells, []
        propose = type(cells).propose

        def counting(host: Any, cell_id: int, command: bytes, **options: Any) -> Any:
            copied.append(b"role4" in command)
            return propose(host, cell_id, command, **options)

        monkeypatch.setattr(type(cells), "propose", counting)
        await asyncio.gather(*(cells.refresh_auth() for _ in range(20)))
        assert auth_rows(site, 1) == auth_rows(site, 0)
        assert sum(copied) == 1

    on_three_cells(story)
