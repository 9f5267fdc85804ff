"""How fresh a read must be: `LINEARIZABLE`, `AtLeast(revision)` or `STALE`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypedDict, assert_never

from kvraft.client.arguments import checked
from kvraft.v1 import common_pb2


@dataclass(frozen=True, slots=True)
class Linearizable:
    """Reads reflect every write acknowledged before the read started (Raft dissertation 6.4)."""


@checked
@dataclass(frozen=True, slots=True)
class AtLeast:
    """Reads reflect at least `revision`, for example to read your own writes, and need no leader. The node
    waits for the revision; on timeout the read raises DeadlineExceeded (REVISION_NOT_REACHED)."""

    revision: int


@dataclass(frozen=True, slots=True)
class Stale:
    """Reads return the node's local state, which may be out of date. They need no leader and never wait."""


Consistency = Linearizable | AtLeast | Stale

LINEARIZABLE = Linearizable()
STALE = Stale()


class _Fields(TypedDict):
    consistency: common_pb2.Consistency
    min_revision: int


def consistency_fields(consistency: Consistency) -> _Fields:
    """Returns the fields of a read request, as keyword arguments."""
    match consistency:
        case Linearizable():
            return {"consistency": common_pb2.CONSISTENCY_LINEARIZABLE, "min_revision": 0}
        case AtLeast(revision):
            return {"consistency": common_pb2.CONSISTENCY_AT_LEAST, "min_revision": revision}
        case Stale():
            return {"consistency": common_pb2.CONSISTENCY_STALE, "min_revision": 0}
        case _:
            assert_never(consistency)
