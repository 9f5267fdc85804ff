"""The `export=` of a user's threads, entries and reactions, whose lines are ordered by conversation."""

from functools import partial

from kvraft.machine.users.core.exports import Items, Subject, fields_of
from kvraft.machine.users.history import conversations, reaction_reads
from kvraft.machine.users.history.history_rows import Place, exported_id
from kvraft.v1.message_pb2 import MessageEvent

ENTRIES_MAX, BYTES_MAX, LOOKUPS_MAX = 100, 1 << 20, 4_000
"""Read in one step."""


def export(subject: Subject) -> Items:
    """Reads only the list of conversations, because a group's log may be in another cell."""
    for _, place in conversations.by_activity(subject.state, subject.user_id):
        yield partial(_conversation, place)
        yield partial(_reactions, place, 0)


def _conversation(place: Place, subject: Subject) -> Items:
    """Yields a conversation's summary. Its entries follow, up to the present last one, so that the export of
    a busy conversation ends."""
    if (conversation := conversations.find(subject.state, place)) is not None:
        summary = conversation.summary()
        summary.ClearField("last_entry")
        yield "conversation", summary
        yield partial(_entries, place, 0, conversation.view.last_revision)


def _entries(place: Place, after: int, through: int, subject: Subject) -> Items:
    """Yields the entries after `after`, up to `through`."""
    conversation, size_bytes = conversations.find(subject.state, place), 0
    reactions, name = reaction_reads.Viewer(subject.state, place), exported_id(place.name)
    for count, entry in enumerate(() if conversation is None else conversation.entries(after, through), 1):
        yield "history_entry", fields_of(reactions.add_to(conversations.to_proto(entry)), **name)
        size_bytes += len(entry.message)
        if count == ENTRIES_MAX or size_bytes >= BYTES_MAX or reactions.lookups >= LOOKUPS_MAX:
            yield partial(_entries, place, entry.revision, through)
            return


def _reactions(place: Place, after: int, subject: Subject) -> Items:
    """Yields the user's own reactions: in a group, even to messages that they no longer see. Those that only
    a peer's side still has belong to the peer's history, like the user's messages there."""
    viewer, name = reaction_reads.Viewer(subject.state, place), exported_id(place.name)
    found = viewer.own(after, ENTRIES_MAX) if viewer.last_change else []
    for revision, value in found:
        yield "reaction", fields_of(MessageEvent.Reacted(revision=revision, value=value), **name)
    if len(found) == ENTRIES_MAX:
        yield partial(_reactions, place, found[-1][0])
