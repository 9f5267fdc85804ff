"""Tracks individual log entries through the cluster, for traced commands.

A trace is identified by its parent (`kvraft.api.traces`). That travels beside an entry in peer
messages, and is never stored in the log.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from kvraft.raft.types import Entry, Index, NodeId


class EntryTraces:
    """Receives the progress of entries. This one does nothing; see `kvraft.server.tracing`."""

    def follow(self, index: Index, traces: Iterable[str]) -> None:
        """Starts tracking an entry that this node has proposed or received."""

    def forget(self) -> None:
        """Stops tracking all entries, because this node has become the leader."""

    def among(self, entries: Sequence[Entry]) -> Iterable[tuple[Index, str]]:
        """Returns the trace parents to send to a follower with these entries, by index."""
        del entries
        return ()

    def log_written(self, last: Index) -> None:
        """Records that this node's log is durable up to `last`."""

    def accepted(self, peer: NodeId, last: Index) -> None:
        """Records, on the leader, that a follower's log is durable up to `last`."""

    def applied(self, index: Index) -> None:
        """Records that this node has applied an entry."""
