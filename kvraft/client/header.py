"""The metadata of a response."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.v1 import common_pb2


@dataclass(frozen=True, slots=True)
class Header:
    """Response metadata: the responding node and its revision."""

    cluster_id: int
    member_id: int
    leader_id: int
    """ID of the leader known to the responding node (0: none)."""
    term: int
    revision: int
    """The revision that was read or written, or the current revision if a write changed nothing."""

    @classmethod
    def of(cls, message: common_pb2.ResponseHeader) -> Header:
        return cls(message.cluster_id, message.member_id, message.leader_id, message.term, message.revision)

    def at(self, revision: int) -> Header:
        """Returns the header for one response in a batch."""
        return Header(self.cluster_id, self.member_id, self.leader_id, self.term, revision)
