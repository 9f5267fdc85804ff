"""Known bugs of repeated imports. Each is an edit of one production function's source."""

from __future__ import annotations

from kvctl.import_export.history_import import HistoryImporter
from kvctl.import_export.history_report import Demand
from kvraft.machine.users.groups import group_import, group_merge
from kvraft.machine.users.history import import_rows
from kvraft.machine.users.messages import (
    import_limits,
    import_plan,
    import_updates,
    imported_copies,
    imported_views,
    imports,
)
from tests.sim.cells.mutants import _edit, _mutant

_Known = import_plan._Known

MUTANTS = (
    # What a run reports.
    _mutant(
        "only the IDs are compared",
        _edit(_Known, "add_to", "or self._has_other_content()", ""),
    ),
    _mutant(
        "shifted IDs are taken for edits",
        _edit(_Known, "add_to", "if self._given.original_time", "if False and self._given.original_time"),
        _edit(imported_copies, "is_same_message", "return (", "return True or ("),
    ),
    _mutant(
        "an evicted message is present",
        _edit(_Known, "add_to", "if Status.EVICTED in", "if False and Status.EVICTED in"),
    ),
    _mutant(
        "a message that a restored side lacks is present",
        _edit(_Known, "add_to", "is_lacking = not is_kept", "is_lacking = False and not is_kept"),
    ),
    _mutant(
        "an edit that a restored side lacks is present",
        _edit(_Known, "add_to", "has_missed_edit = len(", "has_missed_edit = False and len("),
    ),
    _mutant(
        "the repair of a restore counts as a user's removal of a reaction",
        _edit(import_rows, "forget_reaction", "space.level <", "True or space.level <"),
    ),
    _mutant(
        "a restored group hides its messages from its members",
        _edit(group_import, "_may_lack_history", "if is_update else 0", "if False else 0"),
    ),
    _mutant(
        "the peer's side is not pruned",
        _edit(HistoryImporter, "_prune", "if peer_id else", "if False else"),
    ),
    # What users have done.
    _mutant(
        "an update undoes an edit",
        _edit(imported_copies, "status_of", 'if stored.HasField("edit_time")', "if False"),
    ),
    _mutant(
        "an update undoes a deletion",
        _edit(imported_copies, "status_of", "if mark.is_deleted", "if True"),
    ),
    _mutant(
        "an update undoes a reaction",
        _edit(import_updates, "reaction_changes", "and baseline.has(user_id, old)", ""),
    ),
    _mutant(
        "an update reverts a title",
        _edit(group_merge, "with_fields", "if baseline is not None:", "if False:"),
    ),
    _mutant(
        "an update returns a member who has left",
        _edit(group_merge, "merge", "if is_lost or", "if not role or"),
        _edit(group_merge, "has_left_in_app", "return is_announced", "return False and is_announced"),
    ),
    _mutant(
        "a deleted test message ends the import",
        _edit(import_rows, "live_refusal", "if entry.kind == MESSAGE:", "if entry.kind != EVENT:"),
    ),
    # Limits.
    _mutant(
        "a limit is not checked",
        _edit(import_limits, "refusal", "if each.needed >", "if False and each.needed >"),
    ),
    _mutant(
        "only the limits of the command's cell are checked",
        _edit(imports, "_check_limits", "for side in sides:", "for side in sides[:1]:"),
        _edit(imported_views, "_exceeds_limit", "return import_limits", "return False and import_limits"),
    ),
    _mutant(
        "a dry run judges each request alone",
        _edit(Demand, "add", "self._needed[scope] += limit.needed", "self._needed[scope] = limit.needed"),
    ),
    _mutant(
        "a dry run writes",
        _edit(imports, "import_history", "if request.validate_only or is_closed:", "if is_closed:"),
    ),
)
