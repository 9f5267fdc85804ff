"""The way of single entries through the cluster, for those who want their commands traced.

Traces are named by W3C trace parents ("00-<trace>-<span>-01"). They travel beside what they are about, never
in it: the log knows nothing of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from kvraft.raft.types import Entry, Index, NodeId


class Trail:
    """Receives the progress of entries. This one does nothing; see `kvraft.server.tracing`."""

    def follow(self, index: Index, traces: Iterable[str]) -> None:
        """This node has the entry now: it has proposed it, or was sent it."""

    def among(self, entries: Sequence[Entry]) -> Iterable[tuple[Index, str]]:
        """Returns the traces of entries that leave for a follower, by index."""
        del entries
        return ()

    def log_written(self, last: Index) -> None:
        """The log is on the disk of this node up to there."""

    def accepted(self, peer: NodeId, last: Index) -> None:
        """This leader has heard that it is on the disk of a follower up to there."""

    def applied(self, index: Index) -> None:
        """The entry is in the state of this node."""
