"""Connects a node to the other cells of its cluster."""

from __future__ import annotations

from functools import partial

from kvraft.config.settings import ServerConfig
from kvraft.internal.v1 import cell_peer_pb2_grpc
from kvraft.machine import shards
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.node import Node
from kvraft.peers.cell_links import CellLinks
from kvraft.peers.cell_service import CellPeerServicer
from kvraft.peers.port import PeerPort
from kvraft.rpc.cluster.backups import encoded_parts
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.server.tls import NodeTls
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.storage.interfaces import Identity


def connect(
    config: ServerConfig,
    node: Node,
    identity: Identity,
    tls: NodeTls,
    port: PeerPort,
    *,
    address_book: AddressBook,
    directory: DataDirectory,
) -> CellLinks:
    """Returns the node's links, to be closed. Raises DataDirectoryError if its data is another cell's."""
    # The state names its cell only after `kvctl cell add` and a flush, or after a restore.
    row = shards.cell(node.state)
    stored = directory.cell_id if row is None else row.cell_id
    if stored != config.cell:
        raise DataDirectoryError(
            f"{config.data_dir} holds the data of cell {stored}, but `cell` is {config.cell}; "
            "nothing was changed"
        )
    cells = node.cells
    cells.cell_id, cells.endpoint.address_book = config.cell, address_book
    cells.frames.check_commands = check_commands
    cells.links = links = CellLinks(cells, config.cluster_name, tls.to_peers, config.transport)
    node.alarms.sources.append(partial(links.alarms, identity.node_id))
    service = CellPeerServicer(
        node,
        links,
        config.cluster_name,
        check_commands,
        partial(encoded_parts, node, identity),
        cluster_id=identity.cluster_id,
        has_tls=tls.to_peers is not None,
    )
    cell_peer_pb2_grpc.add_CellPeerServiceServicer_to_server(service, port.cells)
    return links
