"""Checks whether the cluster already exists before a node creates its data directory.

A founding node votes as if it had never voted. A node that has lost its data directory looks the same, and
two such nodes of three could elect a leader without the third, which has all the data. So a cluster starts
only when all initial members have met, and a member refuses a node that it knows with other data. If two new
nodes are configured differently, neither knows which is wrong, so both log it and wait.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from typing import Any

import grpc
import grpc.aio
import structlog

from kvraft.internal.v1 import raft_pb2, raft_pb2_grpc
from kvraft.node.protocols import levels
from kvraft.peers import channels, convert
from kvraft.peers.port import PeerPort
from kvraft.peers.tls_mismatch import TlsMismatch
from kvraft.storage.errors import DataDirectoryError
from kvraft.tls.credentials import CallerCredentials
from kvraft.wire.transports import TransportSetting

logger = structlog.get_logger(__name__)

ANSWER_TIMEOUT_S = 1.0
PAUSE_S = 0.05
ROUNDS_PER_LINE = 10
"""Rounds between log lines that name the missing members."""
MISCONFIGURED = grpc.StatusCode.INVALID_ARGUMENT
"""The status of a node without data whose configuration differs from the caller's."""
OTHER_CLUSTER = grpc.StatusCode.ALREADY_EXISTS
"""The status of a node whose data belongs to a cluster with another name, or to another cell."""


def difference(request: raft_pb2.MeetRequest, node_id: int, cluster_name: str, cell: int) -> str:
    """Describes how the caller's cluster name or cell differs from this node's; empty if neither does."""
    for key, own, other in (
        ("cluster_name", cluster_name, request.cluster_name),
        ("cell", cell, request.cell),
    ):
        if own != other:
            return f"{key} is {own!r} on node {node_id} but {other!r} on node {request.envelope.sender_id}"
    return ""


class Founder(raft_pb2_grpc.RaftServiceServicer):
    """An initial member of a cluster that has no data yet."""

    def __init__(
        self,
        *,
        cluster_id: int,
        cluster_name: str,
        node_id: int,
        peer_addresses: Mapping[int, str],
        credentials: CallerCredentials | None,
        transport: TransportSetting = "auto",
        cell: int = 0,
    ) -> None:
        """`cluster_id` is that of a cluster that begins, `peer_addresses` those of its members by id. Without
        credentials links are plaintext."""
        self._cluster_id = cluster_id
        self._cluster_name = cluster_name
        self._cell = cell
        self._node_id = node_id
        self._credentials = credentials
        self._transport = transport
        self._others = {peer: address for peer, address in peer_addresses.items() if peer != node_id}
        self._tls_mismatch = TlsMismatch(uses_tls=credentials is not None)
        self._disagreements: dict[int, grpc.aio.AioRpcError] = {}
        """By peer, while it answers with MISCONFIGURED or OTHER_CLUSTER."""

    async def meet(self, port: PeerPort) -> int | None:
        """Waits until all others have answered, and answers them by `port` until something else is served
        there. Returns the id of a cluster that is there and expects this node as a learner; None: one begins.

        Raises DataDirectoryError if the cluster is there and knows this node with other data, or if a
        majority of the initial members belongs to another cluster."""
        missing, rounds = dict(self._others), 0
        await port.serve(self)
        async with self._stubs() as stubs:
            while missing:
                answers = await asyncio.gather(*(self._meet_peer(peer, stubs[peer]) for peer in missing))
                for answer in answers:
                    if answer is not None and answer.joins:
                        return answer.cluster_id
                missing = {
                    peer: address
                    for (peer, address), answer in zip(missing.items(), answers, strict=True)
                    if answer is None
                }
                if missing:
                    rounds += 1
                    self._check_majority()
                    if rounds % ROUNDS_PER_LINE == 0:
                        logger.info(
                            "waiting for all initial members to bootstrap the cluster", missing=missing
                        )
                    await asyncio.sleep(ANSWER_TIMEOUT_S if self._disagreements else PAUSE_S)
        return None

    def _check_majority(self) -> None:
        """Raises DataDirectoryError if a majority of the initial members belongs to another cluster."""
        others = [each for each in self._disagreements.values() if each.code() is OTHER_CLUSTER]
        if 2 * len(others) > len(self._others) + 1:
            raise DataDirectoryError(
                f"the other initial members belong to another cluster: {others[0].details()}"
            )

    @contextlib.asynccontextmanager
    async def _stubs(self) -> AsyncIterator[dict[int, Any]]:
        async with contextlib.AsyncExitStack() as stack:
            yield {
                peer: raft_pb2_grpc.RaftServiceStub(
                    await stack.enter_async_context(
                        channels.channel(address, self._credentials, self._transport)
                    )
                )
                for peer, address in self._others.items()
            }

    async def _meet_peer(self, peer: int, stub: Any) -> raft_pb2.MeetResponse | None:
        """Returns another initial member's response, or None if it is unreachable."""
        envelope = raft_pb2.Envelope(
            cluster_id=self._cluster_id,
            sender_id=self._node_id,
            target_id=peer,
            sender_build=convert.build_to_proto(levels.OWN),
        )
        before = self._disagreements.pop(peer, None)
        try:
            answer: raft_pb2.MeetResponse = await stub.Meet(
                raft_pb2.MeetRequest(envelope=envelope, cluster_name=self._cluster_name, cell=self._cell),
                timeout=ANSWER_TIMEOUT_S,
                wait_for_ready=True,
            )
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.FAILED_PRECONDITION:
                raise DataDirectoryError(f"the cluster already exists: {error.details()}") from None
            if error.code() in (MISCONFIGURED, OTHER_CLUSTER):
                self._disagreements[peer] = error
                if before is None or before.details() != error.details():
                    logger.error(
                        "cannot bootstrap the cluster; correct the wrong setting and restart that node",
                        problem=error.details(),
                    )
            else:
                await self._tls_mismatch.check(peer, self._others[peer])
            return None
        return answer

    async def Meet(  # noqa: N802 - the name of the RPC
        self, request: raft_pb2.MeetRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> raft_pb2.MeetResponse:
        said, own = request.envelope, self._node_id
        if (said.cluster_id, said.target_id) != (self._cluster_id, own):
            members = ", ".join(map(str, sorted([own, *self._others])))
            problem = difference(request, own, self._cluster_name, self._cell) or (
                f"node {own} has the initial members {members}, but node {said.sender_id} lists others"
                if said.target_id == own
                else f"node {said.sender_id} lists the address of node {own} for node {said.target_id}"
            )
            await context.abort(
                MISCONFIGURED,
                f"{problem}; cluster_name, cell and initial_members must be the same on all nodes",
            )
        return raft_pb2.MeetResponse(joins=False)

    async def _refuse(self, _request: Any, context: grpc.aio.ServicerContext[Any, Any]) -> Any:
        """Answers the leader of a restored cluster, which calls its members before they have met."""
        await context.abort(grpc.StatusCode.UNAVAILABLE, f"node {self._node_id} has no data yet")

    RequestVote = AppendEntries = InstallSnapshot = Forward = _refuse
