"""A mutant of each safeguard against a damaged state."""

from __future__ import annotations

from kvraft.node.disk.maintenance import Maintenance
from kvraft.node.health.fence import Fence
from kvraft.node.replica.replica import Replica
from kvraft.storage.state.rewrite import Rewrite
from kvraft.storage.state.views import LayeredView
from tests.sim.cells.mutants import _edit

DAMAGE_MUTANTS = {
    "snapshot sent unverified": _edit(LayeredView, "consume", "check_digest(", "("),
    "rewrite completed unverified": _edit(Rewrite, "_copy", "check_digest(", "("),
    "damaged node may lead": _edit(Fence, "close_damaged", "self._replica.enqueue(", "("),
    "damaged node keeps applying": _edit(Replica, "_handle_ready", "if self.fence.damage:", "if False:"),
    "damaged node keeps flushing": _edit(Maintenance, "flush_if_due", "self._replica.damage", "False"),
}
