"""The alarms that a node reports."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from kvraft.client.cluster_results import AlarmKind
from kvraft.client.conversion import convert
from kvraft.v1 import cluster_pb2


@dataclass(frozen=True, slots=True)
class Alarm:
    """A fault condition that stays active until its cause is resolved."""

    kind: AlarmKind
    member_id: int
    """The affected member, or 0 if the alarm concerns the whole cluster."""
    message: str
    """Human-readable description and remedy."""
    since: datetime = datetime(1970, 1, 1, tzinfo=UTC)
    """When the reporting node detected the condition, by its own clock."""
    advisory: bool = False
    """Whether a restart or a shard move is safe in spite of it."""

    @classmethod
    def of(cls, message: cluster_pb2.Alarm, *, advisory: bool = False) -> Alarm:
        return convert(cls, message, advisory=advisory)
