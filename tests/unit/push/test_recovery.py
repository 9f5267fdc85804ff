"""The worker's recovery from broken connections, outages, bad tokens and failed renewals."""

from __future__ import annotations

import pytest

from kvraft.push import https, worker
from tests.unit.push.mocks import error
from tests.unit.push.test_worker import PROVIDERS, World, in_world, until

TIMEOUT_S = https.TIMEOUT_S


@PROVIDERS
@in_world
async def test_a_connection_that_returns_only_errors_is_replaced_within_30_s(world: World, name: str) -> None:
    mock, token = world.mocks.all[name], world.add(name)
    world.say()
    await world.start()
    await world.settle()
    mock.broken[old := mock.requests[-1].connection] = error(500)
    world.say()
    for _ in range(30):
        await world.settle(after_s=1)
    assert len(mock.delivered[token]) == 2
    await until(old._transport.is_closing)


@in_world
async def test_a_connection_that_answers_only_pings_is_replaced_within_30_s(world: World) -> None:
    apns, token = world.mocks.apns, world.add("apns")
    world.say()
    await world.start()
    await world.settle()
    apns.broken[apns.requests[-1].connection] = None
    with world.monkeypatch.context() as patch:
        patch.setattr(https, "TIMEOUT_S", 0.05)
        world.say()
        await world.settle()
    await world.settle(after_s=30 - TIMEOUT_S)
    assert len(apns.delivered[token]) == 2


@PROVIDERS
@in_world
async def test_devices_are_notified_within_30_s_after_a_long_outage(world: World, name: str) -> None:
    for constant in ("ATTEMPTS_MANY", "FAILURES_MAX"):
        world.monkeypatch.setattr(worker, constant, 3)
    mock, tokens = world.mocks.all[name], world.crowd(name, 4)
    mock.outage = error(503)
    await world.start()
    for _ in range(10):
        await world.settle(after_s=15)
    assert len(mock.requests) <= 4 + 9
    mock.outage = None
    for _ in range(2):
        await world.settle(after_s=15)
    assert mock.delivered.keys() == set(tokens)


@in_world
async def test_an_outage_causes_few_reconnections(world: World) -> None:
    world.mocks.apns.outage = error(503)
    await world.start()
    for number in range(8):
        world.add("apns", f"user{number}"), world.say(f"user{number}")
        await world.settle()
    assert len({each.connection for each in world.mocks.apns.requests}) == 2


@pytest.mark.parametrize("name", ["apns", "fcm"])
@in_world
async def test_a_bad_token_is_tried_once_an_hour(world: World, name: str) -> None:
    world.add(name, token="ab" * 32)
    await world.start()
    for after_s, tries in ((0, 1), (1, 1), (3_600, 2)):
        world.say()
        await world.settle(after_s)
        assert sum(each.headers[":path"] != "/token" for each in world.mocks.all[name].requests) == tries
    assert world.counts() == {f"{name} rejected": 3}


@in_world
async def test_a_failed_early_renewal_stops_no_send(world: World) -> None:
    fcm, token = world.mocks.fcm, world.add("fcm")
    await world.start()
    for after_s in (0, 3_300, 100):
        world.say()
        await world.settle(after_s)
        world.monkeypatch.setattr(fcm, "_authorize", lambda _: error(503))
    assert (len(fcm.delivered[token]), world.reasons()) == (3, [])
