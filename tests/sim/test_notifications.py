"""A model of a phone's notifications, behind the real worker and feed, in virtual time.

Bob and his group start in different cells, and their shards move. As on iOS, a push can add only the
notification of its own conversation. Like `planNotifications`, it also refreshes those that are shown.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass

import pytest

from kvraft.api.errors import RequestError
from kvraft.client import PushEntry
from kvraft.client.messaging.push import LeasePushResult
from kvraft.machine.users.push.notifications import Notifications
from kvraft.machine.users.queues import absence, queues
from kvraft.push import apns, worker
from kvraft.push.provider import Notification, Outcome, Provider, Result
from kvraft.v1 import admin_pb2, group_pb2, history_pb2, message_pb2, push_pb2
from tests.sim import test_cell_restore
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.test_cell_push import servicer, set_token
from tests.unit.push.mocks import check_apple
from tests.unit.push.test_worker import kill

CHATS = (ANN, CY, "team")


@dataclass
class Sent:
    message_id: str
    revision: int
    edits: int = 0


class Story(Provider):
    """It is also the worker's feed and provider."""

    def __init__(self, chat: Chat, seed: int) -> None:
        self.chat, self.random = chat, random.Random(seed)
        self.unread: dict[str, list[Sent]] = {each: [] for each in CHATS}
        self.muted: set[str] = set()
        self.screen: dict[str, tuple] = {}
        self.badge = self.count = 0
        self.failure_rate = 0.0
        self.acting = asyncio.Lock()

    def expected(self) -> dict[str, tuple]:
        chats = {name: each for name, each in self.unread.items() if each and name not in self.muted}
        return {name: (len(each), each[-1].message_id, each[-1].edits) for name, each in chats.items()}

    async def lease(self, *, lease_s, wait_s, **fields) -> LeasePushResult:
        await asyncio.sleep(wait_s)
        feed = servicer(self.chat, self.chat.site.node(0).cells.owner_of(BOB))
        try:
            response = await feed.LeasePushEntries(push_pb2.LeasePushEntriesRequest(**fields), None)
        except RequestError:  # the shard is moving
            return LeasePushResult(None, ())
        return LeasePushResult(None, tuple(map(PushEntry.of, response.entries)))

    async def acknowledge(self, results) -> None:
        await self.write(
            push_pb2.AcknowledgePushEntriesRequest(results=[each.to_message() for each in results])
        )

    async def send(self, token: str, notification: Notification) -> Outcome:
        headers, aps = apns.message_of(notification)
        check_apple(headers, {"aps": aps})
        await asyncio.sleep(self.random.random())
        has_failed = self.random.random() < self.failure_rate
        if not has_failed or self.random.random() < 0.3:  # only the response was lost
            async with self.acting:
                names = {*self.screen, notification.data.get("groupId") or notification.data.get("senderId")}
                self.screen = {name: each for name, each in self.expected().items() if name in names}
                self.badge = aps["badge"]
        return Outcome(Result.FAILED if has_failed else Result.SENT)

    async def write(self, request) -> None:
        response = await self.chat.client.write(request)
        assert not isinstance(response, str), response

    async def act(self, action: str, name: str) -> None:
        unread, is_group = self.unread[name], name == "team"
        own = {"user_id": BOB, "device_id": "laptop", "group_id" if is_group else "peer_id": name}
        route = {"sender_id": ANN, "group_id": name} if is_group else {"sender_id": name, "user_id": BOB}
        sent = self.random.choice(unread[-2:] or [None])
        self.count += 1
        if action == "mute":
            self.muted ^= {name}
            settings = {"mute_until": {"seconds": 1 << 33}} if name in self.muted else {}
            await self.write(
                message_pb2.UpdateConversationSettingsRequest(
                    **own, settings=settings, update_mask={"paths": ["mute_until"]}
                )
            )
        elif action == "send" or sent is None:
            response = await self.chat.send(route["sender_id"], name if is_group else BOB, f"m{self.count}")
            unread.append(Sent(f"m{self.count}", response.header.revision))
        elif action == "edit":
            sent.edits += 1
            await self.write(
                message_pb2.EditMessageRequest(**route, message_id=sent.message_id, payload=b"new")
            )
        elif action == "delete":
            unread.remove(sent)
            await self.write(message_pb2.DeleteMessageRequest(**route, message_id=sent.message_id))
        else:
            del unread[: unread.index(sent) + 1]
            await self.write(history_pb2.MarkReadRequest(**own, through_revision=sent.revision))

    def start_worker(self) -> asyncio.Task[None]:
        return asyncio.create_task(worker.Worker(self, {"apns": self}, 3_600).run(asyncio.Event()))

    async def check(self, after_s: int) -> None:
        await asyncio.sleep(after_s)
        assert self.screen == self.expected(), "wrong notifications"
        assert self.badge == sum(count for count, *_ in self.expected().values()), "wrong badge"

    async def serve_and_check(self) -> None:
        running = self.start_worker()
        await self.check(65)
        await kill(running)

    async def set_up(self) -> None:
        site = self.chat.site
        await self.chat.create_team()
        await site.apply(0, register_device={"user_id": BOB, "device_id": "laptop"})
        await set_token(self.chat, BOB)
        for name in CHATS:
            await self.act("send", name)
        await asyncio.sleep(5)

    async def run(self, *, is_absent: bool) -> None:
        site = self.chat.site
        await self.set_up()
        assert bool(queues.find(site.node(1).state, BOB, "phone").absent_seq) == is_absent
        running = self.start_worker()
        for actions in (10, 1, 15, 2):
            self.failure_rate = self.random.choice((0, 0.5, 1))
            for action in self.random.choices(("send", "send", "edit", "delete", "read", "mute"), k=actions):
                async with self.acting:
                    await self.act(action, self.random.choice(CHATS))
                await asyncio.sleep(self.random.choice((0, 0, 1, 3)))
                if self.random.random() < 0.1:
                    await kill(running)
                    running = self.start_worker()
            await site.move(self.random.choice((BOB, BOB, "team")), self.random.randrange(3))
            self.failure_rate = 0
            await self.check(100)  # a killed worker's lease, and then the delay of an update
        await kill(running)
        await self.chat.settle()


def run(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """With an odd seed, the phone is absent."""
    monkeypatch.setattr(worker, "random", random.Random(seed))
    if seed % 2:
        monkeypatch.setattr(absence, "period_ms", lambda _: 1_000)
        monkeypatch.setattr(absence, "start_ms", lambda space, *_: space.clock_ms)
    chatting(lambda chat: Story(chat, seed).run(is_absent=bool(seed % 2)))()


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.acceptance)])
def test_the_phone_shows_exactly_the_unread_unmuted_chats(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    run(monkeypatch, seed)


@pytest.mark.release(covered_by="test_the_phone_shows_exactly_the_unread_unmuted_chats")
@pytest.mark.parametrize("seed", range(2, 20))
def test_notifications_match_the_model_with_more_seeds(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    run(monkeypatch, seed)


@pytest.mark.release(covered_by="test_the_phone_shows_exactly_the_unread_unmuted_chats")
@pytest.mark.parametrize("omitted", ["_wake", "_note_change", "_schedule_update"])
def test_the_model_detects_a_mutant(monkeypatch: pytest.MonkeyPatch, omitted: str) -> None:
    monkeypatch.setattr(Notifications, omitted, lambda *_, **__: None)
    with pytest.raises(AssertionError, match=r"wrong (notifications|badge)"):
        any(run(monkeypatch, seed) for seed in range(0, 40, 2))


@test_cell_restore.story
async def test_notifications_follow_restores_an_erasure_and_a_deleted_group(chat) -> None:
    await (phone := Story(chat, 0)).set_up()
    await phone.act("mute", CY)
    await phone.serve_and_check()

    backup = await chat.back_up(0)
    await phone.act("send", "team")
    await phone.serve_and_check()
    await chat.roll_back(0, backup)
    phone.unread["team"].pop()
    await phone.serve_and_check()

    await phone.act("read", ANN)
    await phone.lease(lease_s=30, wait_s=1)
    await chat.roll_back(1, await chat.back_up(1))  # with the timer of an update
    await phone.serve_and_check()

    await phone.act("mute", CY)
    await phone.act("send", "team")
    await phone.write(admin_pb2.EraseUserRequest(user_id=CY))  # Bob keeps the message
    await phone.serve_and_check()

    await phone.write(group_pb2.DeleteGroupRequest(group_id="team"))
    phone.unread["team"].clear()
    await phone.serve_and_check()
