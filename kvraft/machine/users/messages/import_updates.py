"""Applies a source's edits, deletions and reactions to the imported messages of one log.

Each log decides from its own rows, because a user's change may reach it at any time, and always wins.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, eviction, reaction_rows, revisions
from kvraft.machine.users.history.history_rows import Entry, Place, decode_thread
from kvraft.machine.users.history.import_rows import Baseline, Mark, Record, encode_baseline
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import imported_copies, reactions
from kvraft.machine.users.messages.imported_copies import Copy, Status
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import ImportHistoryRequest, Message

Edit = cell_pb2.Effect.ImportedEdit
Item = ImportHistoryRequest.Item
Options = ImportHistoryRequest | cell_pb2.Effect.DirectImport


def _find(space: UserSpace, log: Place, mark: Mark | None) -> tuple[Entry, Copy] | None:
    """Returns the visible entry of an imported message."""
    if mark is None or mark.revision <= decode_thread(space.get(log.thread()) or b"").floor_revision():
        return None
    if (entry := entries.find(space.state, log, mark.revision)) is None:
        return None
    space.looked_at += entries.work_of(entry)
    stored = Message.FromString(entry.message)
    return entry, Copy(imported_copies.status_of(entry, stored, mark), mark, stored)


def edit(space: UserSpace, log: Place, record: Record, change: Edit, edit_revision: int) -> int:
    """Gives a message new content. Returns its revision if it has changed, and otherwise 0."""
    given = change.message
    if log.name and blocks.rejects(space.state, keys.owner_of_row(log.owner), given):
        return 0
    if (found := _find(space, log, record.mark_of(given.message_id))) is None:
        return 0
    entry, copy = found
    if not (copy.message and copy.is_changeable() and imported_copies.is_same_message(copy.message, given)):
        return 0
    if (message := imported_copies.updated(copy.message, given)) is None:
        return 0
    is_changed = copy.status is Status.DELETED_BY_IMPORT or message != copy.message
    if is_changed:
        revisions.replace_imported(space, log, entry, message.SerializeToString(deterministic=True))
    if is_changed or change.is_needed:
        mark = copy.mark._replace(edit_revision=edit_revision, is_deleted=False)
        record.put_mark(space, given.message_id, mark)
    return entry.revision if is_changed else 0


def delete(space: UserSpace, log: Place, record: Record, message_id: str) -> int:
    """Deletes a message for everyone. Returns its revision if the log has changed, and otherwise 0."""
    mark, owner_id = record.mark_of(message_id), keys.owner_of_row(log.owner)
    if (found := _find(space, log, mark)) is None:
        if mark and log.name:  # the sender's side may still have the message, and with it the file
            received = Message(message_id=message_id, sender_id=log.name[1:].decode(), user_id=owner_id)
            media_grants.withdraw(space, received, mark.revision)
        return 0
    entry, copy = found
    if not copy.message or copy.status is not Status.STORED:
        return 0
    event = Message(sender_id=copy.message.sender_id)
    event.event.deleted.message_id, event.event.deleted.revision = message_id, entry.revision
    revisions.change_entry(space, log, event)
    record.put_mark(space, message_id, copy.mark._replace(is_deleted=True, has_baseline=True, reactions=b""))
    if owner_id == (copy.message.group_id or copy.message.user_id):  # the destination has the file's link
        media_grants.withdraw(space, copy.message, entry.revision)
    return entry.revision


def given_reactions(item: Item) -> dict[str, bytes]:
    """Returns the source's reactions by user."""
    return {each.user_id: each.value for each in item.reactions}


def stored_reactions(state: StateReader, log: Place, revision: int) -> dict[str, bytes]:
    """Returns the reactions to a message by user."""
    start, end = reaction_rows.range_of(log, reaction_rows.VALUE, revision)
    return {keys.last_part(row_key, start): value for row_key, value in state.scan(start, end)}


def with_baseline(state: StateReader, log: Place, mark: Mark) -> Mark:
    """Takes the stored reactions for a missing baseline, if they are surely those of the first import."""
    if mark.has_baseline:
        return mark
    summary = reaction_rows.summary(state, log, mark.revision)
    if summary is not None and not _is_same_import(state, log, mark.revision, summary.reactions.version):
        return mark
    stored = stored_reactions(state, log, mark.revision)
    return mark._replace(has_baseline=True, reactions=encode_baseline(stored))


def _is_same_import(state: StateReader, log: Place, revision: int, later_revision: int) -> bool:
    """Returns whether every revision from one to another is that of an entry, so that no user has reacted in
    between. In another cell, the two sides of a direct conversation would not agree."""
    if log.name and not placement.is_served(state, log.name[1:].decode()):
        return False
    first, last = entries.find(state, log, revision), entries.find(state, log, later_revision)
    return first is not None and last is not None and last.number - first.number == later_revision - revision


def reaction_changes(state: StateReader, log: Place, mark: Mark, item: Item) -> dict[str, bytes]:
    """Returns the reactions that the source has changed since the last import, and their users have not. A
    removed one has an empty value."""
    given, mark = given_reactions(item), with_baseline(state, log, mark)
    if not mark.has_baseline or encode_baseline(given) == mark.reactions:
        return {}
    current = stored_reactions(state, log, mark.revision)
    baseline, changes = Baseline(mark.reactions), {}
    for user_id in sorted(given | current):
        old, new = current.get(user_id, b""), given.get(user_id, b"")
        if old != new and baseline.has(user_id, old) and not revocations.was_erased(state, user_id):
            changes[user_id] = new
    return changes


def reactions_to_set(
    space: UserSpace, log: Place, record: Record, items: Sequence[Item], options: Options
) -> Iterator[tuple[int, str, bytes]]:
    """Yields the revision, user and value of each reaction to set in a log."""
    for item in items:
        mark = record.mark_of(item.message.message_id)
        if mark is None or reactions.message_at(space.state, log, mark.revision) is None:
            continue
        if space.level >= features.COMPARED_IMPORTS and not mark.has_baseline:
            record.put_mark(space, item.message.message_id, mark := with_baseline(space.state, log, mark))
        if options.update or (options.keep_user_reactions and space.level >= features.COMPARED_IMPORTS):
            changes = reaction_changes(space.state, log, mark, item)
            values = [(user_id, value) for user_id, value in changes.items() if value or options.update]
        else:
            values = [(each.user_id, each.value) for each in item.reactions]
        for user_id, value in values:
            if not revocations.was_erased(space.state, user_id):
                yield mark.revision, user_id, value


def note_reactions(
    space: UserSpace,
    record: Record,
    items: Sequence[Item],
    *,
    is_update: bool,
    refused: Mapping[int, Mapping[str, bytes]] | None = None,
) -> None:
    """Records the source's reactions. `refused` has, by revision, the values that a quota has kept in their
    place, so that the next import tries those again."""
    if space.level < features.COMPARED_IMPORTS:
        return
    for item in items:
        mark = record.mark_of(item.message.message_id)
        if mark is not None and not mark.is_deleted:
            # Only an update has removed the reactions that the source no longer has.
            baseline = Baseline(b"" if is_update else mark.reactions)
            baseline.update(given_reactions(item))
            if refused and mark.revision in refused:
                baseline.update(refused[mark.revision])
            mark = mark._replace(has_baseline=True, reactions=baseline.encode())
            record.put_mark(space, item.message.message_id, mark)


def evict_for_reactions(space: UserSpace, log: Place) -> None:
    """Applies the quota at once instead of by a timer, so that the import can report the loss."""
    if space.level >= features.COMPARED_IMPORTS:
        eviction.enforce(space, log, has_grown=True)
