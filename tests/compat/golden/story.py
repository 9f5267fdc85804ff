"""What the node has gone through that is kept: something in every kind of row."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

from kvraft.client import Access, Client, ContactUpdate, Grant, KeyRange, Prekey, PrekeySet, Put

GOLDEN = Path(__file__).parents[2] / "data" / "golden"
"""A folder for each version."""
FLAGS = ("--segment-bytes=65536", "--flush-interval-ms=100")
FAILURES = 20
USERS = ("ann", "bob", "eve")
JWKS = """{"keys": [
    {"kid": "1", "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}
]}"""
"""The public key of RFC 8037."""


async def tell(client: Client) -> None:
    """Does everything once that the client of 0.2.0 can."""
    await client.kv.put(b"key", b"value")
    await client.kv.batch_write([Put(b"many/%d" % number, b"x" * number) for number in range(20)])
    await client.kv.delete(b"many/7")
    granted = await client.lease.grant(3 * 86_400)
    await client.kv.put(b"leased", b"1", lease_id=granted.lease.lease_id)

    for user_id in USERS:
        await client.sessions.register_device(user_id, "phone", label=f"{user_id}'s phone")
    await client.sessions.register_device("bob", "tablet")
    await client.sessions.open("ann", "phone", lease_id=granted.lease.lease_id, gateway_address="gateway:1")
    await client.contacts.update("ann", ContactUpdate(contact_id="bob", display_name="Bob"))
    await client.contacts.update("ann", ContactUpdate(contact_id="gone", display_name="Gone"))
    await client.contacts.delete("ann", "gone")
    await client.contacts.block("bob", "eve")
    await client.groups.create("friends", "ann", member_ids=["bob", "eve"], title="Friends")

    due = datetime.now(UTC) + timedelta(days=300)
    for text in ("first", "second", "third"):
        await client.messages.send("ann", to="bob", text=text)
    await client.messages.send("ann", group="friends", text="to all")
    await client.messages.send("ann", to="bob", text="later", deliver_time=due)
    failures = 0
    async for message in client.messages.receive("bob", "phone"):
        if message.message.text == "second":
            message.nack(reason="cannot be read")
            failures += 1
            if failures == FAILURES:  # and is a dead letter
                break
        elif message.message.text == "first":
            await message.ack()

    await client.prekeys.upload(
        "bob",
        "phone",
        identity_key=b"identity",
        signed_prekey=Prekey(1, b"signed"),
        sets=[PrekeySet("x25519", one_time=[Prekey(n, b"%d" % n) for n in (1, 2, 3)])],
    )
    await client.prekeys.take("bob", actor_id="ann")
    await client.auth.update_role("reader", [Grant(Access.READ, KeyRange.prefix(b"many/"))])
    await client.auth.update_principal("report", ["reader"])
    await client.auth.create_token("report")
    await client.auth.update_issuer("login", JWKS, audience="chat")
    await client.admin.erase_user("eve")


async def tell_of_level_9(client: Client) -> None:
    """Follows `tell`."""
    await client.kv.put(b"session", b"1", ttl_s=86_400)
    await client.kv.touch(b"session", ttl_s=2 * 86_400)
    await client.kv.increment(b"counter", ttl_s=86_400)
    await client.kv.put(b"owned", b"1", owner="ann", ttl_s=86_400)
    await client.groups.create("news", "ann", title="News", broadcast=True, open=True)
    await client.messages.send("ann", group="news", text="a post", keep_history=True)
    while (await client.groups.get("news")).pending_posts:  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    await client.groups.add("news", ["bob"], actor_id="bob")


async def answers(client: Client) -> str:
    """Returns, a line for each, what there is, in fields that later versions have too. Reading it changes
    nothing of that."""
    lines: list[object] = []
    async for kv in client.kv.stream_range(KeyRange()):
        lines.append([kv.key.decode(), kv.value.decode(), kv.mod_revision, kv.lease_id != 0])
        lines += [kv.expire_time.isoformat()] if kv.expire_time else []
    for user_id in USERS:
        lines += [line async for line in client.admin.export_user(user_id)] if user_id != "eve" else []
    prekeys = await client.prekeys.count("bob")
    lines += [[device.device_id, count.one_time] for device in prekeys.devices for count in device.counts]
    rights = await client.auth.get()
    lines += [[role.name, *map(repr, role.grants)] for role in rights.roles]
    lines += [[principal.name, *principal.roles] for principal in rights.principals]
    lines += [issuer.name for issuer in rights.issuers]
    return "".join(f"{json.dumps(line, sort_keys=True)}\n" for line in lines)
