"""A mutant of each part of the bound on unapplied work. The simulator finds `SIMULATED`, and
`test_overload.py` has a scenario that catches each of the others."""

from __future__ import annotations

from kvraft.node.replica.replica import Replica
from kvraft.node.writes.backlog import Backlog
from kvraft.node.writes.proposals import Proposals
from kvraft.node.writes.window import Window
from tests.sim.cells.mutants import _edit

SIMULATED = {
    "command proposed after its deadline": _edit(
        Proposals, "take_group", "now_ms >= self._deadline_ms", "False"
    ),
    "refused command proposed anyway": _edit(
        Proposals, "accept", "waiter.on_answer(refusal)\n        return", "waiter.on_answer(refusal)"
    ),
}
UNBOUNDED = _edit(Window, "note", "min(self.work, work_max)", "1 << 30")
NEVER_EARLY = _edit(Backlog, "refusal", "self._is_limited(waiter, now_ms)", "False")
ALWAYS_LIMITED = _edit(Backlog, "refusal", "self._is_limited(waiter, now_ms)", "True")
FIRST_COME_FIRST_SERVED = _edit(Backlog, "_flow_of", "return ", "return None, 0\n    return ")
IGNORES_COMMIT_TIME = _edit(Window, "note", "2 * commit_ms", "0")
IGNORES_THE_LEADER = _edit(Replica, "receive", "message.lag_ms", "0")
