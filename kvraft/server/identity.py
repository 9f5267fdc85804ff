"""The member identity of a data directory. It is recorded at creation, and verified at every start."""

from __future__ import annotations

import structlog

from kvraft.config.settings import ServerConfig
from kvraft.node.membership.initial_members import first_members, new_incarnation
from kvraft.peers.founding import Founder
from kvraft.peers.port import PeerPort
from kvraft.raft.configuration import Configuration
from kvraft.server.tls import NodeTls
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.storage.interfaces import Identity
from kvraft.storage.log import SegmentedLog

logger = structlog.get_logger(__name__)

DELETE_DATA = "delete that directory (in Kubernetes, the pod's volume claim) and start this node again"


async def new_identity(config: ServerConfig, tls: NodeTls, peer_port: PeerPort) -> Identity:
    """Returns that of a node without data. It knows the members of a cluster that begins, for which it waits
    until the others are there, and none of one that it joins."""
    joined = None
    if len(config.initial_members) > 1:
        founder = Founder(
            cluster_id=config.cluster_id,
            cluster_name=config.cluster_name,
            cell=config.cell,
            node_id=config.node_id,
            peer_addresses={node_id: each.peer_address for node_id, each in config.initial_members.items()},
            credentials=tls.to_peers,
            transport=config.transport,
        )
        joined = await founder.meet(peer_port)
    return Identity(
        cluster_id=config.cluster_id if joined is None else joined,
        cluster_name=config.cluster_name,
        node_id=config.node_id,
        incarnation=new_incarnation(),
        founders=first_members(config.initial_members) if joined is None else Configuration(),
    )


def create_log(directory: DataDirectory, identity: Identity, config: ServerConfig) -> None:
    """Makes the log of a new node, which holds its identity."""
    logger.info("new data directory", path=str(directory.path), cluster_id=f"{identity.cluster_id:016x}")
    directory.record_cell(config.cell)
    SegmentedLog.initialize(directory.log_directory, identity, segment_bytes=config.segment_bytes)


def open_log(directory: DataDirectory, config: ServerConfig) -> SegmentedLog:
    """Returns the log of this node. Raises DataDirectoryError if it is another's."""
    log = SegmentedLog.open(directory.log_directory, segment_bytes=config.segment_bytes)
    found = log.identity
    is_other_cluster = config.join is not None and found.cluster_id != config.cluster_id
    if is_other_cluster or (found.cluster_name, found.node_id) != (config.cluster_name, config.node_id):
        log.close()
        # A member that was stopped before its removal has not recorded it.
        is_successor = config.join is not None and not is_other_cluster and found.node_id < config.node_id
        remedy = f". If `kvctl member list` does not show node {found.node_id}, it was removed: {DELETE_DATA}"
        raise DataDirectoryError(
            f"{directory.path} belongs to node {found.node_id} of cluster {found.cluster_name!r} "
            f"({found.cluster_id:016x}), not to node {config.node_id} of cluster {config.cluster_name!r} "
            f"({config.cluster_id:016x}); nothing was changed{remedy if is_successor else ''}"
        )
    if (
        config.initial_members
        and found.founders.members
        and sorted(config.initial_members) != sorted(found.founders.members)
    ):
        logger.warning(
            "initial_members differs from the bootstrap membership and is ignored; use `kvctl member` to "
            "change the membership",
            cluster_began_with=sorted(found.founders.members),
        )
    if torn_bytes := log.recovered.torn_bytes:
        logger.warning("truncated an incomplete write at the end of the log", bytes=torn_bytes)
    return log
