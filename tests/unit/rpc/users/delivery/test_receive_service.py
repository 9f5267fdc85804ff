"""ReceiveMessages and PullMessages as they are on the wire, over a node that leads."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

import grpc
import grpc.aio
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.api import errors
from kvraft.internal.v1 import command_pb2
from kvraft.node.connection_limits import ConnectionLimit
from kvraft.rpc.users.delivery import pulling
from kvraft.v1 import lease_pb2, lease_pb2_grpc, message_pb2, message_pb2_grpc, session_pb2, session_pb2_grpc
from kvraft.v1.admin_pb2 import LIFETIME_POLICY_LEGACY, LIFETIME_POLICY_STANDARD
from tests.support.fakes.client_port import MEMBERS
from tests.support.fakes.one_node import OneNode, one_node

PATIENCE_S = 10.0
Command = message_pb2.ReceiveCommand


class World:
    """Stubs, and Bob with some devices."""

    def __init__(self, served: OneNode, channel: grpc.aio.Channel) -> None:
        self.served = served
        self.node = served.node
        self.messages: Any = message_pb2_grpc.MessageServiceStub(channel)
        self.sessions: Any = session_pb2_grpc.SessionServiceStub(channel)
        self.leases: Any = lease_pb2_grpc.LeaseServiceStub(channel)
        self.sent = 0

    async def device(self, device_id: str) -> int:
        """Registered and connected; the epoch."""
        lease = await self.leases.GrantLease(lease_pb2.GrantLeaseRequest(ttl_ms=1_000_000))
        await self.sessions.RegisterDevice(
            session_pb2.RegisterDeviceRequest(user_id="bob", device_id=device_id)
        )
        opened = await self.sessions.OpenSession(
            session_pb2.OpenSessionRequest(user_id="bob", device_id=device_id, lease_id=lease.lease.lease_id)
        )
        return int(opened.session.epoch)

    async def send(self, payload: bytes = b"hi") -> None:
        self.sent += 1
        message = message_pb2.Message(
            message_id=str(self.sent),
            sender_id="alice",
            user_id="bob",
            content_type=message_pb2.CONTENT_TYPE_OPAQUE,
            payload=payload,
        )
        await self.messages.SendMessage(message_pb2.SendMessageRequest(message=message))

    def receive(self) -> Receiving:
        return Receiving(self.messages)


class Receiving:
    """A stream."""

    def __init__(self, stub: Any) -> None:
        self._commands: asyncio.Queue[Sequence[Command] | None] = asyncio.Queue()
        self.call = stub.ReceiveMessages(self._requests())
        self._events: list[message_pb2.ReceiveEvent] = []

    async def _requests(self) -> AsyncIterator[message_pb2.ReceiveMessagesRequest]:
        while (commands := await self._commands.get()) is not None:
            yield message_pb2.ReceiveMessagesRequest(commands=commands)

    def say(self, *commands: Command) -> None:
        self._commands.put_nowait(commands)

    def done(self) -> None:
        self._commands.put_nowait(None)

    async def frame(self) -> message_pb2.ReceiveMessagesResponse:
        response = await self.call.read()
        assert isinstance(response, message_pb2.ReceiveMessagesResponse), "the stream has ended"
        return response

    async def end(self) -> None:
        """Reads on to the end."""
        while await self.call.read() is not grpc.aio.EOF:
            pass

    async def event(self) -> message_pb2.ReceiveEvent:
        while not self._events:
            self._events.extend((await self.frame()).events)
        return self._events.pop(0)

    async def events(self, *kinds: str) -> list[message_pb2.ReceiveEvent]:
        """The next ones, which are of these kinds."""
        found = [await self.event() for _ in kinds]
        assert [event.WhichOneof("event") for event in found] == list(kinds)
        return found


def attach(number: int, device_id: str, epoch: int, **more: int) -> Command:
    return Command(
        attach=Command.Attach(attachment_id=number, user_id="bob", device_id=device_id, epoch=epoch, **more)
    )


def acknowledge(number: int, through: int = 0, **more: Any) -> Command:
    return Command(acknowledge=Command.Acknowledge(attachment_id=number, through_seq=through, **more))


def with_world(scenario: Callable[[World], Awaitable[None]]) -> None:
    async def run() -> None:
        async with (
            asyncio.timeout(PATIENCE_S),
            one_node(members=MEMBERS) as served,
            grpc.aio.insecure_channel(served.endpoints) as channel,
        ):
            served.node.wall_ms = 1_700_000_000_000
            served.node.lead()
            await scenario(World(served, channel))

    asyncio.run(run())


def info(error: grpc.aio.AioRpcError) -> error_details_pb2.ErrorInfo:
    status = rpc_status.from_call(error)
    assert status is not None
    found = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(found)
    return found


def test_many_devices_share_a_stream() -> None:
    async def scenario(world: World) -> None:
        phone, laptop = await world.device("phone"), await world.device("laptop")
        await world.send()
        receiving = world.receive()
        receiving.say(attach(1, "phone", phone), attach(7, "laptop", laptop))
        found = [await receiving.event() for _ in range(4)]
        assert [event.WhichOneof("event") for event in found] == ["attached"] * 2 + ["delivery"] * 2
        assert [event.attachment_id for event in found] == [1, 7, 1, 7]
        assert (found[0].attached.ack_floor, found[0].attached.next_seq) == (0, 2)
        receiving.say(acknowledge(7, 1), Command(detach=Command.Detach(attachment_id=7)))
        confirmed, closed = await receiving.events("ack_confirmed", "closed")
        assert confirmed.ack_confirmed.ack_floor == 1
        assert (closed.attachment_id, closed.closed.code, closed.closed.reason) == (7, 0, "")
        receiving.say(acknowledge(1, seqs=[1]))
        await receiving.events("ack_confirmed", "queue_empty")

    with_world(scenario)


def test_follower_names_the_leader_and_keeps_the_stream_open() -> None:
    async def scenario(world: World) -> None:
        epoch = await world.device("phone")
        world.node.leads = False
        world.node.leader_id = 3
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        (closed,) = await receiving.events("closed")
        assert (closed.closed.reason, closed.closed.leader_id) == ("NOT_LEADER", 3)
        assert closed.closed.leader_address == MEMBERS[3].client_address
        assert closed.closed.code == grpc.StatusCode.FAILED_PRECONDITION.value[0]
        world.node.lead()
        receiving.say(attach(1, "phone", epoch))
        await receiving.events("attached", "queue_empty")
        assert "fresh" in world.node.waits

    with_world(scenario)


@pytest.mark.parametrize(
    ("field", "order"),
    [
        ("attach.user_id", Command.Attach(attachment_id=1, device_id="phone")),
        ("attach.device_id", Command.Attach(attachment_id=1, user_id="bob")),
        (
            "attach.window_messages",
            Command.Attach(attachment_id=1, user_id="bob", device_id="phone", window_messages=257),
        ),
        (
            "attach.window_bytes",
            Command.Attach(attachment_id=1, user_id="bob", device_id="phone", window_bytes=(4 << 20) + 1),
        ),
    ],
)
def test_attach_beyond_a_limit_is_refused(field: str, order: Command.Attach) -> None:
    async def scenario(world: World) -> None:
        receiving = world.receive()
        receiving.say(Command(attach=order))
        (closed,) = await receiving.events("closed")
        assert closed.closed.reason == "INVALID_ARGUMENT"
        assert field in closed.closed.message

    with_world(scenario)


@pytest.mark.parametrize(
    "said",
    [
        {"seqs": range(1, 1_002)},
        {"nacks": [message_pb2.Nack(seq=1, reason="x" * 257)]},
        {"nacks": [message_pb2.Nack(seq=1, delay={"seconds": 3_601})]},
        {"nacks": [message_pb2.Nack(seq=1, delay={"seconds": -1})]},
        {"through": 2},
    ],
)
def test_an_acknowledgement_that_breaks_a_rule_is_refused_individually(said: dict[str, Any]) -> None:
    async def scenario(world: World) -> None:
        epoch = await world.device("phone")
        await world.send()
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        await receiving.events("attached", "delivery")
        receiving.say(acknowledge(1, **said), acknowledge(1, 1))
        refused, confirmed = await receiving.events("command_refused", "ack_confirmed")
        assert refused.command_refused.reason == "INVALID_ARGUMENT"
        assert (refused.attachment_id, confirmed.ack_confirmed.ack_floor) == (1, 1)

    with_world(scenario)


def test_invalid_frame_is_refused_and_the_stream_continues() -> None:
    async def scenario(world: World) -> None:
        epoch = await world.device("phone")
        await world.send()
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        await receiving.events("attached", "delivery")
        for commands, about in (([], 0), ([Command()], 0), ([attach(1, "phone", epoch)], 1)):
            receiving.say(*commands)
            (refused,) = await receiving.events("command_refused")
            assert refused.attachment_id == about
            assert refused.command_refused.reason == "INVALID_ARGUMENT"
        receiving.say(acknowledge(1, 1))
        await receiving.events("ack_confirmed")

    with_world(scenario)


def test_events_are_batched_up_to_a_limit() -> None:
    async def scenario(world: World) -> None:
        epoch = await world.device("phone")
        for _ in range(20):
            await world.send(bytes(20_000))
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        found = 0
        while found < 20:
            frame = await receiving.frame()
            found += sum(event.HasField("delivery") for event in frame.events)
            assert frame.ByteSize() < (64 << 10) + 21_000

    with_world(scenario)


def test_half_closed_stream_is_served_while_attached() -> None:
    async def scenario(world: World) -> None:
        epoch = await world.device("phone")
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        receiving.done()
        await receiving.events("attached", "queue_empty")
        await world.send()
        await receiving.events("delivery")
        await world.sessions.RevokeSessions(session_pb2.RevokeSessionsRequest(user_id="bob"))
        (closed,) = await receiving.events("closed")
        assert closed.closed.code == grpc.StatusCode.UNAUTHENTICATED.value[0]
        assert await receiving.call.read() is grpc.aio.EOF

    with_world(scenario)


@pytest.mark.parametrize(
    ("lifetimes", "failures"), [(LIFETIME_POLICY_LEGACY, 1), (LIFETIME_POLICY_STANDARD, 0)]
)
def test_a_broken_connection_counts_as_a_failure_only_under_the_legacy_policy(
    lifetimes: int, failures: int
) -> None:
    async def scenario(world: World) -> None:
        command = command_pb2.Command(user_data={"update_lifetime_policy": {"policy": lifetimes}})
        await world.node.write(command.SerializeToString(), grows_state=False)
        epoch = await world.device("phone")
        await world.send()
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        await receiving.events("attached", "delivery")
        receiving.call.cancel()
        request = message_pb2.GetQueueRequest(user_id="bob", device_id="phone")
        while world.node.deliveries.attachment_count:
            await world.messages.GetQueue(request)  # the node notices when it does
        await world.send()  # a failure would have been proposed before it
        assert (await world.messages.GetQueue(request)).queue.attempts == failures

    with_world(scenario)


def test_a_stop_ends_streams_and_waiting_pulls() -> None:
    async def scenario(world: World) -> None:
        epoch = await world.device("phone")
        receiving = world.receive()
        receiving.say(attach(1, "phone", epoch))
        await receiving.events("attached", "queue_empty")
        pull = message_pb2.PullMessagesRequest(user_id="bob", device_id="phone", wait={"seconds": 60})
        pulling_ = asyncio.ensure_future(world.messages.PullMessages(pull))
        waiters = world.node.queue_waiters
        while not waiters.limit.taken:
            await world.messages.GetQueue(message_pb2.GetQueueRequest(user_id="bob", device_id="phone"))
        world.node.is_stopping = True
        world.node.deliveries.shut_down()
        waiters.wake_all()
        (closed,) = await receiving.events("closed")
        assert closed.closed.reason == "SHUTTING_DOWN"
        assert await receiving.call.read() is grpc.aio.EOF
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await pulling_
        assert info(failed.value).reason == "SHUTTING_DOWN"
        assert not waiters.limit.taken

    with_world(scenario)


def test_an_unhealthy_node_ends_waiting_pulls() -> None:
    async def scenario(world: World) -> None:
        await world.device("phone")
        pull = message_pb2.PullMessagesRequest(user_id="bob", device_id="phone", wait={"seconds": 60})
        waiting = asyncio.ensure_future(world.messages.PullMessages(pull))
        while not world.node.queue_waiters.limit.taken:
            await world.messages.GetQueue(message_pb2.GetQueueRequest(user_id="bob", device_id="phone"))
        world.node.health.refusal = errors.no_leader(0)
        world.node.queue_waiters.wake_all()
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await waiting
        assert info(failed.value).reason == "NO_LEADER"

    with_world(scenario)


def test_pulls_have_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pulling, "RESPONSE_BYTES_MAX", 2_000)

    async def scenario(world: World) -> None:
        world.node.queue_waiters.limit = ConnectionLimit(0)
        await world.device("phone")
        wait = message_pb2.PullMessagesRequest(user_id="bob", device_id="phone", wait={"seconds": 1})
        for request, code in (
            (
                message_pb2.PullMessagesRequest(user_id="bob", device_id="phone", max_messages=257),
                grpc.StatusCode.INVALID_ARGUMENT,
            ),
            (
                message_pb2.PullMessagesRequest(user_id="bob", device_id="phone", wait={"seconds": 61}),
                grpc.StatusCode.INVALID_ARGUMENT,
            ),
            (wait, grpc.StatusCode.RESOURCE_EXHAUSTED),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as failed:
                await world.messages.PullMessages(request)
            assert failed.value.code() is code
        for _ in range(3):
            await world.send(bytes(1_500))
        pulled = await world.messages.PullMessages(wait)
        assert (len(pulled.deliveries), pulled.more) == (1, True)

    with_world(scenario)


def test_follower_refuses_an_ephemeral_message_and_names_the_leader() -> None:
    async def scenario(world: World) -> None:
        await world.device("phone")
        world.node.leads = False
        world.node.leader_id = 3
        message = message_pb2.Message(
            message_id="m", sender_id="alice", user_id="bob", content_type=message_pb2.CONTENT_TYPE_TEXT
        )
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await world.messages.SendMessage(message_pb2.SendMessageRequest(message=message, ephemeral=True))
        found = info(failed.value)
        assert (found.reason, found.metadata["leader_id"]) == ("NOT_LEADER", "3")
        assert found.metadata["leader_address"] == MEMBERS[3].client_address

    with_world(scenario)


def test_attach_frames_that_arrive_during_a_read_index_share_the_next_one() -> None:
    count = 20

    async def scenario(world: World) -> None:
        epochs = [await world.device(f"d{number}") for number in range(4)]
        read_indexes = 0

        async def slow_read_index() -> None:
            nonlocal read_indexes
            read_indexes += 1
            await asyncio.sleep(0.2)

        world.node.fresh = slow_read_index
        stream = world.receive()
        for number in range(count):
            stream.say(attach(number + 1, f"d{number % 4}", epochs[number % 4]))
        attached = []
        while len(attached) < count:
            if (event := await stream.event()).HasField("attached"):
                attached.append(event.attachment_id)
        assert attached == list(range(1, count + 1))
        assert 2 <= read_indexes < count
        stream.call.cancel()

    with_world(scenario)
