"""Who can belong to a cluster at which feature level, and what that is told."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.node.protocols import levels
from kvraft.node.protocols.levels import FeatureLevelError
from kvraft.raft.configuration import Build, Configuration, Member, NodeId

OLD, NEW = Build("0.1.0", 1, 1), Build("0.2.0", 1, 2)


def members(*builds: Build, level: int) -> Configuration:
    records = [
        Member(node_id=NodeId(number), is_voter=True, build=build)
        for number, build in enumerate(builds, start=1)
    ]
    return Configuration(tuple(records), NodeId(len(builds)), level)


def test_node_stops_at_an_unsupported_feature_level_and_names_both_versions() -> None:
    with pytest.raises(FeatureLevelError) as refused:
        levels.check(members(NEW, NEW, level=2), OLD)
    assert str(refused.value) == (
        "the cluster is at feature level 2, but kvraft 0.1.0 supports only level 1: start this node with the "
        "version that the other members run, kvraft 0.2.0"
    )
    levels.check(members(NEW, OLD, level=1), OLD)
    levels.check(Configuration.of([1, 2]), OLD)


def test_feature_level_is_the_lowest_until_one_is_agreed() -> None:
    assert levels.reached(Configuration.of([1]), NEW) == 1
    assert levels.reached(members(NEW, level=2), NEW) == 2


def test_upgrade_cannot_finalize_with_an_old_or_unheard_member() -> None:
    under_way = members(NEW, OLD, Build(), level=1)
    assert levels.next_level(under_way) == 2
    objection = levels.objection(under_way, 2)
    assert objection is not None
    assert objection.reason is Reason.MEMBER_TOO_OLD
    assert "on node 2 (kvraft 0.1.0), node 3 (not heard yet);" in str(objection)
    assert levels.objection(members(NEW, NEW, level=1), 2) is None
