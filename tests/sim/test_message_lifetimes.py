"""No API returns a message after its end (`tests.sim.lifetimes`), and what several cells add to that."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import contents
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import reaction_reads, reaction_writes, revisions, versions
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import deduplication, reactions
from kvraft.machine.users.queues import dead_letters, queued_copies
from kvraft.v1 import group_pb2, message_pb2
from tests.sim.catching_seeds import raising, search
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.history import Violation
from tests.sim.lifetimes import Role, run

MUTANTS = {
    "edit events outlive a deletion": (queued_copies.Search, "_is_edit", lambda *_: False),
    "a deletion skips former members": (departures, "_covers", lambda *_: False),
    "edit events ignore the TTL": (deduplication.Record, "lifetime", deduplication.Lifetime()),
    "dead letters do not expire": (dead_letters, "expire", lambda *_: 0),
    "only the oldest message counts failures": (features, "ALL_FAILURES", 10),
    "edits ignore blocks": (blocks, "rejects", lambda *_: False),
    "former members see later edits": (versions, "as_seen", lambda _state, _view, entry, *_: entry),
    "a deletion leaves the file": (media_grants, "withdraw", lambda *_: None),
    "a reused ID inherits messages": (revocations, "is_erased_since", lambda *_: False),
    "a placeholder keeps its reference": (
        revisions,
        "_KEPT_WHEN_DELETED",
        (*revisions._KEPT_WHEN_DELETED, "reply_to_revision"),
    ),
    "events are never silent": (deduplication.Record, "role", deduplication.Role()),
    "reactions outlive their message": (reaction_writes, "drop", lambda *_: None),
    "reactions outlive their user": (reactions, "_send_erasure", lambda *_, **__: ()),
    "reactions ignore blocks": (reaction_reads, "block_count", lambda *_: 0),
    "former members see reactions": (reaction_reads.Viewer, "is_participant", True),
    "the feed keeps reactions": (contents, "_clear_reaction", lambda *_: None),
}
SOURCES = (
    "PullMessagesRequest",
    "ListDeadLettersRequest",
    "ListHistoryRequest",
    "ListReactionsRequest",
    "the export",
    "a row",
    "the change feed",
)


@pytest.mark.parametrize(("cells", "seeds"), [(1, range(3)), (3, range(1))])
def test_nothing_outlives_its_message(cells: int, seeds: range) -> None:
    happened = sum((run(seed, cells) for seed in seeds), Counter())
    expected = {"QUEUE_FULL", "dead letter", "file gone", *(f"text in {each}" for each in SOURCES)}
    assert expected <= set(happened)
    assert cells > 1 or set(Role._fields) <= set(happened)
    assert cells == 1 or happened["MoveShards"] > 2


@pytest.mark.nightly(covered_by="test_nothing_outlives_its_message")
@pytest.mark.parametrize("cells", [1, 3])
@pytest.mark.parametrize("seed", range(3, 100))
def test_nothing_outlives_its_message_for_more_seeds(seed: int, cells: int) -> None:
    assert run(seed, cells, 240)["DeleteMessageRequest"]


@pytest.mark.sampled
@pytest.mark.parametrize("name", MUTANTS)
def test_message_lifetime_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MUTANTS[name])
    assert search(f"lifetimes: {name}", range(30), raising(Violation, lambda seed: run(seed, 1)))


@pytest.mark.parametrize("cells", [1, pytest.param(3, marks=pytest.mark.nightly)])
def test_a_file_can_expire_with_its_message(cells: int) -> None:
    assert run(0, cells, 60, files_expire=True)["file expired"]


def test_a_file_that_outlives_the_default_ttl_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(features, "MEDIA_DEFAULT_TTL", features.LATEST + 1)
    with pytest.raises(Violation, match="reads the file"):
        run(0, 1, 60, files_expire=True)


@chatting
async def test_the_next_owner_of_an_id_inherits_nothing_in_other_cells(chat: Chat) -> None:
    request = chat.request(ANN, BOB, "1")
    request.message.request_receipt = True
    await chat.client.write(request)
    await chat.send(ANN, CY, "later", keep_history=False, deliver_time={"seconds": _now_s(chat) + 20})
    await chat.site.apply(0, erase_user={"user_id": ANN})
    await asyncio.sleep(1)
    await chat.site.apply(0, register_device={"user_id": ANN, "device_id": "phone"})
    await chat.site.move(BOB, 2)
    name = {"message_id": "1", "sender_id": ANN, "user_id": BOB}
    for change in (
        message_pb2.EditMessageRequest(**name),
        message_pb2.DeleteMessageRequest(actor_id=ANN, **name),
    ):
        assert await chat.client.write(change) == "MESSAGE_NOT_FOUND"
    await chat.site.apply(2, acknowledge_messages={"user_id": BOB, "device_id": "phone", "through_seq": 1})
    assert not (await chat.send(ANN, BOB, "1")).duplicate
    await asyncio.sleep(20)
    await chat.settle()
    assert [chat.site.queue(each) for each in (ANN, BOB, CY)] == [[], ["1"], []]


@chatting
async def test_a_message_is_cancelled_days_later_after_moves_and_a_departure(chat: Chat) -> None:
    await chat.create_team()
    await chat.send(ANN, "team", "1", keep_history=False, deliver_time={"seconds": _now_s(chat) + 7 * 86_400})
    await chat.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[BOB]))
    for cell in chat.site.world.cells:
        cell.skew_ms = 3 * DAY_MS
    await asyncio.sleep(1)
    await chat.site.move("team", 1)
    await chat.site.move(BOB, 2)
    request = message_pb2.DeleteMessageRequest(message_id="1", sender_id=ANN, group_id="team")
    assert (await chat.client.write(request)).deleted
    await chat.settle()
    state = chat.site.node(2).state
    assert queued_copies.search_work(state, [BOB, CY]) == 0


def _now_s(chat: Chat) -> int:
    return chat.site.node(0).time_ms() // 1_000
