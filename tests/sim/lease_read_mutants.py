"""A mutant of each safeguard of lease reads.

`tests/unit/raft/test_lease.py` has a scenario that catches each of `RAFT`. The simulator also finds
`SIMULATED`; the others need a sequence of faults that it draws too seldom.
"""

from __future__ import annotations

from kvraft.node.replica.replica import Replica
from kvraft.raft import election, lease, replication
from kvraft.raft.raft import Raft
from kvraft.raft.state import State
from tests.sim.cells.mutants import _edit
from tests.sim.host import Host

_PROMISED = "state.now_ms < state.promised_until_ms"
RAFT = {
    "vote during a promise": _edit(election, "has_current_leader", _PROMISED, "False"),
    "campaign during a promise": _edit(election, "on_election_timeout", _PROMISED, "False"),
    "promise forgotten at a restart": _edit(State, "__init__", "now_ms + hard_state.promise_ms", "now_ms"),
    "promise before its duration is durable": _edit(lease, "promise", "persisted_hard_state.", ""),
    "stored promise shortened too early": _edit(lease, "promise", ">= state.promised_until_ms", ">= 0"),
    "stored promise cleared during replay": _edit(lease, "promise", "state.promise_ms > 0", "False"),
    "promise shortened by a later one": _edit(lease, "promise", "max(state.promised_until_ms", "max(0"),
    "promise below the feature level": _edit(lease, "promise", "settings.lease_level", "0"),
    "promise at an uncommitted level": _edit(lease, "promise", "at(state.commit_index)", "latest"),
    "promise assumed of every follower": _edit(
        replication,
        "on_heartbeat_response",
        "if message.promise_ms:",
        "message.promise_ms = 300\n    if True:",
    ),
    "read lease without a margin for drift": _edit(lease, "on_promise", "CLOCK_RATE_PERCENT", "100"),
    "read lease counted from the newest round": _edit(lease, "on_promise", "[age]", "[0]"),
    "read lease never expires": _edit(lease, "is_held", "boot_ms <", "0 <"),
    "read lease checked at the last turn's time": _edit(
        Raft, "has_lease", "role, boot_ms", "role, self._state.boot_ms"
    ),
    "read lease before the term's first commit": _edit(lease, "is_held", "leader.term_start", "0"),
    "read lease kept during a transfer": _edit(lease, "is_held", "leader.has_sent_timeout_now", "False"),
    "read lease resumed after an aborted transfer": _edit(
        lease, "is_held", "has_sent_timeout_now", "transfer"
    ),
    "read lease counts non-voters": _edit(
        lease, "is_held", "has_quorum(promised)", "quorum <= len(promised)"
    ),
    "read lease by the committed configuration": _edit(
        lease, "is_held", "state.configuration", "state.log.configurations.at(state.commit_index)"
    ),
}
SIMULATED = {
    "lease read before the commit is applied": _edit(Replica, "is_fresh", "self.raft.commit_index", "0"),
    "read lease on a clock that is suspended": lambda patch: patch.setattr(Host, "boot_ms", Host.now_ms),
    **{
        name: RAFT[name]
        for name in (
            "promise forgotten at a restart",
            "read lease without a margin for drift",
            "read lease counted from the newest round",
            "read lease checked at the last turn's time",
            "read lease before the term's first commit",
            "read lease kept during a transfer",
        )
    },
}
