"""The next log write, which merges the writes of several turns into one record and one fsync.

Only a snapshot is ever held back, because the state cannot be replaced during a flush, which may take
seconds. The term, the vote and the messages that promise only those are written meanwhile, so that elections
continue.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TypeGuard

from kvraft.raft.messages import AppendEntriesAccepted, Message
from kvraft.raft.ready import Ready
from kvraft.raft.types import Entry, HardState, Index, Standing
from kvraft.storage.interfaces import InstalledSnapshot, LogWrite


class PendingWrite:
    """The next log write, batched while the previous one is in flight."""

    __slots__ = ("entries", "hard_state", "messages", "snapshot")

    def __init__(self) -> None:
        self.snapshot: InstalledSnapshot | None = None
        self.hard_state: HardState | None = None
        self.entries: list[Entry] = []
        self.messages: list[Message] = []
        """The messages to send once this write is durable."""

    def __bool__(self) -> bool:
        """Returns whether there is anything to write or to send."""
        return bool(self.messages) or not self.is_durable_already

    @property
    def is_durable_already(self) -> bool:
        """Whether there is nothing to write."""
        return self.snapshot is None and self.hard_state is None and not self.entries

    def install(self, snapshot: InstalledSnapshot) -> None:
        """Restarts the log after the snapshot. Drops the batched entries and their acknowledgements."""
        self.snapshot = snapshot
        self.entries.clear()
        self.messages = [message for message in self.messages if not _promises_entries(message)]

    def add(self, ready: Ready) -> None:
        """Merges a `Ready` into this write. Its entries replace earlier ones from their first index on, as
        when a new leader overwrites a conflicting suffix."""
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        for message in ready.messages_after_persist:
            if self.messages and _supersedes(message, self.messages[-1]):
                self.messages.pop()
            self.messages.append(message)
        if ready.entries:
            first = ready.entries[0].index
            if self.entries and first <= self.entries[-1].index:
                del self.entries[max(0, first - self.entries[0].index) :]
            self.entries.extend(ready.entries)
            if len(self.messages) > 1:
                self._drop_broken_promises(first)

    def record(self, current: HardState) -> LogWrite:
        """Returns the record to append to the log. `current` is Raft's hard state."""
        hard_state = self.hard_state
        if self.snapshot is not None:
            # The leader's state makes a node a full member. One record has both, so no crash separates them.
            hard_state = replace(hard_state or current, standing=Standing.MEMBER)
        return LogWrite(installed_snapshot=self.snapshot, hard_state=hard_state, entries=tuple(self.entries))

    def take_hard_state(self) -> PendingWrite:
        """Splits off the term, the vote and the messages that depend only on them, while the snapshot waits.

        An entry still never becomes durable before its term. A vote may be sent before the snapshot is on
        disk: it has to protect only acknowledged entries, and the snapshot is not acknowledged until it is
        durable.
        """
        write = PendingWrite()
        write.hard_state, self.hard_state = self.hard_state, None
        write.messages = [message for message in self.messages if not _promises_entries(message)]
        self.messages = [message for message in self.messages if _promises_entries(message)]
        return write

    def _drop_broken_promises(self, first: Index) -> None:
        """Drops the unsent acknowledgements of an older leader's entries from `first` on. They are being
        overwritten, so that leader must not count them toward a commit."""
        newest = max((message.term for message in self.messages if _promises_entries(message)), default=0)
        self.messages = [
            message
            for message in self.messages
            if not (_promises_entries(message) and message.term < newest and message.match_index >= first)
        ]


def _promises_entries(message: Message) -> TypeGuard[AppendEntriesAccepted]:
    """Returns whether a message is true only once the entries are durable. The others promise only the term
    and the vote: a rejection's log position is a hint, and a node that installs a snapshot is no
    candidate."""
    return isinstance(message, AppendEntriesAccepted)


def _supersedes(message: Message, earlier: Message) -> bool:
    """Returns whether a message acknowledges all entries that an earlier one does, to the same leader."""
    return (
        isinstance(message, AppendEntriesAccepted)
        and isinstance(earlier, AppendEntriesAccepted)
        and message.term == earlier.term
        and message.match_index >= earlier.match_index
    )
