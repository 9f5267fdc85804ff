"""Response headers: the responding node, its leader and term, and the revision."""

from __future__ import annotations

from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.serving import Serving
from kvraft.raft.configuration import Configuration, NodeId
from kvraft.v1 import common_pb2

_NO_ADDRESS_OVERRIDES = AddressBook(Configuration(), {})


class ResponseHeaders:
    """Builds a node's response headers, and looks up the client addresses of members."""

    __slots__ = ("_address_book", "_cluster_id", "_encoded", "_encoded_for", "_node")

    def __init__(
        self, node: Serving, cluster_id: int, address_book: AddressBook = _NO_ADDRESS_OVERRIDES
    ) -> None:
        self._node = node
        self._cluster_id = cluster_id
        self._address_book = address_book
        self._encoded = b""
        self._encoded_for: object = None

    def at(self, revision: int) -> common_pb2.ResponseHeader:
        """Returns a header with `revision` and the current term and leader."""
        node = self._node
        return common_pb2.ResponseHeader(
            cluster_id=self._cluster_id,
            member_id=node.node_id,
            leader_id=node.leader_id or 0,
            term=node.term,
            revision=revision,
        )

    def encoded(self) -> bytes:
        """Returns the encoded header without a revision. It is cached until the term or leader changes."""
        if (current := (self._node.term, self._node.leader_id)) != self._encoded_for:
            self._encoded, self._encoded_for = self.at(0).SerializeToString(), current
        return self._encoded

    def client_address(self, node_id: int) -> str:
        """Returns a member's client address; empty if the member is unknown."""
        member = self._node.members.member(NodeId(node_id))
        return "" if member is None else self._address_book.addresses_of(member).client_address


def header_field(header: bytes, revision: int) -> bytes:
    """Returns a response's `header` field: `ResponseHeaders.encoded`, followed by the revision."""
    writer = Writer()
    start = writer.begin(fields.GetResponse_header)  # the same number in every response
    writer.fields(header)
    writer.integer(fields.ResponseHeader_revision, revision)
    writer.end(start)
    return writer.take()
