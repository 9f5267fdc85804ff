"""A recorded messenger: running its nodes at a chosen time, and reading what its users see."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import json
import signal
import subprocess
import sys
import tarfile
import time
import zlib
from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc

import tests.support.tar_filter  # noqa: F401 - the recorders run without conftest.py
from kvraft.api.authorization import new_token
from kvraft.api.shards import shard_of
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1.gateway_pb2_grpc import GatewayServiceStub
from kvraft.v1.kv_pb2 import StreamRangeRequest, StreamRangeResponse
from kvraft.v1.kv_pb2_grpc import KvServiceStub
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, eventually
from tests.compat.golden import record
from tests.compat.golden.chapters import DAY_S, DEVICES, Cast
from tests.compat.golden.connection import Connection
from tests.compat.golden.story import GOLDEN

ARCHIVES = sorted(GOLDEN.glob("messengers/*/*.tar.xz"))
OF_NODES = [each for each in ARCHIVES if each.name not in ("simulated.tar.xz", "selected.tar.xz")]
"""The archives that have directories and a backup as well as logs."""
HOLD_S = 60
FLAGS = ("--segment-bytes=1048576", "--flush-interval-ms=600000", f"--erasure-delay-ms={1 << 40}")
"""The logs stay complete, and a killed node has to replay their end."""


def pack(directory: Path, archive: Path) -> None:
    """The logs and facts come first, so that reading them is fast."""
    with tarfile.open(archive, "w:xz", preset=9) as opened:
        for each in sorted(directory.iterdir(), reverse=True):
            opened.add(each, each.name)


def unpack(archive: Path, directory: Path, *names: str) -> None:
    with tarfile.open(archive) as opened:
        opened.extractall(directory, (each for each in opened if each.name.startswith(names)), filter="data")


def kind_of(archive: Path) -> str:
    return archive.name.partition(".")[0]


def name_of(archive: Path) -> str:
    return f"{archive.parent.name}-{kind_of(archive)}"


def facts_of(archive: Path) -> dict[str, Any]:
    with tarfile.open(archive) as opened:
        return json.load(opened.extractfile(next(each for each in opened if each.name == "facts.json")))


class Messenger:
    """One secured node, or two cells of one node each without TLS."""

    def __init__(self, directory: Path, kind: str, *flags: str, can_pause: bool = False) -> None:
        """`can_pause`: whether `allow_background_steps` has an effect."""
        self.is_sharded = kind != "single"
        self.cells = Cells(
            directory, cells=1 + self.is_sharded, flags=[*FLAGS, *flags], auth=not self.is_sharded
        )
        self.ahead_s = dict.fromkeys(self.cells.clusters, 0)
        """How far each cell's clock is ahead."""
        self._can_pause = can_pause
        self._channels: dict[tuple[str, int], grpc.aio.Channel] = {}
        self._metadata: record.Metadata = ()
        """The administrator's token, during `requiring_tokens`."""

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Messenger]:
        """Kills the nodes at the end. The caller starts them."""
        async with contextlib.AsyncExitStack() as stack:
            for cluster in self.cells:
                stack.push_async_exit(cluster)
            stack.push_async_callback(self._disconnect)
            yield self

    def time_s(self, cell_id: int = 0) -> float:
        return time.time() + self.ahead_s[cell_id]

    async def start(self, time_s: float, *cell_ids: int) -> None:
        """Starts or restarts some or all cells, with their clocks set to a time."""
        cell_ids = cell_ids or tuple(self.cells.clusters)
        await self.stop(signal.SIGTERM, *cell_ids)
        ahead_s = int(time_s - time.time())  # the same for all, however long a start takes
        for cell_id in cell_ids:
            self.ahead_s[cell_id] = ahead_s
            program = ["wrong_clock.py"]
            if self._can_pause:
                program = ["paused_expiry.py", str(self._steps_file(cell_id))]
            self.cells[cell_id].programs[1] = [
                *program,
                str(ahead_s),
            ]
            self.cells[cell_id].start(1)
        await asyncio.gather(*(self.cells[cell_id].leader() for cell_id in cell_ids))

    def allow_background_steps(self, count: int | None) -> None:
        """Limits the further `expire` commands of each cell. None lifts the limit."""
        for file in map(self._steps_file, self.cells.clusters):
            if count is None:
                file.unlink(missing_ok=True)
            else:
                file.write_text(str(count))

    def _steps_file(self, cell_id: int) -> Path:
        return self.cells.directory / f"steps{cell_id}"

    async def stop(self, number: signal.Signals, *cell_ids: int) -> None:
        await self._disconnect()
        for cluster in (self.cells[cell_id] for cell_id in cell_ids or self.cells.clusters):
            if cluster.processes:
                cluster.signal(1, number)
                await cluster.ended(1)

    def restore(self, backup: Path, time_s: float, cell_id: int, *flags: str) -> None:
        """Restores a stopped cell that has no data directory."""
        script = Path(__file__).parents[2] / "cluster" / "programs" / "wrong_clock.py"
        member = self.cells[cell_id].members[1]
        command = [sys.executable, script, str(int(time_s - time.time())), "restore", backup, *flags]
        command += ["--accept-resurrection", f"--cell={cell_id}", "--node-id=1", "--cluster-name=test"]
        command += [f"--data-dir={self.cells[cell_id].data_directory(1)}"]
        command += [f"--initial-member=1={member.client_address},{member.peer_address}"]
        subprocess.run(command, check=True)

    async def _disconnect(self) -> None:
        while self._channels:
            await self._channels.popitem()[1].close()

    def cast(self, tag: str, near: int, far: int) -> Cast:
        return Cast(tag, near, far, self.call, self.time_s, self.visit)

    @property
    def absent_cast(self) -> Cast:
        """The cast of `chapters.absent_devices`, from feature level 6."""
        return self.cast("x", 0, 1)

    async def call(self, method: str, request: dict[str, Any], user: str = "") -> Any:
        """Calls cell 0 as the administrator, or as an end user if it is secured."""
        return await record.call(self._channel(user), method, request, self._metadata)

    async def settle(self) -> None:
        """Waits until all cross-shard effects are delivered."""
        if await self._owners():
            await self.cells.settled()

    async def first_page(self, key: bytes) -> StreamRangeResponse:
        """Reads one key with StreamRange."""
        request = StreamRangeRequest(range={"prefix": key})
        (page,) = [each async for each in KvServiceStub(self._channel("")).StreamRange(request)]
        return page

    @contextlib.asynccontextmanager
    async def connect(self, user: str, device: str, **hello: Any) -> AsyncIterator[Connection]:
        """Connects a device that synchronizes, as a gateway does. `hello` are further fields."""
        named = {"user_id": user, "device_id": device}
        token = "" if self.is_sharded else self.cells[0].user_token(user, issued_s=int(self.time_s()))
        owners = await self._owners()
        channel = self._channel("", owners[shard_of(user)] if owners else 0)
        connection = Connection(
            GatewayServiceStub(channel).Multiplex(timeout=PATIENCE_S, metadata=self._metadata)
        )
        await connection.open(named | {"token": token, "ephemeral_read_receipts": True} | hello)
        yield connection
        await connection.close()

        async def is_closed() -> bool:
            return "session" not in await self.call("Session.GetSession", named)

        await eventually(is_closed, "the session has ended")
        connection.stream.cancel()

    async def visit(self, user: str, device: str, **hello: Any) -> None:
        """Connects a device, and disconnects it."""
        async with self.connect(user, device, **hello) as connection:
            assert not connection.refusal, connection.refusal

    @contextlib.asynccontextmanager
    async def requiring_tokens(self) -> AsyncIterator[None]:
        """Enables auth on the cells without TLS, which otherwise ignore the tokens of devices."""
        if not self.is_sharded:
            yield
            return
        token, c = new_token(), self.cast("", 0, 0)
        sha256 = base64.b64encode(hashlib.sha256(token.encode()).digest()).decode()
        await c.do("Auth.UpdatePrincipal", principal={"name": "operator", "roles": ["admin"]})
        await c.do("Auth.CreateToken", principal="operator", sha256=sha256, expire_time=c.at(DAY_S))
        self._metadata = (("authorization", f"Bearer {token}"),)
        await self._switch_auth("Auth.EnableAuth", is_enabled=True)
        yield
        await self._switch_auth("Auth.DisableAuth", is_enabled=False)
        self._metadata = ()
        await c.do("Auth.DeletePrincipal", principal="operator")

    async def _switch_auth(self, method: str, *, is_enabled: bool) -> None:
        channels = [self._channel("", cell_id) for cell_id in {0, *await self._owners()}]
        assert "error" not in await self.call(method, {})

        async def has_switched() -> bool:
            responses = [await record.call(each, "Auth.WhoAmI", {}, self._metadata) for each in channels]
            return all(each.get("enabled") == is_enabled for each in responses)

        await eventually(has_switched, "every cell has the auth configuration")

    async def _owners(self) -> list[int]:
        """Returns the cell of each shard, or nothing before the cluster is sharded."""
        response = await self.call("Cell.GetShardMap", {"linearizable": True}) if self.is_sharded else {}
        assert "error" not in response, response
        return response.get("shard_map", {}).get("owners", [])

    def _channel(self, user: str, cell_id: int = 0) -> grpc.aio.Channel:
        if (user, cell_id) not in self._channels:
            self._channels[user, cell_id] = self._connect(user, cell_id)
        return self._channels[user, cell_id]

    def _connect(self, user: str, cell_id: int) -> grpc.aio.Channel:
        home = self.cells[cell_id]
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        if home.auth is None:
            return grpc.aio.insecure_channel(home.endpoints, options)
        credentials = CallerCredentials(home.tls if user else home.auth.admin_tls).current
        if user:
            token = grpc.access_token_call_credentials(home.user_token(user, issued_s=int(self.time_s())))
            credentials = grpc.composite_channel_credentials(credentials, token)
        return grpc.aio.secure_channel(home.endpoints, credentials, options)

    async def seen_by(self, user: str) -> dict[str, Any]:
        """Returns a user's data, without what depends on the timing of cross-shard delivery or on a restore:
        revisions, sequence numbers, and the order between conversations."""

        async def listed(method: str, field: str, **request: Any) -> list[Any]:
            response = await self.call(method, {"user_id": user, **request})
            assert response.get("error") in (None, "NOT_FOUND"), (method, user, response)
            assert not response.get("more"), (method, user)
            assert not response.get("next_page_token"), (method, user)
            return response.get(field, [])

        seen: dict[str, Any] = defaultdict(list)
        for device in DEVICES:
            for each in await listed(
                "Message.PullMessages", "deliveries", device_id=device, max_messages=256
            ):
                message = each["message"]
                origin = message.get("group_id") or f"{message['sender_id']} to {message['user_id']}"
                seen[f"queue of {device}: {origin}"].append(_as_delivered(message))
        conversations: list[Any] = []

        async def is_complete() -> bool:  # a list waits less than a second for another cell
            conversations[:] = await listed("History.ListConversations", "conversations")
            return not any(each.get("unavailable") for each in conversations)

        await eventually(is_complete, f"the cells of all conversations of {user} are available")
        for each in conversations:
            talk = {field: each[field] for field in ("peer_id", "group_id") if field in each}
            name = " ".join(talk.values())
            entries = await listed("History.ListHistory", "entries", **talk, page_size=1_000)
            seen[f"history: {name}"] = [[_described(entry["message"]), entry["deleted"]] for entry in entries]
            markers = await listed("History.GetConversation", "read_markers", **talk)
            seen[f"read: {name}"] = [each["unread_count"], markers]
        seen["groups"] = [
            [each["group_id"], each["role"]] for each in await listed("Group.ListUserGroups", "groups")
        ]
        seen["files"] = [
            [each["media_id"], each["references"]] for each in await listed("Media.ListMedia", "media")
        ]
        seen["push tokens"] = [  # without the unset fields, which a later release may have added
            {field: value for field, value in each["token"].items() if value}
            for each in await listed("Push.ListPushTokens", "tokens")
        ]
        seen["settings"] = await listed("Settings.GetUserSettings", "settings")
        return dict(seen)

    async def details_of(self, user: str) -> dict[str, Any]:
        """Returns what `seen_by` omits, and what is too large for it. Needs feature level 3."""

        async def read(method: str, *fields: str, **request: Any) -> list[Any]:
            response = await self.call(method, {"user_id": user, **request})
            assert response.get("error") in (None, "NOT_FOUND"), (method, user, response)
            return [response.get(field) for field in fields]

        details = {
            "unread": await read("History.GetUnreadTotal", "unread_count"),
            "settings": await read("History.ListConversationSettings", "conversations"),
            "status": await read("Admin.GetUserStatus", "suspension_end_time", "history_bytes"),
        }
        (queues,) = await read("Message.ListQueues", "queues")
        for queue in queues or ():
            counts = ("live", "live_bytes", "scheduled", "dead_letters", "dropped")
            details[f"queue of {queue['device_id']}"] = {name: int(queue[name]) for name in counts}
        (conversations,) = await read("History.ListConversations", "conversations")
        for each in conversations or ():
            talk = {field: each[field] for field in ("peer_id", "group_id") if field in each}
            texts, page_token = [], None
            while page_token != "":
                page, page_token = await read(
                    "History.ListHistory", "entries", "next_page_token", **talk, page_token=page_token or ""
                )
                texts += [_described(entry["message"]) for entry in page]
            details[f"history: {' '.join(talk.values())}"] = [len(texts), _checksum(texts)]
        return details

    async def annotations_of(self, user: str) -> dict[str, Any]:
        """Returns the reactions, replies, system messages, file names and device directories of a user's
        conversations. Needs feature level 4."""
        found = {}
        listed = await self.call("History.ListConversations", {"user_id": user})
        for each in listed.get("conversations", ()):
            talk = {"user_id": user} | {name: each[name] for name in ("peer_id", "group_id") if name in each}
            entries = (await self.call("History.ListHistory", talk | {"page_size": 1_000}))["entries"]
            ids = {entry["revision"]: entry["message"]["message_id"] for entry in entries}
            annotations = [
                {
                    "id": message["message_id"],
                    "reactions": [[n["value"], n["count"]] for n in reactions.get("counts", ())],
                    "own reaction": reactions.get("own_value"),
                    "reply to": ids.get(message["reply_to_revision"]),
                    "system": message["system"],
                    "file name": message.get("media", {}).get("file_name"),
                }
                for message, reactions in (
                    (entry["message"], entry.get("reactions", {})) for entry in entries
                )
            ]
            devices = (await self.call("Prekey.GetDeviceDirectory", talk)).get("devices", ())
            found[each.get("peer_id") or each["group_id"]] = {
                "messages": [fields for fields in annotations if sum(map(bool, fields.values())) > 1],
                "directory": [[key["user_id"], key["device_id"], key["identity_key"]] for key in devices],
            }
        return found

    async def drain_changes(self) -> dict[str, list[Any]]:
        """Consumes the subscription `archive`. Returns the number and a checksum of the events of each kind,
        except the gaps that a restore adds."""
        events, request = defaultdict(list), {"subscription": "archive"}
        while batches := (await self.call("Change.LeaseChanges", request | {"max_events": 1_000}))["batches"]:
            for event in (event for batch in batches for event in batch["events"]):
                describe = _as_delivered if event["kind"] == "CHANGE_KIND_SEND" else _described
                events[event["kind"]].append(
                    describe(event["message"]) if "message" in event else event.get("erased_user_id", "")
                )
            results = [{field: each[field] for field in ("partition", "lease_revision")} for each in batches]
            assert "error" not in await self.call("Change.AcknowledgeChanges", request | {"results": results})
        events.pop("CHANGE_KIND_GAP", None)
        return {kind: [len(texts), _checksum(sorted(texts))] for kind, texts in events.items()}


def _checksum(texts: list[str]) -> int:
    return zlib.crc32(json.dumps(texts).encode())


def _as_delivered(message: dict[str, Any]) -> str:
    """Up to 0.9.0, the recordings have only the ID of a silent message in a queue or in a send's event."""
    return f"{message['message_id']} " if message.get("silent") else _described(message)


def _described(message: dict[str, Any]) -> str:
    if event := message.get("event"):
        ((kind, detail),) = event.items()
        return f"{kind} {detail.get('message_id', '')}{detail.get('change', '')}"
    if message["content_type"] == "CONTENT_TYPE_RECEIPT":
        return "receipt"
    return f"{message['message_id']} {message['payload']}"
