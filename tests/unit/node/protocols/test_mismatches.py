"""The verdicts on digest mismatches, and their way through the wire and a restart."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvraft.node.protocols.divergence import DigestAnswer, DigestQuestion
from kvraft.node.protocols.mismatches import (
    NOT_SCANNED,
    Ruling,
    ScanResult,
    Verdict,
    verdict_on,
)
from kvraft.node.scan_results import ScanResults
from kvraft.peers import convert
from kvraft.raft.configuration import Configuration
from kvraft.server.mismatches import MismatchRecord
from kvraft.storage.errors import DigestMismatchError
from tests.sim.lasting import Ending, scan_on_request
from tests.sim.progress import ProgressRun

FOUND, SAME, DIFFERENT = ScanResult(50, 7), ScanResult(60, 7), ScanResult(60, 8)
SOUND, SOUND_BEFORE = ScanResult(50, 0), ScanResult(49, 0)


@pytest.mark.parametrize(
    ("others", "quorum", "verdict"),
    [
        ([NOT_SCANNED, SOUND_BEFORE], 2, Verdict.SUSPEND),
        ([NOT_SCANNED, SOUND], 2, Verdict.FENCE),
        ([NOT_SCANNED], 2, Verdict.WAIT),
        ([NOT_SCANNED, SAME], 2, Verdict.WAIT),
        ([SOUND_BEFORE, DIFFERENT], 2, Verdict.WAIT),
        ([SAME, DIFFERENT], 2, Verdict.SERVE),
        ([DIFFERENT], 2, Verdict.SERVE),
        ([SOUND, DIFFERENT], 2, Verdict.FENCE),
        ([SAME, NOT_SCANNED, NOT_SCANNED, NOT_SCANNED], 3, Verdict.SUSPEND),
        ([], 1, Verdict.SERVE),
    ],
)
def test_a_verdict_leaves_voters_that_serve(others, quorum, verdict) -> None:
    voters = dict(enumerate([FOUND, *others], 1))
    assert verdict_on(FOUND, voters, voters.keys(), quorum) is verdict


def test_a_sound_voter_that_cannot_lead_fences_nobody() -> None:
    assert verdict_on(FOUND, {1: FOUND, 2: SOUND, 3: NOT_SCANNED}, {1}, 2) is Verdict.SERVE


@pytest.mark.parametrize("ruling", [None, *(Ruling(verdict=each, scan_index=0) for each in Verdict)])
def test_rulings_and_results_cross_the_wire(ruling: Ruling | None) -> None:
    question, answer = DigestQuestion(5, ruling), DigestAnswer(5, 6, ScanResult(4, 2**64 - 1))
    assert convert.request_from_proto(convert.digest_to_proto(question), 1, 2) == question
    assert convert.response_from_proto(convert.digest_to_proto(answer), 2, 1) == answer


def test_a_suspension_survives_a_restart_and_ends_when_the_leader_has_the_mismatch_too(
    tmp_path: Path,
) -> None:
    run, disk = ProgressRun(1, is_idle=True), SimpleNamespace(state_path=tmp_path)
    host = run.followers[0]
    record = MismatchRecord(disk, host.replica.fence)
    host.find_damage(DigestMismatchError(1, 7))
    run.wait(4)
    asyncio.run(record.update())
    host.crash("of one")
    host.boot()
    MismatchRecord(disk, host.replica.fence)
    assert host.replica.fence.refusal is not None
    for each in run.hosts:
        each.find_damage(DigestMismatchError(1, 7))
    run.wait(4)
    assert [each.replica.fence.refusal for each in run.hosts] == [None] * len(run.hosts)
    assert run.leader.replica.raft.keeps_up(host.node_id)


def test_a_mismatch_fences_nobody_under_a_leader_without_the_setting() -> None:
    run = ProgressRun(1, is_idle=True)
    host = run.followers[0]
    host.find_damage(DigestMismatchError(1, 7))
    host.take(run.leader.node_id, DigestQuestion(1))
    assert host.replica.fence.refusal is None


def test_a_majority_with_mismatches_copies_no_state_before_the_other_voters_have_scanned() -> None:
    run = ProgressRun(1, is_idle=True)
    affected = [run.leader, *run.followers[: len(run.hosts) // 2]]
    for host in affected:
        host.find_damage(DigestMismatchError(1, 7))
    run.wait(4)
    assert not any(host.replica.scan_results.may_copy for host in affected)
    assert not run.leader.replica.scan_results.may_send_snapshot


@pytest.mark.parametrize("is_shared", [True, False])
def test_a_leader_with_a_mismatch_replaces_a_lagging_state_only_if_a_majority_has_one(
    *, is_shared: bool
) -> None:
    run = ProgressRun(1, is_idle=True, log_retained_bytes=0, flush_interval_ms=100)
    ending = Ending(run.world, random.Random(1))
    assert set(ending.voters) == set(run.hosts), "a learner would hold another copy"
    *lost, survivor = ending.voters[: ending.configuration.quorum]
    lagging = ending.voters[ending.configuration.quorum :]
    for host in run.hosts:
        host.replica.settings = run.world.settings  # node 2 would postpone its flushes
    ending.serve(run.hosts)
    run.wait(1)  # an empty state is not scanned
    for host in lagging:
        host.crash("of one")
    for _ in range(40):
        ending.serve([survivor])
    for host in (*lost, survivor):
        host.crash("with others")
    for host in (survivor, *lagging):
        if is_shared or host is survivor:
            host.disk.generations[host.disk.generation].append([(b"\xff a row outside the digest", b"")])
        host.boot()
    scan_on_request(ending)
    if is_shared:
        ending.check(without=lost)
    else:
        run.wait(10)
        assert survivor.replica.scan_results.own.offset
    assert bool(run.report.events["snapshot received"]) is is_shared


def test_a_leader_that_alone_has_a_mismatch_keeps_the_log_that_a_sound_voter_needs() -> None:
    """A rewrite would drop that log, and such a leader sends no snapshot."""
    run = ProgressRun(1, is_idle=True, flush_interval_ms=100)
    ending = Ending(run.world, random.Random(1))
    leader, *lost = ending.voters[: ending.configuration.quorum]
    lagging = ending.voters[ending.configuration.quorum :]
    leader.replica.settings, leader.may_be_damaged = run.world.settings, True
    ending.serve(run.hosts)
    for host in lagging:
        host.disk.is_hung = True
    for _ in range(40):
        ending.serve([leader])
    for host in lost:
        host.crash("for good")
    run.wait(4)
    leader.disk.generations[leader.disk.generation].append([(b"\xff a row outside the digest", b"")])
    leader.find_damage(DigestMismatchError(leader.replica.state.applied.index, 7))
    leader.replica.maintenance.want_rewrite()
    run.wait(4)
    assert leader.replica.scan_results.is_accepted
    for host in lagging:
        host.crash("of one")
        host.disk.heal()
        host.boot()
    scan_on_request(ending)
    ending.wait_until(lambda: leader.damage, "a sound voter catches up, and confirms the damage")
    ending.check(without=[leader, *lost])


@pytest.mark.parametrize(("lagging", "may_send"), [(SOUND, False), (SOUND_BEFORE, True)])
def test_a_state_that_was_sound_after_the_mismatch_is_not_replaced(lagging, may_send) -> None:
    raft = SimpleNamespace(configuration=Configuration.of((1, 2, 3)), followers={2, 3})
    results = ScanResults(SimpleNamespace(node_id=1, raft=raft))
    results.own, results.reported = FOUND, {2: SAME, 3: lagging}
    results.ruling = Ruling(verdict=Verdict.SERVE, scan_index=SAME.index)
    assert results.may_send_snapshot is may_send

    raft.configuration, raft.followers = Configuration.of((1, 2)), {2}
    assert results.may_send_snapshot, "a removed member has no state to protect"


@pytest.mark.parametrize(
    ("reported", "is_shared"),
    [
        ({2: DIFFERENT}, False),
        ({2: DIFFERENT, 3: NOT_SCANNED}, False),
        ({2: DIFFERENT, 3: SOUND_BEFORE}, False),
        ({2: SAME}, True),
        ({2: DIFFERENT, 3: ScanResult(70, 9)}, True),
    ],
)
def test_different_mismatches_are_one_fault_only_if_every_voter_has_one(reported, is_shared) -> None:
    """Otherwise each of the other states may hold rows that the leader has lost."""
    raft = SimpleNamespace(configuration=Configuration.of((1, 2, 3)), followers={2, 3})
    results = ScanResults(SimpleNamespace(node_id=1, raft=raft, leads=True))
    results.own, results.reported = FOUND, reported
    results.note_ruling(Ruling(verdict=Verdict.SERVE, scan_index=DIFFERENT.index))
    assert (results.may_send_snapshot, results.may_copy) == (is_shared, is_shared)


def test_a_separately_damaged_leader_keeps_the_log_until_the_sound_voters_return() -> None:
    run = ProgressRun(1, is_idle=True, flush_interval_ms=100)
    ending = Ending(run.world, random.Random(1))
    damaged = ending.voters[: ending.configuration.quorum]
    absent, leader = ending.voters[ending.configuration.quorum :], damaged[0]
    leader.replica.settings = run.world.settings
    ending.serve(run.hosts)
    for host in absent:
        host.crash("of one")
    for _ in range(40):
        ending.serve([leader])
    for number, host in enumerate(damaged, 1):
        host.may_be_damaged = True
        host.disk.generations[host.disk.generation].append([(b"\xff row %d" % number, b"")])
        host.find_damage(DigestMismatchError(host.replica.state.applied.index, number))
    run.wait(4)
    leader.replica.maintenance.want_rewrite()
    run.wait(4)
    for host in absent:
        host.boot()
    run.wait(4)
    assert not run.report.events["snapshot received"]
    assert all(leader.replica.raft.keeps_up(host.node_id) for host in absent)
