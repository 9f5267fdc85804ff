"""Counts the protocol violations of peers, for an alarm and for at most one log line per peer and minute."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.raft.types import NodeId

LOG_INTERVAL_MS = 60_000
SHOWN_MS = 600_000
"""How long the alarm lasts after a peer's last violation."""


@dataclass(slots=True)
class PeerRefusal:
    """The violations of one peer."""

    why: str
    """The last violation, as the rest of a sentence that begins with the peer's name."""
    count: int
    last_ms: int
    logged_ms: int


class PeerRefusals:
    """The violations of all peers."""

    __slots__ = ("_of",)

    def __init__(self) -> None:
        self._of: dict[NodeId, PeerRefusal] = {}

    def note(self, peer: NodeId, why: str, now_ms: int) -> int:
        """Records a violation. Returns the peer's total if it is time to log it, and otherwise 0."""
        known = self._of.get(peer)
        if known is None:
            self._of[peer] = PeerRefusal(why, 1, now_ms, now_ms)
            return 1
        known.why, known.count, known.last_ms = why, known.count + 1, now_ms
        if now_ms - known.logged_ms < LOG_INTERVAL_MS:
            return 0
        known.logged_ms = now_ms
        return known.count

    def recent(self, now_ms: int) -> dict[NodeId, PeerRefusal]:
        """Returns the peers with a violation in the last `SHOWN_MS`."""
        return {peer: each for peer, each in sorted(self._of.items()) if now_ms - each.last_ms <= SHOWN_MS}
