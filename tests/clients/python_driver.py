"""The driver of the Python library: see `driver`."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path
from typing import Any

import grpc.aio

from kvraft.client import (
    Client,
    DeviceListStaleError,
    KeyRange,
    KvraftError,
    MessageEdited,
    OutgoingMessage,
    ReceivedMessage,
    Retention,
    TlsFiles,
)
from kvraft.v1 import kv_pb2, kv_pb2_grpc

Tell = Callable[[dict[str, Any]], None]
"""Writes an event."""

VALUE = bytes(256)
"""What `load` puts."""


class PythonDriver:
    """Each method that is no detail does what its name says, and returns the answer."""

    def __init__(self) -> None:
        self._client = Client("127.0.0.1:1")
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._received: dict[int, dict[int, ReceivedMessage]] = {}
        """Messages that were not acknowledged, by the request that receives them."""

    async def run(self) -> None:
        """Does what each line of the input says, until there is none."""
        reader = asyncio.StreamReader(limit=1 << 20)
        await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), sys.stdin
        )
        async for line in reader:
            request = json.loads(line)
            number = request.pop("id")
            self._tasks[number] = asyncio.create_task(self._serve(number, request.pop("do"), request))
        await self._client.close()

    async def _serve(self, number: int, what: str, arguments: dict[str, Any]) -> None:
        def say(kind: str, said: dict[str, Any]) -> None:
            print(json.dumps({"id": number, kind: said}), flush=True)

        def tell(event: dict[str, Any]) -> None:
            say("event", event)

        try:
            if what in ("receive", "watch", "hold", "lock"):
                arguments["tell"] = tell
            if what == "receive":
                arguments["number"] = number
            say("ok", await getattr(self, what)(**arguments) or {})
        except KvraftError as error:
            say("error", {"reason": error.reason, "applied": error.applied, "message": str(error)})
        except asyncio.CancelledError:
            say("ok", {})
        finally:
            del self._tasks[number]

    async def stop(self, of: int) -> None:
        if (task := self._tasks.get(of)) is not None:
            task.cancel()
            await asyncio.wait((task,))

    async def connect(
        self,
        endpoints: str,
        timeout_s: float,
        ca_file: str | None = None,
        cert_file: str | None = None,
        key_file: str | None = None,
        token: str | None = None,
        token_file: str | None = None,
    ) -> None:
        await self._client.close()
        self._endpoints = endpoints
        tls = ca_file and TlsFiles(
            ca_file=Path(ca_file),
            cert_file=Path(cert_file) if cert_file else None,
            key_file=Path(key_file) if key_file else None,
        )
        self._client = Client(
            endpoints, timeout_s=timeout_s, tls=tls or None, token=Path(token_file) if token_file else token
        )

    async def put(self, key: str, value: str, lease_id: int = 0) -> dict[str, Any]:
        written = await self._client.kv.put(key.encode(), value.encode(), lease_id=lease_id)
        return {"revision": written.header.revision}

    async def get(self, key: str) -> dict[str, Any]:
        kv = (await self._client.kv.get(key.encode())).kv
        return {} if kv is None else {"value": kv.value.decode(), "version": kv.version}

    async def increment(self, key: str, ttl_s: float, owner: str | None = None) -> dict[str, Any]:
        counter = await self._client.kv.increment(key.encode(), ttl_s=ttl_s, owner=owner)
        return {"value": counter.value, "expire_s": int(counter.expire_time.timestamp())}

    async def touch(self, key: str, ttl_s: float, owner: str | None = None) -> dict[str, Any]:
        kv = (await self._client.kv.touch(key.encode(), ttl_s=ttl_s, owner=owner)).kv
        return {} if kv is None else {"value": kv.value.decode(), "expire_s": int(kv.expire_time.timestamp())}

    async def register(self, user_id: str, device_id: str) -> None:
        await self._client.sessions.register_device(user_id, device_id)

    async def revoke(self, user_id: str) -> None:
        await self._client.sessions.revoke(user_id)

    async def send(self, sender_id: str, user_id: str, message_id: str, text: str) -> dict[str, Any]:
        sent = await self._client.messages.send(sender_id, to=user_id, text=text, message_id=message_id)
        return {"revision": sent.header.revision, "duplicate": sent.duplicate}

    async def send_batch(self, sender_id: str, user_id: str, message_id: str, text: str) -> None:
        message = OutgoingMessage(
            sender_id=sender_id, to=user_id, payload=text.encode(), message_id=message_id
        )
        (result,) = await self._client.messages.send_in_order([message])
        if isinstance(result, KvraftError):
            raise result

    async def receive(
        self, user_id: str, device_id: str, number: int, tell: Tell, is_worker: bool = False
    ) -> None:
        received = self._received[number] = {}
        async for message in self._client.messages.receive(user_id, device_id, fail_on_disconnect=is_worker):
            received[message.seq] = message
            edited = {"edited": message.event.message_id} if isinstance(message.event, MessageEdited) else {}
            tell(
                {"seq": message.seq, "message_id": message.message.message_id, "text": message.text} | edited
            )

    async def ack(self, of: int, seq: int) -> None:
        await self._received[of].pop(seq).ack()

    async def watch(self, prefix: str, start_revision: int, tell: Tell) -> None:
        keys = KeyRange.prefix(prefix.encode())
        async for batch in self._client.kv.watch(keys, start_revision=start_revision).batches():
            tell({"revision": batch.revision, "keys": [event.kv.key.decode() for event in batch.events]})

    async def hold(self, ttl_s: float, tell: Tell) -> None:
        async with self._client.lease.hold(ttl_s) as lease:
            tell({"lease_id": lease.lease_id})
            await lease.lost.wait()

    async def lock(self, name: str, ttl_s: float, tell: Tell) -> None:
        async with self._client.lock(name, ttl_s=ttl_s) as lock:
            tell({"fencing_token": lock.fencing_token})
            await lock.lost.wait()

    async def converse(self, sender_id: str, user_id: str, device_id: str, **given: str) -> dict[str, Any]:
        client, message_id = self._client, given["message_id"]
        updated = await client.settings.update(user_id, history_retention=Retention(max_messages=7))
        said: dict[str, Any] = {"max_messages": updated.settings.history_retention.max_messages}
        await client.push.set_token(user_id, device_id, given["token"])
        began_s = time.monotonic()
        await client.push.lease(wait_s=0.3)
        said["waited_ms"] = (time.monotonic() - began_s) * 1000
        async with aclosing(client.sessions.watch_presence(sender_id, [user_id]).batches()) as batches:
            said["watched"] = (await anext(batches)).events[0].user_id
        stale = [OutgoingMessage(sender_id=sender_id, to=user_id, device_payloads={(user_id, "lost"): b""})]
        said["extra_devices"] = [
            json.dumps([{"user_id": user, "device_id": device} for user, device in error.extra])
            for error in await client.messages.send_many(stale) + await client.messages.send_in_order(stale)
            if isinstance(error, DeviceListStaleError)
        ]
        media = await client.media.upload(sender_id, given["value"].encode())
        await client.messages.send(
            sender_id, to=user_id, message_id=message_id, media=media, keep_history=True
        )
        said["file"] = (await client.media.read(media, viewer_id=user_id)).decode()
        await client.messages.edit(sender_id, message_id, to=user_id, text=given["text"])
        said["history"] = (await client.history.messages(user_id, peer=sender_id)).entries[0].message.text
        return said | {"token": (await client.push.lease()).entries[0].token}

    async def load(self, callers: int, seconds: float, plain: bool) -> dict[str, Any]:
        end_s = time.monotonic() + seconds
        puts = 0

        async def call(key: bytes) -> None:
            nonlocal puts
            while time.monotonic() < end_s:
                try:
                    if plain:
                        await stub.Put(kv_pb2.PutRequest(key=key, value=VALUE))
                    else:
                        await self._client.kv.put(key, VALUE)
                except grpc.aio.AioRpcError as error:
                    if error.code() is not grpc.StatusCode.UNAVAILABLE:
                        raise
                else:
                    puts += 1

        async with grpc.aio.insecure_channel(self._endpoints) as channel:
            stub = kv_pb2_grpc.KvServiceStub(channel)
            await asyncio.gather(*(call(b"load %d" % number) for number in range(callers)))
        return {"puts": puts}


if __name__ == "__main__":
    asyncio.run(PythonDriver().run())
