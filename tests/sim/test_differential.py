"""The differential test (`tests.sim.differential`), with fixed seeds."""

from __future__ import annotations

from itertools import count

import pytest

from kvraft.machine import features
from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT_AND_GROUPS
from tests.sim.catching_seeds import search
from tests.sim.cells.mutants import Mutant
from tests.sim.differential import steps
from tests.sim.differential.__main__ import main
from tests.sim.differential.mutants import MUTANTS
from tests.sim.differential.script import Script, named
from tests.sim.differential.simulation import run

SEEDS = (1, 8)
RELEASE_SEEDS = (17, 20, 36, 45, 46, 58, 147, 215, 7733017, 81204490, 320274346, 844434680)


@pytest.mark.parametrize(
    "seed",
    [
        *SEEDS,
        *(pytest.param(each, marks=pytest.mark.release) for each in RELEASE_SEEDS),
        *(pytest.param(each, marks=pytest.mark.nightly) for each in range(1, 13) if each not in SEEDS),
    ],
)
def test_three_cells_behave_like_one(seed: int) -> None:
    result = run(seed)
    assert not result.findings, result.describe()
    assert result.events["compared observation"] > 50
    assert result.events["React"] > 10


def test_three_cells_behave_like_one_until_an_upgrade_is_finalized() -> None:
    result = run(SEEDS[0], level=features.SERVED)
    assert result.findings == [], result.describe()


def test_a_recreated_group_has_no_unread_messages() -> None:
    """`Delivery.unread` of a message that is still queued, for a member in another cell than the group."""
    ann, ben, club = named("ann", 1), named("ben", 5), named("club", 9)
    creation = steps.CreateGroup(ann, club, (ben,))
    script = [
        *(steps.Register(each, "phone") for each in (ann, ben)),
        creation,
        *(steps.Send(ann, "phone", club, each, history=True) for each in ("m1", "m2")),
        steps.DeleteGroup(ann, club),
        creation,
        steps.Drain(),
    ]
    result = run(1, script=Script(script))
    assert not result.findings, result.describe()


def test_unread_count_omits_the_spans_of_a_deleted_group_with_the_same_id() -> None:
    ann, ben, club = named("ann", 1), named("ben", 5), named("club", 9)
    script, numbers = [steps.Register(each, "phone") for each in (ann, ben)], count(1)
    for _ in range(2):
        script.append(steps.CreateGroup(ann, club, (ben,)))
        for scope in (0, BLOCK_SCOPE_DIRECT_AND_GROUPS, 0):  # the missed message ends a span
            send = steps.Send(ann, "phone", club, f"m{next(numbers)}", history=True)
            script += [steps.Block(ben, ann, scope), send, steps.Drain()]
        script += [steps.DeleteGroup(ann, club), steps.Drain()]
    result = run(1, script=Script(script))
    assert not result.findings, result.describe()


def test_a_later_block_keeps_access_to_a_group_file_if_all_cells_were_available() -> None:
    ann, ben, club = named("ann", 1), named("ben", 5), named("club", 9)
    script = [
        *(steps.Register(each, "phone") for each in (ann, ben)),
        steps.CreateGroup(ann, club, (ben,)),
        steps.Upload(ann, "f1"),
        steps.Send(ann, "phone", club, "m1", history=True, file="f1"),
        steps.Drain(),
        steps.Block(ben, ann, BLOCK_SCOPE_DIRECT_AND_GROUPS),
        steps.Drain(),
    ]
    result = run(1, script=Script(script))
    assert not result.findings, result.describe()
    assert result.events["unchecked grant"] == 0


@pytest.mark.parametrize("payload", ["edited", None])
@pytest.mark.parametrize("scope", [0, BLOCK_SCOPE_DIRECT_AND_GROUPS])
def test_a_deletion_is_final_before_it_reaches_the_senders_cell(scope: int, payload: str | None) -> None:
    """An imported message has no deduplication record, and a recipient who blocks its sender has no entry."""
    ann, ben = named("ann", 1), named("ben", 5)
    script = [
        *(steps.Register(each, "phone") for each in (ann, ben)),
        steps.Block(ben, ann, scope),
        steps.Import("", ben, ann, (steps.Send(ann, "", ben, "m1", history=True),)),
        steps.Drain(),
        steps.Hold(),
        steps.Change(ann, "phone", ben, "m1", None),
        steps.Change(ann, "phone", ben, "m1", payload),
        steps.Drain(),
    ]
    result = run(1, script=Script(script))
    assert not result.findings, result.describe()


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_differential_run_catches_a_mutant(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    assert search(f"differential: {mutant.name}", range(1, 201), lambda seed: run(seed).findings)


@pytest.mark.acceptance
@pytest.mark.release(covered_by="sim/test_simulation.py::test_simulation_is_deterministic_across_hash_seeds")
def test_differential_run_is_deterministic() -> None:
    assert run(2) == run(2)


def test_differential_command_traces_a_finding(capsys, monkeypatch: pytest.MonkeyPatch) -> None:
    MUTANTS[0].inject(monkeypatch)
    assert search(f"differential: {MUTANTS[0].name}", range(1, 201), lambda seed: main([str(seed)]) == 1)
    assert "\n     ! " in capsys.readouterr().out


def test_differential_command_refuses_a_level_that_nodes_do_not_serve() -> None:
    assert main(["45", "7"]) == 2
