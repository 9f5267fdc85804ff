"""The simulation with delivery markers and advancing cursors, on the production delivery hub.

Each user's `web` is connected with both, and often loses its connection together with the events in transit.
The users also write in its name, as over REST. Half of them have a plain queue consumer too, their phone.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.machine.users.accounts import fanout, sessions
from kvraft.machine.users.core.rows import receipt_options
from kvraft.machine.users.history import delivery_markers, history
from kvraft.machine.users.messages import read_markers
from kvraft.machine.users.queues import bodies, missed, queues
from kvraft.node.deliveries.attachment import Attachment, AttachOrder
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.events import Closed, Delivered
from kvraft.node.pacing import Pacer
from kvraft.rpc.admission.embedded_call import EmbeddedCall
from kvraft.rpc.core.freshness import SHARD
from kvraft.rpc.devices.credentials import DeviceContext
from kvraft.v1 import contact_pb2, history_pb2, message_pb2
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.mutants import _edit, _mutant
from tests.sim.differential.cluster import Client
from tests.sim.differential.faults import Faults
from tests.sim.synchronization.device import Device, Name, State, load, name_of
from tests.sim.synchronization.simulation import GROUPS, USERS, _Run

_WITH_CONSUMER = USERS[::2]


def _name(message: Message, user: str) -> Name:
    peer_id, group_id = missed.conversation_of(message, user)
    return ("group_id", group_id) if group_id else ("peer_id", peer_id)


class _Web(Device):
    """Follows the device protocol. Of the events, it applies those about markers and reactions itself."""

    def __init__(self, world: World, client: Client, user: str) -> None:
        super().__init__(client, user, snapshot=True, reactions=True)
        self._world, self._node, self._stream = world, None, None
        self._in_transit: list[message_pb2.Delivery] = []
        self.must_synchronize = True
        self.processed_seq = 0
        self.receipted_ids: set[str] = set()
        self.highest = Counter[tuple[Name, object]]()
        """The markers, the removed entries and the version of each entry's reactions."""

    def disconnect(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream, self.must_synchronize = None, True
        self._in_transit.clear()

    async def _connect(self) -> None:
        hello = {"lease_id": 5, "take_over": True, "ephemeral_read_receipts": True, "receipt_markers": True}
        hello["receipt_times"] = self.user in _WITH_CONSUMER  # their rows and timers must survive moves
        await self._client.propose(connect_device={"user_id": self.user, "device_id": "web", **hello})
        self._node = node = self._leader()
        if session := sessions.find(node.state, self.user, "web"):
            self._term, self._stream = node.term, node.deliveries.open_stream(self._transmit_soon)
            options = {"wants_reactions": True, "own_writes": [], "may_advance": True}
            window = {"window_messages": 256, "window_bytes": 1 << 20}
            device = {"user_id": self.user, "device_id": "web", "epoch": session.epoch}
            node.deliveries.attach(self._stream, AttachOrder(attachment_id=1, **device, **window, **options))

    def _leader(self):
        cells = self._world.cells
        return cells[cells[0].leader.cells.owner_of(self.user)].leader

    def _transmit_soon(self) -> None:
        self._world.loop.call_later(self._world.chance.choice((0, 0.3)), self._transmit)

    def _transmit(self) -> None:
        while self._stream is not None and (event := self._stream.take()) is not None:
            if isinstance(event, Closed):
                self.disconnect()
            elif isinstance(event, Delivered):
                self._in_transit.append(message_pb2.Delivery.FromString(event.encoded))

    def _raise(self, name: Name, what: object, value: int) -> None:
        self.highest[name, what] = max(self.highest[name, what], value)

    def receive(self) -> None:
        for delivery in self._in_transit:
            message, event = delivery.message, delivery.message.event
            name, kind = _name(message, self.user), event.WhichOneof("event")
            self.processed_seq = max(self.processed_seq, delivery.seq)
            if kind == "delivered":
                self._raise(name, "delivered", event.delivered.through_revision)
            elif kind == "read":
                assert not delivery.seq, "receipts: a read event is queued"
                self._raise(name, message.sender_id, event.read.through_revision)
            elif kind == "reacted":
                self._raise(name, event.reacted.revision, event.reacted.reactions.version)
            elif kind:
                self.must_synchronize = True
            elif message.HasField("receipt"):
                self.receipted_ids.update(message.receipt.message_ids)
            else:
                entry = history_pb2.HistoryEntry(revision=delivery.revision)
                self.state.entries.setdefault(name, {}).setdefault(delivery.revision, entry)
            self.events[kind or "queued"] += 1
        self._in_transit.clear()

    async def step(self, page_size: int = 0) -> history_pb2.SynchronizeResponse:
        """Connects if necessary, and makes one call."""
        while self._stream is None or self._node is not self._leader() or self._node.term != self._term:
            self.disconnect()
            await self._connect()
            await asyncio.sleep(0.05)
        self.receive()
        stream, is_periodic, self.must_synchronize = self._stream, not self.must_synchronize, False
        request = history_pb2.SynchronizeRequest(user_id=self.user, cursor=self.cursor, page_size=page_size)
        request.snapshot = request.reactions = True
        request.periodic, request.watching_device_id = is_periodic, "web"
        SHARD.set(shard_of(self.user))
        call = EmbeddedCall(DeviceContext("", ""), b"")
        try:
            async with asyncio.timeout(6):
                response = await self._client._handlers[self._node]["SynchronizeRequest"](request, call)
        except (RequestError, TimeoutError):
            self.disconnect()
        if self._stream is not stream:
            return history_pb2.SynchronizeResponse(has_more=True)
        if response.reload:
            self.state = State()
        for change in response.changes:
            await self._apply(change)
        self.receive()
        if not (response.advanced and self.must_synchronize):
            self.cursor = response.cursor
            self.events["advanced"] += response.advanced
        self.must_synchronize |= response.has_more or response.incomplete
        response.has_more = self.must_synchronize
        return response

    async def _apply(self, change: history_pb2.ConversationChange) -> None:
        await super()._apply(change)
        name, summary = name_of(change), change.conversation
        self._raise(name, "delivered", summary.delivered_revision)
        self._raise(name, self.user, summary.read_revision)
        self._raise(name, "removed", change.removed_through_revision)
        self._raise(name, "emptied", not change.HasField("conversation"))
        for marker in change.read_markers:
            self._raise(name, marker.user_id, marker.read_revision)
        for entry in self.state.entries.get(name, {}).values():
            self._raise(name, entry.revision, entry.reactions.version)


class ReceiptsRun(_Run):
    def __init__(self, world: World, faults: Faults) -> None:
        super().__init__(world, faults)
        self.devices = [_Web(world, self._client, user) for user in USERS]
        self._blocked: set[tuple[str, str]] = set()
        self._acknowledged = defaultdict[tuple[str, Name], dict[int, str]](dict)
        """By sender and conversation: the revisions and IDs of the messages for which a receipt is due."""
        self._receipts = defaultdict[str, set[str]](set)
        """The message IDs in the receipts that each user's phone has had."""
        for node in (node for cell in world.cells for node in cell.nodes):
            node.pacer = Pacer()
            node.deliveries = DeliveryHub(node)
        world.observers.append(self)

    def begin(self, cell: Cell, _: object) -> None:
        self._applying = cell.leader

    def write(self, *_: object) -> None: ...

    def end(self, _: object) -> None:
        self._applying.deliveries.publish(self._applying.machine.touched)

    async def _register(self, user: str) -> None:
        await self._client.propose(register_device={"user_id": user, "device_id": "web"})
        if user in _WITH_CONSUMER:
            await super()._register(user)

    async def _disturb(self) -> None:
        """Blocks change only while no receipt is due, so that the model knows which they stop."""
        user, other = self._chance.sample(USERS, 2)
        self._blocked ^= {(user, other)}
        kind = (
            contact_pb2.BlockUserRequest if (user, other) in self._blocked else contact_pb2.UnblockUserRequest
        )
        await self._client.write(kind(user_id=user, blocked_id=other))
        await super()._disturb()

    def _request(self, user: str, to: str) -> Message:
        device_id = self._chance.choice(("web", "", "", ""))
        if self._chance.random() < 0.3:
            name = {"group_id" if to in GROUPS else "peer_id": to}
            return history_pb2.MarkReadRequest(
                user_id=user, device_id=device_id, through_revision=1 << 52, **name
            )
        message = {"message_id": f"m{next(self._numbers)}", "sender_id": user, "sender_device_id": device_id}
        message |= {"group_id" if to in GROUPS else "user_id": to, "content_type": 1, "request_receipt": True}
        request = message_pb2.SendMessageRequest(
            message=message, keep_history=True, copy_to_sender=to in USERS
        )
        request.message.payload = bytes(self._chance.choice((0, 0, 900)))
        # As the device's connection does.
        user_row = self._state(user).get(history.direct(user, to).owner)
        request.first_receipt_only = to in GROUPS and receipt_options(user_row)[2]
        return request

    def _state(self, user: str):
        cells = self._world.cells
        return cells[cells[0].leader.cells.owner_of(user)].state

    async def _synchronize(self, device: _Web) -> None:
        for _ in range(self._chance.randrange(4, 16)):
            await asyncio.sleep(self._chance.expovariate(6))
            await device.step()
            if self._chance.random() < 0.15:
                device.disconnect()
            await self._acknowledge(device.user, "web", device.processed_seq)

    async def _acknowledge(self, user: str, device_id: str, through_seq: int) -> None:
        state, device = self._state(user), {"user_id": user, "device_id": device_id}
        queued = [each for each in queues.live_after(state, user, device_id, 0, 0) if each.seq <= through_seq]
        epoch = getattr(sessions.find(state, user, device_id), "epoch", 0)
        command = device | {"through_seq": through_seq, "epoch": epoch}
        if not queued or isinstance(await self._client.propose(acknowledge_messages=command), str):
            return
        for _, entry, message in queued:
            sender = message.sender_id
            if device_id == "phone" and sender != user:
                self._receipts[user].update(message.receipt.message_ids)
            if message.request_receipt and sender != user and (sender, user) not in self._blocked:
                self._acknowledged[sender, _name(message, sender)][entry.revision] = message.message_id

    async def _rest(self) -> None:
        for _ in range(3):  # the messages, their receipts, and what the first round left
            await self._faults.drain()
            await asyncio.sleep(1)
            for device in self.devices:
                device.receive()
                while device.must_synchronize:
                    await device.step()
                await self._acknowledge(device.user, "web", device.processed_seq)
                if device.user in _WITH_CONSUMER:
                    last_seq = queues.find(self._state(device.user), device.user, "phone").next_seq - 1
                    await self._acknowledge(device.user, "phone", last_seq)
        await super()._rest()
        for device in self.devices:
            await device.catch_up()
            await self._acknowledge(device.user, "web", device.processed_seq)
        await super()._rest()
        for device in self.devices:
            self._check_markers(device.user, await load(self._client, device.user))
            device.disconnect()  # what an advanced cursor has passed is now lost

    def _check_markers(self, user: str, state: State) -> None:
        for name, conversation in state.conversations.items():
            due = self._acknowledged[user, name]
            last = max(due, default=0)
            assert conversation.delivered_revision <= last, (
                f"receipts: {user} has too high a marker in {name}"
            )
            if last in state.entries[name] and conversation.delivered_revision < last:
                # A receipt that overtakes the first entry of a view is queued instead.
                assert due[last] in self.devices[USERS.index(user)].receipted_ids, "receipts: one is lost"
            if user in _WITH_CONSUMER:
                assert self._receipts[user].issuperset(due.values()), "receipts: a queue consumer lacks one"

    def _compare(self, device: _Web, expected: State) -> None:
        for name, conversation in expected.conversations.items():
            entries, highest = expected.entries[name], device.highest
            held = {each for each in device.state.entries.get(name, ()) if each > highest[name, "removed"]}
            if highest[name, "emptied"]:  # the queue may have delivered an evicted message afterward
                held = {each for each in held if each >= min(entries)}
            assert held == entries.keys(), f"receipts: {device.user} has {held} of {list(entries)} in {name}"
            wanted = {"delivered": conversation.delivered_revision, device.user: conversation.read_revision}
            wanted |= {revision: each.reactions.version for revision, each in entries.items()}
            wanted |= expected.markers[name] if name[0] == "peer_id" else {}
            for what, value in wanted.items():
                assert highest[name, what] >= value, f"receipts: {device.user} lacks {what} in {name}"


MUTANTS = tuple(
    _mutant(name, _edit(*edit))
    for name, edit in {
        "a marker has no record": (delivery_markers, "record", "journal.add_delivered(", "(lambda *_: ())("),
        "a marker has no event": (delivery_markers, "record", "in device_ids:", "in ():"),
        "own receipts count": (delivery_markers, "record", " or receipt.sender_id == user_id", ""),
        "consumers get no receipts": (fanout, "_resolve_targets", "device_id not in marked", "not marked"),
        "no receipt is the first": (bodies, "receipt_state", "return len(row) if", "return NO_RECEIPT if"),
        "an own marker is not reported": (read_markers, "_publish", "request.device_id,", '"",'),
        "an own message is not reported": (
            history,
            "_keep_for_sender",
            "effect.message.sender_device_id",
            '""',
        ),
        "a cursor overtakes events": (Attachment, "has_sent_all", "return ", "return True or "),
    }.items()
)
