"""Random conversations on one cell or three, checked for content that has outlived its message.

Each version of a message has its own text. Whenever the cluster has settled, everything that the APIs return
is searched for the texts and files of the messages that were deleted, expired or disappeared, and for the
edits that a user must not see because they had left the group or blocked the sender. Replies,
silent messages and system messages must keep their fields, and a silent one must stay out of history.
Reactions have texts too, which end with their message or user, and are hidden from former members and
blockers.
"""

from __future__ import annotations

import asyncio
import json
import re
from base64 import b64decode
from collections import Counter
from dataclasses import dataclass, field
from hashlib import sha256
from math import inf
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from google.protobuf.message import Message

from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from kvraft.machine.users.changes import subscriptions
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.queues import dead_letters, queues
from kvraft.node.cells import leading
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.cluster import cell_service
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.admin.export import export_across_cells
from kvraft.rpc.users.delivery.message_service import MessageServicer
from kvraft.rpc.users.feeds.change_service import ChangeServicer
from kvraft.rpc.users.media import media_service
from kvraft.v1 import (
    admin_pb2,
    change_pb2,
    contact_pb2,
    group_pb2,
    history_pb2,
    media_pb2,
    message_pb2,
    session_pb2,
)
from tests.sim.cells import at_rest
from tests.sim.cells.cluster import Node, World
from tests.sim.cells.virtual_loop import VirtualLoop
from tests.sim.differential import steps
from tests.sim.differential.cluster import Client, Serving
from tests.sim.differential.faults import SKEW_MS_MAX, Faults
from tests.sim.differential.script import named
from tests.sim.history import Violation

USERS = [named("user", shard) for shard in (0, 4, 8, 5, 9)]
OWNER, MORTAL = USERS[0], USERS[-1]
"""The first never leaves the group, and only the second is erased."""
PRIVATE = USERS[1:3]
"""The messages between these two disappear."""
GROUP, DEVICES = named("group", 6), ("phone", "web")
LIFETIME_S = 4
SETTLING_S = 3
"""Longer than the clock skew and the interval at which deadlines are checked."""
_TEXT = re.compile(rb"<(m\d+)\.r?\d+>")


class Role(NamedTuple):
    """Fields of a `Message`."""

    reply_to_revision: int = 0
    silent: bool = False
    scope_group_id: str = ""
    system: bool = False


_ORDINARY = Role()


@dataclass
class Sent:
    """An accepted message."""

    name: dict[str, str]
    """The fields that identify it in a request."""
    has_file: bool
    end_s: float
    """When it is gone at the latest."""
    due_s: float = 0
    """When it is due at the latest, if it is a scheduled group message."""
    may_be_cancelled: bool = False
    """Whether its sender left the group before that."""
    is_inherited: bool = False
    """Whether its sender's ID has a new owner."""
    revision: int = 0
    role: Role = _ORDINARY
    file_end_s: float = inf
    """When its file is gone at the latest, if that expires with the default TTL."""


@dataclass
class Hidden:
    """The texts of edits that a user must not see."""

    texts: set[bytes] = field(default_factory=set)
    in_flight: set[bytes] = field(default_factory=set)
    """Those that may still arrive after the user lifts a block."""


class _Client(Client):
    """Adds the reads that the differential test does not need."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        for node, handlers in self._handlers.items():
            handlers.update(self._more(node, handlers["write"]))

    @staticmethod
    def _more(node: Node, write) -> dict:
        serving = Serving(node)
        headers = ResponseHeaders(serving, cluster_id=1)
        messages = MessageServicer(serving, headers, write, SimpleNamespace(proxy=None))

        async def export(request: admin_pb2.ExportUserRequest, _: None) -> bytes:
            await node.fresh()
            view, user_id = node.store.view(), request.user_id
            lines = export_across_cells(
                view, user_id, find_user(view, user_id)[0], messages._read, node.time_ms()
            )
            return b"".join([each async for each in lines])

        return {
            "ListDeadLettersRequest": messages.ListDeadLetters,
            "ExportUserRequest": export,
            "feed": ChangeServicer(serving, headers),
        }

    async def feed(self, method: str, request: Message) -> Message | str:
        return await self._retry(
            lambda: getattr(self._handlers[self._world.any_node()]["feed"], method)(request, None)
        )


class Story:
    """One run."""

    def __init__(self, world: World, faults: Faults, seed: int, *, files_expire: bool) -> None:
        self._world, self._faults, self._client = world, faults, _Client(world)
        self._files_expire = files_expire
        self._chance, self._now_s = Random(seed), world.loop.time
        self._role_chance = Random(f"roles {seed}")
        self._sent: dict[str, Sent] = {}
        self._members, self._blocks = set(USERS), set[tuple[str, str]]()
        self._hidden = {each: Hidden() for each in USERS}
        self._reaction_chance = Random(f"reactions {seed}")
        self._kept: list[Sent] = []
        self._reactors: dict[bytes, tuple[str, bool]] = {}
        """By the text of a reaction: its user, and whether it is in the group."""
        self._erased_texts: set[bytes] = set()
        self._is_disappearing = False
        self._number = 0
        self.happened = Counter[str]()

    async def run(self, count: int) -> None:
        """Raises Violation."""
        await self._set_up()
        weights = {
            self._send: 10,
            self._edit: 9,
            self._delete: 4,
            self._receive: 5,
            self._toggle_member: 3,
            self._toggle_block: 3,
            self._toggle_disappearing: 1,
            self._reuse_id: 0.5,
            self._disturb: 3,
        }
        for self._number in range(1, count + 1):
            self._world.fault_rate = self._faults.rate
            await self._chance.choices(list(weights), list(weights.values()))[0]()
            if self._role_chance.random() < 0.05:
                await self._clear()
            if self._reaction_chance.random() < 0.4:
                await self._react()
            if self._number % 40 == 0:
                await self._check()
        await asyncio.sleep(2 * LIFETIME_S)
        await self._check()

    async def _write(self, request: Message, *allowed: str) -> Message | None:
        response = await self._client.write(request)
        if isinstance(response, str) and response not in allowed:
            raise Violation(f"{request} failed with {response}")
        self.happened[response if isinstance(response, str) else request.DESCRIPTOR.name] += 1
        return None if isinstance(response, str) else response

    async def _register(self, user_id: str) -> None:
        for device_id in DEVICES:
            await self._write(session_pb2.RegisterDeviceRequest(user_id=user_id, device_id=device_id))

    async def _set_up(self) -> None:
        await self._faults.set_up()
        for user_id in USERS:
            await self._register(user_id)
        await self._write(
            group_pb2.CreateGroupRequest(group={"group_id": GROUP}, owner_id=OWNER, member_ids=USERS[1:])
        )
        await self._write(
            message_pb2.UpdateConversationSettingsRequest(
                user_id=PRIVATE[0], peer_id=PRIVATE[1], settings={"disappear_after": {"seconds": LIFETIME_S}}
            )
        )
        subscription = {"name": "archive", "include_payloads": True, "kinds": subscriptions.SELECTABLE_KINDS}
        await self._client.feed(
            "UpdateSubscription", change_pb2.UpdateSubscriptionRequest(subscription=subscription)
        )
        await self._faults.drain()

    # --- steps ------------------------------------------------------------------------------------

    async def _send(self) -> None:
        chance, message_id = self._chance, f"m{self._number}"
        sender_id, user_id = chance.sample(USERS, 2)
        is_group = sender_id in self._members and chance.random() < 0.6
        name = {"message_id": message_id, "sender_id": sender_id}
        name |= {"group_id": GROUP} if is_group else {"user_id": user_id}
        is_scheduled, has_ttl, has_file = (chance.random() < each for each in (0.2, 0.3, 0.3))
        request = message_pb2.SendMessageRequest(
            message=name | {"content_type": 1, "payload": b"<%s.0>" % message_id.encode()},
            keep_history=not is_scheduled and chance.random() < 0.6,
            copy_to_sender=not is_group and chance.random() < 0.5,
        )
        if has_file:
            request.message.media.uri = await self._upload(sender_id, message_id)
        if is_scheduled:
            request.deliver_time.FromMilliseconds(self._world.any_node().time_ms() + LIFETIME_S * 1_000)
        if has_ttl:
            request.ttl.seconds = LIFETIME_S
        role = self._role(request)
        request.message.MergeFrom(message_pb2.Message(**role._asdict()))
        if response := await self._write(request, "QUEUE_FULL"):
            disappears = self._is_disappearing if is_group else {sender_id, user_id} == set(PRIVATE)
            ends = (disappears and not role.silent) or (has_ttl and not request.keep_history)
            end_s = self._now_s() + LIFETIME_S * (1 + is_scheduled) if ends else inf
            due_s = self._now_s() + LIFETIME_S + SKEW_MS_MAX / 1_000 if is_scheduled and is_group else 0
            self._sent[message_id] = Sent(
                name, has_file, end_s, due_s, revision=response.header.revision, role=role
            )
            if self._files_expire and not request.keep_history:
                self._sent[message_id].file_end_s = self._now_s() + LIFETIME_S * (1 + is_scheduled)
            self._kept += [self._sent[message_id]] if request.keep_history else []

    def _role(self, request: message_pb2.SendMessageRequest) -> Role:
        """The sender of a system message has the ID of a user, who may be blocked, leave or be erased."""
        chance, message = self._role_chance, request.message
        revisions = [each.revision for each in self._sent.values()][-8:]
        silent = not request.keep_history and chance.random() < 0.5
        may_have_scope = {message.sender_id, message.user_id} <= self._members
        has_scope = silent and may_have_scope and not request.HasField("deliver_time")
        return Role(
            chance.choice(revisions) if revisions and chance.random() < 0.5 else 0,
            silent,
            GROUP if has_scope and chance.random() < 0.7 else "",
            bool(message.group_id) and chance.random() < 0.2,
        )

    async def _clear(self) -> None:
        """A user clears a conversation, and keeps the silent messages."""
        user_id, peer_id = self._role_chance.sample(USERS, 2)
        name = {"group_id": GROUP} if self._role_chance.random() < 0.6 else {"peer_id": peer_id}

        async def keys() -> set[str]:
            request = message_pb2.PullMessagesRequest(user_id=user_id, device_id=DEVICES[0], max_messages=256)
            queued = {each.message.message_id for each in (await self._client.read(request)).deliveries}
            return {
                each for each, sent in self._sent.items() if sent.role.silent and sent.end_s == inf
            } & queued

        before = await keys()
        await self._write(message_pb2.ClearConversationRequest(user_id=user_id, **name))
        if lost := before - await keys():
            raise Violation(f"clearing {name} has removed {lost} from a queue of {user_id}")

    async def _upload(self, user_id: str, media_id: str) -> str:
        digest = sha256(media_id.encode()).digest()
        file = {"user_id": user_id, "media_id": media_id, "object_name": digest[:16], "timeout_ms": DAY_MS}
        content = {"mime_type": "image/png", "size_bytes": 2, "sha256": digest}
        await self._client.propose(
            reserve_media=file | content | {"expires_with_message": self._files_expire}
        )
        await self._client.propose(update_upload=file | {"step": media_pb2.UpdateUploadCommand.STEP_COMMIT})
        return f"kvraft://media/{user_id}/{media_id}"

    def _recent(self) -> Sent | None:
        position = self._chance.randrange(8)
        return list(self._sent.values())[-1 - position % len(self._sent)] if self._sent else None

    async def _edit(self) -> None:
        if (sent := self._recent()) is None or sent.is_inherited or sent.role.silent:
            return
        text = f"<{sent.name['message_id']}.{self._number}>".encode()
        request = message_pb2.EditMessageRequest(payload=text, **sent.name)
        may_be_gone = sent.end_s < inf or sent.may_be_cancelled
        if await self._write(request, "NOT_MEMBER", *(["MESSAGE_NOT_FOUND"] if may_be_gone else [])):
            for user_id, hidden in self._hidden.items():
                # The author of a system message need not be a member, and exports their own change events.
                if request.group_id and user_id not in (*self._members, request.sender_id):
                    hidden.texts.add(text)
                elif (user_id, request.sender_id) in self._blocks and not sent.role.system:
                    hidden.in_flight.add(text)

    async def _react(self) -> None:
        chance = self._reaction_chance
        if not (recent := self._kept[-4:]):
            return
        sent = chance.choice(recent)
        if is_group := "group_id" in sent.name:
            user_id, name = chance.choice((*USERS, MORTAL)), {"group_id": GROUP}
        else:
            user_id, peer_id = chance.sample((sent.name["sender_id"], sent.name["user_id"]), 2)
            name = {"peer_id": peer_id}
        text = f"<{sent.name['message_id']}.r{self._number}>".encode() if chance.random() < 0.9 else b""
        request = message_pb2.SetReactionRequest(user_id=user_id, revision=sent.revision, value=text, **name)
        is_member = user_id in self._members or not is_group
        if await self._write(request, "MESSAGE_NOT_FOUND" if is_member else "NOT_MEMBER") and text:
            if not is_member:
                raise Violation(f"{user_id} has reacted without being a member")
            self._reactors[text] = user_id, is_group
            if (request.peer_id, user_id) in self._blocks:
                self._hidden[request.peer_id].in_flight.add(text)

    def _hidden_reactions(self, user_id: str) -> set[bytes]:
        return {
            text
            for text, (reactor_id, is_group) in self._reactors.items()
            if is_group and (user_id not in self._members or (user_id, reactor_id) in self._blocks)
        }

    async def _delete(self) -> None:
        """The application, the group's owner or the sender deletes."""
        actor = self._chance.randrange(3)
        if (sent := self._recent()) is None:
            return
        sender_id, is_group = sent.name["sender_id"], "group_id" in sent.name
        may_delete = not sent.is_inherited and (not is_group or sender_id in self._members)
        actor_id = ("", OWNER if is_group else "", sender_id if may_delete else "")[actor]
        actor_id = "" if sent.role.system else actor_id
        await self._write(message_pb2.DeleteMessageRequest(actor_id=actor_id, **sent.name))
        sent.end_s = min(sent.end_s, self._now_s())

    async def _receive(self) -> None:
        """A device acknowledges or rejects its first messages, or redrives its dead letters."""
        chance = self._chance
        device = {"user_id": chance.choice(USERS), "device_id": chance.choice(DEVICES)}
        action, count = chance.choice(("seqs", "nacks", "nacks", "redrive")), chance.randrange(1, 6)
        if action == "redrive":
            await self._write(message_pb2.RedriveDeadLettersRequest(**device))
            return
        pulled = await self._client.read(message_pb2.PullMessagesRequest(max_messages=count, **device))
        seqs = [each.seq for each in pulled.deliveries]
        if seqs and action == "seqs":
            await self._write(message_pb2.AcknowledgeMessagesRequest(**device, seqs=seqs))
        elif seqs:
            await self._reject(device, seqs)

    async def _reject(self, device: dict[str, str], seqs: list[int]) -> None:
        """One failure makes a dead letter here. The oldest message need not go first."""
        nacks = [{"seq": seq} for seq in sorted(seqs, reverse=True)]
        response = await self._write(message_pb2.AcknowledgeMessagesRequest(**device, nacks=nacks))
        self.happened["dead letter"] += response.dead
        if response.dead < len(seqs):  # some may have expired or been deleted
            pulled = await self._client.read(message_pb2.PullMessagesRequest(**device))
            if left := set(seqs) & {each.seq for each in pulled.deliveries}:
                raise Violation(f"{device} still has the rejected messages {left}")

    async def _toggle_member(self) -> None:
        user_id = self._chance.choice(USERS[1:])
        is_member = user_id in self._members
        request = group_pb2.RemoveGroupMembersRequest if is_member else group_pb2.AddGroupMembersRequest
        for sent in self._sent.values():
            sent.may_be_cancelled |= sent.name["sender_id"] == user_id and self._now_s() < sent.due_s
        await self._write(request(group_id=GROUP, user_ids=[user_id]))
        self._members ^= {user_id}

    async def _toggle_block(self) -> None:
        pair = tuple(self._chance.sample(USERS, 2))
        if self._chance.random() < 0.4 and self._blocks:
            pair = min(self._blocks)
        ids = {"user_id": pair[0], "blocked_id": pair[1]}
        if pair in self._blocks:
            self._hidden[pair[0]].in_flight.clear()
            await self._write(contact_pb2.UnblockUserRequest(**ids))
        else:
            scope = contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
            await self._write(contact_pb2.BlockUserRequest(scope=scope, **ids))
        self._blocks ^= {pair}

    async def _toggle_disappearing(self) -> None:
        self._is_disappearing ^= True
        option = {"disappear_after": {"seconds": LIFETIME_S}} if self._is_disappearing else {}
        mask = {"paths": ["disappear_after"]}
        await self._write(group_pb2.UpdateGroupRequest(group={"group_id": GROUP} | option, update_mask=mask))

    async def _reuse_id(self) -> None:
        await self._write(admin_pb2.EraseUserRequest(user_id=MORTAL))
        await self._faults.drain()
        await asyncio.sleep(SETTLING_S)
        await self._register(MORTAL)
        self._members.discard(MORTAL)
        self._blocks = {each for each in self._blocks if each[0] != MORTAL}
        self._hidden[MORTAL] = Hidden()
        self._erased_texts |= {text for text, (user_id, _) in self._reactors.items() if user_id == MORTAL}
        for sent in self._sent.values():
            sent.is_inherited |= sent.name["sender_id"] == MORTAL and not sent.role.system

    async def _disturb(self) -> None:
        chance, owners = self._chance, [*USERS, GROUP, GROUP]
        stall = steps.Stall(tuple((chance.choice(owners), chance.choice(USERS)) for _ in range(4)))
        move = steps.Move(chance.choice(owners), chance.choice((1, 2)))
        await self._faults.apply(chance.choice((stall, move, move, steps.ChangeLeader(chance.randrange(3)))))
        await asyncio.sleep(chance.random())

    # --- checks -----------------------------------------------------------------------------------

    async def _check(self) -> None:
        await self._faults.apply(steps.Stall())
        await self._faults.drain()
        gone = {name for name, sent in self._sent.items() if sent.end_s <= self._now_s()}
        expired = {name for name, sent in self._sent.items() if sent.file_end_s <= self._now_s()}
        await asyncio.sleep(SETTLING_S)
        await self._faults.drain()
        for user_id, hidden in self._hidden.items():
            hidden.texts |= hidden.in_flight
            for source, content in await self._responses(user_id):
                self._search(
                    f"{source} of {user_id}", content, gone, hidden.texts | self._hidden_reactions(user_id)
                )
        lease = change_pb2.LeaseChangesRequest(
            subscription="archive", max_events=1_000, lease_duration={"seconds": 1}
        )
        while (leased := await self._client.feed("LeaseChanges", lease)).batches:
            self._search("the change feed", leased.SerializeToString(), gone, set())
        for name, sent in self._sent.items():
            if sent.has_file and name in gone:
                await self._check_file(sent)
            elif sent.has_file and name in expired:
                await self._check_file(sent)
                self.happened["file expired"] += 1
            if sent.is_inherited:
                request = message_pb2.EditMessageRequest(**sent.name)
                if await self._write(request, "NOT_MEMBER", "MESSAGE_NOT_FOUND"):
                    raise Violation(f"the new owner of {MORTAL} edited {name}")
        for cell in self._world.cells:
            at_rest.check_state(cell)
            for key, row in cell.state.scan(
                b"\0", None
            ):  # even stored responses, outboxes and pending effects
                self._search(f"a row of cell {cell.cell_id}", key + row, gone, set())

    async def _responses(self, user_id: str) -> list[tuple[str, bytes]]:
        """Returns the name and content of each response that can have a message for a user."""
        requests = [history_pb2.ListConversationsRequest(user_id=user_id)]
        for device_id in DEVICES:
            device = {"user_id": user_id, "device_id": device_id}
            requests.append(message_pb2.PullMessagesRequest(max_messages=256, **device))
            requests.append(message_pb2.ListDeadLettersRequest(page_size=1_000, **device))
        for name in ({"group_id": GROUP}, *({"peer_id": each} for each in USERS if each != user_id)):
            requests.append(history_pb2.ListHistoryRequest(user_id=user_id, page_size=1_000, **name))
            requests.append(history_pb2.GetConversationRequest(user_id=user_id, **name))
        found = []
        for request in requests:
            response = await self._client.read(request)
            for entry in [each for each in getattr(response, "entries", ()) if each.reactions.version][-2:]:
                name = {"peer_id": request.peer_id or None, "group_id": request.group_id or None}
                requests.append(
                    history_pb2.ListReactionsRequest(user_id=user_id, revision=entry.revision, **name)
                )
            if response not in ("CONVERSATION_NOT_FOUND", "MESSAGE_NOT_FOUND"):
                found.append((request.DESCRIPTOR.name, response.SerializeToString()))
                self._check_roles(response)
        export = await self._client.read(admin_pb2.ExportUserRequest(user_id=user_id))
        lines = list(map(json.loads, export.splitlines()))
        texts = [each.get("message", {}).get("payload", "") for each in lines]
        texts += [count["value"] for each in lines for count in each.get("reactions", {}).get("counts", ())]
        return [*found, ("the export", b"".join(map(b64decode, texts)))]

    def _check_roles(self, response: Message) -> None:
        """An event or a placeholder has the role of its message, without the reference."""
        for field_name in ("deliveries", "dead_letters", "entries"):
            for message in (each.message for each in getattr(response, field_name, ())):
                target = queues.target_of(message).message_id
                if (sent := self._sent.get(target or message.message_id)) is None:
                    continue
                is_whole = message.content_type == message_pb2.CONTENT_TYPE_TEXT
                expected = sent.role if is_whole else sent.role._replace(reply_to_revision=0)
                found = Role(*(getattr(message, each) for each in Role._fields))
                if found != expected or (found.silent and field_name == "entries"):
                    raise Violation(f"one of the {field_name} has {found} for {sent}")
                self.happened.update(name for name, value in found._asdict().items() if value)

    def _search(self, source: str, content: bytes, gone: set[str], hidden: set[bytes]) -> None:
        for found in _TEXT.finditer(content):
            self.happened[f"text in {source.partition(' of ')[0]}"] += 1
            if (name := found[1].decode()) in gone:
                raise Violation(f"{source} has {found[0]} after the end of {self._sent[name]}")
            if found[0] in hidden:
                raise Violation(f"{source} has {found[0]}, which a departure or block hides")
            if found[0] in self._erased_texts:
                raise Violation(f"{source} has {found[0]}, the reaction of an erased user")

    async def _check_file(self, sent: Sent) -> None:
        file = {"user_id": sent.name["sender_id"], "media_id": sent.name["message_id"]}
        for viewer_id in ("", *USERS):
            response = await self._client.read(media_pb2.GetMediaRequest(viewer_id=viewer_id, **file))
            if response != "MEDIA_NOT_FOUND":
                raise Violation(f"{viewer_id or 'the application'} reads the file of {sent}")
        sent.has_file = False
        self.happened["file gone"] += 1


def run(seed: int, cells: int, count: int = 120, *, files_expire: bool = False) -> Counter[str]:
    """Returns what happened. `files_expire`: the default TTL is short, and ends files. Raises Violation."""

    async def play(patch: pytest.MonkeyPatch) -> Counter[str]:
        world = World(seed, None, cells=cells, level=features.LATEST)
        world.erasure_delay_ms = DAY_MS
        world.loop.set_exception_handler(
            lambda _, context: world.fail(context.get("exception") or AssertionError(context["message"]))
        )
        for node in (node for cell in world.cells for node in cell.nodes):
            node.restart()  # with that delay
        patch.setattr(queues, "MESSAGES_MAX", 8)
        patch.setattr(dead_letters, "ATTEMPTS_MAX", 1)
        if files_expire:
            patch.setattr(media_grants, "DEFAULT_TTL_MS", LIFETIME_S * 1_000)
        patch.setattr(media_service, "_SHARE_DELAYS_S", (0,))
        patch.setattr(cell_service, "secrets", SimpleNamespace(token_bytes=world.chance.randbytes))
        patch.setattr(leading, "_log", SimpleNamespace(warning=lambda event, **_: world.note(event)))
        CALL.set(Call(Calls(level=lambda: features.LATEST), "simulation"))
        story = Story(world, Faults(world, patch), seed, files_expire=files_expire)
        task = asyncio.create_task(asyncio.wait_for(story.run(count), 10 * count))
        await asyncio.wait((task, world.failure), return_when=asyncio.FIRST_COMPLETED)
        if world.failure.done():
            raise world.failure.result()
        task.result()
        return story.happened + world.events

    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(play(patch))
