"""The worst case of every method stays within the bounds on counted work (`bench.limits`, `meter`).

`python -m tests.unit.rpc.worst_cases 'full-queues/*'` prints the counts of some cases.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.limits import catalog
from bench.limits.catalog import PAGES, State
from bench.limits.cell import METHODS
from tests.unit.rpc.worst_cases import runs
from tests.unit.rpc.worst_cases.meter import Counted, Meter
from tests.unit.rpc.worst_cases.runs import Result

STATES = catalog.states()
SLOW_STATES = {
    *("dead-letters", "due-messages", "expiring-leases", "full-account", "large-history", "large-queues"),
    *("long-history", "many-keys", "many-reactions"),
}
"""Only the release gate runs their cases."""
GROWTH_MAX = 1.2
"""Ten times the state may cost 12 times the work."""

OVER_BOUNDS = {
    "large-group/BatchSendMessages-to-group": 2,
    "large-queues/Pipeline-purges": 2,
    "large-values/BatchWrite-deletes": 1.25,
    "large-values/BatchWrite-puts": 1.25,
    "large-values/Txn-replace-all": 1.5,
}
"""The cases that exceed a bound, with the multiple of the bounds to which they are held instead."""
OVER_BOUNDS_AT_FULL_SIZE = OVER_BOUNDS | {
    "dead-letters/DeleteDeadLetters": 2,
    "dead-letters/RedriveDeadLetters": 3,
    "due-messages/Pipeline-dead-letter-expiry": 2,
    "full-queues/AcknowledgeMessages": 2.25,
    "full-queues/Pipeline-purges": 3,
    "full-queues/PurgeQueue": 2.75,
    "full-queues/RemoveDevice": 1.75,
    "large-group/BatchSendMessages-to-group": 4,
    "large-group/DeleteGroup": 1.25,
    "large-group/DeleteMessage-with-reactions": 2.75,
    "large-group/EditMessage-queued": 3.5,
    "large-group/RemoveGroupMembers-everyone": 1.25,
    "large-group/SendMessage": 4,
    "large-group/SendMessage-schedule-and-expiry": 1.5,
    "large-queues/ClearConversation": 1.25,
    "many-conversations/UpdateUserSettings": 2.75,
    "many-keys/Pipeline-batch-writes": 1.25,
    "many-keys/Pipeline-delete-ranges": 1.5,
    "scheduled/PurgeQueue": 2.5,
    "scheduled/RemoveDevice": 1.25,
}
REFUSED = {"full-auth/GetAuth"}
"""The cases whose response exceeds the size of a message."""

pytestmark = pytest.mark.acceptance


def excesses(results: list[Result], factors: dict[str, float]) -> dict[str, list[str]]:
    checked = (replace(each, refusal="") if each.case.name in REFUSED else each for each in results)
    found = {each.case.name: each.excesses(factors.get(each.case.name, 1)) for each in checked}
    return {name: texts for name, texts in found.items() if texts}


def test_every_method_has_a_case() -> None:
    """A request past a limit does not count, because it reaches no handler."""
    cases = [case for state in STATES for case in state.cases if catalog.PAST_LIMIT not in case.traits]
    assert sorted(set(METHODS) - {case.method for case in cases}) == [], "add it to bench/limits/cases"


def test_the_exempt_cases_exist() -> None:
    assert {*OVER_BOUNDS_AT_FULL_SIZE, *REFUSED} - {
        case.name for state in STATES for case in state.cases
    } == set()


@pytest.mark.parametrize(
    "state",
    [pytest.param(each, marks=pytest.mark.release if each.name in SLOW_STATES else ()) for each in STATES],
    ids=lambda state: state.name,
)
def test_work_is_bounded_and_grows_linearly(state: State, tmp_path: Path) -> None:
    results = list(runs.run(state, state.gate_scale, tmp_path))
    assert excesses(results, OVER_BOUNDS) == {}
    if paged := [case for case in state.cases if PAGES in case.traits]:
        totals = {each.case.name: each.total.units for each in results}
        tenth = runs.run(replace(state, cases=paged), state.gate_scale / 10, tmp_path)
        growths = {each.case.name: totals[each.case.name] / each.total.units for each in tenth}
        assert {name: each for name, each in growths.items() if each > 10 * GROWTH_MAX} == {}


@pytest.mark.release(covered_by="test_work_is_bounded_and_grows_linearly")
@pytest.mark.parametrize(
    "state", [each for each in STATES if each.gate_scale < 1], ids=lambda state: state.name
)
def test_work_is_bounded_at_the_full_size(state: State, tmp_path: Path) -> None:
    assert excesses(list(runs.run(state, 1, tmp_path)), OVER_BOUNDS_AT_FULL_SIZE) == {}


def test_the_meter_counts_only_the_rows_that_are_still_held() -> None:
    meter = Meter()
    store = Counted({b"k": bytes(1 << 20)}, meter)
    for _ in range(50):
        store.get(b"k")
    assert meter.held_bytes == 1 << 20
    held = [store.get(b"k") for _ in range(50)]
    meter.end_command(meter.now())
    assert meter.held_bytes == len(held) << 20
