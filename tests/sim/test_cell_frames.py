"""Messages cross cells in frames. Calls take over where frames fail, and nothing is lost or reordered."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import Frame
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.cells import inbox
from kvraft.machine.users.core import outbox
from kvraft.node.cells import courier, frames
from kvraft.rpc.commands.forwarded_commands import check_commands
from tests.sim.cells import rollbacks
from tests.sim.cells.chatting import ANN, BOB, CY
from tests.sim.cells.links import Links, _Pipe
from tests.sim.cells.mutants import FRAME_MUTANTS, Mutant
from tests.sim.cells.site import send, succeeded
from tests.sim.test_cell_restore import Story, story


def counting_calls(patch: pytest.MonkeyPatch) -> Counter[str]:
    calls = Counter[str]()
    for name, call in (("propose", Links.propose), ("propose_all", Links.propose_all)):

        def counted(*arguments, name=name, call=call, **options):
            calls[name] += 1
            return call(*arguments, **options)

        patch.setattr(Links, name, counted)
    return calls


async def say(chat: Story, sender: str, to: str, name: str) -> None:
    """Sends through the leader of the sender's cell, as a gateway does."""
    cell_id = chat.site.node(0).cells.owner_of(sender)
    outcome = await chat.site.write(cell_id, send(to, name, sender, keep_history=True))
    assert succeeded(outcome), outcome


async def read(chat: Story, user_id: str, peer_id: str) -> None:
    marker = {"user_id": user_id, "peer_id": peer_id, "through_revision": 1 << 60}
    await chat.site.apply(chat.site.node(0).cells.owner_of(user_id), mark_read=marker)


async def drained(chat: Story) -> None:
    try:
        await asyncio.wait_for(chat.drain(), 20)
    except TimeoutError:
        pytest.fail("an outbox entry is never delivered")


@story
async def test_a_conversation_with_quick_replies_makes_no_call(chat: Story) -> None:
    await chat.create_team()
    await asyncio.sleep(2)
    with pytest.MonkeyPatch.context() as patch:
        calls, entries = counting_calls(patch), sum(len(cell.log) for cell in chat.world.cells)
        for number, (sender, to) in enumerate([(ANN, BOB), (BOB, ANN)] * 5):
            await say(chat, sender, to, str(number))
            await read(chat, to, sender)
        await drained(chat)
        # The send, its sender's copy, the marker and its receipt, but not an entry for each confirmation.
        assert sum(len(cell.log) for cell in chat.world.cells) - entries < 6 * 10
        await chat.post(ANN, "to all")
        await drained(chat)
    assert not calls
    assert await chat.history(ANN, BOB) == await chat.history(BOB, ANN) == list("0123456789")
    assert chat.received(CY) == ["to all"]


@story
async def test_a_reply_does_not_overtake_an_entry_that_has_failed(chat: Story) -> None:
    await asyncio.sleep(2)
    await say(chat, ANN, BOB, "question")
    await drained(chat)
    cell, channel = chat.world.cells[0], (shard_of(BOB), shard_of(ANN))
    with pytest.MonkeyPatch.context() as patch:
        commit, refused = cell.leader.submit, []

        def refuse_the_first_list(command: bytes, *, on_answer, **options: object) -> None:
            if refused or "stream" not in options:
                commit(command, on_answer=on_answer, **options)
            else:
                refused.append(
                    chat.world.loop.call_later(0.5, on_answer, RequestError.of(Reason.NOT_APPLIED))
                )

        patch.setattr(cell.leader, "submit", refuse_the_first_list)
        await read(chat, BOB, ANN)
        last = outbox.find(chat.state_of(BOB), *channel).last
        await say(chat, BOB, ANN, "reply")
        assert refused
        assert inbox.position(cell.state, *channel).received >= last


@story
async def test_writes_beyond_the_stream_window_fall_back_to_calls(chat: Story) -> None:
    await asyncio.sleep(2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(frames, "WINDOW_ITEMS", 3)
        calls, names = counting_calls(patch), [f"{number:02}" for number in range(20)]
        await asyncio.gather(*(say(chat, ANN, BOB, each) for each in names))
        await drained(chat)
    assert calls["propose_all"]
    assert sorted(await chat.history(ANN, BOB)) == sorted(chat.received(BOB)) == names


@story
async def test_a_silent_stream_is_closed_and_its_writes_and_entries_arrive_once(chat: Story) -> None:
    await say(chat, BOB, ANN, "before")
    await asyncio.sleep(2)
    stream = chat.site.node(0).cells.frames.streams[1]
    chat.world.cut_until_s[0, 1] = chat.site.now_s() + 0.1
    await read(chat, ANN, BOB)
    await say(chat, ANN, BOB, "during")
    await drained(chat)
    assert stream.ended.is_set()
    assert await chat.history(BOB, ANN) == ["before", "during"]


@story
async def test_the_outbox_empties_if_receipts_arrive_out_of_order(chat: Story) -> None:
    await chat.create_team()
    await asyncio.sleep(2)

    def arrive_reversed(pipe: _Pipe, arrive=_Pipe._arrive) -> None:
        frame = Frame.FromString(pipe._frames[0])
        frame.applied.reverse()
        pipe._frames[0] = frame.SerializeToString()
        arrive(pipe)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_Pipe, "_arrive", arrive_reversed)
        await asyncio.gather(*(chat.post(ANN, each) for each in "1234"))
        await asyncio.wait_for(chat.drain(), 2)  # before a later entry confirms these
    assert sorted(chat.received(BOB)) == list("1234")


@story
async def test_the_outbox_empties_if_a_confirmation_exceeds_its_limit(chat: Story) -> None:
    await chat.create_team()
    await asyncio.sleep(2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(outbox, "_CONFIRMED_AT_ONCE_MAX", 1)
        patch.setattr(courier, "CHANNEL_ENTRIES_MAX", 1)
        await asyncio.gather(*(chat.post(ANN, each) for each in "1234"))
        await asyncio.wait_for(chat.drain(), 2)  # before a later entry confirms these
    assert sorted(chat.received(BOB)) == list("1234")


@story
async def test_a_paused_channel_resumes_after_the_backup(chat: Story) -> None:
    await chat.create_team()
    await asyncio.sleep(2)
    await chat.hold()
    await chat.post(ANN, "1", "2")
    await asyncio.sleep(1)
    assert chat.received(BOB) == []
    await asyncio.wait_for(chat.settle(), 20)
    assert chat.received(BOB) == ["1", "2"]


@story
async def test_a_replaced_cell_loses_its_streams(chat: Story) -> None:
    backup = await chat.back_up(1)
    await asyncio.sleep(2)
    stream = chat.site.node(2).cells.frames.streams[1]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_Pipe, "_arrive", lambda _: None)  # cell 2 does not learn that the old leader has gone
        rollbacks.destroy(chat.world, 1)
        await asyncio.sleep(1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Links, "stream_frames", lambda *_: asyncio.sleep(0))  # nor does a new stream replace it
        await chat.restore(1, backup)
        stream.on_frame(Frame(writes=[{"number": 1, "command": send(CY, "late", BOB).SerializeToString()}]))
    await asyncio.sleep(1)
    assert chat.received(CY) == []


@story
async def test_an_invalid_command_fails_alone(chat: Story) -> None:
    await asyncio.sleep(2)
    peer, results = chat.site.node(1).cells.frames, []
    peer.check_commands = check_commands
    stream = chat.site.node(0).cells.frames.streams[1]
    stream.forward(b"\xff", lambda result, _: results.append(result.outcome.reason.name))
    stream.forward(
        send(BOB, "far").SerializeToString(),
        lambda result, _: results.append(result.outcome.reason.name),
        source=9_999,
    )
    await say(chat, ANN, BOB, "valid")
    assert (results, chat.received(BOB)) == (["INVALID_ARGUMENT"] * 2, ["valid"])


@story
async def test_writes_that_meet_a_handover_have_their_results(chat: Story) -> None:
    """They have no request ID, so one with an unknown outcome cannot be retried."""
    await say(chat, BOB, ANN, "registered")
    await asyncio.sleep(2)

    async def block(number: int) -> bool:
        await asyncio.sleep(number * 0.005)
        request = {"user_id": BOB, "blocked_id": f"stranger{number}", "scope": 1}
        return succeeded(await chat.site.write(0, Command(user_data={"block_user": request})))

    chat.world.loop.call_later(0.1, chat.world.cells[1].elect, 0)
    assert all(await asyncio.gather(*map(block, range(40))))
    await asyncio.sleep(5)
    own = chat.site.node(0).cells.frames
    assert (sorted(own.streams), own.retired) == ([1, 2], [])


@story
async def test_the_receipt_of_a_former_owner_does_not_replace_that_of_the_new_one(chat: Story) -> None:
    await chat.create_team()
    await asyncio.sleep(2)
    await drained(chat)
    own, channel = chat.site.node(0).cells.frames, (shard_of("team"), shard_of(BOB))
    earlier, confirm = outbox.find(chat.state_of("team"), *channel).last, own.confirm

    def then_a_late_one(stream: frames.Stream, applied: tuple[int, int], seq: int) -> None:
        confirm(stream, applied, seq)
        if applied == channel:
            confirm(own.streams[2], channel, earlier)

    own.confirm = then_a_late_one
    await chat.post(ANN, "1")
    await asyncio.sleep(2)
    assert outbox.is_empty(chat.state_of("team"), *channel)


@story
async def test_a_stream_waits_for_a_cell_with_slow_disks(chat: Story) -> None:
    await asyncio.sleep(2)
    for cell in chat.world.cells:
        cell.fsync_s = frames.LATE_S + 1
    await asyncio.sleep(1)
    with pytest.MonkeyPatch.context() as patch:
        calls = counting_calls(patch)
        await say(chat, ANN, BOB, "slow")
    assert not calls
    for cell in chat.world.cells:
        cell.fsync_s = 0
    await drained(chat)


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", FRAME_MUTANTS, ids=lambda each: each.name)
def test_cell_stream_mutant_is_caught(monkeypatch: pytest.MonkeyPatch, mutant: Mutant) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises((AssertionError, TimeoutError, pytest.fail.Exception)):
        globals()[FRAME_MUTANTS[mutant]]()
