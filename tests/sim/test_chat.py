"""The chat model against the state machine alone, which covers more commands than a simulated cluster."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from kvraft.internal.v1 import command_pb2
from tests.sim.catching_seeds import raising, search
from tests.sim.chat import lookups
from tests.sim.chat.chat_model import Model
from tests.sim.chat.commands import Commands
from tests.sim.chat.mutants import CHAT_MUTANTS, REACHABILITY_MUTANTS
from tests.sim.history import Violation
from tests.sim.limits import small_limits
from tests.unit.machine.users.message_store import MessageStore, check_laws
from tests.unit.machine.users.owned_state import slot_of_owner
from tests.unit.machine.users.user_store import TERM

MUTANTS = dict(CHAT_MUTANTS + REACHABILITY_MUTANTS)


def run(seed: int, steps: int = 600) -> Counter[str]:
    chance, store, model = random.Random(seed), MessageStore(), Model()
    commands = Commands(chance, has_reachability=True)
    command = commands.setup()
    with small_limits():
        for step in range(steps):
            kind = command.user_data.WhichOneof("command")
            store.state.slot = kind and slot_of_owner(getattr(command.user_data, kind))
            answer = store.apply(command)
            store.state.slot = None
            commands.note(answer.revision, answer.result)
            model.apply(store.state, command, answer, store.machine.clock_ms)
            model.check()
            if step % 20 == 0:
                model.check_rows()
                check_laws(store.state)
            store.now_ms += chance.randrange(300)
            is_due = chance.random() < 0.1
            command = (
                command_pb2.Command(expire={"term": TERM, "user_data": True}) if is_due else commands.next()
            )
    return model.happened


def test_history_unread_counts_and_push_entries_follow_the_model() -> None:
    happened = sum(map(run, range(4)), Counter())
    assert happened["set_reachability"]
    assert {"edit_message", "mark_read", "acknowledge_push_entries", "erase_user", "delete_group"} <= set(
        happened
    )


@pytest.mark.nightly(covered_by="test_history_unread_counts_and_push_entries_follow_the_model")
@pytest.mark.parametrize("seed", range(4, 200))
def test_chat_matches_the_model_with_more_seeds(seed: int) -> None:
    assert run(seed, 1_500)


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("name", MUTANTS)
def test_chat_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    MUTANTS[name](monkeypatch)
    assert search(f"chat: {name}", range(4), raising(Violation, run))


def test_no_lost_message_is_reported_as_acknowledged() -> None:
    found = sum(map(lookups.run, range(3)), Counter[str]())
    assert {"blocked", "deleted", "expired", "purged", "queued"} <= set(found)


@pytest.mark.sampled
@pytest.mark.parametrize("name", lookups.LOOKUP_MUTANTS)
def test_a_missing_outcome_is_found(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    lookups.LOOKUP_MUTANTS[name](monkeypatch)
    assert search(f"lookups: {name}", range(10), raising(Violation, lookups.run))
