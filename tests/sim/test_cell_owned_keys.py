"""Keys with an owner move with their shard, need no other cell, and leave every cell with their user."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import kv
from kvraft.machine.cells import shard_answers
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import fingerprints, keys
from kvraft.machine.users.core.owned_keys import OwnerRows
from tests.sim.catching_seeds import search
from tests.sim.cells import at_rest, owned_keys
from tests.sim.cells.mutants import OWNED_KEY_MUTANTS, Mutant
from tests.sim.cells.simulation import run
from tests.sim.cells.site import CELLS, ThreeCells, batch, on_three_cells, succeeded
from tests.sim.history import Violation

OWNER = "only-keys"


def of_owner(request_id: bytes = b"", **command: object) -> Command:
    return Command(of_owner={"owner_id": OWNER, "command": command}, idempotency_key=request_id)


def value(site: ThreeCells, cell_id: int, key: bytes) -> bytes | None:
    record = kv.get(OwnerRows(site.node(cell_id).state, OWNER), key)
    return None if record is None else record.value


@pytest.mark.parametrize("seed", [1, 2])
def test_random_commands_match_the_model_under_faults(seed: int) -> None:
    result = run(seed, story=owned_keys.story)
    if result.failure is not None:
        raise result.failure
    for event in ("shard moved", "retry after a response", "command for an expired key"):
        assert result.events[event], event


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", OWNED_KEY_MUTANTS, ids=lambda each: each.name)
def test_owned_key_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_caught(seed: int) -> bool:
        return isinstance(run(seed, story=owned_keys.story).failure, Violation)

    mutant.inject(monkeypatch)
    assert search(f"owned keys: {mutant.name}", range(1, 41), is_caught)


def test_keys_move_with_their_timers() -> None:
    async def story(site: ThreeCells) -> None:
        await site.move(OWNER, 1)
        await site.write(0, batch(of_owner(put={"key": b"a", "ttl_ms": 20_000}), of_owner(put={"key": b"b"})))
        await site.move(OWNER, 2)
        assert value(site, 2, b"a") == b""
        await asyncio.sleep(30)
        assert (value(site, 2, b"a"), value(site, 2, b"b")) == (None, b"")
        assert not any(keys.keys_prefix(OWNER) in key for key in site.world.cells[1].state.rows)
        for cell in site.world.cells:
            at_rest.check_state(cell)

    on_three_cells(story)


@pytest.mark.parametrize("has_network", [False, True])
def test_keys_work_while_cell_0_is_down(has_network: bool) -> None:
    async def story(site: ThreeCells) -> None:
        await site.move(OWNER, 1)
        site.hang(0, 60)
        for count, cell_id in enumerate((1, 2), 1):
            answer = await site.write(
                cell_id, of_owner(bytes([count]) * 16, increment={"key": b"n", "delta": 1})
            )
            assert answer.result.value == count

    on_three_cells(story, has_network=has_network)


def test_renewing_a_session_stores_nothing() -> None:
    async def story(site: ThreeCells) -> None:
        await site.move(OWNER, 1)
        await site.write(0, of_owner(put={"key": b"session", "value": bytes(1_000), "ttl_ms": 60_000}))
        before = [len(cell.state.rows) for cell in site.world.cells]
        for number in range(20):
            touch = of_owner(b"%016d" % number, touch={"key": b"session", "ttl_ms": 60_000})
            assert (await site.write(number % CELLS, touch)).result.record.value == bytes(1_000)
        assert [len(cell.state.rows) for cell in site.world.cells] == before

    on_three_cells(story)


async def count_through_faults(site: ThreeCells) -> None:
    """Sends each increment several times, through any cell, while its shard moves and leaders change."""
    chance = random.Random(1)

    async def increment(number: int) -> int:
        command, sums = of_owner(b"%016d" % number, increment={"key": b"n", "delta": 1}), []
        while len(sums) < 3:
            await asyncio.sleep(chance.uniform(0, 4))
            if succeeded(outcome := await site.write(chance.randrange(CELLS), command)):
                sums.append(outcome.result.value)
        assert len(set(sums)) == 1, "a retry has another result"
        return sums[0]

    increments = asyncio.gather(*map(increment, range(30)), return_exceptions=True)
    for cell_id in (1, 2, 0, 1):
        await site.move(OWNER, cell_id)
        site.world.cells[cell_id].elect(0.3)
        await asyncio.sleep(1)
    assert set(await increments) == set(range(1, 31))
    assert value(site, 1, b"n") == b"30"


def test_a_counter_is_exact_under_retries_moves_and_failovers() -> None:
    on_three_cells(count_through_faults)


def test_that_story_catches_a_shard_that_forgets_its_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shard_answers.Record, "remember", lambda *_: None)
    with pytest.raises(AssertionError, match="a retry has another result"):
        on_three_cells(count_through_faults)


def test_an_erasure_reaches_the_stored_responses_and_each_log_that_has_named_the_owner() -> None:
    async def story(site: ThreeCells) -> None:
        await site.move(OWNER, 1)
        # A list with a request ID and a key of cell 0 passes through that cell as a whole.
        put = of_owner(put={"key": b"a", "value": b"a secret"})
        await site.write(2, batch(Command(put={"key": b"k"}), put, idempotency_key=bytes(16)))
        await site.write(2, of_owner(b"t" * 16, touch={"key": b"a", "ttl_ms": 600_000}))
        named = [fingerprints.has(cell.state, revocations.digest(OWNER)) for cell in site.world.cells]
        assert named == [True, False, False]
        erasure_id = (await site.apply(2, erase_user={"user_id": OWNER})).result.response.erasure_id
        cell = site.world.cells[1]
        cell.commit(Command(expire={"term": cell.term, "answers_before": erasure_id}).SerializeToString())
        assert not any(b"a secret" in row for each in site.world.cells for row in each.state.rows.values())

    on_three_cells(story)
