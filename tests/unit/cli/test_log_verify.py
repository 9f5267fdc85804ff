"""The first entry that differs is found, and who differs from a majority."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

import pytest

from kvctl.cluster import log_comparison
from kvctl.cluster.log_comparison import Comparison, Difference, compare
from kvctl.failure import Failure
from kvraft.client import Header, LogHash


@dataclass
class Nodes:
    """`client.cluster` of nodes that hash at most 7 entries at once."""

    logs: Sequence[str]
    """An entry is a letter; the first one has index 1."""
    digests: Sequence[int | None] = (5, 5, 5)
    firsts: Sequence[int] = (1, 1, 1)
    calls: int = field(default=0)

    async def hash_log(self, endpoint: str, first_index: int, last_index: int) -> LogHash:
        self.calls += 1
        node = int(endpoint)
        first = max(first_index, self.firsts[node])
        last = min(last_index, first + 6, len(self.logs[node]))
        entries = self.logs[node][first - 1 : last]
        return LogHash(Header(1, node + 1, 1, 1, 1), first, last, hash(entries), self.digests[node])


@dataclass
class FakeClient:
    cluster: Nodes


def compared(nodes: Nodes, last: int = 40) -> Comparison:
    endpoints = [str(node) for node in range(len(nodes.logs))]
    told: list[int] = []
    found = asyncio.run(compare(FakeClient(nodes), endpoints, 1, last, told.append))  # type: ignore[arg-type]
    assert told == sorted(told)
    return found


LOG = "abcdefghijklmnopqrstuvwxyzabcdefghijklmn"


def test_identical_logs_are_verified_to_the_last_entry() -> None:
    found = compared(Nodes([LOG] * 3))
    assert (found.compared_until, found.difference, found.digests) == (40, None, {1: 5, 2: 5, 3: 5})


@pytest.mark.parametrize("index", [1, 7, 8, 23, 40])
def test_log_verify_reports_the_first_differing_entry(index: int) -> None:
    wrong = f"{LOG[: index - 1]}{'X' * (41 - index)}"
    found = compared(Nodes([LOG, wrong, LOG]))
    assert found.difference == Difference("log", index, (2,), has_majority=True)
    found = compared(Nodes([LOG, wrong]))
    assert found.difference == Difference("log", index, (1, 2), has_majority=False)


def test_states_are_compared_after_the_last_entry() -> None:
    assert compared(Nodes([LOG] * 3, digests=(5, 5, 6))).difference == Difference("state", 40, (3,), True)
    assert compared(Nodes([LOG] * 3, digests=(5, 5, None))).difference is None


def test_a_log_that_begins_later_is_compared_from_there() -> None:
    nodes = Nodes([f"X{LOG[1:]}", LOG, LOG], firsts=(12, 1, 1))
    assert compared(nodes).difference is None


def test_log_verify_times_out_on_a_lagging_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_comparison, "TRY_AGAIN_S", 0)
    with pytest.raises(Failure, match="one is lagging"):
        compared(Nodes([LOG, LOG[:20], LOG]))
