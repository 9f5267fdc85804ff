"""Both ends of `MigrationService`: the agreement, and the state transfer to nodes whose log was not
chosen."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
from google.protobuf import json_format

from kvraft.internal.v1 import migration_pb2, migration_pb2_grpc
from kvraft.internal.v1.migration_pb2 import AgreeRequest, AgreeResponse, LogPosition, MigrationRoute
from kvraft.migrations.agreement import Acceptor, propose
from kvraft.migrations.progress import Progress
from kvraft.node.node import Node
from kvraft.peers import channels
from kvraft.peers.network import PeerNetwork
from kvraft.peers.port import PeerPort
from kvraft.raft.configuration import Configuration, NodeId
from kvraft.raft.types import Index, SnapshotMetadata, Term
from kvraft.storage.chunks import chunks
from kvraft.storage.data_directory import write_atomically
from kvraft.storage.interfaces import Identity, InstalledSnapshot, SnapshotReceiver
from kvraft.storage.state import receive_state
from kvraft.storage.state.meta_records import decode_record, encode_record
from kvraft.tls.credentials import CallerCredentials
from kvraft.tls.peer_names import matches_host
from kvraft.wire.transports import TransportSetting

Context = grpc.aio.ServicerContext[Any, Any]

CALL_TIMEOUT_S = 3.0
RETRY_S = 0.3


def load_agreement(file: Path) -> AgreeResponse:
    """Reads an acceptor's state. Raises CorruptionError, OSError."""
    return json_format.ParseDict(decode_record(file, file.read_bytes(), "migration"), AgreeResponse())


def save_agreement(file: Path, state: AgreeResponse) -> None:
    """Writes an acceptor's state durably. Raises OSError."""
    write_atomically(file, encode_record(json_format.MessageToDict(state)))


class MigrationServicer(migration_pb2_grpc.MigrationServiceServicer):
    """Serves the members that have not migrated yet."""

    def __init__(
        self,
        identity: Identity,
        agree: Callable[[AgreeRequest], AgreeResponse],
        *,
        address_of: Callable[[NodeId], str | None],
        is_encrypted: bool,
        node: Node | None = None,
    ) -> None:
        """`node` is None until this node has migrated."""
        self._identity = identity
        self._agree = agree
        self._address_of = address_of
        self._is_encrypted = is_encrypted
        self._node = node

    def add_to(self, port: PeerPort) -> None:
        migration_pb2_grpc.add_MigrationServiceServicer_to_server(self, port.migration)

    async def Agree(self, request: AgreeRequest, context: Context) -> AgreeResponse:  # noqa: N802
        await self._authorize(request.route, context)
        return self._agree(request)

    async def FetchState(  # noqa: N802
        self, request: migration_pb2.FetchStateRequest, context: Context
    ) -> None:
        await self._authorize(request.route, context)
        if self._node is None or self._node.replica.fence.refusal is not None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no migrated state to send")
        with closing(await self._node.moment()) as view:
            rows = chunks(view.consume())
            while chunk := await asyncio.to_thread(next, rows, None):
                keys, values = zip(*chunk, strict=True)
                await context.write(migration_pb2.FetchStateResponse(keys=keys, values=values))
            last = migration_pb2.FetchStateResponse(
                applied=LogPosition(term=view.applied.term, index=view.applied.index),
                configuration=view.applied.configuration.encode(),
                state_digest=view.applied.digest,
            )
        await context.write(last)

    async def _authorize(self, route: MigrationRoute, context: Context) -> None:
        own, sender = self._identity, NodeId(route.sender_id)
        members = own.founders if self._node is None else self._node.replica.raft.configuration
        member, address = members.member(sender), self._address_of(sender)
        if (route.cluster_id, route.target_id) != (own.cluster_id, own.node_id):
            problem = f"this is node {own.node_id} of cluster {own.cluster_id:016x}"
        elif member is None or address is None or own.founders.member(sender) is None:
            problem = f"node {sender} is not a member of the migrated cluster"
        elif member.incarnation:
            problem = (
                f"node {sender} has already joined with another data directory; see `kvctl member reseed`"
            )
        elif self._is_encrypted and not matches_host(address, context.auth_context()):
            problem = f"the certificate of node {sender} does not match its address {address}"
        else:
            return
        await context.abort(grpc.StatusCode.FAILED_PRECONDITION, problem)


def serve_late_members(port: PeerPort, file: Path, node: Node, network: PeerNetwork) -> None:
    """Lets a migrated node pass on the outcome of the agreement, and its state."""
    outcome = load_agreement(file)
    MigrationServicer(
        network.identity,
        lambda _: outcome,
        address_of=network.address_of,
        is_encrypted=network.credentials is not None,
        node=node,
    ).add_to(port)


class Peers:
    """Calls the other members. Both operations retry until they succeed."""

    def __init__(
        self,
        identity: Identity,
        credentials: CallerCredentials | None,
        progress: Progress,
        transport: TransportSetting = "auto",
    ) -> None:
        self._identity = identity
        self._progress = progress
        self._channels = {
            member.node_id: channels.channel(member.peer_address, credentials, transport)
            for member in identity.founders.records
            if member.node_id != identity.node_id
        }
        self._errors: dict[int, str] = {}

    async def aclose(self) -> None:
        for channel in self._channels.values():
            await channel.close()

    async def agree(self, acceptor: Acceptor) -> LogPosition:
        """Returns the position that the cluster continues from."""

        async def broadcast(request: AgreeRequest) -> list[AgreeResponse]:
            own = acceptor.handle(request)  # first, so that a ballot is not reused after a crash
            others = await asyncio.gather(*(self._send_agree(peer, request) for peer in self._channels))
            return [own, *(state for state in others if state is not None)]

        clock = asyncio.get_running_loop().time
        while True:
            started = clock()
            position = await propose(self._identity.node_id, self._identity.founders.quorum, broadcast)
            if position is not None:
                acceptor.decide(position)
                return position
            self._progress.report("wait for a majority of the nodes to run this version", peers=self._errors)
            # Competing proposers must back off for longer than a round takes.
            await asyncio.sleep(random.uniform(0, RETRY_S + 2 * (clock() - started)))

    async def fetch(self, directory: Path) -> InstalledSnapshot:
        """Writes the state of any migrated node durably as a new generation in `directory`."""
        while True:
            for peer, channel in self._channels.items():
                request = migration_pb2.FetchStateRequest(route=self._route(peer))
                receiver = receive_state(directory)
                call = migration_pb2_grpc.MigrationServiceStub(channel).FetchState(request)
                snapshot = None
                try:
                    snapshot = await self._receive(call, receiver)
                    return snapshot
                except (grpc.aio.AioRpcError, ValueError) as error:
                    self._errors[peer] = _describe(error)
                finally:
                    call.cancel()
                    if snapshot is None:
                        receiver.abandon()
            self._progress.report("wait for the node with the chosen log", peers=self._errors)
            await asyncio.sleep(RETRY_S)

    async def _receive(
        self, parts: AsyncIterator[migration_pb2.FetchStateResponse], receiver: SnapshotReceiver
    ) -> InstalledSnapshot:
        rows = 0
        async for part in parts:
            self._progress.report("fetch state", rows=rows)
            await asyncio.to_thread(receiver.write_rows, list(zip(part.keys, part.values, strict=True)))
            rows += len(part.keys)
            if part.HasField("applied"):
                metadata = SnapshotMetadata(
                    index=Index(part.applied.index),
                    term=Term(part.applied.term),
                    configuration=Configuration.decode(part.configuration),
                )
                await asyncio.to_thread(receiver.finish, metadata, part.state_digest)
                return InstalledSnapshot(metadata=metadata, generation=receiver.generation)
        raise ValueError("the transfer ended early")

    async def _send_agree(self, peer: NodeId, request: AgreeRequest) -> AgreeResponse | None:
        addressed = AgreeRequest(route=self._route(peer))
        addressed.MergeFrom(request)
        stub = migration_pb2_grpc.MigrationServiceStub(self._channels[peer])
        try:
            state: AgreeResponse = await stub.Agree(addressed, timeout=CALL_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            self._errors[peer] = _describe(error)
            return None
        self._errors.pop(peer, None)
        return state

    def _route(self, peer: NodeId) -> MigrationRoute:
        own = self._identity
        return MigrationRoute(cluster_id=own.cluster_id, sender_id=own.node_id, target_id=peer)


def _describe(error: grpc.aio.AioRpcError | ValueError) -> str:
    if isinstance(error, ValueError):
        return str(error)
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return "runs an earlier version, or has no data to migrate"
    return error.details() or error.code().name
