"""Push tokens and alerts on three cells."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvraft.machine import features
from kvraft.machine.users.core import group_rows
from kvraft.machine.users.push import token_claims
from kvraft.machine.users.queues import push_feed, queues
from kvraft.node.cells import courier
from kvraft.rpc.commands.writes import Writes
from kvraft.rpc.core.freshness import SHARD
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.feeds.push_service import PushServicer
from kvraft.v1 import admin_pb2, group_pb2, push_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.differential.cluster import Serving

TOKEN = push_pb2.PushToken(provider="apns", token="740f4707be")
USERS = (ANN, BOB, CY)


def servicer(chat: Chat, cell_id: int) -> PushServicer:
    SHARD.set(None)
    serving = Serving(chat.site.node(cell_id))
    headers = ResponseHeaders(serving, cluster_id=1)
    return PushServicer(serving, headers, Writes(serving, headers))


async def set_token(chat: Chat, user_id: str) -> None:
    response = await chat.client.write(
        push_pb2.SetPushTokenRequest(user_id=user_id, device_id="phone", token=TOKEN)
    )
    assert not isinstance(response, str), response


def holders(chat: Chat) -> list[str]:
    shard_map = chat.site.node(0).cells
    return [
        each
        for each in USERS
        if push_feed.find(chat.site.node(shard_map.owner_of(each)).state, each, "phone")
    ]


async def lease(chat: Chat) -> list[push_pb2.PushEntry]:
    return list((await servicer(chat, 0).LeasePushEntries(push_pb2.LeasePushEntriesRequest(), None)).entries)


async def follow_registrations(chat: Chat) -> None:
    chance, digest = random.Random(7), token_claims.digest(TOKEN)
    for step in range(12):
        if step % 3 == 1:
            await chat.site.move(chance.choice((*USERS, digest.hex())), chance.randrange(3))
        if step % 4 == 2:
            await chat.hold()
        for user_id in chance.choices(USERS, k=2):
            await set_token(chat, user_id)
            assert holders(chat) == [user_id], "the previous holder still has it"
        await asyncio.gather(*(set_token(chat, each) for each in chance.sample(USERS, 2)))
        await chat.settle()
        assert len(holders(chat)) == 1
    await chat.client.write(admin_pb2.EraseUserRequest(user_id=holders(chat)[0]))
    await chat.settle()
    home = chat.site.node(chat.site.node(0).cells.owner_of(digest.hex()))
    assert token_claims.find(home.state, digest) is None


def test_a_token_has_one_holder_through_moves_backups_and_races() -> None:
    chatting(follow_registrations)()


def test_not_waiting_for_the_previous_token_holder_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    release = token_claims.release
    monkeypatch.setattr(
        token_claims, "release", lambda space, source, lost: source in USERS or release(space, source, lost)
    )
    with pytest.raises(AssertionError, match="the previous holder"):
        chatting(follow_registrations)()


@chatting
async def test_a_token_from_level_2_is_taken_from_another_cell(chat: Chat) -> None:
    await chat.site.move(token_claims.digest(TOKEN).hex(), 0)
    for cell_id, level, user_id in ((1, 2, BOB), (2, features.LATEST, CY)):
        for cell in chat.site.world.cells:
            for node in cell.nodes:
                node.feature_level = level
        await set_token(chat, user_id)
        row = push_feed.find(chat.site.node(cell_id).state, user_id, "phone")
        assert push_feed.is_unclaimed(row) == (level == 2)
        await chat.send(ANN, BOB, f"at level {level}")
    assert await lease(chat) == []
    await chat.settle()
    assert holders(chat) == [CY]


@chatting
async def test_the_list_explains_a_missing_notification(chat: Chat) -> None:
    async def listed() -> push_pb2.ListPushTokensResponse:
        return await servicer(chat, 1).ListPushTokens(push_pb2.ListPushTokensRequest(user_id=BOB), None)

    async def report(**fields: object) -> None:
        (entry,) = await lease(chat)
        assert (await listed()).tokens[0].state == push_pb2.PUSH_STATE_LEASED
        result = {"user_id": BOB, "device_id": "phone", "lease_revision": entry.lease_revision, **fields}
        await chat.client.write(push_pb2.AcknowledgePushEntriesRequest(results=[result]))

    await set_token(chat, BOB)
    assert (await listed()).tokens[0].state == push_pb2.PUSH_STATE_IDLE
    assert (await chat.client.write(push_pb2.AcknowledgePushEntriesRequest())).acknowledged == 0
    await chat.send(ANN, BOB, "m")
    assert (await listed()).tokens[0].state == push_pb2.PUSH_STATE_WAITING
    await report(outcome=push_pb2.PUSH_OUTCOME_RETRY, retry_delay={"seconds": 3})
    (token,) = (await listed()).tokens
    assert (token.state, token.attempts) == (push_pb2.PUSH_STATE_DELAYED, 1)
    assert (token.last_outcome, token.last_alerted) == (push_pb2.PUSH_OUTCOME_RETRY, True)
    assert token.pending_time.seconds <= token.last_attempt_time.seconds < token.return_time.seconds
    await asyncio.sleep(5)
    await report(outcome=push_pb2.PUSH_OUTCOME_TOKEN_INVALID)
    assert [each.reason for each in (await listed()).lost_tokens] == [push_pb2.PUSH_TOKEN_LOSS_REJECTED]
    await set_token(chat, BOB)
    assert not (await listed()).lost_tokens
    await set_token(chat, CY)
    response = await listed()
    assert [each.reason for each in response.lost_tokens] == [push_pb2.PUSH_TOKEN_LOSS_TAKEN_OVER]
    assert not response.tokens
    await chat.settle()


def test_an_entry_is_exact_for_a_group_in_another_cell(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(chat: Chat) -> None:
        await chat.site.move("team", 0)
        group = {"group_id": "team", "membership_events": True}
        await chat.client.write(group_pb2.CreateGroupRequest(group=group, owner_id=ANN, member_ids=[BOB]))
        await chat.drain()
        monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
        await set_token(chat, BOB)
        for name in ("first", "second"):
            await chat.send(ANN, "team", name)
        await chat.drain()
        (entry,) = await lease(chat)
        assert (entry.unread_count, entry.approximate) == (2, False)
        assert (entry.alert.sender_id, entry.alert.group_id, entry.alert.message_id) == (
            ANN,
            "team",
            "second",
        )

    chatting(story)()


@chatting
async def test_a_missed_message_is_announced_while_a_removal_is_in_flight(chat: Chat) -> None:
    """Its log protects `DEPARTURES_IN_FLIGHT` in the golden data. Only the work of a lease that is not per
    conversation depends on which version of a message the user sees."""
    await chat.create_team()
    await chat.site.apply(0, update_quotas={"quotas": {"queue_share_percent": 1}})
    await chat.drain()
    await set_token(chat, BOB)
    for number in range(400):  # more than the group's share of Bob's queue
        await chat.send(ANN, "team", str(number))
    edit = {"sender_id": ANN, "group_id": "team", "message_id": "399", "payload": bytes(10_000)}
    await chat.site.apply(0, edit_message=edit)
    await chat.drain()
    assert "399" not in chat.site.queue(BOB)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(courier.Courier, "_channels", lambda _: iter(()))
        chat.site.hang(1, 5)  # only the courier sends an entry again
        await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
        await asyncio.sleep(10)
        await chat.site.move("team", 1)
        state = chat.site.node(1).state
        assert group_rows.member(state, "team", BOB) is None
        assert list(group_rows.of_user(state, BOB)) == ["team"]
        leasing = {"max_entries": 1, "lease_duration": {"seconds": 30}}
        (entry,) = (await chat.site.apply(1, lease_push_entries=leasing)).result.response.entries
    assert entry.alert.message_id == "399"
