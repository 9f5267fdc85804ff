"""Membership changes: chapter 4 of the dissertation, sentence by sentence, with Ongaro's correction of 2015,
and what a leader refuses beyond that."""

from __future__ import annotations

import pytest

from kvraft.raft.configuration import NODE_ID_MAX, Build, Configuration, Member
from kvraft.raft.events import (
    AddLearner,
    ChangeMembership,
    Describe,
    MembershipChange,
    Promote,
    RaiseLevel,
    Register,
    Remove,
    StateDiverged,
    TransferLeadership,
    Unreachable,
)
from kvraft.raft.membership import changed
from kvraft.raft.messages import InstallSnapshot, TimeoutNow
from kvraft.raft.ready import Proposed, Refusal, Role
from kvraft.raft.types import Entry, EntryKind, Index, NodeId, Term
from tests.unit.raft.harness import Cluster, append, entries, install


def learner(name: str = "new") -> AddLearner:
    return AddLearner(client_address=f"{name}:1", peer_address=f"{name}:2")


def promote(node_id: int) -> Promote:
    return Promote(node_id=NodeId(node_id))


def remove(node_id: int) -> Remove:
    return Remove(node_id=NodeId(node_id))


def led(voters: int = 3, **options: object) -> Cluster:
    """A cluster that node 1 leads."""
    cluster = Cluster(voters, **options)  # type: ignore[arg-type]
    cluster.elect(1)
    cluster.pass_ms(100)
    return cluster


def make(cluster: Cluster, change: AddLearner | Promote | Remove | Describe) -> None:
    """Runs a membership change to completion."""
    leader = cluster.leader
    made = cluster.change(leader.node_id, change)
    assert isinstance(made, Proposed), made
    cluster.deliver_all()
    assert leader.raft.commit_index >= made.index


def join(cluster: Cluster) -> int:
    """Adds a learner, lets it catch up, and returns its ID."""
    make(cluster, learner(f"node-{cluster.leader.raft.configuration.last_id + 1}"))
    node_id = cluster.leader.raft.configuration.last_id
    cluster.start(node_id)
    cluster.pass_ms(200)
    return node_id


def configuration_entry(index: int, term: int, configuration: Configuration) -> Entry:
    return Entry(Index(index), Term(term), EntryKind.CONFIGURATION, configuration.encode())


# --- 4.1, safety --------------------------------------------------------------------------


def test_change_is_an_entry_of_the_log() -> None:
    """ "Cluster configurations are stored and communicated using special entries in the replicated log."""
    cluster = led()
    made = cluster.change(1, learner(), ticket=7)
    cluster.deliver_all()
    assert made == Proposed(ticket=7, index=Index(2), term=Term(1))
    for node_id in (1, 2, 3):
        entry = cluster[node_id].disk.log[1]
        assert entry.kind is EntryKind.CONFIGURATION
        assert Configuration.decode(entry.data).member(NodeId(4)) == Member(
            node_id=NodeId(4), is_voter=False, client_address="new:1", peer_address="new:2"
        )


def test_configuration_takes_effect_when_appended() -> None:
    """ "The new configuration takes effect on each server as soon as it is added to that server's log [...]
    servers do not wait for configuration entries to be committed." """
    cluster = led()
    cluster.change(1, remove(3))
    assert cluster[1].raft.configuration.voters == (1, 2)
    cluster.deliver(next(sent for sent in cluster.network if sent.target == 2))
    assert cluster[2].raft.configuration.voters == (1, 2)
    assert cluster[2].raft.commit_index < cluster[2].raft.last_log_index


def test_change_commits_with_a_majority_of_the_new_configuration() -> None:
    """ "The Cnew entry is replicated to the Cnew servers, and a majority of the new configuration is used to
    determine the Cnew entry's commitment." """
    cluster = led()
    join(cluster)
    made = cluster.change(1, promote(4))
    assert isinstance(made, Proposed)
    for answering, committed in ((2, False), (4, True)):
        for sent in [sent for sent in cluster.take_sent() if sent.target == answering or sent.target == 4]:
            if sent.target == answering:
                cluster.deliver(sent)
            else:
                cluster.network.append(sent)
        for answer in [sent for sent in cluster.network if sent.target == 1]:
            cluster.network.remove(answer)
            cluster.deliver(answer)
        assert (cluster[1].raft.commit_index >= made.index) is committed


def test_removed_server_is_sent_nothing_more() -> None:
    """ "The Cnew entry is replicated to the Cnew servers" and to nobody else."""
    cluster = led()
    cluster.change(1, remove(3))
    cluster.pass_ms(500)
    assert cluster[3].raft.last_log_index == 1
    assert list(cluster[1].raft.followers) == [2]


def test_second_change_is_rejected_while_one_is_pending() -> None:
    """Leaders "avoid overlapping configuration changes by not beginning a new change until the previous
    change's entry has committed." """
    cluster = led()
    make(cluster, learner("four"))
    assert isinstance(cluster.change(1, learner("five")), Proposed)
    assert cluster.change(1, learner("six")) is Refusal.CHANGE_PENDING
    cluster.deliver_all()
    assert isinstance(cluster.change(1, learner("six")), Proposed)
    assert cluster[1].raft.configuration.learners == (4, 5, 6)


def test_no_change_before_an_entry_of_the_current_term_is_committed() -> None:
    """raft-dev, July 2015, "bug in single-server membership changes": "a leader may not append a new
    configuration entry until it has committed an entry from its current term." """
    cluster = Cluster(3)
    cluster.time_out(1)
    while cluster[1].raft.role is not Role.LEADER:
        cluster.deliver(cluster.network.pop(0))
    assert cluster.change(1, learner()) is Refusal.NOTHING_COMMITTED
    cluster.deliver_all()
    assert isinstance(cluster.change(1, learner()), Proposed)


def test_concurrent_changes_of_two_leaders_cannot_both_commit() -> None:
    """The bug of July 2015: node 1 promotes 5, and only 5 receives the entry. Node 2 is elected by 3 and 4,
    and proposes to remove 1. It could commit that with 3 alone, while 4 and 5 reelect 1, which lacks the
    entry."""
    cluster = led(4)
    assert join(cluster) == 5
    cluster.isolate(1)
    cluster.isolate(5)
    cluster.cuts -= {(1, 5), (5, 1)}
    assert isinstance(cluster.change(1, promote(5)), Proposed)
    cluster.deliver_all()
    for node_id in (2, 3, 4):
        cluster[node_id].clock_ms += 1_300
    cluster.time_out(2)
    while cluster[2].raft.role is not Role.LEADER:
        cluster.deliver(cluster.network.pop(0))
    cluster.cut((2, 4), (4, 2))
    cluster.deliver_all()
    assert cluster.change(2, remove(1)) is Refusal.NOTHING_COMMITTED
    cluster.cuts -= {(1, 4), (4, 1)}
    for node_id in (1, 4, 5):
        cluster[node_id].clock_ms += 1_300
    for _ in range(4):
        cluster.time_out(1)
        cluster.deliver_all()
    assert (cluster[1].raft.role, cluster[1].raft.term) == (Role.LEADER, 3)
    assert cluster[4].raft.configuration.voters == (1, 2, 3, 4, 5)


def test_truncation_restores_the_previous_configuration() -> None:
    """ "A log entry for a configuration change can be removed (if leadership changes); in this case, a server
    must be prepared to fall back to the previous configuration in its log." """
    cluster = led()
    before = cluster[1].raft.configuration
    cluster.isolate(1)
    assert isinstance(cluster.change(1, remove(3)), Proposed)
    assert cluster[1].raft.configuration != before
    cluster.pass_ms(3_000)
    cluster.heal()
    cluster.pass_ms(1_000)
    assert cluster[1].raft.configuration == cluster.leader.raft.configuration == before


def test_restart_uses_the_latest_configuration_in_the_log() -> None:
    """ "Each server always uses the latest configuration found in its log", of which the state may not yet
    know."""
    cluster = led()
    cluster.flush_and_compact(2)
    cluster.change(1, remove(3))
    cluster.deliver(next(sent for sent in cluster.network if sent.target == 2))
    cluster.crash(2)
    cluster.restart(2)
    assert cluster[2].disk.configuration.voters == (1, 2, 3)
    assert cluster[2].raft.configuration.voters == (1, 2)


def test_leader_outside_the_local_configuration_is_followed() -> None:
    """ "A server accepts AppendEntries requests from a leader that is not part of the server's latest
    configuration. Otherwise, a new server could never be added." """
    cluster = Cluster(3)
    cluster.start(9)
    cluster.receive(append(9, *entries(1, 4, 4), term=5, sender=7))
    assert (cluster[9].raft.leader_id, cluster[9].raft.last_log_index) == (7, 2)


def test_candidate_outside_the_local_configuration_gets_votes() -> None:
    """ "A server also grants its vote to a candidate that is not part of the server's latest configuration
    [...] This vote may occasionally be needed to keep the cluster available." """
    cluster = led()
    join(cluster)
    cluster.cut((1, 2), (1, 3))
    cluster.change(1, promote(4))  # 2 and 3 do not know that 4 votes
    cluster.deliver_all()
    cluster.crash(1)
    cluster.heal()
    for node_id in (2, 3):
        cluster[node_id].clock_ms += 1_300
    cluster.time_out(4)
    cluster.deliver_all()
    assert cluster[4].raft.role is Role.LEADER
    assert cluster[2].raft.configuration.voters == (1, 2, 3, 4)


# --- 4.2.1, catching up new servers -------------------------------------------------------


def test_new_server_does_not_count_yet() -> None:
    """ "A new server joins the cluster as a non-voting member. The leader replicates log entries to it, but
    it is not yet counted towards majorities for voting or commitment purposes." """
    cluster = led()
    joined = join(cluster)
    assert cluster[joined].state == cluster[1].state
    cluster.isolate(2)
    cluster.isolate(3)
    cluster.propose(1)
    cluster.deliver_all()
    assert cluster[joined].raft.last_log_index == cluster[1].raft.last_log_index
    assert cluster[1].raft.commit_index < cluster[1].raft.last_log_index


def test_new_server_learns_the_configuration_from_a_snapshot() -> None:
    cluster = led()
    for _ in range(3):
        cluster.propose(1)
    cluster.deliver_all()
    make(cluster, learner())
    for node_id in (1, 2, 3):
        cluster.flush_and_compact(node_id)
    cluster.start(4)
    cluster.pass_ms(1_000)
    assert cluster[4].raft.first_log_index > 1
    assert cluster[4].disk.configuration == cluster[1].raft.configuration


def test_snapshot_has_the_configuration_at_its_index() -> None:
    """Section 7: with the state goes "the latest configuration in the log as of last included index"."""
    cluster = led()
    cluster.isolate(3)
    cluster.propose(1)
    cluster.deliver_all()
    cluster.flush_and_compact(1)
    before = cluster[1].raft.configuration
    cluster.change(1, learner())
    cluster.heal()
    cluster.step(1, Unreachable(peer=NodeId(3)))
    (sent,) = [sent for sent in cluster.network if isinstance(sent, InstallSnapshot)]
    assert sent.snapshot.configuration == before != cluster[1].raft.configuration


def test_learner_that_lags_is_not_promoted() -> None:
    """ "Once the new server has caught up with the rest of the cluster, the reconfiguration can proceed";
    until then it would hold up commits."""
    cluster = led()
    make(cluster, learner())
    assert cluster.change(1, promote(4)) is Refusal.NOT_CAUGHT_UP  # it was never heard
    cluster.start(4)
    cluster.cut((1, 4))
    cluster.pass_ms(1_000)
    assert cluster.change(1, promote(4)) is Refusal.NOT_CAUGHT_UP
    cluster.heal()
    cluster.pass_ms(200)
    assert isinstance(cluster.change(1, promote(4)), Proposed)


def test_recent_entries_do_not_delay_a_promotion() -> None:
    """The learner needs only the entries committed an election timeout ago: under load, every node lags."""
    cluster = led()
    joined = join(cluster)
    cluster.cut((1, joined))
    cluster.propose(1)
    cluster.deliver_all()
    assert cluster[joined].raft.last_log_index < cluster[1].raft.commit_index
    assert isinstance(cluster.change(1, promote(joined)), Proposed)


def test_learner_whose_state_diverged_is_not_promoted() -> None:
    cluster = led()
    joined = join(cluster)
    cluster.step(joined, StateDiverged())
    cluster.pass_ms(200)
    assert cluster.change(1, promote(joined)) is Refusal.NOT_CAUGHT_UP


# --- 4.2.2, removing the current leader ---------------------------------------------------


def test_leader_that_removes_itself_does_not_count_itself() -> None:
    """ "There will be a period of time (while it is committing Cnew) when a leader can manage a cluster that
    does not include itself; it replicates log entries but does not count itself in majorities." """
    cluster = led()
    cluster.cut((1, 3))
    made = cluster.change(1, remove(1))
    assert isinstance(made, Proposed)
    cluster.propose(1, b"goes on")
    cluster.deliver_all()
    assert cluster[1].raft.role is Role.LEADER
    assert cluster[1].raft.commit_index == made.index - 1  # of 2 and 3 both are necessary


def test_removed_leader_transfers_leadership_after_the_commit() -> None:
    """ "A leader that is removed from the configuration steps down once the Cnew entry is committed", and
    lets another one lead at once (3.10)."""
    cluster = led()
    started_ms = cluster[1].clock_ms
    make(cluster, remove(1))
    assert [node.node_id for node in cluster.leaders if node.raft.term == 2] == [cluster.leader.node_id]
    assert cluster.leader.node_id in (2, 3)
    assert cluster[1].clock_ms == started_ms
    cluster.pass_ms(5_000)
    assert (cluster[1].raft.role, cluster.leader.raft.term) == (Role.FOLLOWER, 2)


def test_removed_leader_steps_down_without_a_successor() -> None:
    cluster = led()
    cluster.change(1, remove(1))
    while cluster.network:
        sent = cluster.network.pop(0)
        if not isinstance(sent, TimeoutNow):
            cluster.deliver(sent)
    assert cluster.change(1, learner()) is Refusal.TRANSFERRING
    cluster.isolate(1)
    cluster.pass_ms(700)
    assert cluster[1].raft.role is Role.FOLLOWER


def test_server_outside_its_latest_configuration_may_have_to_lead_again() -> None:
    """Figure 4.6: "a server that is not part of its own latest configuration should still start new
    elections, as it might still be needed until the Cnew entry is committed".
    It "does not count its own vote"."""
    cluster = led(2)
    cluster.cut((1, 2))
    assert isinstance(cluster.change(1, remove(1)), Proposed)
    cluster.deliver_all()
    cluster.crash(1)
    cluster.restart(1)
    cluster.heal()
    cluster[2].clock_ms += 1_300
    cluster.time_out(2)  # it needs the vote of 1, whose log is longer
    cluster.deliver_all()
    assert cluster.leaders == []
    cluster[1].clock_ms += 1_300
    cluster.time_out(1)
    assert cluster[1].raft.role is Role.PRE_CANDIDATE
    cluster.deliver_all()
    cluster.time_out(1)
    cluster.deliver_all()
    cluster.pass_ms(1_500)
    assert [node.node_id for node in cluster.leaders] == [2]
    assert cluster[2].raft.configuration.voters == (2,)


# --- 4.2.3, disruptive servers ------------------------------------------------------------


def test_removed_server_does_not_disrupt_the_cluster() -> None:
    """ "Once the cluster leader has created the Cnew entry, a server that is not in Cnew will no longer
    receive heartbeats, so it will time out and start new elections"; which nobody hears."""
    cluster = led()
    make(cluster, remove(3))
    cluster.pass_ms(20_000)
    assert (cluster.leader.node_id, cluster.leader.raft.term) == (1, 1)
    assert cluster[3].raft.term == 1
    cluster.crash(1)
    cluster.pass_ms(5_000)
    assert cluster.leaders == []  # 2 alone is no majority, and 3 is none of them
    cluster.restart(1)
    cluster.pass_ms(5_000)
    assert cluster.leader.node_id in (1, 2)


def test_server_that_knows_of_its_removal_does_not_campaign() -> None:
    cluster = led()
    make(cluster, remove(1))
    cluster.pass_ms(2_000)
    cluster.take_sent()
    cluster.time_out(1)
    assert cluster.take_sent(1) == []


# --- what a leader refuses ----------------------------------------------------------------


def test_follower_and_transferring_leader_reject_changes() -> None:
    cluster = led()
    assert cluster.change(2, learner()) is Refusal.NOT_LEADER
    cluster.cut((1, 2), (1, 3))
    cluster.propose(1)
    cluster.step(1, TransferLeadership(target=NodeId(2)))
    assert cluster.change(1, learner()) is Refusal.TRANSFERRING


def test_unknown_member_repeated_promotion_and_taken_address_are_rejected() -> None:
    cluster = led()
    make(cluster, learner("four"))
    for change, refusal in (
        (promote(9), Refusal.NOT_A_MEMBER),
        (remove(9), Refusal.NOT_A_MEMBER),
        (promote(2), Refusal.ALREADY_VOTER),
        (learner("four"), Refusal.ADDRESS_TAKEN),
        (Describe(node_id=NodeId(2), client_address="two:1", peer_address="four:1"), Refusal.ADDRESS_TAKEN),
    ):
        assert cluster.change(1, change) is refusal
    assert cluster[1].raft.last_log_index == 2


def test_last_voter_cannot_be_removed() -> None:
    cluster = led(1)
    assert cluster.change(1, remove(1)) is Refusal.NO_VOTERS
    join(cluster)
    assert cluster.change(1, remove(1)) is Refusal.NO_VOTERS


def test_change_without_an_active_majority_is_rejected() -> None:
    """With 1 of 3 voters down, only that voter may be removed."""
    cluster = led()
    cluster.crash(3)
    cluster.pass_ms(1_000)
    assert cluster.change(1, remove(2)) is Refusal.NO_MAJORITY
    assert cluster.change(1, remove(1)) is Refusal.NO_MAJORITY
    make(cluster, remove(3))
    assert cluster[1].raft.configuration.voters == (1, 2)


def test_voter_silent_since_the_request_counts_as_inactive() -> None:
    """The voter's last response is less than an election timeout old, so it still appears active."""
    cluster = led()
    cluster.pass_ms(200)
    cluster.crash(3)
    asked_ms = cluster[1].clock_ms
    cluster.pass_ms(200)
    without_2 = ChangeMembership(ticket=7, change=remove(2), heard_after_ms=asked_ms)
    cluster.step(1, without_2)
    assert cluster[1].refused[-1].reason is Refusal.NO_MAJORITY
    cluster.step(1, ChangeMembership(ticket=8, change=remove(3), heard_after_ms=asked_ms))
    assert cluster[1].proposed[-1].ticket == 8


def test_node_id_is_never_reused() -> None:
    """Neither after the removal of its node, nor by a later leader, nor after a restart from a snapshot."""
    cluster = led()
    for expected in (4, 5):
        assert join(cluster) == expected
        make(cluster, remove(expected))
    for node_id in (1, 2, 3):
        cluster.flush_and_compact(node_id)
        cluster.crash(node_id)
    for node_id in (1, 2, 3):
        cluster.restart(node_id)
    cluster.pass_ms(3_000)
    assert join(cluster) == 6
    known = cluster.leader.raft.configuration
    assert [known.has_removed(NodeId(node_id)) for node_id in (3, 4, 5, 6, 7)] == [
        False,
        True,
        True,
        False,
        False,
    ]


def test_learner_is_rejected_when_ids_are_exhausted() -> None:
    cluster = Cluster([NODE_ID_MAX])
    cluster.elect(NODE_ID_MAX)
    assert cluster.change(NODE_ID_MAX, learner()) is Refusal.NO_ID_LEFT


@pytest.mark.parametrize(("voters", "down"), [(2, ()), (3, (3,)), (5, (4, 5))])
@pytest.mark.parametrize("moved", [1, 2], ids=["leader", "follower"])
def test_voter_needed_for_quorum_keeps_its_peer_address(
    voters: int, down: tuple[int, ...], moved: NodeId
) -> None:
    cluster = led(voters)
    for node_id in down:
        cluster.crash(node_id)
    cluster.pass_ms(1_000)
    move = Describe(node_id=moved, client_address="", peer_address="typo:2")
    assert cluster.change(1, move) is Refusal.NO_MAJORITY
    make(cluster, Describe(node_id=moved, client_address="new:1", peer_address="", labels={"zone": "b"}))
    for node_id in down:
        make(cluster, Describe(node_id=NodeId(node_id), client_address="", peer_address=f"new{node_id}:2"))


def test_only_voter_can_change_its_peer_address() -> None:
    cluster = led(1)
    make(cluster, Describe(node_id=NodeId(1), client_address="", peer_address="new:2"))
    assert cluster[1].raft.configuration.records[0].peer_address == "new:2"


def test_member_addresses_and_labels_can_change() -> None:
    cluster = led()
    moved = Describe(
        node_id=NodeId(2), client_address="b:1", peer_address="b:2", labels={"zone": "b", "region": "eu"}
    )
    make(cluster, moved)
    assert cluster[3].raft.configuration.member(NodeId(2)) == Member(
        node_id=NodeId(2),
        is_voter=True,
        client_address="b:1",
        peer_address="b:2",
        labels=(("region", "eu"), ("zone", "b")),
    )


# --- and the rest of the algorithm --------------------------------------------------------


def test_read_needs_a_majority_of_the_latest_configuration() -> None:
    """6.4: removing the last follower also removes the need for its response."""
    cluster = led(2)
    cluster.cut((1, 2))
    cluster.read(1, 5)
    assert cluster[1].confirmed_reads == []
    assert isinstance(cluster.change(1, remove(2)), Proposed)
    assert [read.ticket for read in cluster[1].confirmed_reads] == [5]


def test_every_member_is_replaced_under_load() -> None:
    """The cluster grows from 3 to 5 members, and ends with 3 new ones. The leader is replaced too."""
    cluster = led()
    for _ in range(3):
        make(cluster, promote(join(cluster)))
        cluster.propose(cluster.leader.node_id)
    for node_id in (1, 2, 3):
        make(cluster, remove(node_id))
        cluster.crash(node_id)
        cluster.pass_ms(200)
        cluster.propose(cluster.leader.node_id)
    cluster.pass_ms(200)
    assert cluster.leader.raft.configuration.voters == (4, 5, 6)
    assert cluster[4].state == cluster[5].state == cluster[6].state
    assert len([entry for entry in cluster[4].state if entry.kind is EntryKind.COMMAND]) == 6


# --- feature levels, which every member must be able to do --------------------------------


def builds(*known: Build, level: int = 0) -> Configuration:
    members = [
        Member(node_id=NodeId(number), is_voter=True, incarnation=7, build=build)
        for number, build in enumerate(known, start=1)
    ]
    return Configuration(tuple(members), NodeId(len(known)), level)


OLD, NEW, NEWER = Build("1", 1, 1), Build("2", 1, 2), Build("3", 2, 3)


def recognise(build: Build, incarnation: int = 7) -> Register:
    return Register(node_id=NodeId(1), incarnation=incarnation, build=build)


def test_first_recorded_build_sets_the_feature_level() -> None:
    assert changed(Configuration.of([1]), recognise(NEW)) == builds(NEW, level=2)


@pytest.mark.parametrize(
    ("before", "change", "after"),
    [
        (builds(OLD, OLD, level=1), recognise(NEW), builds(NEW, OLD, level=1)),
        (builds(NEW, OLD, level=1), recognise(OLD), builds(OLD, OLD, level=1)),
        (builds(NEW, NEW, level=2), recognise(OLD), Refusal.LEVEL_UNSUPPORTED),
        (builds(OLD, OLD, level=1), recognise(NEWER), Refusal.LEVEL_UNSUPPORTED),
        (builds(OLD, OLD, level=1), recognise(OLD), Refusal.ALREADY_REGISTERED),
        (builds(OLD, OLD, level=1), recognise(NEW, incarnation=8), Refusal.ALREADY_REGISTERED),
        (builds(NEW, NEW, level=1), RaiseLevel(level=2), builds(NEW, NEW, level=2)),
        (builds(NEW, OLD, level=1), RaiseLevel(level=2), Refusal.LEVEL_UNSUPPORTED),
        (builds(NEW, Build(), level=1), RaiseLevel(level=2), Refusal.LEVEL_UNSUPPORTED),
        (builds(NEW, NEW, level=2), RaiseLevel(level=2), Refusal.LEVEL_REACHED),
        (builds(NEW, NEW, level=2), remove(2), builds(NEW, level=2)),
    ],
)
def test_feature_level_needs_support_from_every_member(
    before: Configuration, change: MembershipChange, after: Configuration | Refusal
) -> None:
    outcome = changed(before, change)
    if isinstance(outcome, Configuration) and isinstance(after, Configuration):
        assert (outcome.records, outcome.level) == (after.records, after.level)
    else:
        assert outcome == after


# --- what is no configuration -------------------------------------------------------------


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xff",
        b"[]",
        b"{}",
        b'{"last_id":1,"members":[1]}',
        b'{"last_id":true,"members":[]}',
        Configuration.of([1, 2]).encode().replace(b'"id":2', b'"id":1'),
        Configuration.of([1, 2]).encode().replace(b'"last_id":2', b'"last_id":1'),
        Configuration.of([], [1]).encode(),
        b"[" * 100_000,
    ],
)
def test_invalid_configuration_entry_is_rejected(data: bytes) -> None:
    cluster = Cluster(3)
    cluster.receive(append(2, Entry(Index(1), Term(1), EntryKind.CONFIGURATION, data), term=1))
    assert "sent entry 1" in cluster[2].invalid_messages[0].error
    assert cluster[2].raft.last_log_index == 0


def test_snapshot_without_voters_is_rejected() -> None:
    cluster = Cluster(3)
    cluster.receive(install(2, 4, 1, term=1, configuration=Configuration.of([], [2])))
    assert "with no voters" in cluster[2].invalid_messages[0].error


def test_snapshot_with_a_lower_last_id_is_rejected() -> None:
    cluster = Cluster(3)
    cluster.receive(install(2, 4, 1, term=1, configuration=Configuration.of([1, 2])))
    assert "node 3 was never a member" in cluster[2].invalid_messages[0].error
