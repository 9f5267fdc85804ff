"""Rights on real nodes: nobody comes in who does not belong, and nobody stays."""

from __future__ import annotations

import asyncio
import json
import time
from functools import partial
from pathlib import Path

import grpc
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from jwt.algorithms import OKPAlgorithm

from kvraft.api.operations import contract
from kvraft.client import (
    Access,
    AuditAction,
    Client,
    Grant,
    KeyRange,
    LeaseNotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Users,
)
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually, run


async def _refusal(channel: grpc.aio.Channel, path: str) -> grpc.StatusCode:
    """How a method ends that is asked with an empty message and without credentials."""

    async def requests():  # type: ignore[no-untyped-def]
        yield b""

    call = channel.stream_stream(path)(requests(), timeout=PATIENCE_S)
    return await call.code()


async def _is_told_that_nothing_was_applied(client: Client) -> bool:
    try:
        await client.kv.put(b"chat/0", b"")
    except Unauthenticated as refusal:
        return "nothing was applied" in str(refusal)
    except OutcomeUnknown:  # gRPC may lose the status of a stream that ends while it is written to
        return False
    return False


def test_missing_or_revoked_credentials_are_refused(tmp_path: Path) -> None:
    token_file = tmp_path / "root.token"

    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            kvctl = ("kvctl", "--endpoints", cluster.endpoints)
            await run(*kvctl, "principal", "set", "root", "admin")
            token_file.write_text(await run(*kvctl, "token", "add", "root"))
            await run(*kvctl, "auth", "enable")
            audit = await run(*kvctl, f"--token-file={token_file}", "audit", "list", "-o", "json")
            assert [json.loads(line)["action"] for line in audit.splitlines()] == [
                "enable-auth",
                "create-token",
                "update-principal",
            ]
            async with Client(cluster.endpoints, token=token_file, timeout_s=PATIENCE_S) as root:
                await everybody_is_asked(cluster)
                async with Client(cluster.endpoints, register=False, timeout_s=PATIENCE_S) as nobody:
                    does = partial(_is_told_that_nothing_was_applied, nobody)
                    await eventually(does, "a write without credentials is refused")
                await root.auth.update_role("chat", [Grant(Access.WRITE, KeyRange.prefix(b"chat/"))])
                await root.auth.update_principal("chat", ["chat"])
                await root.auth.update_principal("other", ["service"])
                made = await root.auth.create_token("chat", days=1)
                async with Client(cluster.endpoints, token=made.token, timeout_s=PATIENCE_S) as chat:
                    await streams_end(root, chat, made.token_id)
                # What was said holds on every node, and after all of them began again.
                await cluster.kill(*cluster.node_ids)
                for node_id in cluster.node_ids:
                    cluster.start(node_id)
                await everybody_is_asked(cluster)
                assert (await root.auth.who_am_i()).roles == ("admin",)
                entries = [entry async for entry in root.admin.all_audit_entries()]
                assert [(each.principal, each.action, each.subject) for each in entries[:2]] == [
                    ("root", AuditAction.DELETE_TOKEN, made.token_id),
                    ("root", AuditAction.UPDATE_ROLE, "chat"),
                ]
                await root.auth.disable()
            async with cluster.client() as anybody:
                await eventually(lambda: _is_let_in(anybody), "nobody is asked any more")

    async def everybody_is_asked(cluster: Cluster) -> None:
        """Every method of the contract, on every node."""

        async def is_asked(address: str, asked: list[str]) -> bool:
            # Another pool has another idea of when to connect again.
            options = [("grpc.use_local_subchannel_pool", 1)]
            async with grpc.aio.insecure_channel(address, options=options) as channel:
                found = {path: await _refusal(channel, path) for path in asked}
                return set(found.values()) == {grpc.StatusCode.UNAUTHENTICATED}

        services = [service for file in contract() for service in file.services_by_name.values()]
        paths = [f"/{service.full_name}/{method.name}" for service in services for method in service.methods]
        # These authenticate each device instead, which test_devices.py checks.
        paths = [each for each in paths if not each.endswith(("/Multiplex", "/ConnectDevice"))]
        assert len(paths) > 50
        for member in cluster.members.values():
            address = member.client_address
            # A node learns it within a second. Until then whoever begins a long answer would have to read it.
            for asked in (["/kvraft.v1.KvService/Get"], paths):
                does = partial(is_asked, address, asked)
                await eventually(does, "every method wants to know who asks")

    async def streams_end(root: Client, chat: Client, token_id: str) -> None:
        await chat.kv.put(b"chat/1", b"")
        with pytest.raises(PermissionDenied, match="'chat'"):
            await chat.kv.put(b"other", b"")
        with pytest.raises(PermissionDenied):
            await anext(aiter(chat.kv.watch(KeyRange(b"chat/", b""))))
        # A lease is of who has it granted, whoever knows its number.
        held = (await root.lease.grant(3_600)).lease_id
        for_all = await root.auth.create_token("other")
        async with Client(root.endpoints, token=for_all.token, timeout_s=PATIENCE_S) as other:
            lease_id = (await other.lease.grant(3_600)).lease_id
            await other.lease.keep_alive(lease_id)
            for use in (
                lambda: chat.lease.keep_alive(lease_id),
                lambda: chat.lease.revoke(lease_id),
                lambda: chat.lease.get(lease_id),
                lambda: chat.kv.put(b"chat/held", b"", lease_id=lease_id),
            ):
                with pytest.raises(LeaseNotFound):
                    await use()
        await root.lease.revoke(lease_id)
        await root.lease.revoke(held)
        watch = aiter(chat.kv.watch(KeyRange.prefix(b"chat/"), start_revision=1))
        await anext(watch)
        # More rights: the stream goes on, over another connection.
        grants = [Grant(Access.WRITE, KeyRange.prefix(b"chat/")), Grant(Access.READ, Users())]
        await root.auth.update_role("chat", grants)
        await root.kv.put(b"chat/2", b"")
        await anext(watch)
        await root.auth.delete_token(token_id)
        with pytest.raises(Unauthenticated):
            await anext(watch)
        with pytest.raises(Unauthenticated):
            await chat.kv.get(b"chat/1")

    asyncio.run(story())


def test_admin_socket_restores_access_after_all_tokens_are_lost(tmp_path: Path) -> None:
    socket = tmp_path / "s"

    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=[f"--local-socket={socket}"]) as cluster:
            local, remote = (
                ("kvctl", "--endpoints", f"unix:{socket}"),
                ("kvctl", "--endpoints", cluster.endpoints),
            )
            assert socket.stat().st_mode & 0o777 == 0o600
            await run(*local, "principal", "set", "root", "admin")
            lost = await run(*local, "token", "add", "root")
            await run(*local, "auth", "enable")
            async with cluster.client() as nobody:
                await eventually(lambda: _is_refused(nobody), "rights count")
            assert "local (admin)" in await run(*local, "auth", "whoami")
            (tmp_path / "root").write_text(await run(*local, "token", "add", "root"))
            assert "root (admin)" in await run(*remote, f"--token-file={tmp_path / 'root'}", "auth", "whoami")
            assert lost not in cluster.log(1)

    asyncio.run(story())


def test_end_user_authenticates_with_a_jwt(tmp_path: Path) -> None:
    secret = ed25519.Ed25519PrivateKey.generate()
    public = {**json.loads(OKPAlgorithm.to_jwk(secret.public_key())), "kid": "1"}

    def token(user_id: str) -> str:
        now_s = int(time.time())
        claims = {"iss": "login", "aud": "chat", "sub": user_id, "iat": now_s, "exp": now_s + 600}
        return jwt.encode(claims, secret, algorithm="EdDSA", headers={"kid": "1"})

    async def story() -> None:
        async with Cluster(tmp_path) as cluster, cluster.client() as root:
            for user_id in ("ann", "bob"):
                await root.sessions.register_device(user_id, "phone")
            await root.auth.update_issuer("login", json.dumps({"keys": [public]}), audience="chat")
            await root.auth.update_principal("root", ["admin"])
            made = await root.auth.create_token("root")
            await root.auth.enable()
            for node_id in cluster.node_ids:
                async with cluster.client(node_id) as nobody:
                    await eventually(partial(_rights_count, nobody), "rights count there")
            async with (
                Client(cluster.endpoints, token=made.token, timeout_s=PATIENCE_S) as admin,
                Client(cluster.endpoints, token=token("ann"), timeout_s=PATIENCE_S) as ann,
            ):
                await ann.messages.send("ann", to="bob", text="hello")
                assert (await ann.messages.queue("ann", "phone")).queue.live == 0
                for use in (
                    lambda: ann.messages.queue("bob", "phone"),
                    lambda: ann.kv.get(b"key"),
                    lambda: ann.messages.send("bob", to="ann", text="hello"),
                ):
                    with pytest.raises(PermissionDenied):
                        await use()
                watch = aiter(ann.sessions.watch(user_ids=["ann"]))
                opened = asyncio.create_task(anext(watch))
                await admin.sessions.revoke("ann")
                with pytest.raises(Unauthenticated, match="SESSION_REVOKED"):
                    await opened
                assert token("ann") not in "".join(cluster.log(node_id) for node_id in cluster.node_ids)

    asyncio.run(story())


def test_a_revoked_token_stays_refused_on_every_node(tmp_path: Path) -> None:
    async def register(cluster: Cluster, node_id: int, token: str) -> None:
        async with cluster.client(node_id, token=token) as ann:
            await ann.sessions.register_device("ann", "phone")

    async def story() -> None:
        async with Cluster(tmp_path, auth=True) as cluster, cluster.admin() as admin:
            old = cluster.user_token("ann", device_id="phone")
            await register(cluster, 1, old)
            await admin.sessions.revoke("ann", "phone")
            erased = cluster.user_token("ann", device_id="phone")
            await register(cluster, 1, erased)
            await admin.admin.erase_user("ann")
            new = cluster.user_token("ann", device_id="phone")
            for node_id in cluster.node_ids:
                for token in (old, erased):
                    with pytest.raises(Unauthenticated, match="SESSION_REVOKED"):
                        await register(cluster, node_id, token)
                await register(cluster, node_id, new)

    asyncio.run(story())


async def _rights_count(client: Client) -> bool:
    try:
        return (await client.auth.who_am_i()).enabled
    except Unauthenticated:
        return True


async def _is_let_in(client: Client) -> bool:
    return not await _is_refused(client)


async def _is_refused(client: Client) -> bool:
    try:
        await client.kv.put(b"anybody", b"")
    except (Unauthenticated, OutcomeUnknown) as error:  # the latter if it was under way when rights changed
        if error.reason != "CREDENTIALS_MISSING":
            raise
        return True
    return False
