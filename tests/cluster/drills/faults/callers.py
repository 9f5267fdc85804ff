"""kvraft's callers, with default options and the manual's retry loops."""

from __future__ import annotations

import asyncio
import itertools
import ssl
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, chdir
from typing import Any

import grpc
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import WebSocketException

from kvraft.client import DeadlineExceeded, OutcomeUnknown, Unavailable
from kvraft.v1 import message_pb2, message_pb2_grpc
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from tests.cluster.drills.faults.deployment import GATEWAY, Deployment, endpoints
from tests.cluster.drills.faults.flows import Flow
from tests.cluster.support.devices import text
from tests.cluster.support.harness import PATIENCE_S
from tests.docs.blocks import ROOT, blocks_of

DEVICES, LIBRARY, GENERATED = "Devices", "Library", "Generated client"
_LIBRARY_ERRORS = Unavailable, DeadlineExceeded, OutcomeUnknown
_DEVICE_ERRORS = OSError, WebSocketException


class Phone:
    """A device on the gateway's WebSocket. It reconnects when it is next used, and keeps its queue cursor."""

    def __init__(self, deployment: Deployment, user_id: str) -> None:
        self._tls = ssl.create_default_context(cafile=deployment.directory / "gateway" / "ca.pem")
        self._hello = {"token": deployment.token(user_id), "device_id": "phone"}
        self._socket: ClientConnection | None = None
        self._call_ids = itertools.count(1)

    async def close(self) -> None:
        socket, self._socket = self._socket, None
        if socket is not None:
            await socket.close()

    async def log_in(self) -> None:
        async with self._connected():
            while not (await self._read()).HasField("ready"):
                pass

    async def send(self, request: message_pb2.SendMessageRequest) -> None:
        call = {"id": next(self._call_ids), "method": "SendMessage", "request": request.SerializeToString()}
        async with self._connected():
            await self._write(calls=[call])
            while not (results := (await self._read()).results):
                pass
        if results[0].HasField("error"):
            raise ConnectionError(results[0].error.reason)

    async def receive(self, flow: Flow) -> None:
        async with self._connected():
            for delivery in (await self._read()).deliveries:
                flow.arrive(delivery.message.payload)
                self._hello["processed_through_seq"] = delivery.seq
                await self._write(acknowledge_through_seq=delivery.seq)

    @asynccontextmanager
    async def _connected(self) -> AsyncIterator[None]:
        try:
            if self._socket is None:
                url = f"wss://{GATEWAY}/v1/device"
                self._socket = await connect(url, subprotocols=["kvraft.v1.proto"], ssl=self._tls, proxy=None)
                await self._write(hello=self._hello)
            yield
        except BaseException:
            await self.close()
            raise

    async def _write(self, **fields: Any) -> None:
        await self._socket.send(ConnectDeviceRequest(**fields).SerializeToString())

    async def _read(self) -> ConnectDeviceResponse:
        frame = ConnectDeviceResponse.FromString(await self._socket.recv())
        if frame.HasField("close"):
            raise ConnectionError(f"closed with {frame.close.reason}")
        if frame.HasField("ready"):
            cursor = "device_revision", "registration_id", "processed_through_seq"
            self._hello |= {name: getattr(frame.ready, name) for name in cursor}
        return frame


class Callers(AsyncExitStack):
    """The flows of one trial, with new users and connections."""

    def __init__(self, deployment: Deployment, tasks: asyncio.TaskGroup) -> None:
        super().__init__()
        self.flows: list[Flow] = []
        self._deployment, self._tasks = deployment, tasks

    async def start(self, hosts: Sequence[str]) -> None:
        """The clients get the nodes in this order."""
        async with self._deployment.client("service", *hosts, timeout_s=PATIENCE_S) as self._setup:
            self._log_in()
            await self._chat("messages")
            await self._use_library(hosts)
            await self._use_stubs("messages", hosts)
            if self._deployment.is_sharded:
                await self._chat("a group of cell 1", group=self._deployment.new_id(1))
                await self._use_stubs("messages through cell 1", ["cell1"])

    def add(self, flow: Flow, *loops: Coroutine[Any, Any, None]) -> None:
        self.flows.append(flow)
        for loop in loops:
            task = self._tasks.create_task(loop)
            self.push_async_callback(asyncio.wait, [task])
            self.callback(task.cancel)

    async def _user(self, cell: int = 0) -> str:
        user_id = self._deployment.new_id(cell)
        await self._setup.sessions.register_device(user_id, "phone")
        return user_id

    def _log_in(self) -> None:
        async def log_in(number: int) -> None:
            phone = Phone(self._deployment, self._deployment.new_id())
            await phone.log_in()
            flow.arrive(number)
            await phone.close()

        flow = Flow(DEVICES, "logins", interval_s=0.5, writes=3)
        self.add(flow, flow.send(log_in, *_DEVICE_ERRORS))

    async def _chat(self, name: str, group: str = "") -> None:
        flow, ann, bob = Flow(DEVICES, name), await self._user(1 if group else 0), await self._user()
        if group:
            await self._setup.groups.create(group, ann, member_ids=[bob])
        sender, recipient = Phone(self._deployment, ann), Phone(self._deployment, bob)
        self.push_async_callback(sender.close)
        self.push_async_callback(recipient.close)

        async def send(number: int) -> None:
            await sender.send(text(group or bob, str(number), is_group=bool(group)))

        self.add(
            flow,
            flow.send(send, *_DEVICE_ERRORS),
            flow.receive(lambda: recipient.receive(flow), *_DEVICE_ERRORS),
        )

    async def _use_library(self, hosts: Sequence[str]) -> None:
        """One client sends, receives, puts and watches."""
        client = await self.enter_async_context(self._deployment.client("service", *hosts))
        messages, events = Flow(LIBRARY, "messages"), Flow(LIBRARY, "watch", is_idempotent=False)
        ann, bob = await self._user(), await self._user()
        seq, revision = 0, (await self._setup.kv.put(ann.encode(), b"")).header.revision

        async def send(number: int) -> None:
            await client.messages.send(
                ann, to=bob, text=str(number), message_id=str(number), keep_history=True
            )

        async def receive() -> None:
            nonlocal seq
            processed = seq  # only a new loop may repeat unacknowledged messages
            async for received in client.messages.receive(bob, "phone"):
                if received.seq > processed:
                    seq = received.seq
                    messages.arrive(received.text)
                received.ack_soon()

        async def put(number: int) -> None:
            await client.kv.put(ann.encode(), b"%d" % number)

        async def watch() -> None:
            nonlocal revision
            async for event in client.kv.watch(ann.encode(), start_revision=revision + 1):
                revision = event.revision
                events.arrive(event.kv.value)

        self.add(messages, messages.send(send, *_LIBRARY_ERRORS), messages.receive(receive, *_LIBRARY_ERRORS))
        self.add(events, events.send(put, *_LIBRARY_ERRORS), events.receive(watch, *_LIBRARY_ERRORS))

    async def _use_stubs(self, name: str, hosts: Sequence[str]) -> None:
        stub = message_pb2_grpc.MessageServiceStub(self.enter_context(self._channel(hosts)))
        flow, ann, bob = Flow(GENERATED, name), await self._user(), await self._user()
        poll = message_pb2.PullMessagesRequest(user_id=bob, device_id="phone", wait={"seconds": 1})

        async def call(method: Any, request: Any) -> Any:
            try:
                return await asyncio.to_thread(method, request, timeout=5)
            except grpc.RpcError as error:
                raise ConnectionError(error.details()) from error

        async def send(number: int) -> None:
            request = text(bob, str(number))
            request.message.sender_id = ann
            await call(stub.SendMessage, request)

        async def pull() -> None:
            for delivery in (await call(stub.PullMessages, poll)).deliveries:
                poll.after_seq = delivery.seq
                flow.arrive(delivery.message.payload)

        self.add(flow, flow.send(send, ConnectionError), flow.receive(pull, ConnectionError))

    def _channel(self, hosts: Sequence[str]) -> grpc.Channel:
        """Runs the manual's code."""
        blocks = blocks_of(ROOT / "docs" / "clients" / "grpc.md")
        (code,) = (each.code for each in blocks if "grpc.secure_channel" in each.code)
        code = code.replace("127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005", ",".join(endpoints(*hosts)))
        names: dict[str, Any] = {}
        with chdir(self._deployment.directory / "service"):
            exec(code.replace('"protos/', f'"{ROOT}/protos/'), names)
        return names["channel"]
