"""An application that follows the last release's manual, and must run unchanged on this library and cluster.

Usage: old_program.py ENDPOINTS NAME [CA CERT KEY TOKEN]. Prints the version of its library.
"""

import asyncio
import sys
from pathlib import Path

import kvraft
from kvraft import client as library
from kvraft.client import Client, Compare, KeyRange, KvraftError, NotFound, OutgoingMessage, Put, SyncClient


async def keys(client: Client, prefix: bytes) -> None:
    key = prefix + b"a"
    revision = (await client.kv.put(key, b"1")).header.revision
    assert (await client.kv.compare_and_set(key, b"2", expected_revision=revision)).succeeded
    assert (await client.kv.txn(compare=[Compare.value(key) == b"2"], success=[Put(key, b"3")])).succeeded
    values = []
    async for event in client.kv.watch(key, start_revision=revision):
        values.append(event.kv.value)
        if len(values) == 3:
            break
    assert values == [b"1", b"2", b"3"]
    async with client.lease.hold(60) as held:
        await client.kv.put(prefix + b"leased", b"", lease_id=held.lease_id)
        assert (await client.kv.count(KeyRange.prefix(prefix))).count == 2
    assert [each.key async for each in client.kv.stream_range(KeyRange.prefix(prefix))] == [key]


async def messages(client: Client, name: str) -> None:
    ann, bob, *others = users = [f"{name}-{number}" for number in range(201)]
    await asyncio.gather(*(client.sessions.register_device(each, "phone") for each in users))
    await client.groups.create(name, ann, member_ids=[bob, *others[:49]])
    for first in range(49, len(others), 50):
        await client.groups.add(name, others[first : first + 50], actor_id=ann)
    ids = [f"m{number}" for number in range(100)]
    outgoing = [OutgoingMessage(sender_id=ann, group=name, text="hi", message_id=each) for each in ids]
    errors = [each for each in await client.messages.send_many(outgoing) if isinstance(each, KvraftError)]
    assert not errors, (len(errors), errors[0].reason, errors[0])
    assert (await client.messages.send(ann, group=name, text="hi", message_id="m0")).duplicate
    await client.contacts.block(bob, others[0])
    await client.messages.send(others[0], to=bob, text="blocked")
    async with asyncio.timeout(60):  # a sharded cluster may queue a group's messages after the response
        while len((await client.messages.pull(bob, "phone", max_messages=200)).deliveries) < len(ids):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    received = []
    async for each in client.messages.receive(bob, "phone", until_empty=True):
        received.append(each.delivery.message.message_id)
        await each.ack()
    assert sorted(received) == sorted(ids)
    assert not (await client.messages.pull(bob, "phone")).deliveries
    (error,) = await asyncio.gather(client.messages.pull(bob, "tablet"), return_exceptions=True)
    assert isinstance(error, NotFound)
    assert error.reason == "DEVICE_NOT_FOUND"


async def main(endpoints: str, name: str, options: dict) -> None:
    async with Client(endpoints, **options) as client:
        await keys(client, f"chat/{name}/".encode())
        await messages(client, name)


if __name__ == "__main__":
    endpoints, name, *files = sys.argv[1:]
    options: dict = {"timeout_s": 60}
    if files:
        ca, cert, key, token = map(Path, files)
        options |= {"tls": library.TlsFiles(ca_file=ca, cert_file=cert, key_file=key), "token": token}
    asyncio.run(main(endpoints, name, options))
    with SyncClient(endpoints, **options) as blocking:
        assert blocking.kv.get(f"chat/{name}/a".encode()).kv.value == b"3"
    print(kvraft.__version__)
