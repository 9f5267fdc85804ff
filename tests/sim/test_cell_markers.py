"""Sends and read markers in a group of another cell. Ann and the team are in cell 0.

Bob's markers have no request ID, like the SDK's. His twin's have one, so they always read the group's log.
"""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.groups import memberships
from kvraft.machine.users.history import history, journal, recent
from kvraft.machine.users.messages import read_markers
from kvraft.node.cells import parts, routed_write, router
from kvraft.node.cells.cells import Cells
from kvraft.v1 import history_pb2
from tests.sim.cells import rollbacks
from tests.sim.cells.chatting import ANN, BOB, CY
from tests.sim.cells.mutants import _edit
from tests.sim.cells.site import ThreeCells
from tests.sim.test_cell_restore import Story, story

TWIN = ThreeCells.user(1, 1)
READERS, NOT_FOUND = (BOB, TWIN), "CONVERSATION_NOT_FOUND"


class Team:
    """Has four messages from Ann at first."""

    def __init__(self, chat: Story) -> None:
        self.chat, self.site, self.revisions, self._keys = chat, chat.site, list[int](), count()

    async def create(self, **fields: object) -> None:
        await self.site.move("team", 0)
        await self.do(
            "create_group", group={"group_id": "team", **fields}, owner_id=ANN, member_ids=[*READERS, CY]
        )
        await self.post(4)

    async def do(self, kind: str, **request: object) -> None:
        await self.site.apply(0, **{kind: request})
        await self.chat.drain()

    async def update(self, **fields: object) -> None:
        await self.do(
            "update_group", group={"group_id": "team", **fields}, update_mask={"paths": list(fields)}
        )

    async def post(self, messages: int, sender: str = ANN, size_bytes: int = 0) -> None:
        for _ in range(messages):
            request = self.chat.request(sender, "team", f"m{len(self.revisions)}")
            request.message.payload = bytes(size_bytes)
            self.revisions.append((await self.site.apply(0, send_message=request)).revision)
        await self.chat.drain()

    async def delete(self, position: int) -> None:
        await self.site.apply(
            0, delete_message={"group_id": "team", "sender_id": ANN, "message_id": f"m{position}"}
        )

    async def mark(self, user: str, position: int) -> tuple[int | None, int] | str:
        """Returns the position of the marker and the unread count, or a reason."""
        request = {"user_id": user, "group_id": "team", "through_revision": self.revisions[position]}
        key = b"%16d" % next(self._keys) if user == TWIN else b""
        answer = await self.site.write(1, Command(user_data={"mark_read": request}, idempotency_key=key))
        if isinstance(result := getattr(answer, "result", answer), Failed | RequestError):
            return result.reason.name
        read = result.response.read_revision
        return self.revisions.index(read) if read else None, result.response.unread_count

    async def expect(self, position: int, result: tuple[int | None, int] | str) -> None:
        assert [await self.mark(each, position) for each in READERS] == [result, result]


def play(steps) -> None:
    async def whole(chat: Story) -> None:
        await (team := Team(chat)).create()
        await steps(team)

    story(whole)()


@story
async def test_sends_and_markers_fetch_no_rows(chat: Story) -> None:
    await (team := Team(chat)).create(membership_events=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(routed_write.Write, "_start_parsed")
        patch.delattr(router.RoutedParts, "_prepare_listed")
        assert [await team.mark(BOB, each) for each in (0, 2, 2, 1)] == [(0, 3), (2, 1), (2, 1), (2, 1)]
        await team.post(2)
        assert [await team.mark(BOB, each) for each in (2, 4)] == [(2, 3), (4, 1)]
        await chat.post(BOB, "reply", cell_id=1)
        assert await team.mark(BOB, 4) == (4, 0)
    await chat.drain()
    shared = await chat.client.read(history_pb2.GetConversationRequest(user_id=ANN, group_id="team"))
    assert [(each.user_id, each.read_revision) for each in shared.read_markers] == [(BOB, team.revisions[4])]


async def deletion(team: Team) -> None:
    await team.delete(2)
    await team.chat.drain()
    await team.expect(0, (0, 2))


async def deletion_during_a_backup(team: Team) -> None:
    await team.chat.hold()
    await team.delete(2)
    await team.expect(0, (0, 2))
    await team.chat.settle()


async def deletion_after_the_node_has_decided(team: Team) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(parts, "_is_local_marker", lambda *_: True)
        await deletion(team)


async def deletion_by_a_blocked_sender(team: Team) -> None:
    for each in READERS:
        await team.do("block_user", user_id=each, blocked_id=ANN, scope=2)
    await deletion(team)


async def erasure_of_a_sender(team: Team) -> None:
    await team.post(2, CY)
    await team.do("erase_user", user_id=CY)
    await team.expect(0, (0, 5))


async def own_deletions_with_a_slow_courier(team: Team) -> None:
    await team.do("set_group_member_role", group_id="team", user_id=BOB, role="GROUP_ROLE_OWNER")
    actor = {"group_id": "team", "actor_id": BOB}
    for command, result in (
        ({"delete_message": {"sender_id": ANN, "message_id": "m4", **actor}}, (0, 3)),
        ({"delete_group": actor}, NOT_FOUND),
    ):
        await team.post(1)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Cells, "_send_entries", lambda *_: None)
            await team.site.apply(0, **command)
            await team.expect(0 if "delete_message" in command else -1, result)


async def retention_by_age(team: Team) -> None:
    await team.do("update_quotas", history_retention={"max_age": {"seconds": 366 * 86_400}})
    team.site.world.epoch_ms += 400 * 86_400_000
    await asyncio.sleep(5)
    await team.expect(3, NOT_FOUND)


async def shorter_retention(team: Team) -> None:
    await team.update(history_retention={"max_messages": 2})
    await asyncio.sleep(3)
    await team.expect(0, (None, 2))
    await team.post(3)
    await team.expect(4, (None, 2))
    await team.expect(5, (5, 1))


async def quota(team: Team) -> None:
    await team.do(
        "update_quotas",
        quotas={"group_history_bytes": 100_000},
        evict_history=True,
    )
    await team.post(2, size_bytes=60_000)
    await team.expect(4, (None, 1))


async def displacement_by_a_blocked_sender(team: Team) -> None:
    await team.update(history_retention={"max_messages": 2})
    await asyncio.sleep(3)
    for each in READERS:
        await team.do("block_user", user_id=each, blocked_id=CY, scope=2)
    await team.post(2)
    await team.post(2, CY)
    await team.expect(5, NOT_FOUND)


async def removal(team: Team) -> None:
    await team.do("remove_group_members", group_id="team", user_ids=READERS)
    await team.post(1)
    await team.do("add_group_members", group_id="team", user_ids=READERS)
    await team.post(2)
    await team.expect(4, (3, 2))
    await team.expect(5, (5, 1))
    await team.do("delete_group", group_id="team")
    await team.expect(6, NOT_FOUND)


async def clearing(team: Team) -> None:
    for each in READERS:
        await team.do("clear_conversation", user_id=each, group_id="team", through_revision=team.revisions[1])
    await team.expect(1, (None, 2))
    await team.expect(2, (2, 1))


async def moves(team: Team) -> None:
    await team.site.move("team", 1)
    await team.post(1)
    await team.expect(0, (0, 4))
    await team.site.move("team", 2)
    await team.expect(1, (1, 3))
    await team.post(1)
    await team.expect(3, (3, 2))


async def restore(team: Team) -> None:
    await team.site.move("team", 2)
    backup = rollbacks.back_up(team.site.world, 2)
    await team.post(2)
    await team.chat.roll_back(2, backup)
    await team.expect(0, (0, 3))
    await team.post(2)
    await team.expect(5, (3, 2))
    await team.expect(6, (6, 1))


async def long_backlog(team: Team) -> None:
    await team.post(recent.MESSAGES_MAX)
    await team.expect(3, (3, recent.MESSAGES_MAX))
    await team.expect(4, (4, recent.MESSAGES_MAX - 1))


MUTANTS = {
    deletion: _edit(history, "note_deletion_in_view", "recent.forget", ""),
    deletion_during_a_backup: _edit(parts, "_is_local_marker", "hold_id_at(state, host.time_ms())", "0"),
    deletion_after_the_node_has_decided: _edit(
        routed_write.Write, "_retry", "elif part.is_to_group", "elif False"
    ),
    shorter_retention: _edit(journal, "_group_changed", "recent.forget", ""),
    quota: _edit(history, "add_to_group", "decode_thread(row)", "log"),
    displacement_by_a_blocked_sender: _edit(fanout, "_record_blocked", "recent.forget", ""),
    removal: _edit(memberships, "_left", "recent.forget", ""),
    clearing: _edit(recent, "log_through", "view.cleared_revision", "0"),
    moves: _edit(recent, "_is_current", "==", "<="),
    restore: _edit(read_markers, "needs_foreign_rows", " or placement.", " or False and placement."),
}


@pytest.mark.parametrize(
    "steps",
    [
        *MUTANTS,
        deletion_by_a_blocked_sender,
        erasure_of_a_sender,
        own_deletions_with_a_slow_courier,
        retention_by_age,
        long_backlog,
    ],
)
def test_read_marker_result_matches_the_log_order(steps) -> None:
    play(steps)


@pytest.mark.sampled
@pytest.mark.parametrize("steps", MUTANTS)
def test_removing_a_read_marker_safeguard_is_detected(steps, monkeypatch: pytest.MonkeyPatch) -> None:
    MUTANTS[steps](monkeypatch)
    with pytest.raises(AssertionError, match="At index 0 diff"):
        play(steps)
