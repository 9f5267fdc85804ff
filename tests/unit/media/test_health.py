"""The periodic check of the media store. tests/cluster/messaging/test_media_faults.py has real nodes."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvraft.media.settings import MediaSettings
from kvraft.rpc.users.media import media_health
from kvraft.rpc.users.media.media_keeper import MediaKeeper
from tests.cluster.support.harness import eventually


def test_the_checks_continue_after_an_unexpected_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(media_health, "RECHECK_S", 0.01)
    (tmp_path / "file").touch()
    rows = iter([b"\xff"])  # the store's row is unreadable once
    state = SimpleNamespace(get=lambda _: next(rows, None))
    node = SimpleNamespace(node_id=1, state=state, cells=SimpleNamespace(cell_id=0), fail=Mock())
    keeper = MediaKeeper(node, MediaSettings(location=str(tmp_path / "file")))
    health = media_health.MediaHealth(keeper, node)

    async def is_alarmed() -> bool:
        return any(health.alarms())

    async def story() -> None:
        task = asyncio.create_task(health.run())
        await eventually(is_alarmed, "a later check raises the alarm", 10)
        task.cancel()

    with closing(keeper.store):
        asyncio.run(story())
