"""Mutants that the faults of `lasting` reveal."""

from __future__ import annotations

from kvraft.node.disk.maintenance import Maintenance
from kvraft.node.health.fence import Fence
from kvraft.node.protocols import mismatches
from kvraft.raft import election, fenced, membership, replication
from tests.sim.cells.mutants import _edit

BY_FAULT = {
    "nodes never return": {
        "a commit waits for every member": _edit(
            replication,
            "advance_commit",
            "state.configuration.quorum_value(match_indexes)",
            "min(match_indexes.values())",
        ),
    },
    "disk lost": {
        "a reseeded member keeps its match index": _edit(
            membership, "_append_change", "leader.progress.pop(", "("
        ),
    },
    "fenced nodes never repaired": {
        "a fenced voter never campaigns": _edit(election, "may_campaign", "is_electable", "may_lead"),
        "a fenced leader never hands over": _edit(fenced, "hand_over", "transfer.begin(", "("),
    },
    "digest mismatch of one": {
        "damage is never confirmed": _edit(mismatches, "verdict_on", "Verdict.FENCE", "Verdict.SUSPEND"),
        "a suspect keeps serving": _edit(mismatches, "verdict_on", "Verdict.SUSPEND", "Verdict.WAIT"),
    },
    "digest mismatch of all": {
        "every mismatch is damage": _edit(Fence, "report", "isinstance(error, DigestMismatchError)", "False"),
        "a majority is suspended": _edit(mismatches, "verdict_on", "Verdict.SERVE", "Verdict.SUSPEND"),
        "a shared mismatch fails rewrites": _edit(
            Maintenance, "flush_if_due", "self._replica.scan_results.is_shared", "False"
        ),
    },
}
