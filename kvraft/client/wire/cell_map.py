"""The rules for shard maps that the client library and the gateway share: how to fetch one, which responses
to trust, and which of its addresses to contact.

Each keeps its own copy and schedule. A client has one token and asks its endpoints (`cell_router`). A gateway
borrows its callers' tokens and must outlast the outage of its endpoints (`kvraft.proxy.cells`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import grpc.aio

from kvraft.api.addresses import is_loopback
from kvraft.api.shards import SHARDS
from kvraft.client.errors import InternalError, KvraftError
from kvraft.client.wire.endpoint import Endpoint, are_on_this_machine, is_local
from kvraft.client.wire.method import Method
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import cell_pb2

if TYPE_CHECKING:
    from kvraft.client.shard_map import ShardMap

SHARD_MAP = Method("/kvraft.v1.CellService/GetShardMap", cell_pb2.GetShardMapResponse.FromString)
PROBE_TIMEOUT_S = 1.0


async def fetch_map(endpoint: Endpoint) -> cell_pb2.GetShardMapResponse | KvraftError:
    """Asks one node, once, for its copy of the shard map. A map that is returned has an owner for every
    shard, or none if the cluster is not sharded. The copy may be stale, or belong to another cluster."""
    try:
        response = await endpoint.unary(SHARD_MAP, cell_pb2.GetShardMapRequest(), PROBE_TIMEOUT_S)
    except grpc.aio.AioRpcError as status:
        return error_of_attempt(status, SHARD_MAP, endpoint.address)
    if len(response.shard_map.owners) not in (0, SHARDS):
        return InternalError(
            f"{endpoint.address} sent an invalid shard map [INTERNAL].", reason="INTERNAL", applied="no"
        )
    return response


def is_same_cluster(known: ShardMap, received: cell_pb2.ShardMap) -> bool:
    """Returns whether two maps describe one cluster. An address in a map may have passed to another cluster,
    so a response from it counts only after this check.

    Cell 0 identifies the cluster: the maps must share one of its client addresses and one of its peer
    addresses. Nodes hide the latter from end users, so a kind that either map lacks is not compared.
    """
    kinds = zip(_addresses_of_cell_0(known), _addresses_of_cell_0(received), strict=True)
    shared = [ours & theirs for ours, theirs in kinds if ours and theirs]
    return bool(shared) and all(shared)


def _addresses_of_cell_0(shard_map: ShardMap | cell_pb2.ShardMap) -> tuple[set[str], set[str]]:
    members = shard_map.cells[0].members if shard_map.cells else ()
    return {each.client_address for each in members} - {""}, {each.peer_address for each in members} - {""}


def may_contact(address: str, configured: Iterable[str], *, exposes_token: bool) -> bool:
    """Returns whether calls, and thus tokens, may go to an address from a map that was reached through the
    endpoints `configured`. `exposes_token`: a token would be sent without TLS and without the operator's
    consent, so it must not leave this machine."""
    if is_local(address):
        return False
    # In the map of a remote cluster, a loopback address would name some other process on this machine.
    return are_on_this_machine(configured) if is_loopback(address) else not exposes_token
