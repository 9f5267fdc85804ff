"""What a node says is wrong, and since when."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from kvraft.api import errors
from kvraft.node.disk.erasures import Erasures
from kvraft.node.disk.jobs import Jobs
from kvraft.node.protocols.divergence import DigestAnswer, DigestComparison
from kvraft.node.protocols.violations import PeerRefusals
from kvraft.node.replica.alarms import Alarms
from kvraft.node.replica.history_alarm import HistoryAlarm
from kvraft.node.scan_results import ScanResults
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Fullness, Index, NodeId, Standing
from kvraft.v1 import cluster_pb2

OWN, OTHER, THIRD = NodeId(1), NodeId(2), NodeId(3)
EPOCH_MS = 1_700_000_000_000


class Asked:
    """Node 1, a follower, of which only what is told is there; and its clock."""

    def __init__(self) -> None:
        self.now_ms = 1_000_000
        erasures = Erasures(None)
        self.replica = SimpleNamespace(
            node_id=OWN,
            settings=NodeSettings(),
            raft=SimpleNamespace(followers={}, configuration=Configuration.of((OWN, OTHER, THIRD))),
            fence=SimpleNamespace(refusal=None, damage="", is_suspended=False, digests=DigestComparison(16)),
            health=SimpleNamespace(faults=dict),
            proposals=SimpleNamespace(is_overloaded=False),
            refusals=PeerRefusals(),
            applying=SimpleNamespace(history_alarm=HistoryAlarm()),
            state=None,
            store=SimpleNamespace(applied=SimpleNamespace(configuration=Configuration.of((OWN,)))),
            growth=SimpleNamespace(own=Fullness.ROOMY, voters=dict),
            maintenance=SimpleNamespace(
                shortage="has 5 MB of free disk",
                erasures=erasures,
                overdue_ms=erasures.overdue_ms,
                jobs=Jobs(),
            ),
            time_ms=lambda now_ms: now_ms,
            clock_skews=dict,
            time_ahead_ms=lambda: 0,
            leader_id=OTHER,
            leads=False,
        )
        self.replica.scan_results = ScanResults(self.replica)
        self.certificates: dict[cluster_pb2.AlarmKind, str] = {}
        self._alarms = Alarms(self.replica, self.certificates)  # type: ignore[arg-type]

    def lead(self) -> None:
        """It heard node 2 just now, and node 3 a while ago."""
        self.replica.leads, self.replica.leader_id = True, OWN
        self.replica.raft.followers = {
            OTHER: SimpleNamespace(last_heard_ms=1 << 60, standing=Standing.MEMBER),
            THIRD: SimpleNamespace(last_heard_ms=self.now_ms, standing=Standing.MEMBER),
        }

    def alarms(self, after_ms: int = 0) -> list[cluster_pb2.Alarm]:
        self.now_ms += after_ms
        return self._alarms.evaluate(self.now_ms, EPOCH_MS + self.now_ms)


@pytest.fixture
def node() -> Asked:
    return Asked()


def named(alarms: list[cluster_pb2.Alarm]) -> list[tuple[str, int]]:
    return [
        (cluster_pb2.AlarmKind.Name(alarm.kind).removeprefix("ALARM_KIND_"), alarm.member_id)
        for alarm in alarms
    ]


def test_healthy_node_has_no_alarm(node: Asked) -> None:
    assert node.alarms() == []


@pytest.mark.parametrize("fullness", set(Fullness) - {Fullness.ROOMY})
def test_low_space_alarm_has_figures_and_a_remedy(node: Asked, fullness: Fullness) -> None:
    node.replica.growth.own = fullness
    (alarm,) = node.alarms()
    assert named([alarm]) == [("SPACE_LOW" if fullness is Fullness.LOW else "NO_SPACE", OWN)]
    assert alarm.message.startswith("node 1 has 5 MB of free disk: ")
    assert re.search(r"free (the )?disk space .*on that node", alarm.message)


def test_an_erasure_that_is_in_the_files_after_7_days_raises_an_alarm(node: Asked) -> None:
    node.replica.maintenance.erasures.applied(5, node.now_ms)
    assert node.alarms(after_ms=7 * 86_400_000) == []
    assert named(node.alarms(after_ms=1)) == [("ERASURE_OVERDUE", OWN)]


def test_one_late_heartbeat_response_is_no_clock_skew(node: Asked) -> None:
    node.lead()
    del node.replica.raft.followers[THIRD]
    node.replica.clock_skews = lambda: {OTHER: -20_000}
    assert node.alarms() == []
    node.replica.clock_skews = dict
    assert node.alarms(after_ms=1_000) == []
    node.replica.clock_skews = lambda: {OTHER: -20_000}
    node.alarms(after_ms=1_000)
    assert named(node.alarms(after_ms=5_000)) == [("CLOCK_SKEW", OTHER)]


def test_an_alarm_has_the_time_when_it_began_and_ends_with_its_cause(node: Asked) -> None:
    node.replica.growth.own = Fullness.FULL
    began_ms = EPOCH_MS + node.now_ms
    assert [alarm.since.ToMilliseconds() for alarm in node.alarms()] == [began_ms]
    assert [alarm.since.ToMilliseconds() for alarm in node.alarms(after_ms=70_000)] == [began_ms]
    node.replica.growth.own = Fullness.ROOMY
    assert node.alarms() == []
    node.replica.growth.own = Fullness.FULL
    assert [alarm.since.ToMilliseconds() for alarm in node.alarms()] == [began_ms + 70_000]


def test_leader_raises_alarms_for_full_and_long_silent_members(node: Asked) -> None:
    node.replica.growth.voters = lambda: {OWN: Fullness.ROOMY, OTHER: Fullness.FULL}
    assert node.alarms() == []
    node.lead()
    assert named(node.alarms()) == [("NO_SPACE", OTHER)]
    assert named(node.alarms(after_ms=4_000)) == [("NO_SPACE", OTHER)]
    assert named(node.alarms(after_ms=5_000)) == [("NO_SPACE", OTHER), ("MEMBER_DOWN", THIRD)]


def test_leaderless_node_raises_an_alarm_after_an_election_timeout(node: Asked) -> None:
    node.replica.leader_id = None
    assert node.alarms() == []
    assert named(node.alarms(after_ms=5_000)) == [("NO_LEADER", OWN)]


def test_leader_raises_an_alarm_for_a_diverged_member(node: Asked) -> None:
    digests, configuration = node.replica.fence.digests, node.replica.raft.configuration
    digests.begin_round(OWN, Index(5), 1)
    digests.compare(THIRD, DigestAnswer(Index(5), 2), OWN, configuration)
    assert not node.alarms()  # what a former leader remembers may long be mended
    node.lead()
    (alarm,) = node.alarms()
    assert named([alarm]) == [("DIVERGED", THIRD)]
    assert "no majority confirms either" in alarm.message

    digests.compare(OTHER, DigestAnswer(Index(5), 1), OWN, configuration)
    (alarm,) = node.alarms()
    assert named([alarm]) == [("DIVERGED", THIRD)]
    assert "differs from the majority's at index 5" in alarm.message


def test_a_fenced_member_is_not_said_to_serve_while_no_majority_answers(node: Asked) -> None:
    node.lead()
    node.replica.raft.followers[THIRD].standing = Standing.DIVERGED
    digests = node.replica.fence.digests
    digests.begin_round(OWN, Index(5), 1)
    digests.compare(THIRD, DigestAnswer(Index(5), 2), OWN, node.replica.raft.configuration)
    (alarm,) = node.alarms()
    assert "kvctl member reseed 3" in alarm.message


def test_diverged_node_raises_an_alarm(node: Asked) -> None:
    node.replica.fence.refusal = errors.diverged()
    (alarm,) = node.alarms()
    assert named([alarm]) == [("DIVERGED", OWN)]
    assert "move its data directory aside" in alarm.message
    assert "first start the other voters" not in alarm.message
    node.replica.leader_id = None
    assert "first start the other voters" in node.alarms()[0].message


def test_expiring_certificate_raises_an_alarm(node: Asked) -> None:
    node.certificates[cluster_pb2.ALARM_KIND_CERTIFICATE_EXPIRING] = "peer.pem expires"
    (alarm,) = node.alarms()
    assert named([alarm]) == [("CERTIFICATE_EXPIRING", OWN)]
    assert "node 1: peer.pem expires; replace" in alarm.message
    node.certificates.clear()
    assert node.alarms() == []
