"""The real client port over a node without a log or peers."""

from __future__ import annotations

from collections.abc import Mapping

import grpc.aio

from kvraft.api.addresses import MemberAddresses
from kvraft.local.child_nodes import loopback_members
from kvraft.media.settings import MediaSettings
from kvraft.node.membership.initial_members import AddressBook
from kvraft.raft.configuration import Configuration
from kvraft.rpc.client_port import ClientPort
from kvraft.rpc.cluster.cluster_service import ClusterServicer
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.storage.interfaces import Identity, LogStorage
from tests.support.fakes.memory_log import MemoryLog
from tests.unit.rpc.fake_node import CLUSTER_ID, FakeNode

MEMBERS = loopback_members(3, base_port=7001)
IDENTITY = Identity(
    cluster_id=CLUSTER_ID, cluster_name="test", node_id=1, incarnation=1, founders=Configuration.of((1, 2, 3))
)


def client_port(
    server: grpc.aio.Server,
    node: FakeNode,
    *,
    members: Mapping[int, MemberAddresses] = MEMBERS,
    log: LogStorage | None = None,
    media: MediaSettings | None = None,
) -> ClientPort:
    """Adds everything that clients are served. `members`: what the node tells of the addresses of all."""
    address_book = AddressBook(IDENTITY.founders, members)
    headers = ResponseHeaders(node, CLUSTER_ID, address_book)
    cluster = ClusterServicer(node, headers, log or MemoryLog(IDENTITY), address_book=address_book)
    port = ClientPort(server, node=node, headers=headers, cluster=cluster, media=media)
    port.authority.is_current = True  # it has missed nothing
    return port
