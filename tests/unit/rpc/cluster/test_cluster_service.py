"""What Status adds to what the node tells: names, addresses and the log."""

from __future__ import annotations

import asyncio
import itertools
from types import SimpleNamespace

import pytest

from kvraft.api import errors
from kvraft.rpc.cluster import cluster_service
from kvraft.v1 import cluster_pb2
from kvraft.version import __version__
from tests.unit.rpc.conftest import Failed, Service
from tests.unit.rpc.fake_node import CLUSTER_ID


def status(service: Service) -> cluster_pb2.StatusResponse:
    return service.call(service.cluster.Status, cluster_pb2.StatusRequest())


def test_status_returns_the_node_its_members_and_alarms(service: Service) -> None:
    alarm = cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_NO_SPACE, member_id=1, message="full")
    service.node.told.alarms.append(alarm)
    answer = status(service)
    assert answer.header.cluster_id == CLUSTER_ID
    assert (answer.version, answer.cluster_name) == (__version__, "test")
    assert (answer.role, answer.applied_index) == (cluster_pb2.ROLE_FOLLOWER, 7)
    assert answer.log_bytes == 64 << 20
    assert answer.uptime_ms < 60_000
    assert list(answer.alarms) == [alarm]
    assert [(m.id, m.client_address, m.peer_address) for m in answer.members] == [
        (1, "127.0.0.1:7001", "127.0.0.1:7002"),
        (2, "127.0.0.1:7003", "127.0.0.1:7004"),
        (3, "127.0.0.1:7005", "127.0.0.1:7006"),
    ]


def test_status_lists_a_member_without_addresses(service: Service) -> None:
    service.node.told.members.add(id=9, learner=True)
    *_, learner = status(service).members
    assert (learner.id, learner.learner, learner.peer_address) == (9, True, "")


def test_a_transfer_that_another_node_wins_is_repeated(service: Service, monkeypatch) -> None:
    service.node.leader_id, winners = 1, iter([2, 3])
    monkeypatch.setattr(
        type(service.node.roster), "enqueue", lambda self, _: setattr(self, "leader_id", next(winners))
    )
    done = service.call(
        service.cluster.TransferLeadership, cluster_pb2.TransferLeadershipRequest(member_id=3)
    )
    assert done.header.leader_id == 3


def test_a_transfer_that_its_target_misses_is_repeated(service: Service, monkeypatch) -> None:
    service.node.leader_id, winners = 1, iter([1, 1, 3])
    monkeypatch.setattr(
        type(service.node.roster), "enqueue", lambda self, _: setattr(self, "leader_id", next(winners))
    )
    monkeypatch.setattr(cluster_service, "TRANSFER_RETRY_S", 0)
    service.node.election_timeout_s = 0
    request = cluster_pb2.TransferLeadershipRequest(member_id=3)
    assert service.call(service.cluster.TransferLeadership, request).header.leader_id == 3


@pytest.mark.parametrize(("member_id", "attempts"), [(0, 1), (3, 2)])
def test_a_transfer_is_repeated_only_to_a_named_target_and_after_a_pause(
    service: Service, monkeypatch, member_id: int, attempts: int
) -> None:
    service.node.leader_id, events = 1, []
    monkeypatch.setattr(type(service.node.roster), "enqueue", lambda _, event: events.append(event))
    clock = SimpleNamespace(monotonic=itertools.count(0, 0.9).__next__)
    monkeypatch.setattr(cluster_service, "time", clock)
    monkeypatch.setattr(cluster_service, "TRANSFER_POLL_S", 0)
    request = cluster_pb2.TransferLeadershipRequest(member_id=member_id)
    with pytest.raises(Failed, match="did not take over in time"):
        service.call(service.cluster.TransferLeadership, request)
    assert len(events) == attempts


def test_a_transfer_that_times_out_has_advice_for_a_voter(service: Service, monkeypatch) -> None:
    service.node.leader_id = 1
    monkeypatch.setattr(type(service.node.roster), "enqueue", lambda *_: None)
    monkeypatch.setattr(cluster_service, "TRANSFER_S", 0)
    with pytest.raises(Failed, match=r"did not take over in time; .*; check that it is running") as raised:
        service.call(service.cluster.TransferLeadership, cluster_pb2.TransferLeadershipRequest(member_id=3))
    assert (raised.value.reason, raised.value.applied) == ("NODE_BEHIND", "unknown")
    assert "nothing was applied" not in raised.value.message


def test_a_refused_retry_does_not_deny_that_leadership_has_moved(service: Service, monkeypatch) -> None:
    change_members = service.node.change_members

    async def start_once(request):
        if service.node.leader_id == 2:
            raise errors.no_leader(600)
        return await change_members(request)

    service.node.leader_id = 1
    monkeypatch.setattr(type(service.node.roster), "enqueue", lambda self, _: setattr(self, "leader_id", 2))
    monkeypatch.setattr(service.node, "change_members", start_once)
    with pytest.raises(Failed) as raised:
        service.call(service.cluster.TransferLeadership, cluster_pb2.TransferLeadershipRequest(member_id=3))
    assert (raised.value.reason, raised.value.applied) == ("NO_LEADER", "unknown")


@pytest.mark.parametrize("election_timeout_s", [0.6, 1.0, 1.4, 1.5, 2.0])
def test_the_attempts_of_a_transfer_block_writes_for_less_time_than_they_leave(
    service: Service, monkeypatch, election_timeout_s: float
) -> None:
    """Each attempt blocks writes for an election timeout."""
    now_s, began_s = [0.0], []

    def tick() -> float:
        now_s[0] += 0.05
        return now_s[0]

    service.node.leader_id, service.node.election_timeout_s = 1, election_timeout_s
    monkeypatch.setattr(type(service.node.roster), "enqueue", lambda *_: began_s.append(now_s[0]))
    monkeypatch.setattr(cluster_service, "time", SimpleNamespace(monotonic=tick))
    monkeypatch.setattr(cluster_service, "TRANSFER_POLL_S", 0)
    with pytest.raises(Failed, match="did not take over in time"):
        service.call(service.cluster.TransferLeadership, cluster_pb2.TransferLeadershipRequest(member_id=3))
    assert all(later - first > 2 * election_timeout_s for first, later in itertools.pairwise(began_s))


def test_a_transfer_may_take_longer_on_slow_disks(service: Service, monkeypatch) -> None:
    def win_later(*_) -> None:
        asyncio.get_running_loop().call_later(0.1, setattr, service.node, "leader_id", 3)

    service.node.leader_id, service.node.slack_s = 1, 60
    monkeypatch.setattr(type(service.node.roster), "enqueue", win_later)
    monkeypatch.setattr(cluster_service, "TRANSFER_S", 0)
    request = cluster_pb2.TransferLeadershipRequest(member_id=3)
    assert service.call(service.cluster.TransferLeadership, request).header.leader_id == 3


def test_finalizing_is_retried_until_the_new_version_is_recorded(service: Service) -> None:
    service.node.told.feature_level_max = 99
    with pytest.raises(Failed, match="has not recorded this node's version"):
        service.call(service.cluster.FinalizeUpgrade, cluster_pb2.FinalizeUpgradeRequest())
