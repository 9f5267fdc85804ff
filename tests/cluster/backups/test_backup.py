"""A backup that is restored: what comes back, and what must not."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.client import Client, Compacted, ContactUpdate, KeyRange, OutOfRange
from tests.cluster.support.harness import Cluster, Load, eventually, restore, run

USERS = ("ann", "bob", "eve")


async def _received(client: Client, count: int) -> list[str]:
    """The next messages of bob's phone, acknowledged."""
    texts = []
    async for message in client.messages.receive("bob", "phone"):
        texts.append(message.message.text)
        await message.ack()
        if len(texts) == count:
            break
    return texts


def test_restore_keeps_acknowledged_writes_and_refuses_lost_revisions(
    tmp_path: Path,
) -> None:
    saved, key, erasures = tmp_path / "monday.kvraft", tmp_path / "key", tmp_path / "erasures.jsonl"
    key.write_bytes(bytes(range(32)))
    encryption = f"--encryption-key={key}"

    async def story() -> None:
        old = Cluster(tmp_path / "old")
        async with old, old.client() as client:
            for user_id in USERS:
                await client.sessions.register_device(user_id, "phone")
            for text in ("1", "2", "3"):
                await client.messages.send("ann", to="bob", text=text)
            assert await _received(client, 1) == ["1"]
            await client.auth.update_principal("ops", ["operator"])
            await client.auth.create_token("ops")
            granted = await client.lease.grant(3_600)
            await client.kv.put(b"held", b"", lease_id=granted.lease.lease_id)
            async with Load(old, writers=8) as load:
                await load.more(200)
                before = dict(load.acknowledged)
                text = await run("kvctl", "--endpoints", old.endpoints, "backup", "create", saved, encryption)
                assert "of them keys" in text
                await load.more(50)
            assert await run("kvctl", "backup", "verify", saved, encryption) == text

            # What the restored cluster has never heard of.
            assert await _received(client, 2) == ["2", "3"]
            last = (await client.kv.put(b"lost", b"")).header.revision
            await client.contacts.update("bob", ContactUpdate(contact_id="lost", display_name="Lost"))
            copy = await client.contacts.sync("bob")
            await client.admin.erase_user("eve")
            listed = await run("kvctl", "--endpoints", old.endpoints, "audit", "export")
            erasures.write_text(listed)
            await old.kill(*old.node_ids)

            new, text = await restore(saved, old, tmp_path / "new", encryption, f"--erasures={erasures}")
            assert "Users erased again: 1" in text
            assert "--delete-push-tokens" in text
            assert "Tokens revoked: 1" in text
            async with new:
                found = {
                    kv.key: kv.value async for kv in client.kv.stream_range(KeyRange.prefix(b"chat/load/"))
                }
                assert before.items() <= found.items()
                assert (await client.kv.get(b"lost")).kv is None
                assert (await client.kv.get(b"held")).kv is None, "its lease ended"
                rights = await client.auth.get()
                assert ([each.name for each in rights.principals], rights.tokens) == (["ops"], ())
                watch = aiter(client.kv.watch(b"lost", start_revision=last))
                with pytest.raises(Compacted):
                    await anext(watch)
                with pytest.raises(OutOfRange) as refused:
                    await client.contacts.sync("bob", copy.revision)
                assert refused.value.reason == "RESYNC_REQUIRED"
                assert (await client.kv.put(b"new", b"")).header.revision > last
                # The phone has acknowledged these, and is given them again with what is new.
                await client.messages.send("ann", to="bob", text="4")
                assert await _received(client, 3) == ["2", "3", "4"]
                assert not (await client.admin.erase_user("eve")).existed

                async def all_vote() -> bool:
                    members = (await client.cluster.status()).members
                    return len(members) == 3 and not any(member.learner for member in members)

                await eventually(all_vote, "the others have everything and vote")
                await new.assert_equal_states()

    asyncio.run(story())


def test_an_end_users_cursor_survives_two_restores_of_one_backup(tmp_path: Path) -> None:
    saved = tmp_path / "monday.kvraft"
    cursors = {"phone": 0, "tv": 0}

    async def chat(cluster: Cluster, texts: list[str]) -> int:
        async with cluster.client() as service, cluster.client(token=cluster.user_token("bob")) as bob:
            await service.sessions.register_device("bob", "tv")
            for text in texts:
                await service.messages.send("ann", to="bob", text=text)
            for device_id, cursor in cursors.items():
                if cursor:
                    await bob.messages.acknowledge("bob", device_id, through_seq=cursor)
                pulled = await bob.messages.pull("bob", device_id, after_seq=cursor)
                assert [each.message.text for each in pulled.deliveries] == texts
                cursors[device_id] = pulled.deliveries[-1].seq
            return (await service.kv.put(b"chat/token", b"")).header.revision

    async def story() -> None:
        old = Cluster(tmp_path / "old", nodes=1, auth=True)
        async with old, old.admin() as admin:
            await admin.sessions.register_device("bob", "phone")
            await admin.messages.send("ann", to="bob", text="in the backup")
            cursors["phone"] = 1
            saved.write_bytes(b"".join([chunk.data async for chunk in admin.cluster.backup()]))
            revisions = [await chat(old, ["1", "2", "3"])]
        for name in ("first", "second"):
            new, _ = await restore(saved, old, tmp_path / name, "--accept-resurrection")
            async with new:
                revisions.append(await chat(new, [f"{name} {number}" for number in range(4)]))
        assert revisions[0] < revisions[1] < revisions[2] < 2**53

    asyncio.run(story())
