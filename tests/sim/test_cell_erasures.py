"""Which cells rewrite their files for an erasure. A cell's log and rows stand for its files."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import erased_answers, shards
from kvraft.machine.cells import erasure_notices
from kvraft.machine.users.auth import audit, revocations
from kvraft.machine.users.core import fingerprints, rewrites
from kvraft.v1.message_pb2 import CHANGE_KIND_ERASURE, CHANGE_KIND_SEND
from tests.sim.cells.cluster import World
from tests.sim.cells.mutants import FINGERPRINT_MUTANTS, REOPENING_MUTANTS
from tests.sim.cells.nemesis import Operator
from tests.sim.cells.simulation import run
from tests.sim.cells.site import CELLS, ThreeCells, on_three_cells, send, succeeded

GONE, NEIGHBOR, PEER, THIRD = (
    ThreeCells.user(1),
    ThreeCells.user(1, 1),
    ThreeCells.user(2),
    ThreeCells.user(0),
)


def holders(site: ThreeCells, user_id: str = GONE) -> set[int]:
    """Returns the cells whose log has the user's ID. Every row has come through the log."""
    return {
        cell.cell_id for cell in site.world.cells if any(user_id.encode() in data for data, _ in cell.log)
    }


def pending(site: ThreeCells) -> list[object]:
    states = [site.node(each).state for each in range(CELLS)]
    return [(rewrites.latest(each), list(audit.erasures_after(each, 0))) for each in states]


async def rewriters(site: ThreeCells, *user_ids: str) -> set[int]:
    """Erases users, and returns the cells that schedule a rewrite."""
    await asyncio.sleep(2)
    before = pending(site)
    for user_id in user_ids or (GONE,):
        await site.apply(0, erase_user={"user_id": user_id})
    await asyncio.sleep(15)
    return {cell_id for cell_id, after in enumerate(pending(site)) if after != before[cell_id]}


async def sends(site: ThreeCells, user_id: str, sender_id: str, message_id: str = "m") -> None:
    assert succeeded(await site.write(0, send(user_id, message_id, sender_id)))


async def stays_alone(site: ThreeCells) -> None:
    await sends(site, GONE, GONE)
    await sends(site, PEER, NEIGHBOR)


async def stays_alone_with_a_change_feed(site: ThreeCells) -> None:
    subscription = {"name": "search", "kinds": [CHANGE_KIND_SEND, CHANGE_KIND_ERASURE]}
    await site.apply(0, update_subscription={"subscription": subscription})
    await asyncio.sleep(1)
    await sends(site, PEER, THIRD)


async def writes_to_a_peer(site: ThreeCells) -> None:
    await sends(site, PEER, GONE)


async def is_refused_by_a_peer(site: ThreeCells) -> None:
    await site.move("nobody", 2)
    assert not succeeded(await site.write(0, send("nobody", "m", GONE)))


async def receives_with_history(site: ThreeCells) -> None:
    command = send(GONE, "m", PEER, keep_history=True)
    assert succeeded(await site.write(0, command))


async def is_a_contact(site: ThreeCells) -> None:
    await site.apply(0, update_contact={"user_id": PEER, "update": {"contact": {"contact_id": GONE}}})


async def opens_a_session(site: ThreeCells) -> None:
    lease = await site.write(0, Command(grant_lease={"ttl_ms": 600_000}))
    session = {"user_id": GONE, "device_id": "phone", "lease_id": lease.result.lease_id}
    await site.apply(0, open_session=session)


async def holds_a_lease(site: ThreeCells) -> None:
    assert succeeded(await site.write(0, Command(grant_lease={"ttl_ms": 1_000}, principal=f"user:{GONE}")))


async def writes_to_a_group(site: ThreeCells) -> None:
    await site.apply(0, create_group={"group": {"group_id": "club"}, "owner_id": PEER, "member_ids": [GONE]})
    message = {"message_id": "m", "sender_id": GONE, "group_id": "club", "content_type": 1}
    await site.apply(0, send_message={"message": message})


async def writes_to_a_neighbor_who_moves(site: ThreeCells) -> None:
    await sends(site, NEIGHBOR, GONE)
    await site.move(NEIGHBOR, 2)


async def has_a_neighbor_who_moves(site: ThreeCells) -> None:
    await site.move(NEIGHBOR, 2)


@pytest.mark.parametrize(
    ("life", "expected"),
    [
        pytest.param(stays_alone, {1}, marks=pytest.mark.nightly),
        (stays_alone_with_a_change_feed, {1}),
        pytest.param(has_a_neighbor_who_moves, {1}, marks=pytest.mark.nightly),
        (writes_to_a_peer, {1, 2}),
        pytest.param(is_refused_by_a_peer, {1, 2}, marks=pytest.mark.nightly),
        pytest.param(receives_with_history, {1, 2}, marks=pytest.mark.nightly),
        pytest.param(is_a_contact, {1, 2}, marks=pytest.mark.nightly),
        (writes_to_a_neighbor_who_moves, {1, 2}),
        (opens_a_session, {0, 1}),
        pytest.param(holds_a_lease, {0, 1}, marks=pytest.mark.nightly),
        (writes_to_a_group, {0, 1, 2}),
    ],
)
def test_cells_that_hold_an_erased_users_data_rewrite_their_files(
    life: Callable[[ThreeCells], Awaitable[None]], expected: set
) -> None:
    async def story(site: ThreeCells) -> None:
        await life(site)
        assert await rewriters(site) == expected == holders(site)

    on_three_cells(story)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "life", FINGERPRINT_MUTANTS, ids=[each.name for each in FINGERPRINT_MUTANTS.values()]
)
def test_cell_erasure_mutant_is_caught(life: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: ThreeCells) -> None:
        await globals()[life](site)
        assert await rewriters(site) != holders(site)

    FINGERPRINT_MUTANTS[life].inject(monkeypatch)
    on_three_cells(story)


def test_traffic_of_other_users_causes_no_rewrite() -> None:
    """Their outbox entries are older than the erasure when its notice arrives."""

    async def story(site: ThreeCells) -> None:
        await site.apply(
            0, create_group={"group": {"group_id": "club"}, "owner_id": THIRD, "member_ids": [PEER]}
        )
        site.hang(2, 5)
        message = {"message_id": "m", "sender_id": THIRD, "group_id": "club", "content_type": 1}
        await site.apply(0, send_message={"message": message})
        assert await rewriters(site) == {1}

    on_three_cells(story)


def test_a_send_that_arrives_after_the_notice_causes_a_rewrite() -> None:
    async def story(site: ThreeCells) -> None:
        assert await rewriters(site) == {1}
        await sends(site, PEER, GONE)
        assert 0 < rewrites.latest(site.node(2).state)[0] <= site.node(2).revision

    on_three_cells(story)


@pytest.mark.sampled
@pytest.mark.parametrize(("listed", "expected"), [(2, {0, 1}), (1, {0, 1, 2})])
def test_a_cell_that_missed_erasures_rewrites(
    listed: int, expected: set, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure_notices, "RECENT_MAX", listed)

    async def story(site: ThreeCells) -> None:
        site.hang(2, 8)
        assert await rewriters(site, GONE, THIRD) == expected

    on_three_cells(story)


def test_the_notice_of_a_later_erasure_does_not_settle_an_earlier_one() -> None:
    async def story(site: ThreeCells) -> None:
        site.hang(1, 5)
        await site.apply(1, erase_user={"user_id": GONE})
        (erasure,) = audit.erasures_after(site.node(1).state, 0)
        await asyncio.sleep(0.1)
        await site.apply(0, erase_user={"user_id": THIRD})
        await asyncio.sleep(2)
        assert not erasure_notices.is_settled(site.node(2).state, erasure.time.ToMilliseconds())
        await asyncio.sleep(15)
        assert erasure_notices.is_settled(site.node(2).state, erasure.time.ToMilliseconds())

    on_three_cells(story)


async def erase(site: ThreeCells, user_id: str) -> int:
    """Erases a user of cell 1 or 2, waits until all cells know, and returns the time of the erasure."""
    await site.apply(0, erase_user={"user_id": user_id})
    *_, entry = audit.erasures_after(site.node(int(user_id[-1])).state, 0)
    await asyncio.sleep(5)
    return entry.time.ToMilliseconds()


def needed(site: ThreeCells, erase_ms: int) -> list[int | None]:
    """Returns the revision through which each cell must rewrite for an erasure, or None if it is open."""
    return [
        rewrites.skip_unrelated(state, rewrites.latest(state).revision, erase_ms, 1_000)
        if erasure_notices.is_settled(state, erase_ms)
        else None
        for state in (site.node(each).state for each in range(CELLS))
    ]


def sweep(site: ThreeCells) -> None:
    """Removes the stored responses, as each leader does before a rewrite."""
    for cell in site.world.cells:
        before = cell.leader.revision
        cell.commit(Command(expire={"term": cell.term, "answers_before": before}).SerializeToString())
        assert erased_answers.erased_before(cell.leader.state) == before


async def erases_another_user(site: ThreeCells) -> None:
    await sends(site, NEIGHBOR, PEER)
    assert await rewriters(site, PEER) == {1, 2}


async def stays_finished(site: ThreeCells, sequel: str) -> bool:
    await writes_to_a_peer(site)
    erase_ms = await erase(site, GONE)
    sweep(site)
    finished, has_moved = needed(site, erase_ms), False
    assert None not in finished
    following = asyncio.ensure_future(globals()[sequel](site))
    seen = []
    while not following.done():
        seen.append(needed(site, erase_ms))
        has_moved |= shards.is_moving(site.node(2).state)
        await asyncio.sleep(0.01)
    await following
    assert has_moved == sequel.endswith("moves")
    return all(each == finished for each in seen)


@pytest.mark.parametrize("sequel", REOPENING_MUTANTS)
def test_a_finished_erasure_stays_finished(sequel: str) -> None:
    async def story(site: ThreeCells) -> None:
        assert await stays_finished(site, sequel)

    on_three_cells(story)


@pytest.mark.sampled
@pytest.mark.parametrize("sequel", REOPENING_MUTANTS)
def test_a_reopened_erasure_is_caught(sequel: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: ThreeCells) -> None:
        assert not await stays_finished(site, sequel)

    REOPENING_MUTANTS[sequel].inject(monkeypatch)
    on_three_cells(story)


def test_an_unfinished_erasure_waits_for_the_destination_of_a_later_move() -> None:
    async def story(site: ThreeCells) -> None:
        erase_ms = await erase(site, GONE)
        before = site.node(2).revision
        await site.move(NEIGHBOR, 2)
        assert needed(site, erase_ms)[2] > before

    on_three_cells(story)


def test_an_erasure_waits_for_the_cell_that_its_user_has_left() -> None:
    async def story(site: ThreeCells) -> None:
        sweep(site)
        before = site.node(2).revision
        await site.move(PEER, 1)
        await site.apply(0, erase_user={"user_id": PEER})
        (entry,) = audit.erasures_after(site.node(1).state, 0)
        await asyncio.sleep(5)
        assert needed(site, entry.time.ToMilliseconds())[2] > before

    on_three_cells(story)


def test_full_fingerprint_bucket_matches_every_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fingerprints, "BUCKET_BYTES_MAX", 0)

    async def story(site: ThreeCells) -> None:
        await writes_to_a_neighbor_who_moves(site)
        assert fingerprints.has(site.node(2).state, revocations.digest(GONE)[:2] + b"any other")
        assert await rewriters(site) == {1, 2}

    on_three_cells(story)


def test_erasing_a_user_from_before_sharding_rewrites_every_possible_holder() -> None:
    async def story(world: World, _: object) -> None:
        world.observers.clear()
        site = ThreeCells(world)
        for user_id in (GONE, PEER):
            await site.apply(0, register_device={"user_id": user_id, "device_id": "phone"})
        await sends(site, PEER, GONE)
        await Operator(world).add_cells()
        await site.move(PEER, 2)
        await site.apply(0, register_device={"user_id": THIRD, "device_id": "phone"})
        assert shard_of(THIRD) != shard_of(PEER)
        assert await rewriters(site, THIRD) == {0}
        assert await rewriters(site) == {0, 2} == holders(site)

    if (failure := run(1, story=story).failure) is not None:
        raise failure
