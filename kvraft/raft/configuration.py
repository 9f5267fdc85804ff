"""The cluster configuration: its voters, learners and quorum (dissertation 4)."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from heapq import merge
from typing import NewType, TypeVar

T = TypeVar("T")

NodeId = NewType("NodeId", int)
"""A node's permanent ID. IDs start at 1 and are never reused."""

NODE_ID_MAX = NodeId((1 << 63) - 1)


@dataclass(frozen=True, slots=True)
class Build:
    """The software version that a node runs."""

    version: str = ""
    """For display only."""
    level_min: int = 0
    level_max: int = 0
    """The supported feature levels are `level_min` to `level_max`, inclusive."""

    def supports(self, level: int) -> bool:
        """Returns whether this version supports a feature level."""
        return self.level_min <= level <= self.level_max


UNKNOWN_BUILD = Build()
"""The build of a node that has never connected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """The replicated record of one node."""

    node_id: NodeId
    is_voter: bool
    """A learner receives the log, but counts toward no quorum (dissertation 4.2.1: "non-voting members")."""
    is_standby: bool = False
    """Whether a learner stays one until it is explicitly promoted."""
    incarnation: int = 0
    """Identifies the node's data directory; 0 until the node first connects, and after a reseed."""
    build: Build = UNKNOWN_BUILD
    """The build with which the node last connected to a leader."""
    client_address: str = ""
    peer_address: str = ""
    """host:port; empty if unknown to the cluster."""
    labels: tuple[tuple[str, str], ...] = ()
    """(name, value), sorted, each name once."""

    def __post_init__(self) -> None:
        if not 1 <= self.node_id <= NODE_ID_MAX:
            raise ValueError(f"node IDs must be from 1 to {NODE_ID_MAX}: {self}")
        names = [name for name, _ in self.labels]
        if names != sorted(set(names)):
            raise ValueError(f"labels must be sorted and unique: {self}")


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members of a cluster.

    Invariants: `records` is sorted by ID, without duplicates, and no ID exceeds `last_id`. `voters` and
    `learners` partition it. Equal configurations have equal encodings.
    """

    records: tuple[Member, ...] = ()
    last_id: NodeId = NodeId(0)
    """The highest ID ever assigned. It never decreases, so a non-member with an ID up to it was removed."""
    level: int = 0
    """The feature level, or 0 until the first is set. It never decreases, and every recorded build supports
    it. Its commands appear in the log only after the entry that raised it."""
    origin: str = ""
    """How the cluster began (`kvraft.backup.origin`). Raft only passes it on."""
    voters: tuple[NodeId, ...] = field(init=False, compare=False, repr=False)
    learners: tuple[NodeId, ...] = field(init=False, compare=False, repr=False)
    members: tuple[NodeId, ...] = field(init=False, compare=False, repr=False)
    """Voters and learners."""
    quorum: int = field(init=False, compare=False, repr=False)
    """The size of a majority of the voters."""

    def __post_init__(self) -> None:
        ids = [member.node_id for member in self.records]
        if ids != sorted(set(ids)):
            raise ValueError(f"members must be sorted and unique: {self}")
        if ids and ids[-1] > self.last_id:
            raise ValueError(f"node ID {ids[-1]} was never assigned: {self}")
        voters = tuple(member.node_id for member in self.records if member.is_voter)
        object.__setattr__(self, "voters", voters)
        learners = tuple(member.node_id for member in self.records if not member.is_voter)
        object.__setattr__(self, "learners", learners)
        object.__setattr__(self, "members", voters + learners)
        object.__setattr__(self, "quorum", len(voters) // 2 + 1)

    @classmethod
    def of(cls, voters: Iterable[int], learners: Iterable[int] = ()) -> Configuration:
        """Returns a configuration of members without addresses. Both arguments must be sorted."""
        of_voters = (Member(node_id=NodeId(node_id), is_voter=True) for node_id in voters)
        of_learners = (Member(node_id=NodeId(node_id), is_voter=False) for node_id in learners)
        members = tuple(merge(of_voters, of_learners, key=lambda member: member.node_id))
        return cls(members, members[-1].node_id if members else NodeId(0))

    # --- members ------------------------------------------------------------------------------

    def member(self, node_id: NodeId) -> Member | None:
        """Returns a node's record, or None if it is not a member."""
        return next((member for member in self.records if member.node_id == node_id), None)

    def has_removed(self, node_id: NodeId) -> bool:
        """Returns whether the node is a former member. An ID above `last_id` may still join."""
        return node_id <= self.last_id and self.member(node_id) is None

    # --- majorities ---------------------------------------------------------------------------

    def has_quorum(self, nodes: Collection[NodeId]) -> bool:
        """Returns whether `nodes` hold a majority of the voters. Learners do not count."""
        return sum(voter in nodes for voter in self.voters) >= self.quorum

    def quorum_value(self, values: Mapping[NodeId, int]) -> int:
        """Returns the highest value that a majority of the voters has reached; a voter without one has 0.

        With match indexes: "if there exists an N such that a majority of matchIndex[i] >= N".
        """
        reached = sorted([values.get(voter, 0) for voter in self.voters])
        return reached[-self.quorum] if reached else 0

    # --- bytes --------------------------------------------------------------------------------

    def encode(self) -> bytes:
        """Returns the JSON that log entries, states and snapshots store."""
        members = [
            {
                "id": member.node_id,
                "voter": member.is_voter,
                "standby": member.is_standby,
                "incarnation": member.incarnation,
                "version": member.build.version,
                "levels": [member.build.level_min, member.build.level_max],
                "client_address": member.client_address,
                "peer_address": member.peer_address,
                "labels": dict(member.labels),
            }
            for member in self.records
        ]
        fields = {"last_id": self.last_id, "level": self.level, "members": members}
        fields |= {"origin": self.origin} if self.origin else {}
        return json.dumps(fields, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, encoded: bytes) -> Configuration:
        """The inverse of `encode`. Raises ValueError for invalid input."""
        try:
            fields = _expect(json.loads(encoded), dict)
        except RecursionError as error:
            raise ValueError("the configuration is nested too deeply") from error
        members = tuple(map(_decode_member, _expect(fields.get("members"), list)))
        last_id, level = NodeId(_expect(fields.get("last_id"), int)), _expect(fields.get("level"), int)
        return cls(members, last_id, level, _expect(fields.get("origin", ""), str))


NOBODY = Configuration()
"""The empty configuration of a node that has not joined a cluster yet."""


def _decode_member(member: object) -> Member:
    fields = _expect(member, dict)
    labels = _expect(fields.get("labels"), dict)
    level_min, level_max = _expect(fields.get("levels"), list)
    return Member(
        node_id=NodeId(_expect(fields.get("id"), int)),
        is_voter=_expect(fields.get("voter"), bool),
        is_standby=_expect(fields.get("standby"), bool),
        incarnation=_expect(fields.get("incarnation"), int),
        build=Build(_expect(fields.get("version"), str), _expect(level_min, int), _expect(level_max, int)),
        client_address=_expect(fields.get("client_address"), str),
        peer_address=_expect(fields.get("peer_address"), str),
        labels=tuple((name, _expect(value, str)) for name, value in labels.items()),
    )


def _expect(value: object, kind: type[T]) -> T:
    """Returns the value if it has exactly this type. `isinstance` would accept `True` as an integer."""
    if type(value) is not kind:
        raise ValueError(f"invalid configuration value {value!r}: expected {kind.__name__}")
    return value
