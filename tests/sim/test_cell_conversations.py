"""What users see of their conversations on several cells, where the differential test leaves it to chance."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from kvraft.api.limits import LIST_WORK_MAX, PAYLOAD_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine import features
from kvraft.machine.machine import Machine
from kvraft.machine.restored_state import begin_anew
from kvraft.machine.users.core import outbox, pending_effects
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.media import media_grants, media_rows
from kvraft.machine.users.queues import queues
from kvraft.node.cells import foreign_rows
from kvraft.node.cells.parts import ListOptions, Order
from kvraft.v1 import contact_pb2, group_pb2, history_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.cells.cluster import apply_entry
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send, succeeded


@chatting
async def test_paging_forward_misses_nothing_while_messages_cross(chat: Chat) -> None:
    async def write(sender: str, to: str) -> None:
        for number in range(40):
            await chat.send(sender, to, f"{sender} {number}")

    async def follow(user: str, peer: str) -> list[str]:
        seen, cursor = [], 0
        while True:
            is_last = all(each.done() for each in writers)
            for entry in await chat.entries(user, peer, from_revision=cursor):
                seen.append(entry.message.message_id)
                cursor = entry.revision
            if is_last:
                return seen

    writers = [asyncio.create_task(write(*each)) for each in ((ANN, BOB), (BOB, ANN))]
    of_ann, of_bob = await asyncio.gather(follow(ANN, BOB), follow(BOB, ANN))
    await chat.settle()
    assert len(of_ann) == 80
    assert of_ann == of_bob == await chat.history(ANN, BOB)


@chatting
async def test_catching_up_takes_work_in_proportion_to_the_backlog(chat: Chat) -> None:
    async def catch_up(count: int) -> int:
        await chat.hold()
        for sender, to in ((ANN, BOB), (BOB, ANN)):
            sends = [send(to, f"{count} {each}", sender, keep_history=True) for each in range(count)]
            assert all(map(succeeded, (await chat.site.write(0, batch(*sends))).result.answers))
        before = chat.site.node(0).machine._work
        await chat.settle()
        return chat.site.node(0).machine._work - before

    assert await catch_up(200) < 5 * await catch_up(50)
    assert (await chat.unread(ANN), await chat.unread(BOB)) == ([50], [0])


@chatting
async def test_retention_and_deletion_count_entries_that_arrived_late(chat: Chat) -> None:
    await chat.site.apply(
        0, update_user_settings={"user_id": ANN, "settings": {"history_retention": {"max_messages": 4}}}
    )
    await chat.hold()
    for sender, to, name in (
        (ANN, BOB, "1"),
        (ANN, BOB, "2"),
        (ANN, BOB, "3"),
        (BOB, ANN, "4"),
        (BOB, ANN, "5"),
    ):
        await chat.send(sender, to, name)
    await chat.delete(ANN, BOB, "3")
    for _ in ("during the hold", "afterwards"):
        entries = await chat.entries(ANN, BOB)
        assert [(each.message.message_id, each.deleted) for each in entries] == [
            ("2", False),
            ("3", True),
            ("4", False),
            ("5", False),
        ]
        assert await chat.unread(ANN) == [2]
        await chat.settle()
    for name in "678":
        await chat.send(BOB, ANN, name)
    assert (await chat.history(ANN, BOB), await chat.unread(ANN)) == (list("5678"), [4])
    await chat.settle()


@chatting
async def test_a_restore_keeps_no_pending_effect_and_repeats_no_early_copy(chat: Chat) -> None:
    await chat.site.apply(0, register_device={"user_id": ANN, "device_id": "web"})
    await chat.hold()
    await chat.send(ANN, BOB, "1", copy_to_sender=True)
    assert await chat.history(ANN, BOB) == ["1"]
    state = chat.site.node(0).store.view()
    (channel,) = outbox.waiting(chat.site.node(1).state)
    entries = list(outbox.entries(chat.site.node(1).state, *channel, 10))

    def restored_with(pending: list) -> tuple[list[str], list[str]]:
        restored = state.view()
        begin_anew(restored, 1 << 40, chat.site.node(0).time_ms() + 100_000)
        machine = Machine(restored)
        for entry in pending:
            command = Command(cell={"deliver": entry}).SerializeToString()
            data = CommandBatch(
                version=1, time_ms=machine.clock_ms + 100_000, groups=[{"commands": [command]}]
            )
            assert succeeded(apply_entry(machine, data.SerializeToString(), 1, features.LATEST))
        found = conversations.find(pending_effects.including(restored, ANN), history_rows.direct(ANN, BOB))
        history = (
            [conversations.to_proto(each).message.message_id for each in found.entries()] if found else []
        )
        return history, [each.message.message_id for each in queues.live_after(restored, ANN, "web", 0, 0)]

    assert restored_with(entries) == (["1"], ["1"])
    assert restored_with([])[0] == []  # the recipient's backup was taken before the send


@chatting
async def test_a_file_survives_a_forward_that_races_the_deletion_of_its_last_message(chat: Chat) -> None:
    uri = await chat.upload(ANN)
    await chat.send(ANN, BOB, "first", uri)
    forward = chat.request(BOB, CY, "forward", uri)
    state = chat.site.node(0).state
    rows = [
        {"key": key, "value": row}
        for key, row in media_rows.prefixed(state, media_rows.file_key(ANN, "photo"))
    ]
    reader = media_rows.reader_key(BOB)
    rows.append({"key": reader, "value": chat.site.node(1).state.get(reader)})
    await chat.delete(ANN, BOB, "first")
    assert not await chat.can_read(ANN, ANN)
    # The forward is applied with the rows that its node read before the deletion.
    late = Command(user_data={"send_message": forward}, foreign_rows=rows, foreign_revision=1 << 20)
    assert succeeded(chat.site.world.cells[2].commit(batch(late).SerializeToString()).result.answers[0])
    await asyncio.sleep(2 * media_grants.WITHDRAWN_MS / 1_000)
    assert await chat.can_read(ANN, CY)
    await chat.settle()

    await chat.delete(BOB, CY, "forward")
    assert media_rows.usage(state, media_rows.usage_key(ANN)).files == 0
    await asyncio.sleep(2 * media_grants.WITHDRAWN_MS / 1_000)
    assert len(list(media_rows.garbage(state))) == 1
    await chat.settle()


@pytest.mark.parametrize("is_reachable", [True, False])
def test_a_member_who_blocks_the_sender_cannot_read_the_file(is_reachable: bool) -> None:
    async def story(chat: Chat) -> None:
        await chat.create_team()
        block = {"user_id": BOB, "blocked_id": ANN}
        await chat.site.apply(1, block_user=block | {"scope": contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS})
        uri = await chat.upload(ANN)
        chat.site.hang(1, 0 if is_reachable else 5)
        await chat.site.apply(0, send_message=chat.request(ANN, "team", "1", uri))
        await chat.settle()
        if is_reachable:
            await chat.site.apply(1, unblock_user=block)
        assert [await chat.can_read(ANN, each) for each in (BOB, CY)] == [False, True]

    on_three_cells(lambda site: story(Chat(site)))


def test_a_group_message_that_skips_a_full_queue_is_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(chat: Chat) -> None:
        await chat.create_team()
        for user in (ANN, BOB):
            await chat.send(CY, user, "filler", keep_history=False)
        for is_duplicate in (False, True):
            sent = await chat.send(CY, "team", "1")
            assert (sent.duplicate, sent.queued_devices, sent.pending_members) == (is_duplicate, 0, 2)
        await chat.settle()
        rows = [queues.find(chat.site.node(cell).state, ThreeCells.user(cell), "phone") for cell in range(3)]
        assert [(each.live, each.dropped) for each in rows] == [(2, 1), (2, 1), (1, 0)]  # with `synchronize`

    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    on_three_cells(lambda site: story(Chat(site)))


@chatting
async def test_a_write_succeeds_when_its_authors_cell_fails_after_the_commit(chat: Chat) -> None:
    await chat.create_team()
    chat.site.hang(1, 20)
    await chat.site.apply(0, send_message=chat.request(BOB, "team", "1"))
    assert chat.site.queue(ANN) == ["1"]
    await chat.settle()
    request = history_pb2.ListHistoryRequest(user_id=BOB, group_id="team")
    assert [each.message.message_id for each in (await chat.client.read(request)).entries] == ["1"]


@chatting
async def test_raising_retention_during_a_backup_brings_no_message_back(chat: Chat) -> None:
    async def retain(count: int) -> None:
        settings = {"history_retention": {"max_messages": count}}
        await chat.site.apply(0, update_user_settings={"user_id": ANN, "settings": settings})
        await asyncio.sleep(1)

    await retain(2)
    for name in "12":
        await chat.send(ANN, BOB, name)
    await chat.hold()
    await chat.send(ANN, BOB, "3")
    assert await chat.history(ANN, BOB) == ["2", "3"]
    await retain(3)
    assert await chat.history(ANN, BOB) == ["2", "3"]
    await chat.settle()
    assert await chat.history(ANN, BOB) == ["2", "3"]


@chatting
async def test_large_edits_are_answered_during_a_backup(chat: Chat) -> None:
    devices = [(user, device) for user in (ANN, BOB) for device in ("phone", *"12345")]
    for user, device in devices:
        await chat.site.apply(0, register_device={"user_id": user, "device_id": device})
    await chat.send(ANN, BOB, "1")
    await asyncio.sleep(1)
    await chat.hold()
    for version in range(4):
        payloads = [
            {"user_id": user, "device_id": device, "payload": bytes([version]) * PAYLOAD_BYTES_MAX}
            for user, device in devices[1:]
        ]
        edit = {"message_id": "1", "sender_id": ANN, "user_id": BOB, "device_id": "phone"}
        async with asyncio.timeout(2):
            await chat.site.apply(
                1, edit_message=edit | {"payload": b"%d" % version, "device_payloads": payloads}
            )
        assert [each.message.payload for each in await chat.entries(ANN, BOB)] == [b"%d" % version]
    await chat.settle()


def test_own_writes_are_read_if_their_delivery_exceeds_one_log_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(chat: Chat) -> None:
        await chat.hold()
        monkeypatch.setattr("kvraft.machine.machine.LIST_WORK_MAX", 1)
        answer = await chat.site.write(0, batch(*(send(BOB, each, ANN, keep_history=True) for each in "123")))
        assert all(map(succeeded, answer.result.answers))
        assert await chat.history(ANN, BOB) == list("123")

    on_three_cells(lambda site: story(Chat(site)))


@chatting
async def test_a_pending_message_of_a_blocked_sender_is_not_unread(chat: Chat) -> None:
    await chat.create_team()
    scope = contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
    await chat.site.apply(1, block_user={"user_id": BOB, "blocked_id": CY, "scope": scope})
    first = await chat.send(ANN, "team", "1")
    await asyncio.sleep(1)
    await chat.hold()
    await chat.send(CY, "team", "2")
    # It awaits the channel to this member, which also holds the message.
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [BOB]})
    assert await chat.unread(BOB) == [1]
    for through in (first.header.revision, 1 << 40):
        read = await chat.client.write(
            history_pb2.MarkReadRequest(user_id=BOB, group_id="team", through_revision=through)
        )
        assert (read.read_revision, read.unread_count) == (first.header.revision, 0)
    await chat.settle()


@chatting
async def test_reading_pending_effects_counts_as_work(chat: Chat) -> None:
    await chat.send(BOB, ANN, "question")
    await chat.hold()
    sends = [send(BOB, str(each), ANN, keep_history=True) for each in range(300)]
    assert all(map(succeeded, (await chat.site.write(0, batch(*sends))).result.answers))
    mark = Command(user_data={"mark_read": {"user_id": ANN, "peer_id": BOB, "through_revision": 1}})
    answers = chat.site.world.cells[0].commit(batch(*[mark] * 1_000).SerializeToString()).result.answers
    assert 0 < sum(map(succeeded, answers)) <= LIST_WORK_MAX // len(sends)
    assert answers[-1].result.reason is Reason.TOO_MUCH_WORK


@chatting
async def test_a_batch_sees_the_users_and_blocks_that_it_has_added(chat: Chat) -> None:
    await chat.site.move("team", 2)
    await chat.site.move("newcomer", 1)
    scope = contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
    commands = (
        {"register_device": {"user_id": "newcomer", "device_id": "phone"}},
        {"block_user": {"user_id": ANN, "blocked_id": "newcomer", "scope": scope}},
        {"create_group": {"group": {"group_id": "team"}, "owner_id": "newcomer", "member_ids": [BOB]}},
        {"add_group_members": {"group_id": "team", "actor_id": "newcomer", "user_ids": [ANN]}},
    )
    outcome = await chat.site.write(0, batch(*(Command(user_data=each) for each in commands)))
    assert all(map(succeeded, outcome.result.answers[:3])), outcome
    await chat.settle()
    listed = [await chat.client.read(group_pb2.ListUserGroupsRequest(user_id=each)) for each in (ANN, BOB)]
    assert [len(each.groups) for each in listed] == [0, 1]


@chatting
async def test_a_batch_keeps_the_history_of_a_user_whom_it_registers_again(chat: Chat) -> None:
    await chat.site.apply(0, erase_user={"user_id": ANN})
    await chat.settle()
    register = Command(user_data={"register_device": {"user_id": ANN, "device_id": "phone"}})
    outcome = await chat.site.write(2, batch(register, send(BOB, "1", ANN, keep_history=True)))
    assert all(map(succeeded, outcome.result.answers)), outcome
    await chat.settle()
    assert await chat.history(ANN, BOB) == await chat.history(BOB, ANN) == ["1"]


@chatting
async def test_concurrent_sends_do_not_each_deliver_the_others_copies(chat: Chat) -> None:
    count, size_bytes, proposed = 60, 16_000, [0]
    node = chat.site.node(1).cells
    propose = node.propose

    async def counting(cell_id: int, command: bytes, **options):
        proposed[0] += len(command) * (cell_id == 0)
        return await propose(cell_id, command, **options)

    async def send_later(number: int) -> None:
        await asyncio.sleep(number / 2_000)
        command = send(BOB, str(number), ANN, keep_history=True)
        command.user_data.send_message.message.payload = bytes(size_bytes)
        assert succeeded(await chat.site.write(1, command))

    node.propose = counting
    await asyncio.gather(*map(send_later, range(count)))
    assert len(await chat.history(ANN, BOB)) == count
    assert count * size_bytes <= proposed[0] < 2.2 * count * size_bytes  # once urgently, once by the courier


def stored(site: ThreeCells, cell_id: int, user: str, peer: str) -> list[str]:
    """Returns the history that a cell has applied, without the deliveries that a read would make."""
    found = conversations.find(site.node(cell_id).state, history_rows.direct(user, peer))
    return [conversations.to_proto(each).message.message_id for each in found.entries()] if found else []


@chatting
async def test_end_users_in_one_cell_share_their_calls_to_another(chat: Chat) -> None:
    site, calls = chat.site, []
    for cell_id in (1, 2):
        links = site.node(cell_id).cells.links
        links._call = partial(
            lambda call, cell, *rest, **options: calls.append(cell) or call(cell, *rest, **options),
            links._call,
        )

    async def send_own(number: int) -> None:
        command = send(CY, str(number), BOB, keep_history=True)
        command.principal = f"user:{number}"
        assert succeeded(await site.write(1, command))
        assert str(number) in stored(site, 1, BOB, CY), "the sender has its copy when it is answered"

    await asyncio.gather(*map(send_own, range(50)))
    assert len(calls) <= 4, "the sends go in one call, and the copies return in a few"


@pytest.mark.parametrize("is_held", [False, True])
def test_a_reply_from_the_senders_leader_follows_the_question(is_held: bool) -> None:
    async def story(site: ThreeCells) -> None:
        chat = Chat(site)
        if is_held:
            await chat.hold()
        for number in range(6):
            for label in map(str, range(10 * (number == 1))):  # the revisions of the two cells drift apart
                await site.apply(1, register_device={"user_id": BOB, "device_id": "phone", "label": label})
            cell_id, sender, to = (1, BOB, CY) if number % 2 else (2, CY, BOB)
            assert succeeded(await site.write(cell_id, send(to, str(number), sender, keep_history=True)))
            assert str(number) in await chat.history(sender, to)
        await chat.settle()
        assert await chat.history(BOB, CY) == await chat.history(CY, BOB) == list("012345")

    on_three_cells(story)


@pytest.mark.parametrize("obstacle", ["", "election", "move", "waiting receipt"])
def test_the_sends_of_one_device_keep_their_order(obstacle: str) -> None:
    async def story(site: ThreeCells) -> None:
        chat, options, names = Chat(site), ListOptions(order=Order()), [str(each) for each in range(60)]
        if obstacle == "waiting receipt":
            await chat.send(CY, BOB, "question")
            await chat.hold()
            await site.apply(1, mark_read={"user_id": BOB, "peer_id": CY, "through_revision": 1 << 40})
        moving = asyncio.create_task(site.move(CY, 0 if obstacle == "move" else 2))
        writes = []
        for name in names:
            if obstacle == "election" and name == "0":
                site.world.cells[2].elect(0.3)
            command = send(CY, name, BOB, keep_history=name != "1")
            writes.append(site.write(1, command, options=options))
            await asyncio.sleep(site.world.chance.choice((0, 0, 0.06)))
        assert all(map(succeeded, await asyncio.gather(*writes)))
        await moving
        assert [each for each in site.queue(CY) if each in names] == names

    on_three_cells(story)


@chatting
async def test_a_read_waits_for_a_backup_that_holds_back_many_pending_effects(chat: Chat) -> None:
    await chat.hold()
    sends = [send(BOB, str(each), ANN, keep_history=True) for each in range(20)]
    assert all(map(succeeded, (await chat.site.write(0, batch(*sends))).result.answers))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pending_effects, "APPLIED_AT_ONCE_MAX", 10)
        assert len(await chat.history(ANN, BOB)) == len(sends), "a long backup only delays it"
        reading = asyncio.create_task(chat.history(ANN, BOB))
        assert not (await asyncio.wait([reading], timeout=1))[0]
        await chat.settle()
        assert len(await reading) == len(sends)


@chatting
async def test_the_foreign_rows_of_many_commands_are_read_in_steps(chat: Chat) -> None:
    groups = [
        {"group": {"group_id": f"group{each}"}, "owner_id": ANN, "member_ids": [BOB, CY]}
        for each in range(10)
    ]
    requested: list[int] = []
    distinct = foreign_rows._distinct
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(foreign_rows, "STEP_LOOKUPS_MAX", 10)
        patch.setattr(
            foreign_rows, "_distinct", lambda each: requested.append(len(each.keys)) or distinct(each)
        )
        written = await chat.site.write(
            0, batch(*[Command(user_data={"create_group": each}) for each in groups])
        )
    assert [each.result.response.group.member_count for each in written.result.answers] == [3] * 10
    assert 0 < max(requested) <= 10
