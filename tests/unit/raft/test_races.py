"""Races with slow disks, restarts, and role changes while writes or messages are in flight."""

from __future__ import annotations

from kvraft.raft.events import (
    CommitWanted,
    Persisted,
    Propose,
    SnapshotReported,
    TransferLeadership,
    Unreachable,
)
from kvraft.raft.messages import Heartbeat, RequestVote, TimeoutNow
from kvraft.raft.ready import Role
from kvraft.raft.types import Entry, EntryKind, Index, NodeId, Term
from tests.unit.raft.harness import (
    Cluster,
    accepted,
    append,
    become_leader,
    entries,
    hard_state,
    heartbeat,
    heartbeat_response,
    request_vote,
    vote,
)

# --- disks --------------------------------------------------------------------------------


def test_heartbeat_is_answered_without_waiting_for_the_disk() -> None:
    """The term is durable already; entries in flight do not matter to it."""
    cluster = Cluster(3, writes_at_once=False)
    cluster.receive(heartbeat(2, term=1))
    cluster.complete_writes(2)
    cluster.take_sent()
    cluster.receive(append(2, *entries(1, 1), term=1))
    cluster.receive(heartbeat(2, term=1, round=2))
    assert cluster.take_sent() == [heartbeat_response(2, term=1, round=2)]


def test_first_heartbeat_of_a_term_is_answered_after_the_term_is_durable() -> None:
    cluster = Cluster(3, writes_at_once=False)
    cluster.receive(heartbeat(2, term=1))
    assert cluster.take_sent() == []
    cluster.complete_write(2)
    assert cluster.take_sent() == [heartbeat_response(2, term=1, round=1)]


def test_response_without_anything_to_write_waits_for_the_write_in_flight() -> None:
    """A duplicate message adds no entries, but its entries are not durable yet."""
    cluster = Cluster(3, writes_at_once=False)
    message = append(2, *entries(1, 1), term=1)
    cluster.receive(message)
    cluster.receive(message)
    assert cluster.take_sent() == []
    cluster.complete_write(2)
    assert cluster.take_sent() == [accepted(2, term=1, match=1)] * 2


def test_vote_persisted_after_an_abandoned_election_is_ignored() -> None:
    cluster = Cluster(3, writes_at_once=False)
    cluster.time_out(1)
    cluster.receive(vote(2, term=1, pre_vote=True))
    cluster.receive(heartbeat(1, term=2, sender=3))
    cluster.complete_writes(1)
    assert (cluster[1].raft.role, cluster[1].raft.leader_id) == (Role.FOLLOWER, 3)
    assert cluster[1].disk.hard_state == hard_state(2, None)


def test_only_a_single_voter_campaigns_without_a_timeout() -> None:
    assert Cluster(1)[1].raft.deadline_ms == 0
    assert Cluster(2)[1].raft.deadline_ms > 0


def test_single_voter_waits_for_its_vote_however_long_it_takes() -> None:
    cluster = Cluster(1, writes_at_once=False)
    cluster.time_out(1)
    cluster.time_out(1)
    assert cluster[1].raft.role is Role.CANDIDATE
    cluster.complete_write(1)
    assert (cluster[1].raft.role, cluster[1].raft.term) == (Role.LEADER, 1)


def test_single_voters_late_vote_does_not_elect_it_twice() -> None:
    cluster = Cluster(1, writes_at_once=False)
    cluster.time_out(1)
    cluster.step(1, Persisted(hard_state=hard_state(0, None)))
    assert cluster[1].raft.role is Role.CANDIDATE, "that was not the vote of term 1"


def test_write_that_completes_after_a_leader_was_deposed_commits_nothing() -> None:
    cluster = Cluster(3, writes_at_once=False)
    become_leader(cluster)
    cluster.receive(heartbeat(1, term=2, sender=2))
    cluster.complete_writes(1)
    assert cluster[1].raft.commit_index == 0


def test_leader_with_a_stalled_disk_sends_heartbeats_and_transfers_leadership() -> None:
    """Timers never wait for storage."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.pass_ms(100)
    cluster.writes_at_once = False
    cluster.propose(1)
    for _ in range(11):
        cluster.pass_ms(100)
        for node_id in (2, 3):
            cluster.complete_writes(node_id)
        assert cluster[1].raft.role is Role.LEADER
    cluster.pass_ms(300)
    assert any(node.raft.role is Role.CANDIDATE for node in (cluster[2], cluster[3]))
    for _ in range(4):
        for node_id in (2, 3):
            cluster.complete_writes(node_id)
        cluster.deliver_all()
    assert cluster[1].raft.role is Role.FOLLOWER
    assert cluster.leader.node_id in (2, 3)


def test_leader_whose_disk_stalls_between_writes_transfers_leadership() -> None:
    """One write completes, the next one never: the time counts from the last completion."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.pass_ms(100)
    cluster.writes_at_once = False
    cluster.propose(1)
    cluster.propose(1)
    cluster.complete_write(1)
    for _ in range(18):
        cluster.pass_ms(100)
        for node_id in (2, 3):
            cluster.complete_writes(node_id)
    assert cluster.leader.node_id in (2, 3)


def test_leader_whose_disk_stalls_just_before_the_others_stays() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.writes_at_once = False
    cluster.propose(1)
    cluster.pass_ms(100)
    for node_id in (2, 3):
        cluster.complete_writes(node_id)
    cluster.propose(1)
    for _ in range(30):
        cluster.pass_ms(100)
        cluster.propose(1)
    assert (cluster[1].raft.role, cluster[1].refused) == (Role.LEADER, [])


def test_leader_whose_disk_hangs_and_has_no_majority_steps_down() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.writes_at_once = False
    cluster.propose(1)
    cluster.isolate(1)
    cluster.pass_ms(1_200)
    assert cluster[1].raft.role is not Role.LEADER


def test_leader_with_a_healthy_disk_keeps_leadership() -> None:
    """Writes that complete are progress, however long the queue behind them."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.writes_at_once = False
    for _ in range(40):
        cluster.propose(1)
        cluster.propose(1)
        cluster.pass_ms(100)
        for node_id in (1, 2, 3):
            if cluster[node_id].under_way is not None:
                cluster.complete_write(node_id)
    assert cluster[1].raft.role is Role.LEADER
    assert cluster[1].refused == []


def test_candidate_ignores_a_rival_and_keeps_requesting_votes_for_two_writes() -> None:
    """A slow vote is lost unless it answers a request that has not expired."""
    cluster, disk_ms = Cluster(5), 3_000
    node, rival = cluster[1], request_vote(5, 1, term=2, pre_vote=True)
    node.raft.set_disk_latency(disk_ms, disk_ms)
    cluster.time_out(1)
    for voter in (2, 3):
        cluster.receive(vote(voter, term=1, pre_vote=True))
    due_ms = node.clock_ms + 2 * disk_ms
    while node.clock_ms < due_ms:
        assert request_vote(1, 2, term=1) in cluster.take_sent()
        cluster.receive(rival)
        assert node.raft.deadline_ms - node.clock_ms < cluster.settings.vote_timeout_ms
        assert cluster.take_sent() == []
        cluster.time_out(1)
    cluster.take_sent()
    cluster.receive(rival)
    assert cluster.take_sent() == [vote(1, target=5, term=2, pre_vote=True)]


def test_the_stalled_disk_of_a_former_leader_does_not_prolong_a_split_vote() -> None:
    cluster = Cluster(3)
    cluster[1].raft.set_disk_latency(10_000, 1)
    cluster.time_out(1)
    cluster.receive(vote(2, term=1, pre_vote=True))
    cluster.time_out(1)
    cluster.take_sent()
    cluster.receive(request_vote(2, 1, term=2, pre_vote=True))
    assert cluster.take_sent() == [vote(1, target=2, term=2, pre_vote=True)]


def test_candidate_with_a_stalled_disk_requests_no_votes() -> None:
    """The candidate must not request votes before its own vote is durable."""
    cluster = Cluster(3, writes_at_once=False)
    cluster.receive(heartbeat(2, term=1))
    cluster.complete_writes(2)
    cluster.take_sent()
    cluster.time_out(2)
    cluster.receive(vote(1, target=2, term=2, pre_vote=True))
    assert all(sent.pre_vote for sent in cluster.take_sent() if isinstance(sent, RequestVote))
    cluster.crash(2)
    cluster.restart(2)
    assert cluster[2].core.hard_state == hard_state(1, None)


# --- restarts -----------------------------------------------------------------------------


def test_follower_restarted_with_an_old_log_is_repaired() -> None:
    """The follower has lost unacknowledged entries. The leader detects that and resends them."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.pass_ms(100)
    cluster.writes_at_once = False
    for _ in range(3):
        cluster.propose(1)
    cluster.deliver_all()
    cluster.complete_writes(1)
    cluster.complete_writes(3)
    cluster.crash(2)
    cluster.writes_at_once = True
    cluster.restart(2)
    assert cluster[2].raft.last_log_index == 1
    cluster.pass_ms(300)
    assert cluster[2].state == cluster[1].state
    assert cluster[2].raft.last_log_index == 4


def test_cluster_restart_keeps_all_committed_entries() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    for number in range(5):
        cluster.propose(1, b"%d" % number)
    cluster.deliver_all()
    before = list(cluster[1].state)
    assert len(before) == 6
    for node_id in cluster.nodes:
        cluster.crash(node_id)
    cluster.take_sent()
    for node_id in cluster.nodes:
        cluster.restart(node_id)
    cluster.pass_ms(3_000)
    assert all(node.state[:6] == before for node in cluster.nodes.values())


def test_restarted_leader_does_not_lead() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.crash(1)
    cluster.restart(1)
    assert cluster[1].raft.role is Role.FOLLOWER
    assert cluster[1].raft.term == 1
    assert cluster[1].core.voted_for == 1


# --- roles --------------------------------------------------------------------------------


def test_node_with_an_unapplied_change_of_members_does_not_campaign() -> None:
    """The set of voters may be about to change. The node may campaign once it has applied the change."""
    cluster = Cluster(3, writes_at_once=False)
    change = Entry(Index(1), Term(1), EntryKind.CONFIGURATION, cluster.configuration.encode())
    cluster.receive(append(2, change, term=1, commit=1))
    cluster.time_out(2)
    assert cluster[2].raft.role is Role.FOLLOWER
    cluster.complete_writes(2)
    cluster.time_out(2)
    assert cluster[2].raft.role is Role.PRE_CANDIDATE


def test_pre_candidate_obeys_a_timeout_now() -> None:
    cluster = Cluster(3)
    cluster.receive(heartbeat(2, term=1))
    cluster.time_out(2)
    assert cluster[2].raft.role is Role.PRE_CANDIDATE
    cluster.receive(TimeoutNow(sender=NodeId(1), target=NodeId(2), term=Term(1)))
    assert (cluster[2].raft.role, cluster[2].raft.term) == (Role.CANDIDATE, 2)


def test_second_timeout_now_starts_no_second_election() -> None:
    cluster = Cluster(3)
    message = TimeoutNow(sender=NodeId(1), target=NodeId(2), term=Term(1))
    cluster.receive(message)
    cluster.receive(message)
    assert cluster[2].raft.term == 2


def test_leader_events_are_ignored_in_other_roles() -> None:
    """The events arrive after leadership is lost."""
    cluster = Cluster(3)
    for event in (
        Unreachable(peer=NodeId(2)),
        SnapshotReported(target=NodeId(2), succeeded=True),
        CommitWanted(peer=NodeId(2)),
        TransferLeadership(),
    ):
        cluster.step(1, event)
    assert cluster.take_sent() == []
    assert cluster[1].raft.role is Role.FOLLOWER


def test_old_leader_learns_of_the_newer_term_from_any_response() -> None:
    """A node that has seen a newer term answers an old leader, so that it steps down and the node can
    rejoin: otherwise both would wait for each other forever."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.isolate(3)
    cluster.receive(request_vote(2, 3, term=7, last=(9, 6), leadership_transfer=True))
    cluster.take_sent()
    cluster.heal()
    cluster.pass_ms(100)
    assert cluster[1].raft.term == 7
    cluster.pass_ms(2_000)
    assert len(cluster.leaders) == 1
    assert {node.raft.term for node in cluster.nodes.values()} == {cluster.leader.raft.term}


def test_term_is_durable_before_any_entry_of_it() -> None:
    """The harness's disk refuses an entry whose term is ahead of the stored term."""
    cluster = Cluster(3, writes_at_once=False)
    cluster.receive(append(2, *entries(1, 1, 4), term=5))
    under_way = cluster[2].under_way
    assert under_way is not None
    assert under_way.hard_state == hard_state(5, None)
    assert len(under_way.entries) == 2


def test_time_is_monotonic() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    now_ms = cluster[1].core.now_ms
    cluster[1].clock_ms = 0
    cluster.propose(1)
    assert cluster[1].core.now_ms == now_ms


def test_paused_leader_steps_down_before_sending() -> None:
    """After a pause longer than the election timeout, the leader's first action is to step down."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.pass_ms(100)
    cluster[1].clock_ms += 5_000
    cluster.time_out(1)
    assert cluster[1].raft.role is Role.FOLLOWER
    assert not any(isinstance(sent, Heartbeat) for sent in cluster.take_sent())


def test_every_proposal_gets_an_outcome_in_its_turn() -> None:
    """Many events, one turn: one write and one message per follower."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.pass_ms(100)
    cluster.step(1, *(Propose(ticket=ticket, data=b"x") for ticket in range(100)))
    assert [made.ticket for made in cluster[1].proposed] == list(range(100))
    assert len(cluster.network) == 2


def test_disconnected_followers_campaign_in_turn() -> None:
    """Campaigns are staggered for any random seed, because a split vote costs another election timeout."""
    for seed in range(30):
        cluster = Cluster(5, seed=seed)
        cluster.elect(3)
        cluster.crash(3)
        waits_ms = []
        for node_id in (1, 2, 4, 5):
            cluster.step(node_id, Unreachable(peer=NodeId(3)))
            waits_ms.append(cluster[node_id].raft.deadline_ms - cluster[node_id].clock_ms)
        assert waits_ms == [300, 337, 375, 412]
