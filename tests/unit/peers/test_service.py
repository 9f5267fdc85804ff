"""What peers ask of this node: one snapshot at a time, streams one after the other."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest

from kvraft.internal.v1 import raft_pb2, raft_pb2_grpc
from kvraft.machine.snapshot_check import SnapshotCheck
from kvraft.node.disk.jobs import Jobs
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.protocols import levels
from kvraft.node.protocols.forwarding import ForwardRequest
from kvraft.node.settings import NodeSettings
from kvraft.peers import convert, snapshots
from kvraft.peers.network import PeerNetwork
from kvraft.peers.service import RaftServicer
from kvraft.peers.streams import ACCEPTED, OutboundStream
from kvraft.raft.configuration import Configuration, Member
from kvraft.raft.messages import InstallSnapshot
from kvraft.raft.types import Index, NodeId, SnapshotMetadata, Term
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.storage.interfaces import Identity
from tests.unit.rpc.conftest import OPTIONS

CLUSTER_ID, LEADER, FOLLOWER = 7, NodeId(1), NodeId(2)
MEMBERS = Configuration.of((LEADER, FOLLOWER, NodeId(3)))
IDENTITY = Identity(
    cluster_id=CLUSTER_ID, cluster_name="test", node_id=FOLLOWER, incarnation=22, founders=MEMBERS
)
METADATA = SnapshotMetadata(index=Index(9), term=Term(2), configuration=MEMBERS)
CHECK = SnapshotCheck(revision=0, clock_ms=0)
BUILD = convert.build_to_proto(levels.OWN)
ENVELOPE = raft_pb2.Envelope(cluster_id=CLUSTER_ID, sender_id=LEADER, target_id=FOLLOWER, sender_build=BUILD)
HEADER = raft_pb2.InstallSnapshotRequest(
    header=raft_pb2.InstallSnapshotRequest.Header(
        envelope=ENVELOPE, term=2, last_included_index=9, last_included_term=2, configuration=MEMBERS.encode()
    )
)
ROWS = raft_pb2.InstallSnapshotRequest(
    rows=raft_pb2.InstallSnapshotRequest.Rows(keys=[b"key"], values=[b"value"])
)


def trailer() -> raft_pb2.InstallSnapshotRequest:
    checksum = snapshots.RowsChecksum()
    checksum.add(b"key", b"value")
    return raft_pb2.InstallSnapshotRequest(
        trailer=raft_pb2.InstallSnapshotRequest.Trailer(row_count=1, checksum=checksum.digest())
    )


class Step:
    """Something that a thread does: when it has begun, and when it may end."""

    def __init__(self) -> None:
        self._begun = threading.Event()
        self.may_end = threading.Event()

    def take(self) -> None:
        self._begun.set()
        assert self.may_end.wait(10), "nobody let this thread go on"

    async def begun(self) -> None:
        assert await asyncio.to_thread(self._begun.wait, 10), "no thread came here"


class Disk:
    """Makes receivers and writes down what they do. The first one waits at its steps."""

    def __init__(self) -> None:
        self.events: list[str] = []
        self.opening, self.writing = Step(), Step()
        self.writing.may_end.set()
        self.opening.may_end.set()

    def new_receiver(self) -> Receiver:
        generation = 2 + sum(event.startswith("open ") for event in self.events)
        self.events.append(f"open {generation}")
        if generation == 2:
            self.opening.take()
        self.events.append(f"opened {generation}")
        return Receiver(self, generation)


class Receiver:
    """Implements `kvraft.storage.interfaces.SnapshotReceiver`."""

    def __init__(self, disk: Disk, generation: int) -> None:
        self.generation = generation
        self._disk = disk

    def write_rows(self, rows: list[tuple[bytes, bytes]]) -> None:
        self._disk.events.append(f"write {self.generation}")
        if self.generation == 2:
            self._disk.writing.take()
        self._disk.events.append(f"written {self.generation}")

    def finish(self, metadata: SnapshotMetadata, digest: int, *, accepts_mismatch: bool) -> None:
        self._disk.events.append(f"finish {self.generation}")

    def abandon(self) -> None:
        self._disk.events.append(f"abandon {self.generation}")


class Node:
    """Takes what arrives."""

    jobs = Jobs()

    def __init__(self) -> None:
        self.replica: Any = self
        self.raft = SimpleNamespace(
            configuration=MEMBERS, term=2, leader_id=LEADER, applied_index=0, validation_error=lambda _: None
        )
        self.machine = SimpleNamespace(revision=0, clock_ms=0)
        self.members: Any = self
        self.settings = NodeSettings()
        self.installed: list[int] = []
        self.forwarded: list[int] = []

    def receive_snapshot(
        self, message: InstallSnapshot, generation: int, on_installed: Callable[[bool], None]
    ) -> None:
        self.installed.append(generation)
        on_installed(True)

    def note_identity(self, *_: object) -> None:
        """Every data directory will do."""

    def has_removed(self, node_id: NodeId) -> bool:
        return bool(self.raft.configuration.has_removed(node_id))

    def receive_forwarded(self, follower: NodeId, request: ForwardRequest) -> None:
        assert follower == LEADER
        self.forwarded.append(request.group_id)  # type: ignore[union-attr]

    def wake(self) -> None:
        """Nobody sleeps."""

    gather = wake


@pytest.fixture
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture
def disk() -> Disk:
    return Disk()


async def parts_of(*parts: raft_pb2.InstallSnapshotRequest) -> AsyncIterator[Any]:
    for part in parts:
        yield part


async def one_turn() -> None:
    """Everything that could go on by itself has."""
    for _ in range(20):
        await asyncio.sleep(0)


@pytest.mark.parametrize("cancellations", [1, 2])
def test_abandoned_transfer_waits_for_its_thread(
    runner: asyncio.Runner, disk: Disk, cancellations: int
) -> None:
    disk.writing.may_end.clear()

    async def give_up() -> None:
        receiving = asyncio.create_task(
            snapshots.receive(parts_of(ROWS, trailer()), METADATA, disk.new_receiver, CHECK)
        )
        await disk.writing.begun()
        for _ in range(cancellations):
            receiving.cancel()
            await one_turn()
        assert not receiving.done()
        assert disk.events == ["open 2", "opened 2", "write 2"]
        disk.writing.may_end.set()
        with pytest.raises(asyncio.CancelledError):
            await receiving

    runner.run(give_up())
    assert disk.events == ["open 2", "opened 2", "write 2", "written 2", "abandon 2"]


def test_transfer_abandoned_at_its_start_leaves_nothing_behind(runner: asyncio.Runner, disk: Disk) -> None:
    disk.opening.may_end.clear()

    async def give_up() -> None:
        receiving = asyncio.create_task(snapshots.receive(parts_of(ROWS), METADATA, disk.new_receiver, CHECK))
        await disk.opening.begun()
        receiving.cancel()
        await one_turn()
        assert not receiving.done()
        disk.opening.may_end.set()
        with pytest.raises(asyncio.CancelledError):
            await receiving

    runner.run(give_up())
    assert disk.events == ["open 2", "opened 2", "abandon 2"]


class Service:
    """The service behind a real server, and a channel to it."""

    def __init__(self, node: Node, disk: Disk) -> None:
        network = PeerNetwork(
            identity=IDENTITY, address_book=AddressBook(Configuration(), {}), vote_timeout_ms=100
        )
        self.servicer = RaftServicer(
            check_commands=check_commands,
            node=node,  # type: ignore[arg-type]
            network=network,
            new_receiver=disk.new_receiver,
        )
        self.network = network

    async def __aenter__(self) -> raft_pb2_grpc.RaftServiceStub:
        self._server = grpc.aio.server(options=OPTIONS)
        raft_pb2_grpc.add_RaftServiceServicer_to_server(self.servicer, self._server)
        port = self._server.add_insecure_port("127.0.0.1:0")
        await self._server.start()
        self._channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=OPTIONS)
        return raft_pb2_grpc.RaftServiceStub(self._channel)

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()
        await self._server.stop(None)
        await self.network.close()


ONE_AFTER_THE_OTHER = [
    *("open 2", "opened 2", "write 2", "written 2", "abandon 2"),
    *("open 3", "opened 3", "write 3", "written 3", "finish 3"),
]


@pytest.mark.parametrize("is_gone", [False, True])
def test_snapshot_transfer_waits_for_the_previous_one_to_end(
    runner: asyncio.Runner, disk: Disk, is_gone: bool
) -> None:
    """Also when the sender of that one has gone, and when one comes in between, which is superseded
    while it waits. Every sender is answered."""
    disk.writing.may_end.clear()
    node = Node()

    async def supersede() -> None:
        async with Service(node, disk) as stub:
            first = stub.InstallSnapshot(parts_of(HEADER, ROWS, trailer()), timeout=10)
            await disk.writing.begun()
            if is_gone:
                first.cancel()
            others = [
                asyncio.create_task(
                    stub.InstallSnapshot(parts_of(HEADER, ROWS, trailer()), timeout=10).code()
                )
                for _ in range(2)
            ]
            (superseded,), (newest,) = await asyncio.wait(others, return_when=asyncio.FIRST_COMPLETED)
            assert await superseded is grpc.StatusCode.ABORTED
            assert disk.events == ["open 2", "opened 2", "write 2"]
            disk.writing.may_end.set()
            assert await newest is grpc.StatusCode.OK
            assert await first.code() is (grpc.StatusCode.CANCELLED if is_gone else grpc.StatusCode.ABORTED)

    runner.run(supersede())
    assert disk.events == [
        *("open 2", "opened 2", "write 2", "written 2", "abandon 2"),
        *("open 3", "opened 3", "write 3", "written 3", "finish 3"),
    ]
    assert node.installed == [3]


class Context:
    """One side of a stream without a wire, for what a real one does too quickly to be seen."""

    def __init__(self) -> None:
        self.headers_sent = asyncio.Event()
        self.headers_may_go = asyncio.Event()

    async def send_initial_metadata(self, _: object) -> None:
        self.headers_sent.set()
        await self.headers_may_go.wait()


async def group_frames(*group_ids: int) -> AsyncIterator[raft_pb2.ForwardRequest]:
    yield raft_pb2.ForwardRequest(envelope=ENVELOPE)
    for group_id in group_ids:
        yield raft_pb2.ForwardRequest(group=raft_pb2.ForwardRequest.Group(group_id=group_id))


def test_superseded_stream_forwards_no_more_frames(runner: asyncio.Runner, disk: Disk) -> None:
    """However late the first handler learns that its headers have gone."""
    node = Node()

    async def overtake() -> None:
        servicer = Service(node, disk).servicer
        first, second = Context(), Context()
        slow = asyncio.create_task(servicer.Forward(group_frames(1, 2), first))  # type: ignore[arg-type]
        await first.headers_sent.wait()
        second.headers_may_go.set()
        await servicer.Forward(group_frames(3), second)  # type: ignore[arg-type]
        first.headers_may_go.set()
        await slow

    runner.run(overtake())
    assert node.forwarded == [3]


class Call:
    """A call that is accepted at once and never answered."""

    def __init__(self) -> None:
        self.accepted = asyncio.Event()

    async def initial_metadata(self) -> tuple[tuple[str, str], ...]:
        self.accepted.set()
        return (ACCEPTED,)

    async def __aiter__(self) -> AsyncIterator[raft_pb2.ForwardResponse]:
        await asyncio.Event().wait()
        yield raft_pb2.ForwardResponse()

    def cancel(self) -> None:
        """Nothing is under way."""


def test_reopened_stream_starts_disconnected(runner: asyncio.Runner) -> None:
    """What is given to it would be sent before the peer has put it behind the one before."""

    async def open_again() -> None:
        call = Call()
        stream: OutboundStream[raft_pb2.ForwardRequest, raft_pb2.ForwardResponse] = OutboundStream(
            name="test",
            open_call=lambda _: call,
            first_frame=raft_pb2.ForwardRequest,
            on_response=lambda _: None,
            on_refused=lambda _: None,
            on_broken=lambda: None,
            on_nonsense=lambda _: None,
            spawn=asyncio.create_task,
        )
        stream.open()
        await call.accepted.wait()
        await one_turn()
        assert stream.is_connected
        stream.close()
        stream.open()
        assert not stream.is_connected
        stream.close()
        await one_turn()

    runner.run(open_again())


KNOWN = Configuration(
    (
        Member(node_id=LEADER, is_voter=True, incarnation=11),
        Member(node_id=FOLLOWER, is_voter=True, incarnation=22),
    ),
    NodeId(4),
    level=levels.OWN.level_max,
)


@pytest.mark.parametrize(
    ("envelope", "why"),
    [
        ({"cluster_id": 8}, "this is cluster"),
        ({"target_id": 3}, "this is node 2, not node 3"),
        ({"sender_id": FOLLOWER}, "is not a peer"),
        ({"sender_id": 4}, "was removed from the cluster"),
        ({"sender_id": 4, "target_incarnation": 21}, "was removed from the cluster"),
        ({"sender_id": 4, "target_id": 3}, "was removed from the cluster"),
        ({"sender_incarnation": 12}, "kvctl member reseed 1"),
        ({"sender_incarnation": 0}, "kvctl member reseed 1"),
        ({"target_incarnation": 21}, "kvctl member reseed 2"),
        (
            {"sender_build": raft_pb2.Build(version="2", level_min=90, level_max=91)},
            "supports levels 90 to 91",
        ),
        ({"sender_build": raft_pb2.Build(level_min=2, level_max=1)}, "invalid version"),
        ({"sender_build": raft_pb2.Build()}, "invalid version"),
        ({"sender_id": 5}, ""),
        ({}, ""),
    ],
    ids=str,
)
def test_peer_stream_is_accepted_only_with_a_valid_envelope(
    runner: asyncio.Runner, disk: Disk, envelope: dict[str, Any], why: str
) -> None:
    """Who is not known yet may have joined in an entry that has still to come."""

    async def story() -> None:
        node = Node()
        node.raft.configuration = KNOWN
        right = {
            "cluster_id": CLUSTER_ID,
            "sender_id": LEADER,
            "target_id": FOLLOWER,
            "sender_incarnation": 11,
            "target_incarnation": 22,
            "sender_build": BUILD,
        }
        async with Service(node, disk) as stub:
            said = raft_pb2.Envelope(**right | envelope)
            call = stub.Forward(parts_of(raft_pb2.ForwardRequest(envelope=said)))
            if why:
                with pytest.raises(grpc.aio.AioRpcError, match=why) as refused:
                    await call.read()
                assert refused.value.code() is grpc.StatusCode.FAILED_PRECONDITION
            else:
                assert ACCEPTED in tuple(await call.initial_metadata())

    runner.run(story())


def test_reseeded_node_does_not_vote_for_a_candidate_that_knows_its_old_directory(
    runner: asyncio.Runner, disk: Disk
) -> None:
    """A removed member that still runs would otherwise be elected by its former configuration."""

    async def story() -> None:
        node = Node()
        node.raft.configuration = Configuration()
        async with Service(node, disk) as stub:
            envelope = raft_pb2.Envelope(
                cluster_id=CLUSTER_ID,
                sender_id=LEADER,
                target_id=FOLLOWER,
                target_incarnation=21,
                sender_build=BUILD,
            )
            with pytest.raises(grpc.aio.AioRpcError, match="not using the data directory"):
                await stub.RequestVote(raft_pb2.RequestVoteRequest(envelope=envelope, term=10))

    runner.run(story())


def test_newly_joined_node_defers_meet_requests_as_unavailable(runner: asyncio.Runner, disk: Disk) -> None:
    """Of a cluster that was restored, whose id differs from that of one that begins."""

    async def story() -> None:
        node = Node()
        node.raft.configuration = Configuration()
        async with Service(node, disk) as stub:
            envelope = raft_pb2.Envelope(cluster_id=99, sender_id=LEADER, target_id=FOLLOWER)
            with pytest.raises(grpc.aio.AioRpcError) as waits:
                await stub.Meet(raft_pb2.MeetRequest(envelope=envelope))
            assert waits.value.code() is grpc.StatusCode.UNAVAILABLE

    runner.run(story())


@pytest.mark.parametrize(
    ("sender", "is_known", "joins"), [(LEADER, True, None), (LEADER, False, False), (4, False, True)]
)
def test_empty_initial_member_learns_whether_to_bootstrap_join_or_reseed(
    runner: asyncio.Runner, disk: Disk, sender: int, is_known: bool, joins: bool | None
) -> None:
    """Not if it had data, and not if it is to come as a learner."""
    founders = Configuration.of((LEADER, FOLLOWER), (4,))

    async def story() -> None:
        node = Node()
        node.raft.configuration = KNOWN if is_known else founders
        async with Service(node, disk) as stub:
            envelope = raft_pb2.Envelope(
                cluster_id=CLUSTER_ID,
                sender_id=sender,
                target_id=FOLLOWER,
                sender_build=convert.build_to_proto(levels.OWN),
            )
            call = stub.Meet(raft_pb2.MeetRequest(envelope=envelope))
            if joins is None:
                with pytest.raises(grpc.aio.AioRpcError, match="kvctl member reseed 1"):
                    await call
            else:
                assert (await call).joins is joins

    runner.run(story())


def test_a_new_node_with_another_cluster_name_learns_both_names(runner: asyncio.Runner, disk: Disk) -> None:
    async def story() -> None:
        async with Service(Node(), disk) as stub:
            envelope = raft_pb2.Envelope(cluster_id=99, sender_id=LEADER, target_id=FOLLOWER)
            with pytest.raises(grpc.aio.AioRpcError, match=r"cluster_name is '\w+' on .* but 'typo' on"):
                await stub.Meet(raft_pb2.MeetRequest(envelope=envelope, cluster_name="typo"))

    runner.run(story())


def test_a_snapshot_is_charged_at_the_size_of_the_senders_state(runner: asyncio.Runner, disk: Disk) -> None:
    disk.writing.may_end.clear()
    node, header = Node(), raft_pb2.InstallSnapshotRequest()
    header.CopyFrom(HEADER)
    header.header.state_bytes = 10**9

    async def receive() -> None:
        async with Service(node, disk) as stub:
            call = stub.InstallSnapshot(parts_of(header, ROWS, trailer()), timeout=10)
            await disk.writing.begun()
            charged_bytes = node.jobs.copies_bytes
            disk.writing.may_end.set()
            await call
            assert 10**9 <= charged_bytes < 1.5 * 10**9
            assert node.jobs.copies_bytes == 0

    runner.run(receive())
