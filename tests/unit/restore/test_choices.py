"""A restore asks which history is meant unless the archive shows it, and remembers the answer."""

from __future__ import annotations

import pytest

from kvraft.backup.errors import AmbiguousError
from kvraft.machine.users.core.rows import users_after
from tests.unit.restore.sites import Site, World, erase, register

ELSEWHERE = 8001


def users(site: Site) -> list[str]:
    return sorted(users_after(site.state, ""))


def with_ann(world: World) -> Site:
    register(site := world.found(), "ann")
    site.archive()
    return site


@pytest.mark.parametrize("is_rehearsal", [False, True], ids=["an empty start", "a rehearsal"])
def test_history_from_a_new_site_does_not_replace_the_original(world: World, is_rehearsal: bool) -> None:
    original = with_ann(world)
    stray = world.restore(port=ELSEWHERE)[0] if is_rehearsal else world.found(ELSEWHERE)
    stray.archive()
    register(original, "bob")
    original.archive()
    with pytest.raises(AmbiguousError):
        world.restore(port=ELSEWHERE)
    restored, _ = world.restore(port=ELSEWHERE, history_ids=[original.origin.history_id])
    assert users(restored) == ["ann", "bob"]


def test_later_restores_keep_the_chosen_history_over_a_longer_one(world: World) -> None:
    register(first := with_ann(world), "bob")
    time_ms = first.archive()
    (served := world.restore()[0]).archive()
    (twin := world.restore(time_ms)[0]).archive()  # at the same addresses, in another network
    for site, user_id in ((served, "bob"), (twin, "ann")):
        erase(site, user_id)
        site.archive()
    (chosen := world.restore(time_ms, history_ids=[served.origin.history_id])[0]).archive()
    assert users(chosen) == users(world.restore(time_ms)[0]) == ["ann"]


def test_a_rejected_empty_start_is_not_offered_at_another_site(world: World) -> None:
    original = with_ann(world)
    world.found()
    world.restore(history_ids=[original.origin.history_id])[0].archive()
    assert users(world.restore(port=ELSEWHERE)[0]) == ["ann"]
