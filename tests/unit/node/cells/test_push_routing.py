"""The outcome of a push lease or acknowledgement, which the router proposes to several cells in turn."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence

import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS, shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, Failed, ListResult, UserDataResult
from kvraft.node.cells import router
from kvraft.v1 import cell_pb2, push_pb2

USERS = ("ann", "bob", "cid")
"""One in each cell."""
LEASE = Command(user_data={"lease_push_entries": {"max_entries": 10}})
ACKNOWLEDGE = Command(
    user_data={"acknowledge_push_entries": {"results": [{"user_id": each} for each in USERS]}}
)
UNKNOWN = errors.outcome_unknown("the connection was lost")
DEFINITE = errors.no_leader(1_000)

Outcome = RequestError | UserDataResult

each_command = pytest.mark.parametrize("command", [LEASE, ACKNOWLEDGE], ids=["lease", "acknowledge"])


class FakeHost:
    """A node of cell 0 whose proposals have the given outcomes, in order."""

    cell_id = 0
    state = None

    def __init__(self, outcomes: Sequence[Outcome]) -> None:
        self.proxied = Counter()
        self._outcomes = iter(outcomes)
        self.called: list[int] = []

    def shard_map(self) -> cell_pb2.ShardMap:
        owners = [0] * SHARDS
        for cell_id, user_id in enumerate(USERS):
            owners[shard_of(user_id)] = cell_id
        cells = [{"cell_id": each, "state": cell_pb2.CELL_STATE_OPEN} for each in range(len(USERS))]
        return cell_pb2.ShardMap(version=1, owners=owners, cells=cells)

    def now_s(self) -> float:
        return 0.0

    def random_key(self) -> bytes:
        return bytes(16)

    async def propose(self, cell_id: int, command: bytes, *, grows_state: bool, work: int = 0) -> Answer:
        self.called.append(cell_id)
        outcome = next(self._outcomes)
        if isinstance(outcome, RequestError):
            raise outcome
        return Answer(7, ListResult((Answer(7, outcome),)))


def route(host: FakeHost, command: Command) -> Answer:
    return asyncio.run(router.route(host, command.SerializeToString(), grows_state=False))


def leased(*user_ids: str) -> UserDataResult:
    entries = [{"user_id": each} for each in user_ids]
    return UserDataResult("lease_push_entries", push_pb2.LeasePushEntriesResponse(entries=entries))


def acknowledged(count: int) -> UserDataResult:
    response = push_pb2.AcknowledgePushEntriesResponse(acknowledged=count)
    return UserDataResult("acknowledge_push_entries", response)


@each_command
@pytest.mark.parametrize("uncertain_cell", range(len(USERS)))
def test_an_unknown_outcome_in_any_cell_makes_the_failure_unknown(
    command: Command, uncertain_cell: int
) -> None:
    host = FakeHost([UNKNOWN if each == uncertain_cell else DEFINITE for each in range(len(USERS))])
    with pytest.raises(RequestError) as failed:
        route(host, command)
    assert (failed.value.reason, failed.value.applied) == (Reason.OUTCOME_UNKNOWN, "unknown")
    assert host.called == [0, 1, 2]


@each_command
def test_definite_errors_in_all_cells_stay_definite(command: Command) -> None:
    with pytest.raises(RequestError) as failed:
        route(FakeHost([DEFINITE] * len(USERS)), command)
    assert (failed.value.reason, failed.value.applied) == (Reason.NO_LEADER, "no")


def test_each_command_of_a_batch_keeps_its_own_outcome() -> None:
    batch = Command(list={"commands": [ACKNOWLEDGE, LEASE, LEASE]})
    outcomes = [UNKNOWN, DEFINITE, DEFINITE, *[DEFINITE] * 3, leased("ann")]
    answer = route(FakeHost(outcomes), batch)
    assert [each.result for each in answer.result.answers] == [
        Failed(Reason.OUTCOME_UNKNOWN),
        Failed(Reason.NO_LEADER),
        leased("ann"),
    ]


def test_a_lease_continues_past_a_failed_cell_until_one_has_entries() -> None:
    host = FakeHost([UNKNOWN, leased("bob"), leased("cid")])
    assert route(host, LEASE).result == leased("bob")
    assert host.called == [0, 1]


def test_an_acknowledgement_counts_the_cells_that_applied_it() -> None:
    host = FakeHost([acknowledged(1), UNKNOWN, acknowledged(1)])
    assert route(host, ACKNOWLEDGE).result == acknowledged(2)
