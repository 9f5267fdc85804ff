"""Connections follow the members, and what was meant for one that has left is dropped."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest

from kvraft.api.addresses import MemberAddresses
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.protocols.divergence import DigestQuestion
from kvraft.node.settings import NodeSettings
from kvraft.peers import network as peer_network
from kvraft.peers.network import PeerNetwork
from kvraft.raft.configuration import Configuration, Member
from kvraft.raft.messages import RequestVote, TimeoutNow
from kvraft.raft.ready import Role, RoleChange, SendSnapshot
from kvraft.raft.types import Index, NodeId, SnapshotMetadata, Term
from kvraft.storage.interfaces import Identity

SELF, PEER, LEFT = NodeId(1), NodeId(2), NodeId(3)


def members(*node_ids: int, port: int = 1) -> Configuration:
    return Configuration(
        tuple(
            Member(node_id=NodeId(n), is_voter=True, peer_address=f"127.0.0.1:{port}", incarnation=10 * n)
            for n in node_ids
        ),
        NodeId(9),
    )


class Node:
    """Writes down what came of snapshots."""

    def __init__(self, configuration: Configuration) -> None:
        self.replica: Any = self
        self.raft = SimpleNamespace(configuration=configuration)
        self.members = SimpleNamespace(note_identity=lambda *_: None)
        self.settings = NodeSettings()
        self.sent: list[tuple[NodeId, bool]] = []
        self.failures: list[BaseException] = []

    def snapshot_sent(self, target: NodeId, *, succeeded: bool) -> None:
        self.sent.append((target, succeeded))

    def wake(self) -> None:
        pass

    def enqueue(self, _: object) -> None:
        pass

    def fail(self, failure: BaseException) -> None:
        self.failures.append(failure)


def network_of(node: Node, credentials: Any = None) -> PeerNetwork:
    founders = members(1, 2, 3)
    identity = Identity(cluster_id=7, cluster_name="test", node_id=SELF, incarnation=10, founders=founders)
    network = PeerNetwork(
        identity=identity,
        address_book=AddressBook(founders, {}),
        vote_timeout_ms=100,
        credentials=credentials,
    )
    network.start(node)  # type: ignore[arg-type]
    return network


def test_messages_for_a_removed_member_are_dropped() -> None:
    async def story() -> None:
        node = Node(members(1, 2, 3))
        network = network_of(node)
        network.on_role_change(RoleChange(role=Role.LEADER, term=Term(1), leader=SELF))
        network.follow(members(1, 2))
        view = SimpleNamespace(close=lambda: None)
        metadata = SnapshotMetadata(index=Index(1), term=Term(1), configuration=members(1, 2, 3))
        network.send(TimeoutNow(sender=SELF, target=LEFT, term=Term(1)))
        network.send_digest(LEFT, DigestQuestion(Index(1)))
        network.send(
            RequestVote(
                sender=SELF, target=LEFT, term=Term(1), last_log_index=Index(0), last_log_term=Term(0)
            )
        )
        network.send_snapshot(SendSnapshot(target=LEFT, term=Term(1), snapshot=metadata), view)  # type: ignore[arg-type]
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert node.sent == [(LEFT, False)]
        assert node.failures == []
        await network.close()

    asyncio.run(story())


def test_envelope_carries_sender_and_target_incarnations() -> None:
    async def story() -> None:
        network = network_of(Node(members(1, 2)))
        envelope = network.envelope(PEER)
        assert (envelope.sender_incarnation, envelope.target_incarnation) == (10, 20)
        assert network.envelope(NodeId(5)).target_incarnation == 0
        await network.close()

    asyncio.run(story())


def test_address_changed_in_the_config_overrides_the_stored_one() -> None:
    book = AddressBook(
        members(1, 2), {1: MemberAddresses("", "127.0.0.1:1"), 2: MemberAddresses("", "new:2")}
    )
    same, moved = members(1, 2, port=5).records
    assert book.addresses_of(same).peer_address == "127.0.0.1:5"
    assert book.addresses_of(moved).peer_address == "new:2"


def test_of_two_renewals_while_a_peer_is_down_the_later_one_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever connection is given up first: with the earlier certificates it would be refused for ever."""
    monkeypatch.setattr(peer_network, "RECONNECT_TIMEOUT_S", 0.05)
    made_with: dict[object, object] = {}

    def channel(address: str, credentials: Any, _transport: str) -> grpc.aio.Channel:
        made = grpc.aio.insecure_channel(address)
        made_with[made] = credentials.current
        return made

    monkeypatch.setattr(peer_network, "channel", channel)

    async def story() -> None:
        credentials = SimpleNamespace(current="first")
        network = network_of(Node(members(1, 2)), credentials)
        for credentials.current in ("second", "third"):
            network.connect_anew()
            await asyncio.sleep(0)
        await asyncio.gather(*network._tasks)
        assert made_with[network._links[PEER].channel] == "third"
        await network.close()

    asyncio.run(story())
