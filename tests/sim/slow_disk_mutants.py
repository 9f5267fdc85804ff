"""A mutant of each rule for slow disks. `test_slow_disks.py` has a scenario that catches each. The random
simulator also finds `SIMULATED`."""

from __future__ import annotations

from kvraft.node.health import latency, leader_transfers
from kvraft.node.health.progress import Health
from kvraft.raft import election, replication, transfer
from kvraft.raft.state import State
from tests.sim.cells.mutants import _edit

MUTANTS = {
    "a stall of all is overlooked": _edit(replication, "check_quorum", "and is_committing", ""),
    "a candidate campaigns again while it writes": _edit(
        election, "on_election_timeout", "state.persisted_hard_state != state.hard_state", "False"
    ),
    "late votes do not count": _edit(State, "become_pre_candidate", "=candidacy", "=None"),
    "a voter campaigns while the candidate writes": _edit(election, "_await_candidate", "state.disk_ms", "0"),
    "a candidate yields before its votes are due": _edit(
        election, "_expects_votes", "state.voter_disk_ms", "0"
    ),
    "votes are requested once": _edit(
        election, "on_election_timeout", "last.granted | last.refused", "state.peers"
    ),
    "a voter grants pre-votes while it writes": _edit(election, "on_request_vote", "if is_voting or", "if"),
    "a transfer has a fixed timeout": _edit(
        transfer, "expire", "write_timeout_ms", "settings.election_timeout_ms"
    ),
    "keeping up has a fixed timeout": _edit(replication, "check_quorum", "SLOW_FACTOR * state.disk_ms", "0"),
    "requests have fixed timeouts": _edit(Health, "_measure_disk", "= latency.slack_ms", "= 0"),
    "health has fixed timeouts": _edit(Health, "check", "self.latency.own_ms", "0"),
    "a shared stall is a fault": _edit(
        Health, "_is_disk_stalled", "is_slower(self._unfinished_ms, latency.others_ms)", "True"
    ),
    "an idle leader leaves at once": _edit(
        leader_transfers.LeaderTransfers, "tick", "and self._replica.awaited_write", ""
    ),
    "a slow follower refuses calls": _edit(
        Health, "_update_refusal", "rejects = self._lag", "rejects = True or self._lag"
    ),
    "a disk's delay is a median": lambda patch: patch.setattr(
        leader_transfers, "fmean", leader_transfers.median_high
    ),
    "slowness is not inherited": _edit(
        latency.DiskLatency, "note_heartbeat", "= heartbeat.disk_ms if", "= 0 if"
    ),
    "slowness is inherited for good": lambda patch: patch.setattr(latency, "INHERITED_MS_MIN", 600_000),
}
SIMULATED = {
    name: MUTANTS[name]
    for name in (
        "a candidate campaigns again while it writes",
        "late votes do not count",
        "a shared stall is a fault",
    )
}
