"""Known bugs of repeated imports. Each is an edit of one production function's source."""

from __future__ import annotations

from kvctl.import_export.history_import import HistoryImporter
from kvctl.import_export.history_report import Demand
from kvraft.machine.users.groups import group_merge
from kvraft.machine.users.history import import_rows, versions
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
        _edit(imports, "_late_members", "if is_due(each)", "if is_due(each) and not may_be_lost"),
    ),
    _mutant(
        "a member who has joined in the app lacks earlier messages",
        _edit(imports, "_late_members", "if is_due(each)", "if may_be_lost"),
    ),
    _mutant(
        "a shifted ID duplicates the last message",
        _edit(import_plan, "shifted_id", "if follows_conflict and", "if False and"),
    ),
    _mutant(
        "the peer's side is not pruned",
        _edit(HistoryImporter, "_prune", "if users else", "if False else"),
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
        "a plain run undoes a reaction",
        _edit(import_updates, "reactions_to_set", "(options.keep_user_reactions and", "(False and"),
    ),
    _mutant(
        "an update reverts a title",
        _edit(group_merge, "with_fields", "if baseline is not None:", "if False:"),
    ),
    _mutant(
        "an update returns a member who has left",
        _edit(group_merge, "merge", "if is_lost or", "if not role or"),
        _edit(group_merge, "has_left_in_app", "return _is_announced", "return False and _is_announced"),
    ),
    _mutant(
        "an update removes a member who has joined in the app",
        _edit(group_merge, "merge", "and not is_invited", ""),
    ),
    _mutant(
        "an update edits a direct message of a blocked user",
        _edit(import_updates, "edit", "if log.name and blocks", "if False and blocks"),
    ),
    _mutant(
        "an update edits a group's message of a blocked user",
        _edit(versions, "as_seen", "(block_ms is None or edit.write_ms < block_ms)", "True"),
    ),
    _mutant(
        "a deleted test message ends the import",
        _edit(import_rows, "_refusal_for", "if entry.kind == MESSAGE:", "if entry.kind != EVENT:"),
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
        _edit(imports, "import_history", "if request.validate_only or (is_closed", "if (is_closed"),
    ),
)
