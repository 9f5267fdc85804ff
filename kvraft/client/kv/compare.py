"""The comparisons of transactions, written as comparisons.

Compare.version(b"k") == 0
Compare.value(KeyRange.prefix(b"jobs/")) != b"failed"
Compare.exists(b"lock")
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, NoReturn, TypeVar

from kvraft.client.arguments import checked
from kvraft.client.kv.keys import KeyRange
from kvraft.v1 import kv_pb2

OperandT = TypeVar("OperandT", bytes, int)


@checked
@dataclass(frozen=True, slots=True, eq=False)
class Compare:
    """A transaction condition on one key or on every existing key in a range.

    A condition on an empty range is true. A missing key has version, revisions and lease ID 0, and every
    comparison of its value is false.
    """

    message: kv_pb2.Compare
    """The condition as a protobuf message."""

    @staticmethod
    def value(target: bytes | KeyRange) -> Side[bytes]:
        """Compares the key's value, as unsigned bytes."""
        return Side(target, "value")

    @staticmethod
    def version(target: bytes | KeyRange) -> Side[int]:
        """Compares the number of writes since the key was created."""
        return Side(target, "version")

    @staticmethod
    def create_revision(target: bytes | KeyRange) -> Side[int]:
        """Compares the revision that created the key."""
        return Side(target, "create_revision")

    @staticmethod
    def mod_revision(target: bytes | KeyRange) -> Side[int]:
        """Compares the revision that last modified the key."""
        return Side(target, "mod_revision")

    @staticmethod
    def lease_id(target: bytes | KeyRange) -> Side[int]:
        """Compares the ID of the key's lease (0: no lease)."""
        return Side(target, "lease_id")

    @staticmethod
    def exists(key: bytes) -> Compare:
        """Returns the condition that the key exists."""
        return Compare(kv_pb2.Compare(key=key, exists=True))

    @staticmethod
    def missing(key: bytes) -> Compare:
        """Returns the condition that the key does not exist."""
        return Compare(kv_pb2.Compare(key=key, exists=False))

    def __bool__(self) -> NoReturn:
        raise TypeError("comparisons are evaluated by the cluster: pass them as a list, not joined by `and`")


@dataclass(frozen=True, slots=True, eq=False)
class Side(Generic[OperandT]):  # noqa: PLW1641 - what == makes a comparison cannot be hashed
    """The left operand of a transaction condition. Supports `==`, `!=`, `<` and `>`."""

    target: bytes | KeyRange
    field: str

    def __eq__(self, operand: OperandT) -> Compare:  # type: ignore[override]
        return self._compare(kv_pb2.Compare.RELATION_EQUAL, operand)

    def __ne__(self, operand: OperandT) -> Compare:  # type: ignore[override]
        return self._compare(kv_pb2.Compare.RELATION_NOT_EQUAL, operand)

    def __lt__(self, operand: OperandT) -> Compare:
        return self._compare(kv_pb2.Compare.RELATION_LESS, operand)

    def __gt__(self, operand: OperandT) -> Compare:
        return self._compare(kv_pb2.Compare.RELATION_GREATER, operand)

    def _compare(self, relation: kv_pb2.Compare.Relation, operand: OperandT) -> Compare:
        message = kv_pb2.Compare(relation=relation)
        if isinstance(self.target, KeyRange):
            message.range.SetInParent()  # even if it is every key, which is an empty message
            message.range.CopyFrom(self.target.to_message())
        else:
            message.key = self.target
        setattr(message, self.field, operand)
        return Compare(message)
