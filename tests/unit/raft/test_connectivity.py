"""Leader stability in every directed topology of 3 nodes and every undirected topology of 5.

One-way link failures and partial partitions have stopped real clusters for hours. The invariant: if some node
has two-way links to a majority (itself included), a stable leader emerges and terms stop rising.

The leader is stable because its followers ignore pre-votes (dissertation 4.2.3), so no other node can win one
(9.6), and terms rise only after a successful pre-vote. A node without such links cannot lead, because an
election needs responses from a majority.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import combinations, permutations

import pytest

from kvraft.raft.settings import Settings
from tests.unit.raft.harness import Cluster

Links = frozenset[tuple[int, int]]
"""(from, to)."""

SLOW_HEARTBEATS = Settings(heartbeat_interval_ms=300)
"""As slow as the election timeout allows: less to simulate."""


def renamed(links: Links, names: tuple[int, ...]) -> tuple[tuple[int, int], ...]:
    return tuple(sorted((names[one - 1], names[other - 1]) for one, other in links))


def different_graphs(nodes: int, links: list[frozenset[tuple[int, int]]]) -> Iterator[Links]:
    """Every subset of `links`, up to isomorphism."""
    seen: set[tuple[tuple[int, int], ...]] = set()
    names = list(permutations(range(1, nodes + 1)))
    for count in range(len(links) + 1):
        for chosen in combinations(links, count):
            graph: Links = frozenset().union(*chosen)
            if renamed(graph, names[0]) not in seen:
                seen.update(renamed(graph, order) for order in names)
                yield graph


PAIRS_OF_THREE = [(one, other) for one, other in permutations((1, 2, 3), 2)]
DIRECTED_THREE = list(different_graphs(3, [frozenset({pair}) for pair in PAIRS_OF_THREE]))
UNDIRECTED_FIVE = list(
    different_graphs(
        5, [frozenset({(one, other), (other, one)}) for one, other in combinations(range(1, 6), 2)]
    )
)


def cluster_with(nodes: int, links: Links) -> Cluster:
    cluster = Cluster(nodes, settings=SLOW_HEARTBEATS, seed=len(links))
    everything = set(permutations(range(1, nodes + 1), 2))
    cluster.cut(*(everything - links))
    return cluster


def can_lead(nodes: int, links: Links) -> set[int]:
    """Nodes that exchange messages both ways with a majority, themselves included."""
    return {
        node
        for node in range(1, nodes + 1)
        if 1 + sum((node, other) in links and (other, node) in links for other in range(1, nodes + 1))
        > nodes // 2
    }


def check(nodes: int, links: Links) -> None:
    cluster = cluster_with(nodes, links)
    candidates = can_lead(nodes, links)
    cluster.pass_ms(15_000)
    if not candidates:
        cluster.pass_ms(15_000)
        assert cluster.leaders == []
        assert {node.raft.term for node in cluster.nodes.values()} == {0}, "nobody could win"
        return
    (leader,) = cluster.leaders
    assert leader.node_id in candidates
    terms = {node_id: node.raft.term for node_id, node in cluster.nodes.items()}
    committed = leader.raft.commit_index
    cluster.propose(leader.node_id)
    cluster.pass_ms(60_000)
    assert cluster.leaders == [leader], "the leader stays"
    assert {node_id: node.raft.term for node_id, node in cluster.nodes.items()} == terms
    assert leader.raft.commit_index == committed + 1
    cluster.heal()
    cluster.pass_ms(5_000)
    (leader,) = cluster.leaders
    assert all(node.state == leader.state for node in cluster.nodes.values()), "healed, all agree"


def test_graph_enumeration_is_complete() -> None:
    """Up to isomorphism, there are 16 directed graphs of 3 nodes and 34 undirected graphs of 5."""
    assert len(DIRECTED_THREE) == 16
    assert len(UNDIRECTED_FIVE) == 34


@pytest.mark.parametrize("links", DIRECTED_THREE, ids=lambda links: str(sorted(links)))
def test_three_node_topology_has_a_stable_leader_if_possible(links: Links) -> None:
    check(3, links)


@pytest.mark.parametrize("links", UNDIRECTED_FIVE, ids=lambda links: str(sorted(links)))
def test_five_node_topology_has_a_stable_leader_if_possible(links: Links) -> None:
    check(5, links)


@pytest.mark.parametrize("seed", range(40))
def test_asymmetric_topology_has_a_stable_leader_if_possible(seed: int) -> None:
    """There are 9,608 directed graphs of five nodes; these are forty of them, drawn from all densities."""
    chance = random.Random(seed)
    density = chance.random()
    check(5, frozenset(pair for pair in permutations(range(1, 6), 2) if chance.random() < density))


@pytest.mark.parametrize("cut", [((1, 2),), ((2, 1),), ((1, 2), (2, 1)), ((2, 1), (3, 1))])
def test_leadership_stabilizes_after_links_break(cut: tuple[tuple[int, int], ...]) -> None:
    """Links break in a running cluster: the leader changes at most once."""
    cluster = Cluster(3, settings=SLOW_HEARTBEATS)
    cluster.elect(1)
    cluster.pass_ms(1_000)
    cluster.cut(*cut)
    cluster.pass_ms(10_000)
    term = cluster.leader.raft.term
    assert term <= 3
    leader = cluster.leader
    cluster.pass_ms(60_000)
    assert cluster.leader is leader
    assert leader.raft.term == term
