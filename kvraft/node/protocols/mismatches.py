"""Decides whether a digest mismatch is damage to one node, or a fault that the voters share.

A scan can find every page and checksum sound, although the rows do not have the digest that the writes have
maintained. The cause is a lost row, or a bug in that bookkeeping. A bug affects all nodes, and fencing each
that finds it would stop the cell.

Each node therefore reports its last scan in the rounds of `divergence`. After a mismatch, the leader asks the
others to scan, and gives a verdict in every round. It alone decides, so that nodes which find a mismatch at
the same time do not all rely on each other. It does not require equal mismatches: a bug may change them with
every write, and the members scan at different indexes.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import IntEnum

from kvraft.raft.types import Index, NodeId


@dataclass(frozen=True, slots=True)
class ScanResult:
    """What a node knows from reading its whole state."""

    index: Index
    """Of the last scan, or of the first one that found a mismatch."""
    offset: int
    """The digest of the rows minus the recorded one, modulo 2**64; 0 if they match."""


NOT_SCANNED = ScanResult(Index(0), 0)


class Verdict(IntEnum):
    """What a node with a mismatch must do. The leader sends these numbers."""

    WAIT = 0
    """Continue as before, until more voters have scanned."""
    SUSPEND = 1
    """Neither lead nor serve, until more voters have scanned. A majority can serve without this node."""
    SERVE = 2
    """Serve with an alarm, because the cell has no better state."""
    FENCE = 3
    """The state is damaged: another voter has applied the same entries without a mismatch."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ruling:
    """The leader's instructions to one member."""

    verdict: Verdict
    scan_index: Index
    """A member without a mismatch must scan its state, unless it has done so at this index or later."""


def verdict_on(
    result: ScanResult, voters: Mapping[NodeId, ScanResult], able: Collection[NodeId], quorum: int
) -> Verdict:
    """Judges a member's result by those of the voters, of which the `able` ones could lead now."""
    if not result.offset:
        return Verdict.WAIT
    unaffected = [each for voter, each in voters.items() if voter in able and not each.offset]
    if any(each.index >= result.index for each in unaffected):
        return Verdict.FENCE
    if len(unaffected) >= quorum:
        return Verdict.SUSPEND
    # Even a majority waits for the remaining scans: its mismatches may have separate causes.
    return Verdict.WAIT if unaffected else Verdict.SERVE
