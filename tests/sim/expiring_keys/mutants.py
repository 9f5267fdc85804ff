"""Known bugs of deadlines and counters, by name."""

from __future__ import annotations

from kvraft.machine import answers, compares, kv, undo
from kvraft.machine.machine import Machine
from kvraft.machine.space import KvSpace
from kvraft.machine.users import due
from kvraft.rpc.kv.deadlines import Deadlines
from kvraft.rpc.kv.key_pages import Slices
from tests.sim.cells.mutants import _edit

EXPIRY_MUTANTS = {
    "a retried increment counts again": _edit(
        Machine, "_apply_once", "if known is not None:", "if known and not command.HasField('increment'):"
    ),
    "a retried increment loses its deadline": _edit(answers, "_result", "stored.increment.expire_ms", "0"),
    "an increment extends its window": _edit(
        kv, "increment", "deadline(row)", "space.deadline_after(command.ttl_ms)"
    ),
    "keep_expiry drops the deadline": _edit(kv, "_store", "deadline(row)", "0"),
    "commands see an expired key": _edit(KvSpace, "get", "self.clock_ms", "0"),
    "comparisons see an expired key": _edit(compares, "holds", "space.clock_ms", "0"),
    "a replaced expired key has no event": _edit(
        KvSpace, "put", "previous = None", "previous = None; self.changes.pop()"
    ),
    "a touch keeps the old timer": _edit(KvSpace, "touch", "row_key, row, touched", "row_key, None, touched"),
    "a permanent put keeps the old timer": _edit(KvSpace, "put", "has_deadline(previous)", "False"),
    "a deletion keeps the timer": _edit(KvSpace, "delete", "self.move_timer", ""),
    "a rollback keeps the new timers": _edit(undo, "undo", "space.move_timer", ""),
    "expired keys are never deleted": _edit(due, "exists", "timers.has_due(state, clock_ms)", "False"),
    "a get does not advance the time": _edit(Deadlines, "visible", "expire_ms <= self._latest_ms()", "False"),
    "a range does not advance the time": _edit(
        Deadlines, "doubts_range", "not self._is_linearizable", "True"
    ),
    "a range returns expired keys": _edit(Slices, "take", "self._clock_ms", "0"),
    "a get expires keys by its node's clock": _edit(
        Deadlines, "visible", "expire_ms <= self.clock_ms", "expire_ms <= self._latest_ms()"
    ),
}
