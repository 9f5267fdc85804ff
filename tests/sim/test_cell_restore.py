"""One cell goes back in time, and the others keep their data."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand, RestoreReport
from kvraft.machine.cells import copies, directory, restores, retried_sends
from kvraft.machine.users.auth import audit, revocations
from kvraft.machine.users.core import group_rows, keys, pending_effects
from kvraft.machine.users.history import conversation_rows, retention
from kvraft.machine.users.push import token_claims
from kvraft.machine.users.queues import push_feed, queues
from kvraft.node.cells import host, references
from kvraft.v1 import group_pb2, history_pb2, push_pb2
from kvraft.v1.cell_pb2 import CELL_STATE_DRAINING, CELL_STATE_REMOVED
from tests.sim.catching_seeds import search
from tests.sim.cells import at_rest, restoring, rollbacks
from tests.sim.cells.chatting import ANN, BOB, CY, FORWARD, Chat
from tests.sim.cells.cluster import Cell, Rows
from tests.sim.cells.mutants import RESTORE_MUTANTS, Mutant
from tests.sim.cells.nemesis import Operator
from tests.sim.cells.simulation import run
from tests.sim.cells.site import ThreeCells, on_three_cells
from tests.sim.history import Violation


class Story(Chat):
    """Ann, Bob and Cy live in the cells 0, 1 and 2."""

    def __init__(self, site: ThreeCells) -> None:
        super().__init__(site)
        self.world = site.world

    async def back_up(self, cell_id: int) -> Rows:
        await self.drain()
        return rollbacks.back_up(self.world, cell_id)

    async def roll_back(self, cell_id: int, backup: Rows) -> RestoreReport:
        rollbacks.destroy(self.world, cell_id)
        return await self.restore(cell_id, backup)

    async def restore(self, cell_id: int, backup: Rows) -> RestoreReport:
        await asyncio.sleep(1)
        rollbacks.restore(self.world, cell_id, backup)
        report = await rollbacks.rejoined(self.world, cell_id)
        await self.drain()
        at_rest.check_state(self.world.cells[cell_id])
        self.client.reconnect()
        return report

    async def post(self, sender: str, *names: str, cell_id: int = 0) -> None:
        """Sends to the team through a node of a running cell."""
        for name in names:
            await self.site.apply(cell_id, send_message=self.request(sender, "team", name))

    def state_of(self, owner_id: str) -> Rows:
        return self.world.cells[directory.read(self.world.cells[0].state).owners[shard_of(owner_id)]].state

    def received(self, user: str) -> list[str]:
        return [name for name in self.site.queue(user) if not name.startswith("event-")]

    def members(self, group_id: str = "team") -> list[str]:
        return group_rows.member_ids(self.state_of(group_id), group_id)

    def groups(self, user: str) -> list[str]:
        return list(group_rows.of_user(self.state_of(user), user))

    async def team_history(self, user: str) -> list[str]:
        request = history_pb2.ListHistoryRequest(user_id=user, group_id="team", direction=FORWARD)
        return [each.message.message_id for each in (await self.client.read(request)).entries]

    async def read_all(self, user: str, **conversation: str) -> None:
        await self.site.apply(0, mark_read={"user_id": user, "through_revision": 1 << 60, **conversation})


def story(steps):
    """Runs a story, and then the checks within and between the cells."""

    def test() -> None:
        async def whole(site: ThreeCells) -> None:
            chat = Story(site)
            await steps(chat)
            await chat.drain()
            assert await rollbacks.findings(site.world) == []
            for cell in site.world.cells:
                at_rest.check_state(cell)

        on_three_cells(whole)

    return test


def _repairs(report: RestoreReport) -> dict[str, int]:
    return {each.kind: each.count for each in report.repairs}


def _losses(report: RestoreReport) -> dict[int, tuple[int, int]]:
    return {each.cell_id: (each.received_effects, each.sent_effects) for each in report.restore.losses}


@story
async def test_a_restored_group_delivers_new_messages_once_and_counts_them_as_unread(chat: Story) -> None:
    retention.VIEW_CHECK_MS *= 100  # its effects would count as lost too; the run restores the value
    await chat.create_team()
    await chat.post(ANN, "before")
    await chat.drain()
    await chat.hold()
    await chat.post(ANN, "pending")
    backup = rollbacks.back_up(chat.world, 0)
    await chat.settle()
    await chat.post(ANN, "lost 1", "lost 2", "lost 3")
    await chat.drain()
    await chat.read_all(BOB, group_id="team")
    for attempt in ("first", "second"):
        await chat.drain()
        report = await chat.roll_back(0, backup)
        assert _losses(report)[2] == (0, 3 if attempt == "first" else 1)
        await chat.post(ANN, attempt)
        await chat.drain()
        assert await chat.unread(BOB) == [1]
        assert await chat.unread(CY) == [3]
    assert chat.received(CY) == ["before", "pending", "lost 1", "lost 2", "lost 3", "first", "second"]
    assert await chat.team_history(CY) == ["before", "pending", "second"]


@story
async def test_a_restored_member_who_is_erased_before_the_repair_leaves_the_group(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(1)
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [BOB]})
    await chat.drain()
    rollbacks.destroy(chat.world, 1)
    await asyncio.sleep(1)
    step, is_erased = references.Repair.step, asyncio.Event()

    async def late_in_cell_1(repair: references.Repair) -> bool:
        if repair._host.cell_id == 1:
            await is_erased.wait()
        return await step(repair)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(references.Repair, "step", late_in_cell_1)
        rollbacks.restore(chat.world, 1, backup)
        await asyncio.sleep(15)
        await chat.site.apply(1, erase_user={"user_id": BOB})
        is_erased.set()
        await rollbacks.rejoined(chat.world, 1)
    await chat.drain()
    assert BOB not in chat.members()


@story
async def test_a_restored_member_gets_what_waited_and_reads_the_rest_from_history(chat: Story) -> None:
    await chat.create_team()
    await chat.post(ANN, "before")
    backup = await chat.back_up(1)
    await chat.post(ANN, "read")
    await chat.drain()
    await chat.read_all(BOB, group_id="team")
    await chat.post(ANN, "unread")
    await chat.drain()
    cursor = queues.find(chat.state_of(BOB), BOB, "phone").next_seq - 1
    rollbacks.destroy(chat.world, 1)
    await chat.post(CY, "waited 1", "waited 2")
    report = await chat.restore(1, backup)
    await chat.post(ANN, "after")
    await chat.drain()
    assert _losses(report) == {0: (2, 1), 2: (0, 0)}
    assert _repairs(report) == {"history views": 1}
    new = [each.message for each in queues.live_after(chat.state_of(BOB), BOB, "phone", cursor, 0)]
    assert new[0].event.HasField("synchronize")
    assert [each.message_id for each in new if not each.HasField("event")] == [
        "waited 1",
        "waited 2",
        "after",
    ]
    assert await chat.team_history(BOB) == ["before", "read", "unread", "waited 1", "waited 2", "after"]
    assert await chat.unread(BOB) == [4]


@story
async def test_a_direct_send_that_is_retried_across_the_loss_arrives_once(chat: Story) -> None:
    backup = await chat.back_up(1)
    for name in ("lost", "retried"):
        await chat.send(CY, BOB, name, copy_to_sender=True)
    await chat.roll_back(1, backup)
    for name in ("new", "retried"):
        await chat.send(CY, BOB, name, copy_to_sender=True)
    await chat.drain()
    assert chat.received(BOB) == await chat.history(BOB, CY) == ["new", "retried"]
    assert chat.received(CY) == ["lost", "retried", "new"]
    assert await chat.history(CY, BOB) == ["lost", "new", "retried"]
    await chat.delete(CY, BOB, "retried")
    assert [each.deleted for each in await chat.entries(CY, BOB)] == [False, False, True]


@story
async def test_an_idle_channel_forgets_its_sends_after_a_day_also_when_its_shard_has_moved(
    chat: Story,
) -> None:
    def records() -> int:
        rows = (row for cell in chat.world.cells for row in cell.state.scan(b"\x04", b"\x05"))
        return sum(retried_sends.is_row(row_key) for row_key, _ in rows)

    async def skip_to(hours: int) -> None:
        for cell in chat.world.cells:
            cell.skew_ms = hours * 3_600_000
        await asyncio.sleep(10)

    await chat.send(CY, BOB, "secret")
    await chat.drain()
    await chat.site.move(CY, 0)
    await skip_to(24)
    assert records() == 1
    await skip_to(26)
    assert records() == 0


@story
async def test_a_group_send_that_is_retried_across_the_loss_arrives_once(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(0)
    for _ in range(2):
        await chat.post(ANN, "retried")
        await chat.drain()
        await chat.site.move(CY, 1)
        await chat.roll_back(0, backup)
    await chat.post(ANN, "retried", "new")
    await chat.drain()
    for user in (BOB, CY):
        assert chat.received(user) == await chat.team_history(user) == ["retried", "new"]
        assert await chat.unread(user) == [2]


@story
async def test_a_retry_reaches_the_members_whom_the_lost_send_did_not(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(0)
    chat.site.hang(2, 10)
    await chat.post(ANN, "retried")
    await asyncio.sleep(1)
    rollbacks.destroy(chat.world, 0)
    await asyncio.sleep(30)
    assert [chat.received(each) for each in (BOB, CY)] == [["retried"], []]
    await chat.restore(0, backup)
    await chat.post(ANN, "retried")
    await chat.drain()
    assert [chat.received(each) for each in (ANN, BOB, CY)] == [["retried"]] * 3


@story
async def test_a_channel_remembers_500_lost_sends_among_new_ones(chat: Story) -> None:
    def names(prefix: str, count: int) -> list[str]:
        return [f"{prefix} {each}" for each in range(count)]

    await chat.create_team()
    backup = await chat.back_up(0)
    await chat.post(ANN, *names("lost", 501))
    await chat.drain()
    await chat.roll_back(0, backup)
    await chat.post(ANN, *names("new", 501), "lost 0", "lost 1", "lost 500")
    await chat.drain()
    assert chat.received(BOB) == [*names("lost", 501), *names("new", 501), "lost 0"]


@story
async def test_different_message_under_an_id_lost_in_a_restore_is_delivered(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(0)
    await chat.post(ANN, "1")
    await chat.drain()
    await chat.roll_back(0, backup)
    request = chat.request(ANN, "team", "1")
    request.message.payload = b"other"
    await chat.site.apply(0, send_message=request)
    await chat.drain()
    assert chat.received(BOB) == ["1", "1"]


@story
async def test_a_retried_scheduled_message_is_due_once_and_can_be_cancelled(chat: Story) -> None:
    async def schedule() -> None:
        for name in ("kept", "cancelled"):
            await chat.send(ANN, "team", name, keep_history=False, deliver_time=due)
        await chat.drain()

    await chat.create_team()
    backup, due = await chat.back_up(0), {"seconds": chat.world.cells[0].time_ms() // 1_000 + 40}
    await schedule()
    await chat.roll_back(0, backup)
    await schedule()
    await chat.site.apply(0, delete_message={"message_id": "cancelled", "sender_id": ANN, "group_id": "team"})
    await asyncio.sleep(45)
    assert chat.received(BOB) == ["kept"]


@story
async def test_a_retry_keeps_its_file_and_does_not_undo_a_clearing(chat: Story) -> None:
    uri = await chat.upload(CY)
    backup = await chat.back_up(1)
    await chat.send(CY, BOB, "cleared")
    await chat.site.apply(0, clear_conversation={"user_id": CY, "peer_id": BOB})
    await chat.send(CY, BOB, "photo", uri)
    await chat.roll_back(1, backup)
    await chat.send(CY, BOB, "cleared")
    await chat.send(CY, BOB, "photo", uri)
    await asyncio.sleep(30)
    assert (await chat.history(CY, BOB), await chat.history(BOB, CY)) == (["photo"], ["cleared", "photo"])
    assert await chat.can_read(CY, BOB)


@story
async def test_a_restored_group_takes_over_the_later_joins_and_departures(chat: Story) -> None:
    dan, eve = ThreeCells.user(1, 1), ThreeCells.user(2, 1)
    await chat.create_team()
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [eve]})
    await chat.site.move("later", 0)
    backup = await chat.back_up(0)
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [dan]})
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [CY]})
    await chat.site.apply(0, create_group={"group": {"group_id": "later"}, "owner_id": BOB})
    await chat.site.apply(0, erase_user={"user_id": eve})
    await chat.drain()
    await chat.site.apply(0, register_device={"user_id": eve, "device_id": "phone"})
    rollbacks.destroy(chat.world, 0)
    report = await chat.restore(0, backup)
    assert _repairs(report) == {"memberships": 4}
    assert chat.members() == sorted([ANN, BOB, dan])
    assert [chat.groups(each) for each in (BOB, CY, dan, eve)] == [["team"], [], ["team"], []]


@story
async def test_restored_users_follow_their_groups_and_stay_erased(chat: Story) -> None:
    dan, late = ThreeCells.user(1, 1), "late"
    await chat.create_team()
    await chat.site.move(late, 1)
    await chat.site.move("later", 2)
    backup = await chat.back_up(1)
    await chat.site.apply(0, register_device={"user_id": late, "device_id": "phone"})
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [late]})
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
    await chat.client.write(
        group_pb2.CreateGroupRequest(group={"group_id": "later"}, owner_id=CY, member_ids=[BOB])
    )
    await chat.site.apply(0, erase_user={"user_id": dan})
    erased_ms = chat.world.cells[1].time_ms()
    await asyncio.sleep(1)
    report = await chat.roll_back(1, backup)
    assert (report.restore.erased_users, _repairs(report)) == (1, {"memberships": 3})
    (entry,) = audit.erasures_after(chat.state_of(dan), 0)
    assert entry.time.ToMilliseconds() <= erased_ms, "a later restore must spare the next owner of the ID"
    assert chat.state_of(dan).get(keys.user_key(dan)) is None
    assert (chat.members(), chat.groups(BOB)) == ([ANN, CY], ["later"])


@story
async def test_cell_0_takes_the_newer_map_auth_rows_and_suspensions(chat: Story) -> None:
    left, arrived = ThreeCells.user(0, 1), ThreeCells.user(1, 1)
    backup = await chat.back_up(0)
    await chat.site.move(left, 1)
    await chat.site.move(arrived, 0)
    await chat.site.move(CY, 1)
    await chat.send(BOB, left, "kept")
    await chat.site.apply(0, update_role={"role": {"name": "later"}})
    await chat.site.apply(0, suspend_user={"user_id": ANN, "end_time": {"seconds": 1 << 32}})
    await asyncio.sleep(1)
    owners, auth = directory.read(chat.state_of(ANN)).owners, list(chat.state_of(ANN).scan(*copies.AUTH_ROWS))
    report = await chat.roll_back(0, backup)
    assert (report.restore.released_shards, report.restore.empty_shards) == (
        [shard_of(left)],
        [shard_of(arrived)],
    )
    home = chat.world.cells[0]
    assert directory.read(home.state).owners == owners
    assert list(home.state.scan(*copies.AUTH_ROWS)) == auth
    assert revocations.suspension_end_ms(home.state, ANN, home.time_ms())
    assert chat.received(left) == ["kept"]
    assert home.state.get(keys.user_key(left)) is None
    await chat.site.move(left, 0)
    assert chat.received(left) == ["kept"]


@story
async def test_two_cells_are_restored_together(chat: Story) -> None:
    await chat.create_team()
    older = await chat.back_up(1)
    await chat.post(ANN, "kept")
    newer = await chat.back_up(0)
    await chat.post(ANN, "lost")
    await chat.drain()
    rollbacks.destroy(chat.world, 0)
    rollbacks.destroy(chat.world, 1)
    rollbacks.restore(chat.world, 0, newer)
    await asyncio.sleep(10)
    assert restores.is_waiting(chat.world.cells[0].state)  # cell 1 may have taken some of its shards
    await chat.restore(1, older)
    await chat.post(CY, "after")
    await chat.drain()
    assert await chat.team_history(BOB) == ["kept", "after"]
    assert chat.received(CY) == ["kept", "lost", "after"]


@story
async def test_a_cell_that_replaces_a_restored_one_repairs_after_a_later_restore(chat: Story) -> None:
    await chat.create_team()
    for cell_id in (1, 2):
        await chat.roll_back(cell_id, await chat.back_up(cell_id))
    for user in (CY, ThreeCells.user(2, 1)):
        await chat.site.move(user, 0)
    for state in (CELL_STATE_DRAINING, CELL_STATE_REMOVED):
        change = CellCommand(change_map={"set_state": {"cell_id": 2, "state": state}})
        await host.apply(chat.site.node(0).cells, 0, change)
    await asyncio.sleep(2)
    rollbacks.destroy(chat.world, 2)
    chat.world.cells.append(Cell(chat.world, 3, Rows()))
    await Operator(chat.world).add_cells(first=3)
    await chat.site.move("later", 3)
    backup = await chat.back_up(1)
    await chat.site.apply(0, create_group={"group": {"group_id": "later"}, "owner_id": BOB})
    await chat.drain()
    await chat.roll_back(1, backup)
    assert chat.groups(BOB) == ["later", "team"]


@story
async def test_a_cell_rejoins_while_a_third_is_down(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(1)
    await chat.post(ANN, "lost")
    await chat.drain()
    rollbacks.destroy(chat.world, 1)
    chat.site.hang(2, 30)
    rollbacks.restore(chat.world, 1, backup)
    await asyncio.sleep(10)
    await chat.post(ANN, "after")
    await asyncio.sleep(1)
    assert chat.received(BOB) == ["after"]
    report = await rollbacks.rejoined(chat.world, 1)
    assert [each.is_counted for each in report.restore.losses] == [True, False]


@story
async def test_the_old_incarnation_is_fenced_when_it_returns(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(1)
    old = rollbacks.destroy(chat.world, 1)
    await chat.restore(1, backup)
    rollbacks.revive(chat.world, old)
    names = [f"after {each}" for each in range(10)]
    for name in names:
        await chat.post(ANN, name)
        await chat.drain()
    assert chat.received(BOB) == names
    assert chat.world.events["call fenced"]
    chat.world.replaced.clear()


@story
async def test_pending_effects_of_lost_entries_do_not_stay(chat: Story) -> None:
    backup = await chat.back_up(1)
    await chat.hold()
    await chat.send(CY, BOB, "lost")
    assert pending_effects.of_user(chat.state_of(CY), CY)
    rollbacks.destroy(chat.world, 1)
    await asyncio.sleep(60)
    report = await chat.restore(1, backup)
    assert _repairs(report) == {"previews": 1}
    assert not pending_effects.of_user(chat.state_of(CY), CY)
    assert await chat.history(CY, BOB) == ["lost"]


@story
async def test_a_direct_read_marker_returns_from_the_peer(chat: Story) -> None:
    await chat.send(CY, BOB, "read")
    backup = await chat.back_up(1)
    await chat.read_all(BOB, peer_id=CY)
    await chat.drain()
    report = await chat.roll_back(1, backup)
    assert (_repairs(report), await chat.unread(BOB)) == ({"read markers": 1}, [0])


@story
async def test_a_push_token_stays_with_its_later_holder(chat: Story) -> None:
    token = push_pb2.PushToken(provider="fcm", token="shared")
    await chat.site.move(token_claims.digest(token).hex(), 1)
    await chat.site.apply(0, set_push_token={"user_id": BOB, "device_id": "phone", "token": token})
    backup = await chat.back_up(1)
    await chat.site.apply(0, set_push_token={"user_id": CY, "device_id": "phone", "token": token})
    await chat.drain()
    await chat.roll_back(1, backup)
    assert push_feed.find(chat.state_of(BOB), BOB, "phone") is None
    assert push_feed.find(chat.state_of(CY), CY, "phone").token == token


@story
async def test_a_restored_file_gets_the_later_shares(chat: Story) -> None:
    uri = await chat.upload(BOB)
    await chat.send(BOB, ANN, "deleted", uri)
    backup = await chat.back_up(1)
    await chat.send(BOB, CY, "later", uri)
    await chat.delete(BOB, ANN, "deleted")
    await chat.drain()
    report = await chat.roll_back(1, backup)
    await asyncio.sleep(1)
    assert _repairs(report) == {"media shares": 2}
    assert [await chat.can_read(BOB, each) for each in (ANN, CY)] == [False, True]


@story
async def test_members_keep_the_file_of_a_message_that_their_group_has_lost(chat: Story) -> None:
    await chat.create_team()
    uri = await chat.upload(BOB)
    backup = await chat.back_up(0)
    await chat.send(BOB, "team", "lost", uri)
    await chat.drain()
    report = await chat.roll_back(0, backup)
    await asyncio.sleep(15)
    assert _repairs(report) == {"media shares": 1, "timelines": 2}
    assert await chat.can_read(BOB, CY)


@story
async def test_messages_keep_disappearing_on_the_restored_side(chat: Story) -> None:
    backup = await chat.back_up(1)
    settings = {"disappear_after": {"seconds": 3_600}}
    await chat.site.apply(
        0, update_conversation_settings={"user_id": BOB, "peer_id": CY, "settings": settings}
    )
    await chat.drain()
    report = await chat.roll_back(1, backup)
    assert _repairs(report) == {"conversation settings": 1}
    assert conversation_rows.find(chat.state_of(BOB), BOB, CY, "").disappear_after.seconds == 3_600


@story
async def test_a_user_of_another_cell_stays_erased_in_groups_and_events(chat: Story) -> None:
    def rows_that_name_cy() -> list[bytes]:
        rows = chat.world.cells[0].state.scan(*keys.OWNED)
        return [row_key for row_key, row in rows if CY.encode() in row_key + row]

    await chat.site.apply(0, update_subscription={"subscription": {"name": "all"}})
    await chat.create_team()
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [CY]})
    backup = await chat.back_up(0)
    assert {keys.kind_of_row(each) for each in rows_that_name_cy()} == {
        keys.RowKind.GROUP,
        keys.RowKind.CHANGES,
    }
    await chat.site.apply(0, erase_user={"user_id": CY})
    await chat.drain()
    await chat.roll_back(0, backup)
    assert rows_that_name_cy() == []


@story
async def test_a_lagging_node_does_not_report_a_change_that_it_has_not_applied(chat: Story) -> None:
    await chat.create_team()
    await chat.drain()
    world = chat.site.world
    cell = world.cells[world.cells[0].leader.cells.owner_of(BOB)]
    follower = next(node for node in cell.nodes if node is not cell.leader)
    await follower.fresh()  # it knows of the membership, but not of its end
    follower.isolated_until_s = world.loop.time() + 60
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
    await chat.drain()
    follower.isolated_until_s = 0
    assert [each async for each in references.check(follower.cells)] == []


def test_the_check_finds_a_cell_that_went_back_without_an_incarnation() -> None:
    async def steps(site: ThreeCells) -> None:
        chat = Story(site)
        await chat.create_team()
        backup = await chat.back_up(0)
        await site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
        assert await rollbacks.findings(site.world) == []  # the effect is in flight
        await chat.drain()
        rollbacks.destroy(site.world, 0)
        site.world.cells[0] = Cell(site.world, 0, backup)
        member, *channels = await rollbacks.findings(site.world)
        assert member.startswith(f"group team: has {BOB!r} as a member")
        assert {each.partition(":")[0] for each in channels} == {
            f"channel from shard {shard_of('team')} to shard {shard_of(each)}" for each in (BOB, CY)
        }

    on_three_cells(steps)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(1, 31))
def test_cell_restore_invariants_hold_under_faults(seed: int) -> None:
    result = run(seed, story=restoring.story)
    if result.failure is not None:
        raise result.failure
    assert result.events["cell restored"]


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", RESTORE_MUTANTS, ids=lambda each: each.name)
def test_cell_restore_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    failure = search(
        f"restoring: {mutant.name}", range(1, 31), lambda seed: run(seed, story=restoring.story).failure
    )
    assert isinstance(failure, Violation)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", [5, 10, 15])
def test_the_check_raises_no_false_alarm_under_load_and_faults(seed: int) -> None:
    result = run(seed)
    if result.failure is not None:
        raise result.failure
    assert result.events["references compared"]
