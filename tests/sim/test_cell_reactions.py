"""Reactions across cells: their events, outages, backups and restores. Ann and the team are in cell 0."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from types import SimpleNamespace

import pytest

from kvraft.machine import features
from kvraft.machine.users.core import outbox
from kvraft.machine.users.core.keys import RowKind
from kvraft.node.cells import reaction_events
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.users.history import sync_reactions
from kvraft.v1 import history_pb2, message_pb2
from tests.sim.cells import rollbacks
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.synchronization.device import Device, load
from tests.sim.test_cell_restore import Story, story
from tests.unit.machine.users.test_reactions import GROUP, Store
from tests.unit.machine.users.test_synchronization import Counting


def name_of(to: str) -> dict[str, str]:
    return {"group_id" if to == "team" else "peer_id": to}


async def post(chat: Chat, sender: str, to: str) -> int:
    response = await chat.send(sender, to, f"from {sender}")
    await chat.drain()
    return response.header.revision


async def react(chat: Chat, user: str, to: str, revision: int, value: str):
    request = message_pb2.SetReactionRequest(user_id=user, revision=revision, **name_of(to))
    request.value = value.encode()
    return await chat.client.write(request)


async def listed(chat: Chat, user: str, to: str, revision: int) -> dict[str, str]:
    request = history_pb2.ListReactionsRequest(user_id=user, revision=revision, **name_of(to))
    return {each.user_id: each.value.decode() for each in (await chat.client.read(request)).reactions}


class Connected:
    """Stands for the attachments of a node: the devices of its cell's user are connected."""

    def __init__(self, chat: Chat) -> None:
        self._events = defaultdict[str, list](list)
        for cell, user_id in zip(chat.site.world.cells, (ANN, BOB, CY), strict=True):
            for node in cell.nodes:
                devices = {user_id: [(user_id, "phone")]}
                node.deliveries = SimpleNamespace(
                    reaction_devices=devices,
                    hand_over_event=self.hand_over_event,
                    check_own_write=lambda *_: None,
                    watched_since=lambda *_: None,
                    notify=lambda each: self._events[each].append("deferrable"),
                )

    def hand_over_event(self, encoded: bytes, devices: list[tuple[str, str]]) -> None:
        event = message_pb2.Message.FromString(encoded).event
        counts = {each.value.decode(): each.count for each in event.reacted.reactions.counts}
        for user_id, _ in devices:
            self._events[user_id].append(counts if event.HasField("reacted") else event.WhichOneof("event"))

    async def take(self, wait_s: float = 1) -> dict[str, list]:
        await asyncio.sleep(wait_s)
        events = dict(self._events)
        self._events.clear()
        return events


@pytest.fixture(params=["small", "large"])
def _group_size(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "large":
        monkeypatch.setattr(reaction_events, "NAMED_MAX", 2)


BOTH_SIZES = pytest.mark.usefixtures("_group_size")


@BOTH_SIZES
@chatting
async def test_events_reach_members_in_every_cell_without_an_outbox_entry(chat: Chat) -> None:
    await chat.create_team()
    message = await post(chat, ANN, "team")
    await chat.site.apply(0, block_user={"user_id": CY, "blocked_id": BOB, "scope": 2})
    devices = Connected(chat)
    await chat.drain()
    await chat.hold()  # whatever is posted now stays
    await react(chat, BOB, "team", message, "b")
    assert await devices.take() == {ANN: [{"b": 1}], BOB: [{"b": 1}]}
    await react(chat, ANN, "team", message, "a")
    assert await devices.take() == {ANN: [{"a": 1, "b": 1}], BOB: [{"a": 1, "b": 1}], CY: [{"a": 1}]}
    assert not any(next(outbox.waiting(cell.state), None) for cell in chat.site.world.cells)
    await chat.settle()


@BOTH_SIZES
@chatting
async def test_an_event_reaches_no_former_member_and_none_who_blocks_the_author(chat: Chat) -> None:
    await chat.create_team()
    await chat.site.apply(1, register_device={"user_id": "offline", "device_id": "phone"})
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": ["offline"]})
    await chat.site.apply(0, block_user={"user_id": CY, "blocked_id": ANN, "scope": 2})
    message, devices = await post(chat, ANN, "team"), Connected(chat)
    await react(chat, BOB, "team", message, "b")
    assert await devices.take() == {ANN: [{"b": 1}], BOB: [{"b": 1}]}
    assert await react(chat, CY, "team", message, "c") == "MESSAGE_NOT_FOUND"
    await chat.hold()
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
    await react(chat, ANN, "team", message, "b")
    assert await devices.take() == {ANN: [{"b": 2}]}


@BOTH_SIZES
@chatting
async def test_a_former_member_in_another_cell_removes_a_reaction(chat: Chat) -> None:
    await chat.create_team()
    message = await post(chat, ANN, "team")
    await react(chat, BOB, "team", message, "b")
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
    await chat.drain()
    devices = Connected(chat)
    for _ in range(2):
        assert not (await react(chat, BOB, "team", message, "")).HasField("reactions")
    assert await devices.take() == {ANN: [{}], CY: [{}]}
    assert await react(chat, BOB, "team", message, "b") == "NOT_MEMBER"
    await chat.settle()


@chatting
async def test_an_eviction_reaches_every_cell(chat: Chat) -> None:
    await chat.create_team()
    await chat.site.move("team", 1)
    await chat.site.apply(
        0, update_quotas={"quotas": {"group_history_bytes": 4_096}, "evict_reactions": True}
    )
    old, new = await post(chat, ANN, "team"), await post(chat, BOB, "team")
    await asyncio.sleep(1)
    await react(chat, CY, "team", old, "old")
    CALL.set(Call(Calls(level=lambda: features.LATEST), "simulation"))
    offline = Device(chat.client, CY, reactions=True)
    await offline.catch_up()
    devices = Connected(chat)
    await react(chat, ANN, "team", new, "new")
    assert await devices.take() == {each: [{}, {"new": 1}] for each in (ANN, BOB, CY)}
    assert await listed(chat, CY, "team", old) == {}
    await offline.catch_up()
    assert offline.state == await load(chat.client, CY)
    await chat.settle()


@pytest.mark.parametrize(("members", "connected"), [(40, 1), (300, 1), (40, 300)])
def test_a_cell_reads_the_members_or_its_connected_users_whichever_are_fewer(members, connected) -> None:
    reader = Counting((store := Store(members - 3)).state)
    users = ["bob", *(f"other{number}" for number in range(connected - 1))]
    assert set(reaction_events._members(reader, GROUP, users)) & set(users) == {"bob"}
    assert reader.rows <= min(members, connected) + 1
    assert store.findings() == []


@chatting
async def test_a_removal_reaches_the_peer_of_a_user_who_has_cleared_the_message(chat: Chat) -> None:
    message = await post(chat, ANN, BOB)
    await react(chat, BOB, ANN, message, "b")
    await chat.site.apply(1, clear_conversation={"user_id": BOB, "peer_id": ANN})
    await react(chat, BOB, ANN, message, "")
    await chat.drain()
    assert await listed(chat, ANN, BOB, message) == {}


@chatting
async def test_the_feed_keeps_no_reaction_that_crosses_the_deletion_of_a_cleared_message(chat: Chat) -> None:
    recipient, author = sorted((ANN, BOB))
    kinds = [message_pb2.CHANGE_KIND_REACTION, message_pb2.CHANGE_KIND_DELETION]
    subscription = {"name": "s", "include_payloads": True, "kinds": kinds}
    await chat.site.apply(0, update_subscription={"subscription": subscription})
    message = await post(chat, author, recipient)
    await asyncio.sleep(2)
    await chat.client.write(history_pb2.ClearConversationRequest(user_id=recipient, peer_id=author))
    await asyncio.sleep(5)
    await chat.hold()
    await chat.delete(author, recipient, f"from {author}")
    assert (await react(chat, author, recipient, message, "secret")).reactions.total == 1
    await chat.settle()
    rows = [each for cell in chat.site.world.cells for each in cell.state.scan(b"\x04", b"\x05")]
    assert not any(b"secret" in row for _, row in rows)
    deletions = [key for key, row in rows if key[3] == RowKind.CHANGES and f"from {author}".encode() in row]
    assert len(deletions) == 1


@chatting
async def test_the_feed_stores_no_reaction_that_follows_the_deletion(chat: Chat) -> None:
    recipient, author = sorted((ANN, BOB))
    subscription = {"name": "s", "include_payloads": True, "kinds": [message_pb2.CHANGE_KIND_REACTION]}
    await chat.site.apply(0, update_subscription={"subscription": subscription})
    message = await post(chat, author, recipient)
    await asyncio.sleep(2)
    await chat.hold()  # the deletion does not reach the author's side
    await chat.delete(author, recipient, f"from {author}")
    assert (await react(chat, author, recipient, message, "secret")).reactions.total == 1
    await chat.settle()
    rows = [row for cell in chat.site.world.cells for _, row in cell.state.scan(b"\x04", b"\x05")]
    assert not any(b"secret" in each for each in rows)


@BOTH_SIZES
@chatting
async def test_members_who_may_have_missed_an_event_are_asked_to_synchronize(chat: Chat) -> None:
    await chat.create_team()
    message, devices = await post(chat, ANN, "team"), Connected(chat)
    reaction = {"user_id": ANN, "group_id": "team", "revision": message}
    chat.site.hang(2, 10)
    await chat.site.apply(0, set_reaction=reaction | {"value": b"a"})
    assert await devices.take(8) == {ANN: [{"a": 1}], BOB: [{"a": 1}]}
    assert await devices.take(20) == {CY: ["synchronize"]}

    chat.site.hang(2, 0.5)
    await chat.site.apply(0, set_reaction=reaction | {"value": b"b"})
    cell = chat.site.world.cells[0]
    await asyncio.sleep(0.2)
    (old := cell.leader).restart()
    while cell.leader is old:
        cell.elect(0.3)
        await asyncio.sleep(0.5)
    assert (await devices.take(5))[CY] == ["synchronize"]


@BOTH_SIZES
@chatting
async def test_a_cell_that_has_missed_too_much_asks_all_devices_to_synchronize(chat: Chat) -> None:
    await chat.create_team()
    message, devices = await post(chat, ANN, "team"), Connected(chat)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reaction_events, "MISSED_MAX", 0)
        chat.site.hang(2, 10)
        reaction = {"user_id": ANN, "group_id": "team", "revision": message, "value": b"a"}
        await chat.site.apply(0, set_reaction=reaction)
        assert await devices.take(8) == {ANN: [{"a": 1}], BOB: [{"a": 1}]}
        assert await devices.take(20) == {CY: ["synchronize"]}


@chatting
async def test_a_leader_does_other_work_while_it_asks_many_devices_to_synchronize(chat: Chat) -> None:
    node, asked = chat.site.node(0), []
    user_ids = list(filter(node.cells.serves, map(str, range(3_000))))
    node.deliveries = SimpleNamespace(
        reaction_devices={each: [(each, "phone")] for each in user_ids},
        hand_over_event=lambda _, devices: asked.extend(devices),
    )
    await node.cells.reaction_events.hand_over(message_pb2.Message(event={"synchronize": {}}), [])
    await asyncio.sleep(0)
    assert 0 < len(asked) < len(user_ids)
    await asyncio.sleep(1)
    assert [user_id for user_id, _ in asked] == user_ids


@chatting
async def test_a_direct_reaction_waits_for_the_cell_of_the_peer(chat: Chat) -> None:
    message, devices = await post(chat, ANN, BOB), Connected(chat)
    chat.site.hang(1, 5)
    await chat.site.apply(
        0, set_reaction={"user_id": ANN, "peer_id": BOB, "revision": message, "value": b"a"}
    )
    assert await devices.take() == {ANN: [{"a": 1}]}
    await chat.drain()
    assert await devices.take() == {BOB: [{"a": 1}]}
    assert await listed(chat, BOB, ANN, message) == {ANN: "a"}


@chatting
async def test_a_user_reacts_to_a_message_that_a_backup_holds_back(chat: Chat) -> None:
    await chat.create_team()
    await chat.hold()
    in_group, direct = [(await chat.send(BOB, to, "hi")).header.revision for to in ("team", ANN)]
    assert (await react(chat, BOB, "team", in_group, "b")).reactions.total == 1
    assert await react(chat, BOB, ANN, direct, "b") == "OUTBOX_FULL"  # which clients retry
    await chat.settle()
    await react(chat, BOB, ANN, direct, "b")
    await chat.settle()
    assert await listed(chat, ANN, "team", in_group) == await listed(chat, ANN, BOB, direct) == {BOB: "b"}


@chatting
async def test_an_erasure_during_a_backup_follows_the_reactions_that_wait(chat: Chat) -> None:
    await chat.create_team()
    in_group, direct = await post(chat, ANN, "team"), await post(chat, ANN, BOB)
    await chat.hold()
    await react(chat, BOB, "team", in_group, "b")
    await react(chat, BOB, ANN, direct, "b")
    await chat.site.apply(1, erase_user={"user_id": BOB})
    await chat.settle()
    assert await listed(chat, ANN, "team", in_group) == await listed(chat, ANN, BOB, direct) == {}


@chatting
async def test_synchronize_returns_the_reactions_of_a_group_that_was_unavailable(chat: Chat) -> None:
    await chat.create_team()
    CALL.set(Call(Calls(level=lambda: features.LATEST), "simulation"))
    message, device = await post(chat, ANN, "team"), Device(chat.client, BOB, reactions=True)
    await device.catch_up()
    await react(chat, CY, "team", message, "c")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sync_reactions, "SKEW_MS", 1_000)
        chat.site.hang(0, 10)
        await asyncio.sleep(5)
        await chat.site.apply(1, register_device={"user_id": BOB, "device_id": "web"})  # time goes on
        assert (await device.step()).incomplete
        await asyncio.sleep(15)
        await chat.site.move("team", 2)
        assert [len(each.updated_entries) for each in await device.catch_up()] == [1]
        assert device.state == await load(chat.client, BOB)
        assert await device.catch_up() == []


@story
async def test_a_restore_does_not_bring_back_the_reactions_of_an_erased_user(chat: Story) -> None:
    await chat.create_team()
    in_group, direct = await post(chat, ANN, "team"), await post(chat, ANN, BOB)
    for user, to, revision in ((BOB, "team", in_group), (CY, "team", in_group), (BOB, ANN, direct)):
        await react(chat, user, to, revision, "x")
    backup = await chat.back_up(0)
    await asyncio.sleep(1)  # longer than the clock skew
    await chat.site.apply(1, erase_user={"user_id": BOB})
    await chat.drain()
    await chat.site.apply(1, register_device={"user_id": BOB, "device_id": "phone"})
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [BOB]})
    await chat.drain()
    report = await chat.roll_back(0, backup)
    assert {each.kind: each.count for each in report.repairs}["reactions"] == 2
    assert await listed(chat, ANN, "team", in_group) == {CY: "x"}
    assert await listed(chat, ANN, BOB, direct) == {}


@story
async def test_a_peer_loses_the_reactions_that_an_erasure_could_no_longer_find(chat: Story) -> None:
    await chat.create_team()
    in_group, direct = await post(chat, ANN, "team"), await post(chat, ANN, BOB)
    backup = await chat.back_up(1)
    await react(chat, BOB, "team", in_group, "x")
    await react(chat, BOB, ANN, direct, "x")
    await chat.drain()
    await chat.roll_back(1, backup)
    assert await rollbacks.findings(chat.world) == []
    assert await listed(chat, ANN, BOB, direct) == await listed(chat, BOB, ANN, direct) == {}
    assert await listed(chat, BOB, "team", in_group) == {BOB: "x"}
