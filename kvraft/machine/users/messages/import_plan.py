"""Compares the messages of an import with those of a conversation, and decides what to change.

A command can read the content only of logs in its own cell. The peer's has the same, unless it has missed an
import, which shows in its marks (`import_rows.Mark`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from kvraft.api import media_uris
from kvraft.machine import features
from kvraft.machine.users.core import placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history.import_rows import Imported, encode_baseline
from kvraft.machine.users.messages import import_updates, imported_copies
from kvraft.machine.users.messages.import_updates import Edit, Item
from kvraft.machine.users.messages.imported_copies import Copy, Side, Status
from kvraft.v1.message_pb2 import ImportHistoryRequest, ImportHistoryResponse, Message

_Response = ImportHistoryResponse
Outcome = ImportHistoryResponse.Outcome


@dataclass
class Plan:
    """What a request changes."""

    new: list[Item] = field(default_factory=list)
    restored: list[Imported] = field(default_factory=list)
    """The messages that one side lacks, at their revisions on the other."""
    edits: list[Edit] = field(default_factory=list)
    reacted: list[Item] = field(default_factory=list)
    outcomes: dict[str, Outcome] = field(default_factory=dict)
    """By message ID, in the request's order. Empty below feature level 8."""
    reused_ids: list[str] = field(default_factory=list)
    """The known IDs of messages that are later than all imported ones. Under a new ID, each can still be
    added, but only until a later message is."""
    stored: list[Copy] = field(default_factory=list)
    """In a group: the messages that its log already has."""
    late_ids: list[str] = field(default_factory=list)
    """The members who may not see those yet."""
    has_different_sides: bool = False
    """Whether one side has missed an earlier import of these messages."""


def shifted_id(plan: Plan, last_us: int, *, follows_conflict: bool, is_update: bool) -> str:
    """Returns the ID of a new message that is probably the last imported one, or an empty string. It has the
    same time, and follows a conflict or, in an update, a line that is too old. Other requests only report
    such a line, as they did below feature level 8."""
    times = {each.message.message_id: each.message.original_time.ToMicroseconds() for each in plan.new}
    for message_id, outcome in plan.outcomes.items():
        if message_id in times and times[message_id] >= last_us:
            return message_id if follows_conflict and times[message_id] == last_us else ""
        if (is_update and message_id in times) or outcome == _Response.OUTCOME_CONFLICT:
            follows_conflict = True
        elif outcome == _Response.OUTCOME_PRESENT:
            follows_conflict = False
    return ""


def revision_of(sides: Sequence[Side], message_id: str) -> int:
    """Returns the revision of a message that some side knows as imported, or 0."""
    return next(filter(None, (each.record.revision_of(message_id) for each in sides)), 0)


def make(space: UserSpace, request: ImportHistoryRequest, sides: Sequence[Side], *, is_live: bool) -> Plan:
    """Returns the plan of a request. The first side is the command's own."""
    items, plan = request.messages[:], Plan()
    if not request.update:
        plan.reacted = [each for each in items if each.reactions]
    if space.level < features.COMPARED_IMPORTS:
        plan.new = [each for each in items if not revision_of(sides, each.message.message_id)]
        return plan
    messages = [each.message for each in items]
    for item, *copies in zip(items, *(each.copies(messages) for each in sides), strict=True):
        if all(each.status is Status.UNKNOWN for each in copies):
            plan.outcomes[item.message.message_id] = _Response.OUTCOME_IMPORTED
            plan.new.append(item)
            if request.update and item.reactions:
                plan.reacted.append(item)
        else:
            space.looked_at += 4 * len(copies) + len(item.reactions)
            known = _Known(space, sides, item, copies)
            plan.outcomes[item.message.message_id] = known.add_to(plan, request, is_live=is_live)
            if request.group_id and copies[0].message:
                plan.stored.append(copies[0])
    # The reactions of a conflicting message are not those of the stored one.
    conflicts = {name for name, outcome in plan.outcomes.items() if outcome == _Response.OUTCOME_CONFLICT}
    plan.reacted = [each for each in plan.reacted if each.message.message_id not in conflicts]
    return plan


class _Known:
    """A message whose ID was imported before, with its copy on each side."""

    def __init__(self, space: UserSpace, sides: Sequence[Side], item: Item, copies: list[Copy]) -> None:
        self._space, self._sides, self._item, self._copies = space, sides, item, copies
        self._revision = next(each.mark.revision for each in copies if each.mark.revision)
        self._given = Message()
        self._given.CopyFrom(item.message)
        if item.reply_to_message_id:
            target = revision_of(sides, item.reply_to_message_id)
            self._given.reply_to_revision = target if target < self._revision else 0
        self._statuses = {self._status(side, copy) for side, copy in zip(sides, copies, strict=True)}
        self._changeable = [each for each in copies if each.is_changeable()]
        self._editable = [each for each in self._changeable if not each.is_frozen]
        self._readable = [
            (side, copy, copy.message)
            for side, copy in zip(sides, copies, strict=True)
            if copy.message and copy.status is Status.STORED and side.is_in(space)
        ]

    def _status(self, side: Side, copy: Copy) -> Status:
        """Returns UNKNOWN only if the side lacks the message and can take it."""
        if copy.status is Status.DELETED_BY_IMPORT and imported_copies.has_stored_file(self._given):
            return Status.EVICTED  # the file was deleted with it
        if copy.status is not Status.UNKNOWN:
            return copy.status
        if (status := side.status_if_added(self._revision)) is not Status.STORED:
            return status
        if (file := media_uris.parse(self._given.media.uri)) is None:
            return Status.UNKNOWN
        # A restore may have lost the file or the access to it. A forward's URI is known only when it is sent.
        is_lost = placement.is_restored_since(self._space.state, self._revision)
        return Status.EVICTED if is_lost or file[0] != self._given.sender_id else Status.UNKNOWN

    def add_to(self, plan: Plan, request: ImportHistoryRequest, *, is_live: bool) -> Outcome:
        """Adds what the message needs to a plan, and returns its outcome."""
        # The time shows a conflict even if no entry is left.
        if self._given.original_time.ToMicroseconds() > max(each.record.last_us for each in self._sides):
            plan.reused_ids.append(self._given.message_id)
            return _Response.OUTCOME_CONFLICT
        if self._is_other_message():
            return _Response.OUTCOME_CONFLICT
        # A user's edit or deletion counts for both sides, even if a restore has undone it on one.
        is_kept = Status.CHANGED_BY_USER in self._statuses
        is_lacking = not is_kept and Status.UNKNOWN in self._statuses
        has_missed_edit = len({each.mark.edit_revision for each in self._editable}) > 1
        # A deleted copy that a block keeps from returning takes no reactions.
        reactable = [each for each in self._changeable if each.status is Status.STORED or not each.is_frozen]
        has_missed_reactions = len({each.mark.reactions for each in reactable}) > 1
        plan.has_different_sides |= is_lacking or has_missed_edit or has_missed_reactions
        needs_edit = not is_kept and (is_lacking or has_missed_edit or self._has_other_content())
        if request.update:
            self._plan_update(plan, is_lacking=is_lacking, needs_edit=needs_edit, is_kept=is_kept)
            is_outdated = needs_edit or has_missed_reactions or any(self._reaction_changes())
        else:
            is_outdated = needs_edit or self._leaves_reactions(is_live, has_missed_reactions)
        if Status.EVICTED in self._statuses and not is_kept:
            return _Response.OUTCOME_MISSING
        if is_outdated:
            return _Response.OUTCOME_UPDATED if request.update else _Response.OUTCOME_OUTDATED
        if is_kept or Status.HIDDEN_BY_USER in self._statuses or self._has_blocked_edit():
            return _Response.OUTCOME_CHANGED_BY_USER
        if (request.update or request.keep_user_reactions or is_live) and self._has_unexplained_reactions():
            return _Response.OUTCOME_CHANGED_BY_USER
        return _Response.OUTCOME_PRESENT

    def _is_other_message(self) -> bool:
        """Returns whether a stored copy differs in what no update can change."""
        given, stored = self._given, [each.message for each in self._copies if each.message]
        if not all(imported_copies.is_same_message(each, given) for each in stored):
            return True
        return any(imported_copies.updated(message, given) is None for _, _, message in self._readable)

    def _has_other_content(self) -> bool:
        return any(self._differs(each) for each in self._editable)

    def _has_blocked_edit(self) -> bool:
        """Returns whether a user's block keeps the source's content from them."""
        frozen = [each for each in self._changeable if each.is_frozen]
        edit_revisions = {each.mark.edit_revision for each in self._changeable}
        return any(len(edit_revisions) > 1 or self._differs(each) for each in frozen)

    def _differs(self, copy: Copy) -> bool:
        """Returns whether a changeable copy is known to have other content."""
        return copy.status is Status.DELETED_BY_IMPORT or any(
            imported_copies.updated(message, self._given) != message
            for _, readable, message in self._readable
            if readable is copy
        )

    def _has_unexplained_reactions(self) -> bool:
        """Returns whether the reactions differ, and no baseline shows that this is the source's doing."""
        given = import_updates.given_reactions(self._item)
        return any(
            not import_updates.with_baseline(side.state, side.log, copy.mark).has_baseline
            and import_updates.stored_reactions(side.state, side.log, copy.mark.revision) != given
            for side, copy, _ in self._readable
        )

    def _plan_update(self, plan: Plan, *, is_lacking: bool, needs_edit: bool, is_kept: bool) -> None:
        given = self._given
        if is_lacking:
            encoded = given.SerializeToString(deterministic=True)
            plan.restored.append(Imported(self._revision, given.sender_id, given.message_id, encoded))
        # If only a peer in another cell has an entry, it must compare the content itself.
        is_compared = any(not copy.is_frozen for _, copy, _ in self._readable)
        is_unseen = not is_kept and bool(self._editable) and not is_compared
        if needs_edit or is_unseen:
            plan.edits.append(Edit(message=given, is_needed=needs_edit))
        reactions = encode_baseline(import_updates.given_reactions(self._item))
        baselines = [each.mark.reactions for each in self._copies if each.message or is_lacking]
        if any(each != reactions for each in baselines) or any(self._reaction_changes()):
            plan.reacted.append(self._item)

    def _reaction_changes(self) -> list[dict[str, bytes]]:
        """Returns what an update changes in each readable log."""
        return [
            import_updates.reaction_changes(side.state, side.log, copy.mark, self._item)
            for side, copy, _ in self._readable
        ]

    def _leaves_reactions(self, is_live: bool, has_missed_reactions: bool) -> bool:
        """Returns whether reactions stay outdated without `update`. Such a request removes none, and sets
        none in a conversation with a live message."""
        if not is_live:
            return any(b"" in changes.values() for changes in self._reaction_changes())
        return has_missed_reactions or any(self._reaction_changes())
