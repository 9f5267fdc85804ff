"""Whose state is wrong, and what becomes of a node that is told that its own is."""

from __future__ import annotations

from types import SimpleNamespace

from kvraft.node.health.fence import Fence
from kvraft.node.protocols.divergence import DigestAnswer, DigestComparison
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.events import TransferLeadership
from kvraft.raft.types import Index, NodeId, Term

ONE, TWO, THREE, FOUR, FIVE = map(NodeId, range(1, 6))
AT = Index(7)


def _round(answers: dict[NodeId, int], voters: int = 3) -> tuple[DigestComparison, dict[NodeId, int]]:
    """Node 1 leads and has digest 1; what the others answer, and who is told that a majority has what."""
    comparison = DigestComparison(16)
    configuration = Configuration.of(tuple(map(NodeId, range(1, voters + 1))), (NodeId(9),))
    comparison.begin_round(ONE, AT, 1)
    told: dict[NodeId, int] = {}
    for node, digest in answers.items():
        found = comparison.compare(node, DigestAnswer(AT, digest), ONE, configuration)
        assert not told.keys() & found.keys(), "nobody is told twice in a round"
        told |= {each: verdict.digest for each, verdict in found.items()}
    return comparison, told


def test_follower_with_a_minority_digest_is_diverged() -> None:
    comparison, told = _round({TWO: 2, THREE: 1})
    assert told == {TWO: 1}
    assert (comparison.wrong, comparison.undecided) == ({TWO: AT}, {})


def test_leader_with_a_minority_digest_is_diverged() -> None:
    comparison, told = _round({TWO: 2, THREE: 2})
    assert told == {ONE: 2}
    assert (comparison.wrong, comparison.undecided) == ({ONE: AT}, {})


def test_divergence_is_undecided_without_a_majority() -> None:
    assert _round({TWO: 2})[0].undecided == {TWO: AT}
    comparison, told = _round({TWO: 2, THREE: 3})
    assert (told, comparison.wrong, comparison.undecided) == ({}, {}, {TWO: AT, THREE: AT})
    comparison, told = _round({TWO: 1, THREE: 2, FOUR: 2}, voters=5)
    assert (told, comparison.undecided) == ({}, {THREE: AT, FOUR: AT})


def test_two_of_five_are_diverged_whichever_side_the_leader_is_on() -> None:
    assert _round({TWO: 1, THREE: 2, FOUR: 2, FIVE: 1}, voters=5)[1] == {THREE: 1, FOUR: 1}
    assert _round({TWO: 1, THREE: 2, FOUR: 2, FIVE: 2}, voters=5)[1] == {ONE: 2, TWO: 2}


def test_learner_digest_is_checked_but_does_not_vote() -> None:
    assert _round({NodeId(9): 2})[1] == {}
    assert _round({NodeId(9): 2, TWO: 2, THREE: 1})[1] == {NodeId(9): 1, TWO: 1}


def test_digest_from_an_earlier_round_or_non_member_is_ignored() -> None:
    comparison = DigestComparison(16)
    configuration = Configuration.of((ONE, TWO, THREE))
    comparison.begin_round(ONE, AT, 1)
    comparison.begin_round(ONE, Index(8), 1)
    assert comparison.compare(TWO, DigestAnswer(AT, 2), ONE, configuration) == {}
    assert comparison.compare(NodeId(4), DigestAnswer(Index(8), 2), ONE, configuration) == {}
    assert not comparison.undecided


def test_repaired_member_is_no_longer_diverged() -> None:
    comparison, _ = _round({TWO: 2, THREE: 1})
    configuration = Configuration.of((ONE, TWO, THREE))
    comparison.begin_round(ONE, Index(9), 5)
    assert comparison.compare(TWO, DigestAnswer(Index(9), 5), ONE, configuration) == {}
    assert comparison.wrong == {}


def test_removed_member_is_no_longer_diverged() -> None:
    comparison, _ = _round({TWO: 1, THREE: 2}, voters=3)
    assert comparison.wrong == {THREE: AT}
    comparison.begin_round(ONE, Index(AT + 1), 1)
    comparison.compare(TWO, DigestAnswer(Index(AT + 1), 1), ONE, Configuration.of((ONE, TWO)))
    assert comparison.wrong == {}


def test_oldest_digests_are_evicted() -> None:
    comparison = DigestComparison(2)
    for index in range(1, 4):
        comparison.remember(Index(index), index)
    assert [comparison.at(Index(index)) for index in range(1, 4)] == [None, 2, 3]


def test_leader_yields_to_a_larger_digest_group_without_a_majority() -> None:
    def outvoted_by(answers: dict[NodeId, int]) -> NodeId | None:
        comparison, _ = _round(answers, voters=5)
        return comparison.outvoted_by(ONE, Configuration.of(tuple(map(NodeId, range(1, 6)))))

    assert outvoted_by({TWO: 3, THREE: 2, FOUR: 2}) == THREE
    assert outvoted_by({TWO: 1, THREE: 2, FOUR: 2}) is None, "as many agree with the leader"
    assert outvoted_by({TWO: 2, THREE: 3}) is None
    assert outvoted_by({TWO: 2, THREE: 2, FOUR: 2}) is None, "a majority decides"


def test_outvoted_leader_transfers_only_after_a_round_of_its_own_term() -> None:
    told: list[object] = []
    configuration = Configuration.of(tuple(map(NodeId, range(1, 6))))
    replica = SimpleNamespace(
        node_id=ONE,
        leads=True,
        settings=NodeSettings(),
        raft=SimpleNamespace(
            term=Term(1), configuration=configuration, followers={}, keeps_up=lambda _: True
        ),
        state=SimpleNamespace(applied=SimpleNamespace(index=AT, digest=1)),
        enqueue=told.append,
    )
    fence = Fence(replica, SimpleNamespace(), 0)  # type: ignore[arg-type]
    for term in (1, 2):
        replica.raft.term = Term(term)
        fence.compare_if_due(10_000 * term)
        assert told == []
        for node, digest in ((TWO, 3), (THREE, 2), (FOUR, 2)):
            fence.receive(node, DigestAnswer(AT, digest))
        assert told == [], "others may still answer"
    fence.compare_if_due(30_000)
    assert told == [TransferLeadership(target=THREE)]
