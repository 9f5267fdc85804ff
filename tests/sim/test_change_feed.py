"""The change feed on three cells, with competing workers, moves, holds and leader changes."""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from contextlib import suppress
from itertools import count
from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine.cells import directory
from kvraft.machine.users.changes import change_rows, partitions, recording
from kvraft.machine.users.core import keys, outbox
from kvraft.node.cells import holds, host
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.admin.export import export_across_cells
from kvraft.rpc.users.feeds.change_service import ChangeServicer
from kvraft.rpc.users.user_service import user_of
from kvraft.v1 import admin_pb2, change_pb2, message_pb2
from kvraft.v1.message_pb2 import CHANGE_KIND_ERASURE, CHANGE_KIND_GAP, CHANGE_KIND_SEND
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.cells.cluster import Node, World
from tests.sim.cells.mutants import Mutant, _edit, _mutant
from tests.sim.cells.nemesis import Nemesis
from tests.sim.cells.simulation import run
from tests.sim.cells.site import STORY_S_MAX, ThreeCells
from tests.sim.differential.cluster import Serving

DEE = ThreeCells.user(2, 1)
TURNS = 12


class Feed:
    """The subscription, as the back end sees it through any node."""

    def __init__(self, chat: Chat) -> None:
        self.chat, self.world = chat, chat.site.world
        self.processed: list[message_pb2.ChangeEvent] = []
        self.forbidden: list[bytes] = []
        """What no lease that begins from now on may contain."""
        self._held: dict[int, tuple[int, float]] = {}
        """By partition: the revision of an unacknowledged lease, and a time before which it cannot expire."""

    async def call(self, method: str, request: Any, node: Node | None = None) -> Any:
        serving = Serving(node or self.world.any_node())
        headers = ResponseHeaders(serving, cluster_id=1)
        return await getattr(ChangeServicer(serving, headers), method)(request, None)

    async def subscribe(self) -> None:
        subscription = {"name": "s", "include_payloads": True}
        await self.call("UpdateSubscription", change_pb2.UpdateSubscriptionRequest(subscription=subscription))

    async def status(self) -> change_pb2.ListSubscriptionsResponse:
        return await self.call("ListSubscriptions", change_pb2.ListSubscriptionsRequest())

    async def lease(self, max_events: int = 100) -> list[message_pb2.ChangeBatch]:
        forbidden, started_s = self.forbidden[:], self.world.loop.time()
        request = change_pb2.LeaseChangesRequest(
            subscription="s", max_events=max_events, lease_duration={"seconds": 2}, wait={"seconds": 1}
        )
        batches = (await self.call("LeaseChanges", request)).batches
        for event in (event for batch in batches for event in batch.events):
            assert not [each for each in forbidden if each in event.message.SerializeToString()], event
        for batch in batches:
            revision, until_s = self._held.get(batch.partition, (0, 0))
            if batch.lease_revision > revision:
                assert self.world.loop.time() > until_s, f"two workers hold partition {batch.partition}"
                self._held[batch.partition] = batch.lease_revision, started_s + 1.9
        return list(batches)

    async def process(self, batches: list[message_pb2.ChangeBatch]) -> None:
        self.processed += [event for batch in batches for event in batch.events]
        for batch in batches:
            self._held[batch.partition] = batch.lease_revision, 0
        results = [{"partition": each.partition, "lease_revision": each.lease_revision} for each in batches]
        await self.chat.client.write(message_pb2.AcknowledgeChangesRequest(subscription="s", results=results))

    async def work(self) -> None:
        """Takes its time, and sometimes crashes with a lease."""
        chance = self.world.chance
        while True:
            with suppress(RequestError, TimeoutError):
                async with asyncio.timeout(5):
                    batches = await self.lease(chance.randint(1, 5))
                await asyncio.sleep(chance.uniform(0, 1))
                if chance.random() > 0.15:
                    await self.process(batches)

    async def drain(self) -> list[message_pb2.ChangeEvent]:
        while (await self.status()).subscriptions[0].backlog_events:
            await self.process(await self.lease())
        return self.processed


async def converse(feed: Feed, first: str, second: str, *, keep_history: bool) -> list[str]:
    """Each message is answered as soon as it is queued, before its send returns. Some are then edited and
    deleted. Returns their IDs."""
    chat, chance = feed.chat, feed.world.chance

    async def write(sender: str, to: str, name: str) -> None:
        request = chat.request(sender, to, name, keep_history=keep_history)
        request.message.payload = f"<{name}>".encode()
        assert (await chat.client.write(request)).header.revision
        if chance.random() < 0.4:
            target = {"message_id": name, "sender_id": sender, "group_id" if to == "team" else "user_id": to}
            await chat.client.write(
                message_pb2.EditMessageRequest(payload=f"new <{name}>".encode(), **target)
            )
            deletion = await chat.client.write(message_pb2.DeleteMessageRequest(**target))
            assert deletion == "ANSWER_ERASED" or deletion.deleted  # a move removes stored responses
            feed.forbidden.append(request.message.payload)

    names, writes = [f"{first[5:]} {second[5:]} {turn}" for turn in range(TURNS)], []
    for turn, name in enumerate(names):
        sender, to = (second, first) if turn % 2 and second != "team" else (first, second)
        writes.append(task := feed.world.spawn(write(sender, to, name)))
        while not (task.done() or (to != "team" and name in chat.site.queue(to))):  # noqa: ASYNC110
            await asyncio.sleep(0.002)
    await asyncio.gather(*writes)
    return names


async def disturb(site: ThreeCells) -> None:
    world, chance = site.world, site.world.chance
    for hold_id in count(2):
        await asyncio.sleep(chance.uniform(0, 0.5))
        home, shard = site.node(0), shard_of(chance.choice((ANN, BOB, CY, "team")))
        with suppress(RequestError):
            if (fault := chance.randrange(3)) == 0:
                Nemesis(world).change_leader(chance.choice(world.cells))
            elif fault == 1:
                destination = (directory.read(home.state).owners[shard] + chance.randint(1, 2)) % 3
                move = {"first_shard": shard, "shard_count": 1, "destination": destination}
                await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))
            else:
                await holds.hold(home.cells, hold_id, 1_000)


async def story(world: World, _: object) -> None:
    world.observers.clear()
    await (site := ThreeCells(world)).set_up()
    chat = Chat(site)
    feed = Feed(chat)
    async with asyncio.timeout(STORY_S_MAX):
        await chat.create_team()
        await feed.subscribe()
        tasks = [world.spawn(each) for each in (disturb(site), feed.work(), feed.work(), feed.work())]
        conversations = await asyncio.gather(
            converse(feed, ANN, BOB, keep_history=True),
            converse(feed, CY, BOB, keep_history=False),
            converse(feed, DEE, ANN, keep_history=True),
            converse(feed, CY, "team", keep_history=True),
        )
        for task in tasks:
            task.cancel()
        await asyncio.sleep(5)
        for to in (ANN, CY, "team"):
            await chat.send(BOB, to, f"last to {to}")
        assert (await chat.client.write(admin_pb2.EraseUserRequest(user_id=BOB))).existed
        feed.forbidden.append(BOB.encode())
        await feed.drain()
        await asyncio.sleep(10)  # an erasure that takes several steps reports itself in the last one
        events = await feed.drain()
        await chat.settle()
    seen = list(dict.fromkeys(each.message.message_id for each in events if each.kind == CHANGE_KIND_SEND))
    for names in conversations:
        assert [each for each in seen if each in names] == names
    revisions = defaultdict(set)
    for event in (each for each in events if each.kind == CHANGE_KIND_SEND):
        revisions[event.message.message_id].add(event.revision)
    assert all(len(each) == 1 for each in revisions.values())
    assert {each.erased_user_id for each in events if each.kind == CHANGE_KIND_ERASURE} == {BOB}
    assert not any(each.kind == CHANGE_KIND_GAP for each in events)


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(each, marks=pytest.mark.nightly) for each in range(2, 40) if each % 4)]
)
def test_workers_get_every_message_in_order_and_nothing_that_is_deleted(seed: int) -> None:
    """Every fourth seed has outboxes of four entries, which cause gaps."""
    if (failure := run(seed, story=story).failure) is not None:
        raise failure


MUTANTS = (
    _mutant(
        "a reply overtakes its question",
        _edit(recording, "follows", "return anchor", "return False and anchor"),
    ),
    _mutant("each direction has a partition", _edit(recording, "anchor", "sender_id < user_id", "False")),
    _mutant("a leased partition is leased again", _edit(partitions.Partition, "lease", "self.hide(", "(")),
    _mutant(
        "a deletion misses edits",
        _edit(change_rows.Entry, "is_indexed", "return bool", "return False and bool"),
    ),
    _mutant(
        "an erasure stays in its shard",
        _edit(recording, "redact", "placement.ALL_SHARDS", "[placement.shard_of(user_id)]"),
    ),
    _mutant("totals stay behind in a move", _edit(change_rows, "count_moved", "!= HEAD_KEY_BYTES", "")),
    _mutant(
        "an acknowledgement removes later events",
        _edit(
            partitions.Partition,
            "acknowledge",
            "head = self.head",
            "head = self.head; head.leased_through = head.last",
        ),
    ),
)


@pytest.mark.parametrize(
    "mutant",
    [MUTANTS[0], *(pytest.param(each, marks=pytest.mark.nightly) for each in MUTANTS[1:])],
    ids=lambda each: each.name,
)
def test_change_feed_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    assert any(run(seed, story=story).failure for seed in (1, 2, 3))


@chatting
async def test_a_subscription_is_confirmed_only_when_every_cell_records(chat: Chat) -> None:
    feed, request = Feed(chat), change_pb2.UpdateSubscriptionRequest(subscription={"name": "s"})
    chat.site.hang(2, 10)
    with pytest.raises(RequestError, match=r"cells \[2\] do not record"):
        await feed.call("UpdateSubscription", request, chat.site.node(1))
    listed = await feed.call("ListSubscriptions", change_pb2.ListSubscriptionsRequest(), chat.site.node(1))
    assert listed.unavailable_cell_ids == [2]
    await asyncio.sleep(15)
    await feed.subscribe()
    await chat.send(DEE, CY, "1")
    assert (await feed.status()).subscriptions[0].backlog_events == 1


@chatting
async def test_a_full_outbox_causes_a_gap_and_refuses_no_send(chat: Chat) -> None:
    feed = Feed(chat)
    await feed.subscribe()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(outbox, "ENTRIES_MAX", 2)
        await chat.hold()
        for name in "12345":
            await chat.send(ANN, BOB, name, keep_history=False)
        await chat.settle()
    events = await feed.drain()
    assert [each.message.message_id for each in events if each.kind == CHANGE_KIND_SEND] == ["1", "2"]
    assert (
        sum(each.lost_events for each in events) == 3 == (await feed.status()).subscriptions[0].dropped_events
    )


@chatting
async def test_an_erasure_reaches_an_event_in_an_outbox(chat: Chat) -> None:
    feed = Feed(chat)
    await feed.subscribe()
    await chat.hold()
    await chat.send(ANN, BOB, "1", keep_history=False)
    await chat.send(BOB, CY, "2")
    await chat.send(CY, BOB, "3")
    for user_id in (ANN, CY):
        await chat.client.write(admin_pb2.EraseUserRequest(user_id=user_id))
        feed.forbidden.append(user_id.encode())
    await chat.settle()
    assert sorted(each.message.message_id for each in await feed.drain() if each.redacted) == ["1", "2", "3"]
    for cell in chat.site.world.cells:
        rows = [key + row for key, row in cell.state.scan(*keys.OWNED) if key[3] == keys.RowKind.CHANGES]
        assert not [row for row in rows if ANN.encode() in row or CY.encode() in row]


@chatting
async def test_an_export_has_its_events_from_every_cell(chat: Chat) -> None:
    await chat.create_team()
    await Feed(chat).subscribe()
    for sender, to in ((BOB, ANN), (CY, BOB), (BOB, "team"), (ANN, CY), (DEE, BOB)):
        await chat.send(sender, to, f"{sender} to {to}")
    await chat.settle()
    serving = Serving(node := chat.site.node(1))
    await node.fresh()
    view = node.store.view()
    lines = export_across_cells(view, BOB, user_of(view, BOB), serving.cells.read, node.time_ms())
    events = [each async for line in lines if (each := json.loads(line))["kind"] == "change_event"]
    assert {each["message"]["message_id"]: each.get("content_removed", False) for each in events} == {
        f"{BOB} to {ANN}": False,
        f"{BOB} to team": False,
        f"{CY} to {BOB}": True,
        f"{DEE} to {BOB}": True,
    }


@chatting
async def test_content_follows_the_history_across_cells(chat: Chat) -> None:
    feed = Feed(chat)
    await feed.subscribe()
    await chat.site.apply(1, block_user={"user_id": BOB, "blocked_id": DEE})
    await chat.site.move("stranger", 0)
    await chat.hold()
    for sender in (ANN, "stranger", DEE):
        await chat.send(sender, BOB, "kept")
    assert [each.content_removed for each in await feed.drain()] == [False] * 3
    await chat.settle()
    for sender, to in ((ANN, BOB), (BOB, ANN)):
        await chat.send(sender, to, "cleared")
    for user_id, peer_id in ((ANN, BOB), (BOB, ANN)):
        await chat.site.apply(0, clear_conversation={"user_id": user_id, "peer_id": peer_id})
    await asyncio.sleep(2)
    assert [each.content_removed for each in (await feed.drain())[3:]] == [True] * 2
