"""Several runs of kvctl's importer, with kills, limits, the restore of one cell, and users in between.

I1  After a run without problems, every user has each line as given, unless a user has removed or changed it.
    That includes those who have joined in the app. With --prune, they have nothing else.
I2  No run undoes what a user has done, or gives them text of someone whom they block.
I3  Without --evict, no message disappears, and a limit that the dry run has accepted refuses nothing.
I4  A dry run changes nothing.
I5  Nobody has a message twice, and the rows are consistent.
I6  Once the limits are raised, --update succeeds, unless something was evicted or came too late.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import closing, suppress
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest

from kvctl.import_export.history_import import HistoryImporter, Options
from kvctl.import_export.history_report import Counts
from kvraft.api import limits
from kvraft.api.shards import shard_of
from kvraft.client import errors
from kvraft.machine.cells import directory
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.core import group_rows, outbox
from kvraft.machine.users.history import conversations, history_rows, reaction_rows
from kvraft.machine.users.history.history_rows import DELETED, EVENT
from kvraft.machine.users.messages import imported_copies
from kvraft.v1 import contact_pb2, group_pb2, message_pb2
from tests.sim.cells import at_rest, library, rollbacks
from tests.sim.cells.cluster import Rows, World
from tests.sim.cells.nemesis import Nemesis, Operator
from tests.sim.cells.ownership import shard_of_row
from tests.sim.cells.site import ThreeCells
from tests.sim.differential.cluster import Client
from tests.sim.history import Violation
from tests.sim.imports.source import (
    ANN,
    BOB,
    FAR_SHARDS,
    REACTIONS,
    REGISTERED,
    USERS,
    Post,
    Room,
    Shift,
    Source,
)

ROUNDS = 5
_LATE_S = 5
"""Longer than any proposal is delayed."""
_AMPLE_BYTES = 1 << 20
_FIRST_LIMITS = ((6_000, 0), (12_000, 0), (12_000, 4), (100_000, 4), (_AMPLE_BYTES, 0))
"""The quotas, and the `max_messages` of one user."""

Key = tuple[int, str, str]
"""A room's index, a user who reads it, and a message ID."""
Shown = SimpleNamespace
"""An entry with its `revision`, `message`, `text` (None if deleted) and `reactions`."""


class Run:
    """Knows what the users have done, and so what each must and may see."""

    def __init__(self, world: World) -> None:
        self._world, self._chance, self._site = world, world.chance, ThreeCells(world)
        self._source, self._client, self._numbers = Source(world.chance), Client(world), count()
        self._rooms = self._source.rooms
        self._may_evict, self._quota_bytes = world.seed % 3 == 0, 0
        self._has_evicted = False
        """Whether a user's write has exceeded a quota."""
        self._touched: set[object] = set()
        """The messages, reactions, titles and memberships that a user has ever changed."""
        self._done: dict[str, dict] = defaultdict(dict)
        """The `texts`, `reactions`, `titles`, `joins` and `departures` that no restore has undone."""
        self._cleared_s: dict[tuple[int, str], int] = defaultdict(int)
        """By room and user. A clearing also covers the messages that the user or the source lacked then."""
        self._blocks: set[tuple[str, str]] = set()
        self._last_shown: dict[Key, Shown] = {}
        """Includes what former members have seen, which they get back when they return."""
        self._notes: list[str] = []
        """What the last run has printed."""

    async def run(self) -> None:
        world, chance = self._world, self._chance
        await Operator(world).add_cells()
        await self._site.move_shards(FAR_SHARDS, 1)
        for user_id in REGISTERED:
            await self._site.apply(0, register_device={"user_id": user_id, "device_id": "phone"})
        await self._set_limits(*chance.choice(_FIRST_LIMITS))
        lost_id, backup_round = chance.randrange(2), chance.randrange(ROUNDS - 1)
        restore_round = chance.randrange(backup_round, ROUNDS)
        for number in range(ROUNDS):
            if number == backup_round:
                backup, done = rollbacks.back_up(world, lost_id), self._copy_of_done()
            await self._round()
            await self._act()
            if number == restore_round:
                await self._restore(lost_id, backup, done)
            if chance.random() < 0.4:
                await self._set_limits(_AMPLE_BYTES, 0)
            self._change_source()
        await self._set_limits(_AMPLE_BYTES, 0)
        await self._finish()

    async def _set_limits(self, quota_bytes: int, messages_max: int) -> None:
        self._quota_bytes = quota_bytes
        quotas = {"user_history_bytes": quota_bytes, "group_history_bytes": quota_bytes}
        # Some of the runs without --evict also meet quotas that would evict.
        evicts = self._may_evict or self._world.seed % 3 == 1
        await self._site.apply(0, update_quotas={"quotas": quotas, "evict_history": evicts})
        settings = {"user_id": BOB, "settings": {"history_retention": {"max_messages": messages_max}}}
        mask = {"update_mask": {"paths": ["history_retention"]}}
        await self._site.apply(0, update_user_settings=settings | mask)
        await self._rest(1)

    async def _rest(self, duration_s: float = 0) -> None:
        await asyncio.sleep(duration_s)
        while any(next(outbox.waiting(cell.state), None) for cell in self._world.cells):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def _restore(self, cell_id: int, backup: Rows, done: dict[str, dict]) -> None:
        rollbacks.destroy(self._world, cell_id)
        await asyncio.sleep(1)
        rollbacks.restore(self._world, cell_id, backup)
        await rollbacks.rejoined(self._world, cell_id)
        await self._rest(1)
        self._client.reconnect()
        # What users did to the restored rows since the backup is lost, and no import can know of it.
        for kind, facts in self._done.items():
            for key in list(facts):
                owner_id = self._rooms[key[0]].group_id or key[1]
                is_lost = cell_id in (self._cell_of(owner_id), self._cell_of(key[1]))
                if is_lost and done[kind].get(key, self) != facts[key]:
                    del facts[key]

    def _copy_of_done(self) -> dict[str, dict]:
        return defaultdict(dict, {kind: dict(facts) for kind, facts in self._done.items()})

    def _cell_of(self, owner_id: str) -> int:
        return directory.read(self._world.cells[0].state).owners[shard_of(owner_id)]

    # --- the import -------------------------------------------------------------------------------

    async def _round(self) -> None:
        chance, world = self._chance, self._world
        update = chance.random() < 0.7
        options = Options(
            update=update,
            prune=update and chance.random() < 0.6,
            no_evict=not self._may_evict,
            concurrency=chance.choice((1, 1_000, 1_000)),
            patience_s=20,
        )
        shifted = Shift(chance.choice(self._rooms), chance.random() < 0.5) if chance.random() < 0.25 else None
        if shifted and not self._can_shift(shifted):
            shifted = None
        before, predicted = self._shown(), None
        known = dict(self._last_shown)
        if options.no_evict and chance.random() < 0.5:
            predicted = await self._import(replace(options, dry_run=True), shifted)
            if self._shown() != before:
                raise Violation("I4: a dry run has changed messages")
        faults = world.spawn(Nemesis(world).run())
        counts = None
        with suppress(TimeoutError):
            async with asyncio.timeout(chance.uniform(0, 1) if chance.random() < 0.25 else None):
                counts = await self._import(options, shifted)
        faults.cancel()
        world.note(
            "import killed" if counts is None else "exit code 10" if counts.problems() else "exit code 0"
        )
        await self._rest(_LATE_S)
        self._check_users_changes()
        self._check_blocks(known)
        if options.no_evict and (
            gone := before.keys() - self._shown().keys() - self._of_former_members(before)
        ):
            raise Violation(f"I3: {gone} have disappeared")
        if predicted and not predicted.exceeded_limits and any("is too low" in each for each in self._notes):
            raise Violation(f"I3: the dry run has not predicted {self._notes}")
        if counts is not None and not counts.problems():
            self._check_lines(options, shifted)

    def _can_shift(self, shift: Shift) -> bool:
        """Returns whether all shifted IDs are known. No import can tell that an unknown one is wrong."""
        shown, room = self._shown(), shift.room
        index, used = self._rooms.index(room), room.posts if shift.is_insertion else room.posts[:-1]
        return len(room.posts) > 1 and all((index, room.users[0], each.name) in shown for each in used)

    def _of_former_members(self, shown: dict[Key, Shown]) -> set[Key]:
        return {each for each in shown if each[1] not in self._readers(self._rooms[each[0]])}

    async def _import(self, options: Options, shifted: Shift | None = None) -> Counts | None:
        """Returns None if kvctl has given up."""
        world, self._notes = self._world, []
        nodes = self._chance.choice(world.cells[:2]).nodes
        pipeline = library.connect(
            list(map(library.Endpoint, nodes)), self._chance, registers=world.seed % 2 == 0
        )
        client = SimpleNamespace(_pipeline=pipeline)
        try:
            with closing(self._source.export(shifted)) as spool, suppress(errors.KvraftError):
                counts = await HistoryImporter(client, spool, options, self._notes.append).run()
                world.note("import", f"{options} {counts} {self._notes}")
                world.events.update({name: 1 for name in counts.__slots__ if getattr(counts, name)})
                return counts
        finally:
            await pipeline.close()
        return None

    async def _finish(self) -> None:
        for (index, user_id, name), shown in self._shown().items():
            if name.startswith("test") and shown.text is not None and shown.message.sender_id in REGISTERED:
                await self._delete(self._rooms[index], shown)  # a restore has undone its deletion
                self._world.note("test message deleted again", user_id)
        await self._rest()
        options = Options(update=True, prune=True, no_evict=True, concurrency=1_000, patience_s=20)
        counts = await self._import(options)
        await self._rest()
        self._check_users_changes()
        excused = {"out_of_order": 0} | ({"missing": 0} if self._may_evict or self._has_evicted else {})
        if counts is None or replace(counts, **excused).problems():
            raise Violation(f"I6: the last run has {counts}: {self._notes}")
        if not counts.problems():
            self._check_lines(options, None)
            self._world.note("converged")
        for cell in self._world.cells[:2]:
            at_rest.check_state(cell)

    # --- the users --------------------------------------------------------------------------------

    async def _act(self) -> None:
        actions = (
            self._edit,
            self._remove,
            self._clear,
            self._react,
            self._test,
            self._block,
            self._change_group,
            self._join,
        )
        for action in self._chance.choices(actions, (3, 3, 1, 5, 2, 1.5, 3, 3), k=7):
            before = self._shown()
            if visible := [each for each in before.items() if each[1].text and each[0][2][0] == "m"]:
                await action(*self._chance.choice(visible))
                await self._rest()
            if action in (self._edit, self._react) and before.keys() - self._shown().keys():
                self._has_evicted = True

    def _note_text(self, key: Key, shown: Shown, text: str | None) -> None:
        """An edit or deletion counts for every user whom it has reached."""
        index, _, name = key
        for user_id in USERS:
            self._touched.add((index, user_id, name))
            if user_id not in self._readers(self._rooms[index]):  # they may see either text if they return
                self._done["texts"].pop((index, user_id, name), None)
        for other, now in self._shown().items():
            if (other[0], other[2], now.text, now.revision) == (index, name, text, shown.revision):
                self._done["texts"][other] = text

    def _name_of(self, room: Room, shown: Shown) -> dict[str, object]:
        author = shown.message.sender_id
        name = {"message_id": shown.message.message_id, "sender_id": author, "revision": shown.revision}
        return name | room.named_by(author, "user_id")

    async def _edit(self, key: Key, shown: Shown) -> None:
        text, name = (
            f"edit {next(self._numbers)}"[: len(shown.text)],
            self._name_of(self._rooms[key[0]], shown),
        )
        if name.get("group_id") and self._quota_bytes < _AMPLE_BYTES:
            return  # the earlier version counts toward the quota, and could evict
        if not isinstance(
            await self._client.write(message_pb2.EditMessageRequest(payload=text.encode(), **name)), str
        ):
            await self._rest()
            self._note_text(key, shown, text)

    async def _delete(self, room: Room, shown: Shown) -> bool:
        request = message_pb2.DeleteMessageRequest(**self._name_of(room, shown))
        return not isinstance(await self._client.write(request), str)

    async def _remove(self, key: Key, shown: Shown) -> None:
        if await self._delete(self._rooms[key[0]], shown):
            await self._rest()
            self._note_text(key, shown, None)

    async def _clear(self, key: Key, shown: Shown) -> None:
        (index, user_id, _), before = key, self._shown()
        names = self._rooms[index].named_by(user_id)
        await self._client.write(
            message_pb2.ClearConversationRequest(user_id=user_id, through_revision=shown.revision, **names)
        )
        time_s = shown.message.original_time.seconds
        self._cleared_s[index, user_id] = max(time_s, self._cleared_s[index, user_id])
        for cleared in before.keys() - self._shown().keys():
            self._touched.add(cleared)
            self._done["texts"][cleared] = None

    async def _react(self, key: Key, shown: Shown) -> None:
        index, user_id, name = key
        value = "" if user_id in shown.reactions else self._chance.choice(REACTIONS).upper() + "user"
        names = self._rooms[index].named_by(user_id)
        request = message_pb2.SetReactionRequest(
            user_id=user_id, revision=shown.revision, value=value.encode(), **names
        )
        if not isinstance(await self._client.write(request), str):
            self._touched.add((index, name, user_id, "reaction"))
            self._done["reactions"].pop((*key, user_id), None)
            # After the removal of any other reaction, a new one of the source is not an undoing.
            if value or self._given_reaction(key) == shown.reactions[user_id]:
                self._done["reactions"][*key, user_id] = value
            if value and self._rooms[index].group_id:
                self._forget_evicted_reactions(index)

    def _forget_evicted_reactions(self, index: int) -> None:
        """A new reaction in a group can displace older ones."""
        shown, facts = self._shown(), self._done["reactions"]
        for fact, value in list(facts.items()):
            if value and fact[0] == index and fact[:3] in shown and fact[3] not in shown[fact[:3]].reactions:
                del facts[fact]

    def _given_reaction(self, key: Key) -> str | None:
        posts = [each for each in self._rooms[key[0]].posts if each.name == key[2]]
        return posts[0].reactions.get(key[1]) if posts else None

    def _change_source(self) -> None:
        """A reaction that the source changes may replace a removal."""
        removals = {
            key: self._given_reaction(key[:3]) for key, value in self._done["reactions"].items() if not value
        }
        self._source.change()
        for key, given in removals.items():
            if self._given_reaction(key[:3]) != given:
                del self._done["reactions"][key]

    async def _test(self, key: Key, _: Shown) -> None:
        """Sends a message, and deletes it."""
        room = self._rooms[key[0]]
        if ANN in room.users and self._quota_bytes == _AMPLE_BYTES:
            message = {"message_id": f"test{next(self._numbers)}", "sender_id": ANN, "content_type": 1}
            message = message_pb2.Message(**message, **room.named_by(ANN, "user_id"))
            sent = await self._client.write(
                message_pb2.SendMessageRequest(message=message, keep_history=True)
            )
            if not isinstance(sent, str):
                await self._delete(room, Shown(message=message, revision=sent.header.revision))
                self._world.note("test message")

    async def _block(self, key: Key, shown: Shown) -> None:
        """Blocks a peer or an author until this is called again."""
        room, user_id = self._rooms[key[0]], key[1]
        for blocker_id, blocked_id in self._blocks:
            await self._client.write(
                contact_pb2.UnblockUserRequest(user_id=blocker_id, blocked_id=blocked_id)
            )
        blocked_id = shown.message.sender_id if room.group_id else room.peer_of(user_id)
        if blocked_id != user_id:
            self._blocks.add((user_id, blocked_id))
            scope = (
                contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS if room.group_id else contact_pb2.BLOCK_SCOPE_DIRECT
            )
            await self._client.write(
                contact_pb2.BlockUserRequest(user_id=user_id, blocked_id=blocked_id, scope=scope)
            )
            await asyncio.sleep(_LATE_S)  # the clocks of the cells differ

    async def _change_group(self, key: Key, _: Shown) -> None:
        (index, user_id, _), group_id = key, self._rooms[key[0]].group_id
        if group_id and user_id == ANN:
            title = f"renamed {next(self._numbers)}"
            await self._client.write(
                group_pb2.UpdateGroupRequest(group={"group_id": group_id, "title": title})
            )
            self._touched.add((index, "title"))
            self._done["titles"][index, ANN] = title
        elif group_id and user_id in self._rooms[index].users:
            await self._client.write(
                group_pb2.RemoveGroupMembersRequest(group_id=group_id, user_ids=[user_id])
            )
            self._touched.add((index, user_id))
            self._done["departures"][index, user_id] = True
            self._done["joins"].pop((index, user_id), None)

    async def _join(self, *_: object) -> None:
        """Adds a user to a group, whether or not the source lists them."""
        room, user_id = (
            self._chance.choice([each for each in self._rooms if each.group_id]),
            self._chance.choice(USERS),
        )
        if user_id in self._readers(room) or self._quota_bytes < _AMPLE_BYTES:  # its event could evict
            return
        request = group_pb2.AddGroupMembersRequest(group_id=room.group_id, user_ids=[user_id])
        if not isinstance(await self._client.write(request), str):
            index = self._rooms.index(room)
            self._done["departures"].pop((index, user_id), None)
            self._done["joins"][index, user_id] = next(self._numbers)
            self._world.note("joined in the app")

    # --- the checks -------------------------------------------------------------------------------

    def _state_of(self, owner_id: str) -> Rows:
        return self._world.cells[self._cell_of(owner_id)].state

    def _readers(self, room: Room) -> list[str]:
        return (
            group_rows.member_ids(self._state_of(room.group_id), room.group_id)
            if room.group_id
            else room.users
        )

    def _shown(self) -> dict[Key, Shown]:
        """Returns what every user sees of each conversation of which they are a participant."""
        state, shown, times = Rows(), {}, set()
        for cell in self._world.cells[:2]:
            state.rows.update(
                {key: row for key, row in cell.state.rows.items() if shard_of_row(key) is not None}
            )
        for index, room in enumerate(self._rooms):
            for user_id in self._readers(room):
                peer_id = "" if room.group_id else room.peer_of(user_id)
                found = conversations.find(state, history_rows.view_of(user_id, peer_id, room.group_id))
                for entry in (each for each in found.entries() if each.kind != EVENT) if found else ():
                    message = message_pb2.Message.FromString(entry.message)
                    values = {
                        each: reaction_rows.value_of(state, found.log_place, entry.revision, each)
                        for each in USERS
                    }
                    if (key := (index, user_id, message.message_id)) in shown:
                        raise Violation(f"I5: {key} is there twice")
                    if message.HasField("original_time"):
                        if (time := (index, user_id, message.original_time.seconds)) in times:
                            raise Violation(f"I5: {key} is also there under another ID")
                        times.add(time)
                    shown[key] = Shown(
                        revision=entry.revision,
                        message=message,
                        text=None if entry.kind == DELETED else message.payload.decode(),
                        reactions={each: value.decode() for each, value in values.items() if value},
                    )
        self._last_shown |= shown
        return shown

    def _check_users_changes(self) -> None:
        shown = self._shown()
        for key, text in self._done["texts"].items():
            if key in shown and shown[key].text != text:
                raise Violation(f"I2: {key} has {shown[key].text!r} instead of {text!r}")
        for (*key, user_id), value in list(self._done["reactions"].items()):
            entry = shown.get(tuple(key))
            if entry is None or entry.text is None:
                del self._done["reactions"][*key, user_id]
            elif (found := entry.reactions.get(user_id, "")) != value:
                raise Violation(f"I2: the reaction of {user_id} to {key} is {found!r} instead of {value!r}")
        for (index, _), title in self._done["titles"].items():
            group_id = self._rooms[index].group_id
            if (group := group_rows.find(self._state_of(group_id), group_id)) and group.title != title:
                raise Violation(f"I2: {group_id} has the title {group.title!r} instead of {title!r}")
        for index, user_id in list(self._done["departures"]):
            if user_id not in self._rooms[index].users:  # the source may add them again
                del self._done["departures"][index, user_id]
            elif user_id in self._readers(self._rooms[index]):
                raise Violation(f"I2: {user_id} is a member of {self._rooms[index].group_id} again")
        for index, user_id in self._done["joins"]:
            if user_id not in self._readers(self._rooms[index]):
                raise Violation(f"I2: {user_id} is no longer a member of {self._rooms[index].group_id}")

    def _is_blocked(self, user_id: str, entry: Shown) -> bool:
        return blocks.rejects(self._state_of(user_id), user_id, entry.message)

    def _check_blocks(self, before: dict[Key, Shown]) -> None:
        for key, entry in self._shown().items():
            is_new_text = entry.text is not None and (key not in before or before[key].text != entry.text)
            if is_new_text and self._is_blocked(key[1], entry):
                raise Violation(f"I2: {key} has new text of a blocked user")

    def _check_lines(self, options: Options, shifted: Shift | None) -> None:
        shown = self._shown()
        if shifted:
            raise Violation(f"I1: the shifted IDs of {shifted} were accepted")
        for index, room in enumerate(self._rooms):
            if room.group_id:
                self._check_group(index, room)
            is_live = any(
                key[0] == index and key[2].startswith("test") and each.text is not None
                for key, each in shown.items()
            )
            for user_id in (each for each in self._readers(room) if each in room.users or not is_live):
                for post in room.posts:
                    self._check_line((index, user_id, post.name), post, shown)
        names = [{post.name for post in room.posts} for room in self._rooms]
        for key, entry in shown.items() if options.prune else ():
            is_imported = entry.message.HasField("original_time") and entry.text is not None
            if is_imported and key[2] not in names[key[0]] and key not in self._touched:
                raise Violation(f"I1: {key} was not pruned")

    def _check_group(self, index: int, room: Room) -> None:
        group, members = group_rows.find(self._state_of(room.group_id), room.group_id), self._readers(room)
        if group.title != room.title and (index, "title") not in self._touched:
            raise Violation(f"I1: {room.group_id} has the title {group.title!r} instead of {room.title!r}")
        if missing := [
            each for each in room.users if each not in members and (index, each) not in self._touched
        ]:
            raise Violation(f"I1: {room.group_id} lacks the members {missing}")

    def _check_line(self, key: Key, post: Post, shown: dict[Key, Shown]) -> None:
        index, user_id, name = key
        entry = shown.get(key)
        may_lack = post.time_s <= self._cleared_s[index, user_id] or (user_id, post.author) in self._blocks
        if key in self._touched or (entry is None and may_lack):
            return
        if entry is None:
            raise Violation(f"I1: {key} is missing")
        found = (entry.message.sender_id, entry.message.original_time.seconds, entry.text)
        if found != (post.author, post.time_s, post.text) and not self._is_blocked(user_id, entry):
            raise Violation(f"I1: {key} is {found} instead of {post}")
        if entry.text is None:  # the block has kept a deleted message from returning
            return
        for reactor_id in USERS:
            is_excused = (index, name, reactor_id, "reaction") in self._touched or (
                user_id,
                reactor_id,
            ) in self._blocks
            if entry.reactions.get(reactor_id) != post.reactions.get(reactor_id) and not is_excused:
                raise Violation(f"I1: {key} has the reactions {entry.reactions} instead of {post.reactions}")


async def story(world: World, _: object) -> None:
    """For `simulation.run`."""
    world.observers.clear()  # they know only the random workload
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "IMPORT_MESSAGES_MAX", world.chance.choice((2, 100)))
        patch.setattr(imported_copies, "_SCANNED_MAX", world.chance.choice((3, 500)))
        await Run(world).run()
