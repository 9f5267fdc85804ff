"""The check that keeps a gateway's lease while it cannot be renewed."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kvraft.client import NotFound, Unavailable
from kvraft.client.users.session_probe import SessionProbe


def session(user_id: str, epoch: int = 7) -> SimpleNamespace:
    return SimpleNamespace(user_id=user_id, device_id="phone", epoch=epoch)


async def get(user_id: str, _device_id: str) -> SimpleNamespace:
    if user_id == "hanging":
        await asyncio.Event().wait()
    if user_id == "ended":
        raise NotFound("no session", reason="SESSION_NOT_FOUND")
    if user_id == "unreachable":
        raise Unavailable("no leader", reason="NO_LEADER")
    return SimpleNamespace(session=session(user_id, 8 if user_id == "replaced" else 7))


@pytest.mark.parametrize(
    ("user_ids", "is_open"),
    [
        ([], False),
        (["ended", "replaced", "unreachable"], False),
        (["hanging", "ended", "unreachable", "open"], True),
    ],
)
def test_one_open_session_confirms_the_lease(user_ids: list[str], is_open: bool) -> None:
    probe = SessionProbe(get)
    for user_id in user_ids:
        probe.add(session(user_id))
    assert asyncio.run(probe.finds_open()) == is_open


def test_closing_an_older_session_of_a_device_keeps_the_newer() -> None:
    probe = SessionProbe(get)
    probe.add(session("open"))
    probe.discard(session("open", 6))
    assert asyncio.run(probe.finds_open())
    probe.discard(session("open"))
    assert not asyncio.run(probe.finds_open())
