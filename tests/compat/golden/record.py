"""Records the golden cluster of a release: `PYTHON_OF_THAT_RELEASE tests/compat/golden/record.py FOLDER`.

    cluster.tar.xz   three nodes after kill -9: one lacks acknowledged writes, one has an uncommitted entry
    single.tar.xz    a small one-node cluster after kill -9
    answers.json.xz  requests, and the release's responses after it restarted without the uncommitted entry
    *.backup         backups of the same state, plain and encrypted, if the release has backups

The script uses only the public API, and only what every release has unless it checks first.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import lzma
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pool, json_format, message_factory
from packaging.version import Version

from kvraft import client as api
from kvraft.version import __version__

BACKUP_KEY = b"the key of the golden backup....."
SECRET = "a payload that erasure must remove"
ROUNDS = ("a", "b", "c")
USERS = ("ann", "bob", "zoë 日本", "eve")
CROWD = [f"crowd{number}" for number in range(201)]
JWKS = '{"keys":[{"kid":"1","kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}'
HAS_AUTH = __version__ != "0.1.0"
HAS_LEVEL_9 = Version(__version__) >= Version("1.0.0")
LEASE_READS = ["--lease-reads"] if Version(__version__) >= Version("0.7.0") else []
"""With this flag, the logs of followers record the duration of their promises."""

Call = tuple[str, dict[str, Any]]
Metadata = tuple[tuple[str, str], ...]


async def call(channel: grpc.aio.Channel, name: str, request: dict[str, Any], metadata: Metadata = ()) -> Any:
    """Calls "Service.Method" with JSON, and returns the response or the status code as JSON."""
    service, _, rpc = name.partition(".")
    __import__(f"kvraft.v1.{service.lower()}_pb2")
    method = descriptor_pool.Default().FindMethodByName(f"kvraft.v1.{service}Service.{rpc}")
    message = json_format.ParseDict(request, message_factory.GetMessageClass(method.input_type)())
    decode = message_factory.GetMessageClass(method.output_type).FromString
    stub = channel.unary_unary(f"/kvraft.v1.{service}Service/{rpc}", response_deserializer=decode)
    try:
        response = await stub(message.SerializeToString(), timeout=60, metadata=metadata, wait_for_ready=True)
    except grpc.aio.AioRpcError as error:
        return {"error": error.code().name}
    return json_format.MessageToDict(
        response, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )


async def exports(client: api.Client) -> list[Any]:
    """Returns the exports of all users. They include scheduled messages, and add audit entries."""
    users = [f"{user}-{name}" for name in ROUNDS for user in USERS]
    return [line for user in users async for line in client.admin.export_user(user)]


async def history(client: api.Client, start: int) -> list[Any]:
    """Returns the watch events from revision `start` up to the last acknowledged write."""
    events = []
    async with contextlib.aclosing(aiter(client.kv.watch(api.KeyRange(), start_revision=start))) as watch:
        async for event in watch:
            events.append([event.kind.name, event.kv.key.hex(), event.kv.value.hex(), event.kv.mod_revision])
            if event.kv.key == b"acknowledged":
                break
    return events


class _Nodes:
    def __init__(self, directory: Path, count: int) -> None:
        self.directory = directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        with contextlib.ExitStack() as stack:
            sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2 * count)]
            free = iter([f"127.0.0.1:{each.getsockname()[1]}" for each in sockets])
        self.addresses = {node: (next(free), next(free)) for node in range(1, count + 1)}

    def start(self, nodes: Any, *flags: str) -> None:
        member = "--initial-member" if HAS_AUTH else "--member"
        members = [f"{member}={node}={','.join(pair)}" for node, pair in self.addresses.items()]
        for node in nodes:
            own = [f"--node-id={node}", "--cluster-name=test", f"--data-dir={self.directory}/node{node}"]
            common = ["--segment-bytes=65536", "--election-timeout-ms=3000", "--log-level=error"]
            command = [sys.executable, "-m", "kvraft", "serve", *own, *members, *common, *flags]
            self.processes[node] = subprocess.Popen([*command, *LEASE_READS], cwd=self.directory)

    def stop(self, *nodes: int, number: int = signal.SIGKILL) -> None:
        for node in nodes or list(self.processes):
            self.processes[node].send_signal(number)
            self.processes.pop(node).wait()

    close = stop

    def client(self) -> api.Client:
        return api.Client(",".join(self.addresses[node][0] for node in self.processes), timeout_s=60)

    async def leader(self) -> int:
        async with self.client() as client:
            return (await client.kv.get(b"any")).header.leader_id

    def channel(self, node: int) -> grpc.aio.Channel:
        return grpc.aio.insecure_channel(self.addresses[node][0], options=[("grpc.enable_http_proxy", 0)])

    def archive(self, file: Path) -> None:
        with tarfile.open(file, "w:xz") as archive:
            for node in self.addresses:
                archive.add(self.directory / f"node{node}", f"node{node}")


async def _fill(nodes: _Nodes, name: str) -> list[Call]:
    """Writes every kind of data. Returns calls that read it or repeat a write."""
    ann, bob, zoe, eve = users = [f"{user}-{name}" for user in USERS]
    async with nodes.client() as client, nodes.channel(await nodes.leader()) as channel:
        key = name.encode()
        await client.kv.batch_write([api.Put(key + b"/%d\xff\0" % n, b"x" * n) for n in range(8)])
        await client.kv.put(b"overwritten", key)
        await client.kv.delete(key + b"/3\xff\0")
        await client.kv.txn(success=[api.Put(key + b"/txn", b"1")])
        lease = (await client.lease.grant(86_400)).lease.lease_id
        await client.kv.put(key + b"/leased", b"1", lease_id=lease)
        for user in users:
            for device in ("phone", "tablet")[: 2 if user in (ann, bob) else 1]:
                await client.sessions.register_device(user, device, label=f"{device} of {user}")
                await client.sessions.open(user, device, lease_id=lease, gateway_address="gateway:1")
        await client.sessions.revoke(eve)
        await client.sessions.revoke(ann, "tablet")
        for contact in (bob, zoe, eve):
            await client.contacts.update(ann, api.ContactUpdate(contact_id=contact, display_name=contact))
        await client.contacts.delete(ann, eve)
        await client.contacts.block(bob, eve)
        await client.groups.create(bob, ann, member_ids=[bob], title="Named like a user")
        await client.groups.add(bob, [zoe])
        await _send(client, channel, users)
        assert [line async for line in client.admin.export_user(ann, note="an audit entry")]
        client_id = (await call(channel, "Client.RegisterClient", {}))["client_id"]
        repeated = list(_repeatable(users, client_id))
        if HAS_LEVEL_9:
            repeated += _repeatable_from_level_9(users)
        for each in repeated:
            assert "error" not in await call(channel, *each), each
    return [
        *_reads(users, lease),
        *(_reads_from_level_9(users) if HAS_LEVEL_9 else ()),
        *repeated,
        ("Message.SendMessage", _message("id1", ann, "other", user_id=bob)),
    ]


async def _send(client: api.Client, channel: grpc.aio.Channel, users: list[str]) -> None:
    ann, bob, zoe, _ = users
    send, later = client.messages.send, datetime.now(UTC) + timedelta(days=2)
    await send(ann, to=bob, text="acknowledged", request_receipt=True)
    await send(ann, to=bob, text="dead")
    await send(ann, group=bob, text="dead, to a group", sender_device_id="phone")
    await send(ann, to=bob, text="failed twice", request_receipt=True)
    await send(ann, to=zoe, text=SECRET)
    await send(ann, to=zoe, text="own expiry", ttl_s=86_400, conversation_id="talk")
    for place in ("here", "there"):
        await send(ann, to=bob, text=place, collapse_key="location")
    await send(ann, to=zoe, text="scheduled", deliver_time=later)
    await send(ann, group=bob, text="scheduled, to a group", deliver_time=later)
    await client.sessions.revoke(bob, "phone")  # so that acknowledgements need no epoch
    await client.messages.acknowledge(bob, "phone", through_seq=1)
    await client.messages.purge(ann, "tablet")
    for seq in [2] * 20 + [3] * 20 + [4] * 2:
        nack = {"user_id": bob, "device_id": "phone", "nacks": [{"seq": seq, "reason": "unreadable"}]}
        assert "error" not in await call(channel, "Message.AcknowledgeMessages", nack)


def _b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _message(message_id: str, sender: str, text: str, **destination: str) -> dict[str, Any]:
    content = {"content_type": "CONTENT_TYPE_TEXT", "payload": _b64(text)}
    message = {"message_id": message_id, "sender_id": sender, **content, **destination}
    return {"message": message, "view": "SEND_VIEW_SERVICE"}


def _repeatable(users: list[str], client_id: str) -> Iterator[Call]:
    ann, bob, _, eve = users
    yield "Message.SendMessage", _message("id1", ann, "once", user_id=bob)
    yield "Message.SendMessage", _message("id1", ann, "once, to a group", group_id=bob)
    yield "Message.SendMessage", _message("id2", eve, "blocked", user_id=bob)
    numbered = [
        ("Kv.Put", {"key": _b64("overwritten"), "value": _b64(ann), "return_previous": True}),
        ("Message.SendMessage", _message("id3", ann, "numbered", user_id=bob)),
        ("Message.BatchSendMessages", {"requests": [_message(n, bob, n, user_id=ann) for n in "45"]}),
        ("Session.RegisterDevice", {"user_id": eve, "device_id": "watch"}),
    ]
    for sequence, (method, request) in enumerate(numbered, 1):
        request_id = {"client_id": client_id, "sequence": sequence, "first_unacknowledged": 1}
        yield method, {**request, "request_id": request_id}


def _repeatable_from_level_9(users: list[str]) -> Iterator[Call]:
    ann, _, zoe, eve = users
    day = "86400s"
    writes: list[Call] = []
    for owner in ({}, {"owner": ann}):
        key, counter = ({"key": _b64(f"{name} of {ann}"), **owner} for name in ("session", "counter"))
        writes += [
            ("Kv.Put", {**key, "value": _b64("first"), "ttl": day}),
            ("Kv.Put", {**key, "value": _b64("second"), "keep_expiry": True, "return_previous": True}),
            ("Kv.Touch", {**key, "ttl": "172800s"}),
            ("Kv.Increment", {**counter, "delta": -7, "ttl": day}),
        ]
    channel = {"group_id": f"channel of {ann}", "broadcast": True, "open": True}
    writes += [
        ("Group.CreateGroup", {"group": channel, "owner_id": ann, "member_ids": [ann, zoe]}),
        ("Contact.UploadContacts", {"user_id": eve, "updates": [{"contact": {"contact_id": ann}}]}),
    ]
    for number, (method, request) in enumerate(writes):
        yield method, {**request, "request_id": {"idempotency_key": _b64(f"{ann} {number:016}")}}


def _reads_from_level_9(users: list[str]) -> Iterator[Call]:
    yield "Kv.Get", {"key": _b64(f"session of {users[0]}"), "owner": users[0]}
    yield "Group.GetGroup", {"group_id": f"channel of {users[0]}"}
    yield "Contact.FindUsers", {"user_ids": [*users, "nobody"]}


def _reads(users: list[str], lease: int) -> Iterator[Call]:
    yield "Lease.GetLease", {"lease_id": lease, "keys": True}
    yield "Session.ListSessions", {"lease_id": lease}
    yield "Group.GetGroup", {"group_id": users[1]}
    yield "Group.ListGroupMembers", {"group_id": users[1]}
    yield "Contact.ListContacts", {"user_id": users[0], "since_revision": lease}
    for user in users:
        for method in (
            "Session.ListDevices",
            "Session.ListSessions",
            "Contact.ListContacts",
            "Contact.ListBlockedUsers",
            "Group.ListUserGroups",
            "Message.ListQueues",
        ):
            yield method, {"user_id": user}
        for device in ("phone", "tablet"):
            for method in ("Message.PullMessages", "Message.ListDeadLetters"):
                yield method, {"user_id": user, "device_id": device}


async def _release_specific(client: api.Client) -> list[Call]:
    if not HAS_AUTH:  # a batch that exceeds the work limit of later state machines
        await asyncio.gather(*(client.sessions.register_device(user, "phone") for user in CROWD))
        await client.groups.create("crowd", CROWD[0])
        for first in (1, 101):
            await client.groups.add("crowd", CROWD[first : first + 100])
        batch = [api.OutgoingMessage(sender_id=CROWD[0], group="crowd", text=f"{n}") for n in range(100)]
        await client.messages.send_many(batch)
        return [("Message.PullMessages", {"user_id": CROWD[-1], "device_id": "phone", "max_messages": 100})]
    sets = [api.PrekeySet("x25519", one_time=[api.Prekey(n, b"%d" % n) for n in (1, 2, 3)])]
    await client.prekeys.upload(
        "bob-a", "phone", identity_key=b"id", signed_prekey=api.Prekey(1, b"s"), sets=sets
    )
    await client.prekeys.take("bob-a", actor_id="ann-a")
    await client.auth.update_role("reader", [api.Grant(api.Access.READ, api.KeyRange.prefix(b"a/"))])
    await client.auth.update_principal("report", ["reader"])
    await client.auth.create_token("report")
    await client.auth.update_issuer("login", JWKS, audience="chat")
    return [("Prekey.CountPrekeys", {"user_id": "bob-a"}), ("Auth.GetAuth", {})]


async def _write_cluster(nodes: _Nodes) -> tuple[list[Call], dict[str, int]]:
    """An erasure puts a snapshot record in the log. Rounds a and b are flushed; c is only in the log."""
    nodes.start(nodes.addresses, "--erasure-delay-ms=0", "--flush-interval-ms=100")
    async with nodes.client() as client:
        await client.sessions.register_device("erased", "phone")
        await client.admin.erase_user("erased")
    async with nodes.client() as client, asyncio.timeout(30):
        while list(nodes.directory.glob("node*/state/00000001")):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        history_start = (await client.kv.put(b"history", b"")).header.revision
    calls = await _fill(nodes, "a") + await _fill(nodes, "b")
    nodes.stop(number=signal.SIGTERM)
    nodes.start(nodes.addresses, "--flush-interval-ms=600000")
    calls += await _fill(nodes, "c")
    ahead = await nodes.leader()
    behind, current = (node for node in nodes.addresses if node != ahead)
    nodes.stop(behind)
    async with nodes.client() as client:
        calls += await _release_specific(client)
        await client.kv.put(b"acknowledged", b"by two nodes")
    assert await nodes.leader() == ahead
    nodes.processes[current].send_signal(signal.SIGSTOP)
    async with nodes.channel(ahead) as channel:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(call(channel, "Kv.Put", {"key": _b64("uncommitted")}), 2)
    nodes.stop()
    return calls, {"ahead": ahead, "current": current, "behind": behind, "history_start": history_start}


async def _record_cluster(nodes: _Nodes, folder: Path) -> None:
    calls, facts = await _write_cluster(nodes)
    nodes.archive(folder / "cluster.tar.xz")
    recorded: dict[str, Any] = {**facts, "time": int(time.time())}
    if HAS_LEVEL_9:
        calls += [("Kv.ListOwnedKeys", {}), ("Admin.ListAuditEntries", {"with_deletions": True})]
    calls += [("Kv.Range", {"range": {}}), ("Lease.ListLeases", {}), ("Admin.ListAuditEntries", {})]
    nodes.start((facts["current"], facts["behind"]))
    async with nodes.client() as client, nodes.channel(await nodes.leader()) as channel:
        recorded["calls"] = [[*each, await call(channel, *each)] for each in calls]
        recorded["history"] = await history(client, facts["history_start"])
        recorded["exports"] = await exports(client)
        for name, key in (("plain", None), ("encrypted", BACKUP_KEY)) if HAS_AUTH else ():
            data = b"".join([part.data async for part in client.cluster.backup(key=key)])
            (folder / f"{name}.backup").write_bytes(data)
    (folder / "answers.json.xz").write_bytes(lzma.compress(json.dumps(recorded, indent=1).encode()))


async def _record_single(nodes: _Nodes, folder: Path) -> None:
    for name, number in (("a", signal.SIGTERM), ("b", signal.SIGKILL)):
        nodes.start([1], "--flush-interval-ms=600000")
        await _fill(nodes, name)
        nodes.stop(number=number)
    nodes.archive(folder / "single.tar.xz")


def main(folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for count, write in ((1, _record_single), (3, _record_cluster)):
        with tempfile.TemporaryDirectory() as path, contextlib.closing(_Nodes(Path(path), count)) as nodes:
            asyncio.run(write(nodes, folder))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
