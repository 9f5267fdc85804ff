"""The bootstrap configuration, and the addresses of the members."""

from __future__ import annotations

import secrets
from collections.abc import Mapping

from kvraft.api.addresses import MemberAddresses
from kvraft.api.limits import NUMBER_MAX
from kvraft.raft.configuration import Configuration, Member, NodeId


class AddressBook:
    """The members' addresses: the replicated ones, unless this node's configuration file overrides them.

    The file lists the initial members. An address that differs from the founding one means that an operator
    has moved that node, perhaps with all others at once, so that the cluster could not record it.
    """

    def __init__(self, founders: Configuration, file: Mapping[int, MemberAddresses]) -> None:
        self.moved = {
            node_id: addresses
            for node_id, addresses in file.items()
            if (founder := founders.member(NodeId(node_id))) is not None
            and addresses != MemberAddresses(founder.client_address, founder.peer_address)
        }
        """The overriding addresses, by node ID."""

    def addresses_of(self, member: Member) -> MemberAddresses:
        """Returns the addresses at which to reach a member."""
        known = MemberAddresses(member.client_address, member.peer_address)
        return self.moved.get(member.node_id, known)


def first_members(addresses: Mapping[int, MemberAddresses]) -> Configuration:
    """Returns the bootstrap configuration, in which every member is a voter."""
    members = tuple(
        Member(
            node_id=NodeId(node_id),
            is_voter=True,
            client_address=each.client_address,
            peer_address=each.peer_address,
        )
        for node_id, each in sorted(addresses.items())
    )
    return Configuration(members, members[-1].node_id if members else NodeId(0))


def new_incarnation() -> int:
    """Returns a nonzero ID that distinguishes a node's data from its earlier data."""
    return secrets.randbelow(NUMBER_MAX) + 1
