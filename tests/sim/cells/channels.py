"""Admins post, edit and delete while subscribers join, leave and try to reach each other, under faults.

The checks use only responses: a post is due to a user whose join was confirmed before it began, and forbidden
to one who was not a member at any time during its call.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass
from itertools import count
from math import inf

import pytest
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from kvraft.machine.users.core import channel_rows, outbox, timers
from kvraft.machine.users.groups import broadcasts
from kvraft.v1 import group_pb2, history_pb2, message_pb2, session_pb2
from tests.sim.cells import at_rest, cluster, rollbacks
from tests.sim.cells.cluster import World
from tests.sim.cells.nemesis import Nemesis, Operator
from tests.sim.cells.workload import USED_SHARDS, named
from tests.sim.differential.cluster import Client
from tests.sim.history import Violation

CHANNEL = named("news", 4)
ADMINS = (named("admin", 0), named("editor", 3))
SUBSCRIBERS = tuple(named(f"{name}-", shard) for name in ("early", "late") for shard in USED_SHARDS)
FAULTS_S, REST_S_MAX = 8, 120


def take_small_steps(patch: pytest.MonkeyPatch) -> None:
    """Makes a post to a dozen users take several commands, in quick succession."""
    patch.setattr(broadcasts, "STEP_READERS", 2)
    patch.setattr(timers, "WORK_MAX", 30)
    patch.setattr(cluster, "CHECK_INTERVAL_MS", 60)


async def delivered(world: World) -> None:
    """Waits until no cell has a broadcast or an outbox entry."""
    for _ in range(10 * REST_S_MAX):
        states = [each.state for each in world.cells]
        if not any(any(channel_rows.busy(each)) or any(outbox.waiting(each)) for each in states):
            return
        await asyncio.sleep(0.1)
    raise Violation("the channel does not come to rest")


@dataclass
class Post:
    begin_s: float
    end_s: float
    revision: int
    text: bytes | None
    """None once it is deleted."""


@dataclass
class Membership:
    """The times around a user's calls."""

    join_begin_s: float
    join_end_s: float
    leave_end_s: float = inf


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise Violation(problem)


class Story:
    def __init__(self, world: World) -> None:
        self.world, self.chance, self.client = world, world.chance, Client(world)
        self.now_s, self.is_over = world.loop.time, False
        self.posts: dict[str, Post] = {}
        self.memberships = defaultdict[str, list[Membership]](list)
        self.seen = defaultdict[str, dict[int, message_pb2.Message]](dict)
        """By user and sequence number."""

    async def write(self, request: Message) -> Message:
        """Retries while the cluster lacks space, or a backlog is at its limit."""
        while isinstance(response := await self.client.write(request), str):
            if response == "ANSWER_ERASED":  # it was applied, and a move has removed the response
                return Empty()
            expect(response in ("NO_SPACE", "OUTBOX_FULL", "OVERLOADED", "SHARD_MOVING"), response)
            await asyncio.sleep(0.2)
        return response

    async def set_up(self) -> None:
        for user_id in (*ADMINS, *SUBSCRIBERS):
            await self.write(session_pb2.RegisterDeviceRequest(user_id=user_id, device_id="phone"))
        group = {"group_id": CHANNEL, "broadcast": True, "open": True}
        await self.write(group_pb2.CreateGroupRequest(group=group, owner_id=ADMINS[0], member_ids=ADMINS[:1]))
        for user_id in (ADMINS[1], *SUBSCRIBERS[:8]):
            await self.join(user_id)
        self.memberships[ADMINS[0]].append(Membership(0, 0))
        role = {"user_id": ADMINS[1], "role": group_pb2.GROUP_ROLE_ADMIN}
        await self.write(group_pb2.SetGroupMemberRoleRequest(group_id=CHANNEL, **role))

    def is_member(self, user_id: str) -> bool:
        return any(each.leave_end_s == inf for each in self.memberships[user_id])

    def note_if_busy(self, event: str) -> None:
        if any(channel_rows.find(each.state, CHANNEL).position for each in self.world.cells):
            self.world.note(f"{event} during a post")

    async def join(self, user_id: str) -> None:
        begin_s, names = self.now_s(), {"group_id": CHANNEL, "user_ids": [user_id], "actor_id": user_id}
        await self.write(group_pb2.AddGroupMembersRequest(**names))
        self.memberships[user_id].append(Membership(begin_s, self.now_s()))
        self.note_if_busy("join")

    async def leave(self, user_id: str) -> None:
        names = {"group_id": CHANNEL, "user_ids": [user_id], "actor_id": user_id}
        await self.write(group_pb2.RemoveGroupMembersRequest(**names))
        self.memberships[user_id][-1].leave_end_s = self.now_s()
        self.note_if_busy("departure")

    async def publish(self, admin_id: str) -> None:
        own: list[str] = []
        for number in count():
            await asyncio.sleep(self.chance.expovariate(3))
            if self.is_over:
                return
            action = self.chance.choices(("post", "edit", "delete"), (4, 1, 1))[0] if own else "post"
            name = f"{admin_id}:{number}" if action == "post" else self.chance.choice(own)
            names, text = {"message_id": name, "sender_id": admin_id, "group_id": CHANNEL}, b"%d" % number
            if action == "post":
                begin_s, message = self.now_s(), names | {"content_type": 1, "payload": text}
                sent = await self.write(message_pb2.SendMessageRequest(message=message, keep_history=True))
                self.posts[name] = Post(begin_s, self.now_s(), sent.header.revision, text)
                own.append(name)
            elif action == "edit":
                await self.write(message_pb2.EditMessageRequest(payload=text, **names))
                self.posts[name].text = text
            else:
                await self.write(message_pb2.DeleteMessageRequest(**names))
                self.posts[name].text = None
                own.remove(name)
            self.world.note(action)

    async def subscribe(self, user_id: str, *, is_steady: bool) -> None:
        for number in count():
            await asyncio.sleep(self.chance.expovariate(1.5))
            if self.is_over:
                return
            if not is_steady and self.chance.random() < 0.4:
                await (self.leave if self.is_member(user_id) else self.join)(user_id)
            elif self.chance.random() < 0.5:
                marker = {"user_id": user_id, "group_id": CHANNEL, "through_revision": 1 << 52}
                await self.client.write(history_pb2.MarkReadRequest(**marker))
            else:
                await self.try_to_reach_others(user_id, f"{user_id}:{number}")
            await self.pull(user_id)

    async def try_to_reach_others(self, user_id: str, name: str) -> None:
        scoped = {"scope_group_id": CHANNEL, "user_id": self.chance.choice(SUBSCRIBERS)}
        message = {"message_id": name, "sender_id": user_id, "content_type": 1, "silent": True}
        message |= self.chance.choice((scoped, {"group_id": CHANNEL}))
        response = await self.client.write(message_pb2.SendMessageRequest(message=message))
        expect(isinstance(response, str), f"privacy: {user_id} has sent {message}")

    async def pull(self, user_id: str) -> list[message_pb2.Message]:
        """Returns a user's queue, which is never acknowledged."""
        request = message_pb2.PullMessagesRequest(user_id=user_id, device_id="phone", max_messages=256)
        response = await self.client.read(request)
        deliveries = [] if isinstance(response, str) else response.deliveries
        self.seen[user_id] |= {each.seq: each.message for each in deliveries}
        return [each.message for each in deliveries]

    async def check_queue(self, user_id: str) -> None:
        queued = {each.message_id: each.payload for each in await self.pull(user_id)}
        seen = [message for _, message in sorted(self.seen[user_id].items())]
        for message in seen:
            expect(message.sender_id in (*ADMINS, user_id), f"privacy: {user_id} has received {message}")
        names = [each.message_id for each in seen if not each.HasField("event")]
        expect(len(set(names)) == len(names), f"exactly once: {user_id} has received {names}")
        revisions = [self.posts[each].revision for each in names]
        expect(revisions == sorted(revisions), f"order: {user_id} has received {revisions}")
        for name, post in self.posts.items():
            periods = self.memberships[user_id]
            if post.text is None:
                expect(name not in queued, f"deletion: {user_id} still has {name}")
            elif any(each.join_end_s <= post.begin_s and each.leave_end_s == inf for each in periods):
                expect(queued.get(name) == post.text, f"loss: {user_id} has {queued.get(name)!r} for {name}")
            if not any(
                each.join_begin_s <= post.end_s and post.begin_s <= each.leave_end_s for each in periods
            ):
                expect(name not in names, f"membership: {user_id} has received {name}")

    async def check_history(self, user_id: str) -> None:
        names = {"user_id": user_id, "group_id": CHANNEL}
        forward = history_pb2.HISTORY_DIRECTION_FORWARD
        page = await self.client.read(
            history_pb2.ListHistoryRequest(direction=forward, page_size=1_000, **names)
        )
        shown = [(each.revision, None if each.deleted else each.message.payload) for each in page.entries]
        expected = sorted((each.revision, each.text) for each in self.posts.values())
        expect(shown == expected, f"history: {user_id} reads {shown}, not {expected}")
        conversation = await self.client.read(history_pb2.GetConversationRequest(**names))
        expect(not conversation.read_markers, f"privacy: {user_id} reads {conversation.read_markers}")


async def story(world: World, _: object) -> None:
    """Needs `take_small_steps`."""
    world.observers.clear()  # they know only the random workload
    run, operator = Story(world), Operator(world)
    await run.set_up()
    await operator.add_cells()
    faults = world.spawn(Nemesis(world).run()), world.spawn(operator.keep_moving())
    users = [world.spawn(run.publish(each)) for each in ADMINS]
    users += [world.spawn(run.subscribe(each, is_steady=each in SUBSCRIBERS[:4])) for each in SUBSCRIBERS]
    await asyncio.sleep(FAULTS_S)
    run.is_over = True
    for task in faults:
        task.cancel()
    await asyncio.gather(*users)
    await asyncio.sleep(6)  # the last faults and moves end
    await delivered(world)
    for user_id in (*ADMINS, *SUBSCRIBERS):
        await run.check_queue(user_id)
        if run.is_member(user_id):
            await run.check_history(user_id)
    expect(not (findings := await rollbacks.findings(world)), f"references: {findings}")
    for cell in world.cells:
        at_rest.check_state(cell)
    at_rest.check_replay(world.cells[0])
