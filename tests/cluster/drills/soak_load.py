"""The load of `make soak`: generated stubs at fixed rates, over a bounded data set."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections import Counter

import grpc

from kvraft.transport.listeners import split_address
from kvraft.v1 import kv_pb2, kv_pb2_grpc, message_pb2, message_pb2_grpc, session_pb2, session_pb2_grpc
from tests.cluster.support.harness import PATIENCE_S, Cluster

KEYS, LARGE_KEYS, USERS = 500, 4, 20
LARGE_BYTES = 400 << 10
BURST = 12
"""Concurrent calls in one round."""
TIMEOUT_S = 10.0
DEVICE = "phone"

EXPECTED = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED}
"""The statuses that kills, deadlines and cancellations cause."""
INTERRUPTED_WRITE = (grpc.StatusCode.INTERNAL, "Internal error from Core")
"""grpc.aio itself reports this if a stream ends during a write."""
SHED_WRITE = ("deadline", grpc.StatusCode.RESOURCE_EXHAUSTED)
"""The node refuses a write that it cannot apply before its deadline."""


class SoakLoad:
    """Calls one node. `outcomes` counts calls by activity and status."""

    def __init__(self, cluster: Cluster, node_id: int) -> None:
        self._cluster = cluster
        self._address = cluster.members[node_id].client_address
        self._random = random.Random(1)
        self._ids = itertools.count()
        self._large = self._random.randbytes(LARGE_BYTES)
        self._channel = cluster.channel(self._address)
        self._kv = kv_pb2_grpc.KvServiceStub(self._channel)
        self._messages = message_pb2_grpc.MessageServiceStub(self._channel)
        self.outcomes: Counter[tuple[str, str]] = Counter()
        self.unexpected: list[str] = []
        self.periods_s = {
            self.put: 0.2,
            self.get: 0.2,
            self.send: 0.4,
            self.receive: 0.5,
            self.large: 2.0,
            self.compressed: 1.0,
            self.watch: 1.0,
            self.scan: 2.0,
            self.deadline: 0.5,
            self.cancel: 0.5,
            self.disconnect: 1.0,
        }

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._channel, asyncio.TaskGroup() as tasks:
            sessions = session_pb2_grpc.SessionServiceStub(self._channel)
            for user in range(USERS):
                request = session_pb2.RegisterDeviceRequest(user_id=f"user{user}", device_id=DEVICE)
                await sessions.RegisterDevice(request, timeout=PATIENCE_S)
            for activity, period_s in self.periods_s.items():
                tasks.create_task(self._repeat(activity, period_s))

    async def _repeat(self, activity, period_s: float) -> None:
        while True:
            await asyncio.gather(activity(), asyncio.sleep(period_s))

    async def _count(self, name: str, calls) -> None:
        for result in await asyncio.gather(*calls, return_exceptions=True):
            code = grpc.StatusCode.OK
            if isinstance(result, asyncio.CancelledError):
                code = grpc.StatusCode.CANCELLED
            elif isinstance(result, grpc.aio.AioRpcError):
                code = result.code()
                is_expected = code in EXPECTED or (name, code) == SHED_WRITE
                if not is_expected and (code, result.details()) != INTERRUPTED_WRITE:
                    self.unexpected.append(f"{name}: {code.name}: {result.details()}")
            elif isinstance(result, BaseException):
                raise result
            self.outcomes[name, code.name] += 1

    def _small_put(self) -> kv_pb2.PutRequest:
        key = b"chat/small/%d" % self._random.randrange(KEYS)
        return kv_pb2.PutRequest(key=key, value=self._random.randbytes(100))

    def _large_put(self) -> kv_pb2.PutRequest:
        return kv_pb2.PutRequest(key=b"chat/large/%d" % self._random.randrange(LARGE_KEYS), value=self._large)

    def _large_get(self) -> kv_pb2.GetRequest:
        return kv_pb2.GetRequest(key=b"chat/large/%d" % self._random.randrange(LARGE_KEYS))

    async def put(self) -> None:
        await self._count("put", [self._kv.Put(self._small_put(), timeout=TIMEOUT_S) for _ in range(BURST)])

    async def get(self) -> None:
        """Each call has its own metadata, which the node's header cache must evict."""
        calls = [
            self._kv.Get(
                kv_pb2.GetRequest(key=self._small_put().key),
                timeout=TIMEOUT_S,
                metadata=[("x-call", str(next(self._ids)))],
            )
            for _ in range(BURST)
        ]
        await self._count("get", calls)

    async def send(self) -> None:
        messages = [
            message_pb2.Message(
                message_id=f"m{next(self._ids)}",
                sender_id="user0",
                user_id=f"user{self._random.randrange(1, USERS)}",
                content_type=message_pb2.CONTENT_TYPE_OPAQUE,
                payload=self._random.randbytes(200),
            )
            for _ in range(BURST)
        ]
        requests = [message_pb2.SendMessageRequest(message=each) for each in messages]
        await self._count("send", [self._messages.SendMessage(each, timeout=TIMEOUT_S) for each in requests])

    async def receive(self) -> None:
        await self._count("receive", [self._empty_queue(f"user{self._random.randrange(1, USERS)}")])

    async def _empty_queue(self, user_id: str) -> None:
        """Receives on a stream, cancels it and acknowledges with a unary call."""
        attach = {"attachment_id": 1, "user_id": user_id, "device_id": DEVICE, "window_messages": 256}
        request = message_pb2.ReceiveMessagesRequest(commands=[{"attach": attach}])
        call = self._messages.ReceiveMessages(timeout=TIMEOUT_S)
        with contextlib.suppress(asyncio.InvalidStateError):  # the call has failed; reading raises its status
            await call.write(request)
        seqs: list[int] = []
        async for response in call:
            seqs += [event.delivery.seq for event in response.events if event.HasField("delivery")]
            if seqs or any(each.WhichOneof("event") in ("queue_empty", "closed") for each in response.events):
                break
        call.cancel()
        if seqs:
            done = message_pb2.AcknowledgeMessagesRequest(user_id=user_id, device_id=DEVICE, seqs=seqs)
            await self._messages.AcknowledgeMessages(done, timeout=TIMEOUT_S)

    async def large(self) -> None:
        put, get = self._large_put(), self._large_get()
        await self._count(
            "large", [self._kv.Put(put, timeout=TIMEOUT_S), self._kv.Get(get, timeout=TIMEOUT_S)]
        )

    async def compressed(self) -> None:
        request = kv_pb2.PutRequest(key=b"chat/text", value=b"text " * self._random.choice((100, 20_000)))
        algorithm = self._random.choice((grpc.Compression.Gzip, grpc.Compression.Deflate))
        await self._count("compressed", [self._kv.Put(request, timeout=TIMEOUT_S, compression=algorithm)])

    async def watch(self) -> None:
        await self._count("watch", [self._watch(self._kv, responses=4)])

    async def _watch(self, kv, *, responses: int) -> None:
        request = kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"prefix": b"chat/small/"}})
        call = kv.Watch(timeout=TIMEOUT_S)
        with contextlib.suppress(asyncio.InvalidStateError):
            await call.write(request)
        for _ in range(responses):
            await call.read()
        call.cancel()

    async def scan(self) -> None:
        async def read_all() -> None:
            request = kv_pb2.StreamRangeRequest(range={"prefix": b"chat/"})
            async for _ in self._kv.StreamRange(request, timeout=TIMEOUT_S):
                if self._random.random() < 0.5:
                    await asyncio.sleep(0.1)  # backpressure

        await self._count("scan", [read_all()])

    async def deadline(self) -> None:
        """Puts that may expire at any stage, and long polls that expire at the node."""
        pull = message_pb2.PullMessagesRequest(user_id="user0", device_id=DEVICE, wait={"seconds": 5})
        calls = [
            self._kv.Put(self._small_put(), timeout=10 ** self._random.uniform(-3, -0.5)) for _ in range(6)
        ]
        await self._count("deadline", [*calls, self._messages.PullMessages(pull, timeout=0.2)])

    async def cancel(self) -> None:
        calls = [self._kv.Put(self._small_put()) for _ in range(BURST)]
        calls.append(self._kv.Get(self._large_get()))
        if self._random.random() < 0.2:
            calls.append(self._kv.Put(self._large_put()))
        await asyncio.sleep(self._random.uniform(0, 0.01))
        for call in calls:
            call.cancel()
        await self._count("cancel", calls)

    async def disconnect(self) -> None:
        """Opens a connection through a relay that drops it after a random number of bytes, which may be
        during the TLS handshake, an upload or a download."""
        relay = _Relay(self._address, bytes_max=int(2 ** self._random.uniform(8, 19)))
        listener = await asyncio.start_server(relay.serve, "127.0.0.1", 0)
        async with (
            listener,
            self._cluster.channel(f"127.0.0.1:{listener.sockets[0].getsockname()[1]}") as channel,
        ):
            kv = kv_pb2_grpc.KvServiceStub(channel)
            calls = [
                self._watch(kv, responses=1_000),
                kv.Put(self._small_put(), timeout=TIMEOUT_S),
                kv.Put(self._large_put(), timeout=TIMEOUT_S),
                kv.Get(self._large_get(), timeout=TIMEOUT_S),
            ]
            await self._count("disconnect", calls)


class _Relay:
    def __init__(self, address: str, *, bytes_max: int) -> None:
        self._address = address
        self._left_bytes = bytes_max

    async def serve(self, reader, writer) -> None:
        with contextlib.closing(writer):
            node_reader, node_writer = await asyncio.open_connection(*split_address(self._address))
            await asyncio.gather(self._copy(reader, node_writer), self._copy(node_reader, writer))

    async def _copy(self, reader, writer) -> None:
        with contextlib.suppress(OSError):
            while self._left_bytes > 0 and (data := await reader.read(self._left_bytes)):
                self._left_bytes -= len(data)
                writer.write(data)
                await writer.drain()
        writer.transport.abort()
