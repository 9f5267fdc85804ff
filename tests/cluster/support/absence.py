"""A workload with an absent device, for the tests that interrupt a node's disk."""

from __future__ import annotations

import grpc

from kvraft.client import Client
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.queues import queues
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import gateway_pb2, gateway_pb2_grpc, message_pb2
from tests.cluster.support.harness import PATIENCE_S, eventually

DEVICE = "bob", "web"


class AbsenceLoad:
    """Ann writes to Bob, whose only device synchronizes and never acknowledges."""

    def __init__(self) -> None:
        self._sent: list[tuple[int, str, bool]] = []
        """The revision, ID and `keep_history` of each acknowledged send."""

    async def visit(self, client: Client, address: str) -> None:
        """Enables the policy, connects the device as a gateway does, and leaves it with a backlog."""
        await client.admin.update_quotas(absent_after_s=1)
        hello = {"user_id": DEVICE[0], "device_id": DEVICE[1], "ephemeral_read_receipts": True}
        async with grpc.aio.insecure_channel(address) as channel:
            stream = gateway_pb2_grpc.GatewayServiceStub(channel).Multiplex(timeout=PATIENCE_S)
            command = {"handle": 1, "open": {"hello": hello, "may_register": True}}
            await stream.write(gateway_pb2.MultiplexRequest(gateway_key=bytes(32), commands=[command]))
            while not (events := (await stream.read()).events):
                pass
            assert events[0].HasField("opened"), events
            await self.send(client)
            await client.sessions.revoke(DEVICE[0])

    async def send(self, client: Client) -> None:
        for keep_history in (True, False, True):
            sent = await client.messages.send("ann", to="bob", text="hello", keep_history=keep_history)
            self._sent.append((sent.header.revision, sent.message_id, keep_history))

    async def is_pruned(self, client: Client) -> bool:
        """Returns whether the queue has exactly the messages without history."""
        pages = [await client.messages.pull(*DEVICE)]
        while pages[-1].more:
            pages.append(await client.messages.pull(*DEVICE, after_seq=pages[-1].deliveries[-1].seq))
        messages = [each.message for page in pages for each in page.deliveries]
        queued = [each.message_id for each in messages if not each.event]
        return queued == [message_id for _, message_id, is_kept in self._sent if not is_kept]

    async def assert_kept(self, client: Client) -> None:
        await eventually(lambda: self.is_pruned(client), "only the messages without history are queued")
        history = {each.message.message_id async for each in client.history.all_messages("bob", peer="ann")}
        assert history == {message_id for _, message_id, is_kept in self._sent if is_kept}

    def problem(self, state: StateReader, revision: int) -> str:
        """Returns what is wrong with the state at a revision, if anything."""
        messages = [each.message for each in queues.live_after(state, *DEVICE, 0, 0)]
        conversation = conversations.find(state, history_rows.direct("bob", "ann"))
        if conversation is not None and any(each.event.HasField("synchronize") for each in messages):
            messages += [message_pb2.Message.FromString(each.message) for each in conversation.entries()]
        sent = {message_id for at, message_id, _ in self._sent if at <= revision}
        if lost := sent - {each.message_id for each in messages}:
            return f"the device would never get {sorted(lost)}"
        check = StateCheck(state)
        while check.step(1_000):
            pass
        return str(check.findings or "")
