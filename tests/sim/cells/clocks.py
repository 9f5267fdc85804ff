"""A cell's clock jumps by hours or years, in either direction, and is then set right. The cell must heal.

The cells run the production `LeaderClock`, and tokens go through the production `JwtCache`.

Every cell must then accept new tokens, and refuse expired and revoked ones. Shards must be able to leave the
cell, no move may expire a message or a key, and replicated time must not go back.
"""

from __future__ import annotations

import asyncio
import json
from itertools import pairwise, product
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from kvraft.api.limits import DAY_MS
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import ClockCorrection, Command, CommandBatch
from kvraft.machine.cells import directory
from kvraft.machine.users.core import calendar_time
from kvraft.machine.users.history import conversation_rows, entries
from kvraft.machine.users.history.history_rows import direct
from kvraft.machine.users.queues import queues
from kvraft.node.cells import host
from kvraft.node.replica.leader_clock import LeaderClock
from kvraft.raft.configuration import Configuration
from kvraft.rpc.admission.callers import Refused
from kvraft.rpc.auth.jwt_cache import JwtCache
from kvraft.rpc.core import token_clock
from kvraft.v1.message_pb2 import Message
from tests.sim.cells import at_rest
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.simulation import run
from tests.sim.cells.site import CELLS, ThreeCells, send, succeeded
from tests.sim.history import Violation
from tests.unit.rpc.auth.test_end_users import AUDIENCE, ISSUER, PUBLIC, signed

HOURS_MS, YEAR_MS = 7_200_000, 365 * DAY_MS
_VOTER = Configuration.of((1,))


class Jump(NamedTuple):
    """`begins`: at the cell's `birth`, with a `restart`, or `live`. `ends`: with a `restart`, or `live`."""

    error_ms: int
    begins: str
    ends: str

    def __str__(self) -> str:
        return f"{self.error_ms // 3_600_000:+}h-{self.begins}-{self.ends}"


JUMPS = [
    Jump(*each)
    for each in product(
        (HOURS_MS, YEAR_MS, -HOURS_MS, -YEAR_MS), ("birth", "restart", "live"), ("restart", "live")
    )
]
JUMPS.append(Jump(3 * YEAR_MS, "restart", "restart"))  # beyond the two years for which a logout is kept


def real_ms(world: World) -> int:
    return world.epoch_ms + int(world.loop.time() * 1_000)


class Clock:
    """The clock of a cell's machines, and what its leader makes of it."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self.error_ms = 0
        self.restart()

    def restart(self) -> None:
        leader = self._cell.leader
        self._clock = LeaderClock(1, replicated_ms=leader.machine.clock_ms, now_ms=leader.now_ms())

    def wall_ms(self) -> int:
        return real_ms(self._cell.world) + self.error_ms

    def stamp_ms(self) -> int:
        leader = self._cell.leader
        return self._clock.read(self._cell.term, _VOTER, now_ms=leader.now_ms(), wall_ms=self.wall_ms())

    def correction(self) -> ClockCorrection | None:
        self.stamp_ms()
        leader = self._cell.leader
        return self._clock.correction(_VOTER, leader.state, now_ms=leader.now_ms(), wall_ms=self.wall_ms())

    def applied(self) -> None:
        leader = self._cell.leader
        self._clock.follow(leader.machine.clock_ms, leader.now_ms())


class Incident:
    """One jump in a cluster of three cells, and the checks of its healing."""

    def __init__(self, site: ThreeCells, jump: Jump) -> None:
        self.site, self.world, self.jump = site, site.world, jump
        # The shards begin in cell 0, and none can move to a cell that is behind.
        self.cell = self.world.cells[0 if jump.error_ms < 0 else 1]
        self.ann, self.bob = (site.user(self.cell.cell_id, each) for each in range(2))

    def set_clock(self, error_ms: int, how: str) -> None:
        self.cell.clock.error_ms = error_ms
        if how != "live":
            self.cell.clock.restart()

    def token(self, user_id: str, age_s: int = 0) -> str:
        issued_s = real_ms(self.world) // 1_000 - age_s
        return signed(sub=user_id, iat=issued_s, exp=issued_s + 3_600)

    def expect(self, what: str, token: str, *, is_valid: bool, cells: list[Cell] | None = None) -> None:
        for cell in cells or self.world.cells[:CELLS]:
            node = cell.leader
            node.watches = SimpleNamespace(revocations=0)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(token_clock, "wall_clock_ms", cell.clock.wall_ms)
                tokens = JwtCache(node, token_clock.TokenClock(node))
                tokens.configure(1)
                permissions = tokens.authenticate(token)
            if isinstance(permissions, Refused) == is_valid:
                raise Violation(f"in cell {cell.cell_id}, {what} gets {permissions}")

    async def log_out(self, user_id: str) -> str:
        """Returns a token that the logout revokes."""
        token = self.token(user_id)
        answer = await self.site.apply(2, revoke_sessions={"user_id": user_id})
        error_ms = answer.result.response.revoke_time.ToMilliseconds() - real_ms(self.world)
        if not self.cell.clock.error_ms and abs(error_ms) > 1_000:
            raise Violation(f"the time of a logout is wrong by {error_ms} ms")
        await asyncio.sleep(1)
        return token

    async def run(self) -> None:
        site, jump = self.site, self.jump
        for cell in self.world.cells:
            cell.clock = Clock(cell)
        if jump.begins == "birth":
            self.set_clock(jump.error_ms, "restart")
        await site.set_up()
        issuer = {"name": ISSUER, "audience": AUDIENCE, "jwks": json.dumps({"keys": [PUBLIC]})}
        await site.apply(0, update_issuer={"issuer": issuer})
        await asyncio.sleep(1)
        earlier, stranger = await self.log_out(self.ann), await self.log_out(site.user(2))
        if jump.begins != "birth":
            self.set_clock(jump.error_ms, jump.begins)
        await asyncio.sleep(2)
        meanwhile = await self.log_out(self.bob)
        self.set_clock(0, jump.ends)
        await asyncio.sleep(2)

        own = [self.cell] if jump.error_ms < 0 else None  # the limit that the manual states
        self.expect("a token that was revoked earlier", earlier, is_valid=False, cells=own)
        self.expect("a token that another cell has revoked", stranger, is_valid=False)
        self.expect("a token that was revoked in the wrong time", meanwhile, is_valid=False, cells=own)
        await self._check_tokens()
        if jump.error_ms > 0:
            await self._check_deadlines()
            await self._check_own_copy_and_edit()
            await self._check_window()
        await self._check_move()
        await self._check_tokens()
        for cell in self.world.cells:
            at_rest.check_state(cell)
            stamps = [CommandBatch.FromString(data).time_ms for data, _ in cell.log]
            if any(later < before for before, later in pairwise(stamps)):
                raise Violation(f"the time of cell {cell.cell_id} went back")

    async def _check_tokens(self) -> None:
        for user_id in (self.ann, self.bob, self.site.user(2), "newcomer"):
            self.expect(f"a new token of {user_id}", self.token(user_id), is_valid=True)
            self.expect("an expired token", self.token(user_id, age_s=3_601), is_valid=False)
        self.expect("a token that was just revoked", await self.log_out(self.ann), is_valid=False)
        self.expect("the next token", self.token(self.ann), is_valid=True)

    async def _check_deadlines(self) -> None:
        """Deadlines that users and other cells set are reached on time, in spite of the lead."""
        site, ann, sender = self.site, self.ann, self.site.user(2)
        await site.move("club", 2)
        group = {"group_id": "club", "disappear_after": {"seconds": 8}}
        await site.apply(2, create_group={"group": group, "owner_id": sender, "member_ids": [ann]})
        await asyncio.sleep(1)
        before = site.queue(ann)
        soon = {"seconds": real_ms(self.world) // 1_000 + 6}
        for message_id, options in (("later", {"deliver_time": soon}), ("brief", {"expire_time": soon})):
            if not succeeded(await site.write(2, send(ann, message_id, **options))):
                raise Violation(f"a send with {options} is refused")
        message = {"message_id": "secret", "sender_id": sender, "group_id": "club", "payload": b"x"}
        await site.apply(2, send_message={"message": message | {"content_type": "CONTENT_TYPE_TEXT"}})
        muting = {"user_id": ann, "peer_id": sender, "settings": {"mute_until": soon}}
        await site.apply(2, update_conversation_settings=muting)
        for wait_s, queued, is_muted in ((3, ["brief", "secret"], True), (8, ["later"], False)):
            await asyncio.sleep(wait_s)
            state = self.cell.leader.state
            found = site.queue(ann)[len(before) :], conversation_rows.find(state, ann, sender, "") is not None
            if ([each for each in found[0] if "event" not in each], found[1]) != (queued, is_muted):
                raise Violation(f"a deadline was not reached on time: the queue and the muting are {found}")

    async def _check_own_copy_and_edit(self) -> None:
        """The peer's cell sets the deadlines of what a user of this cell sends, and this cell keeps a
        copy."""
        site, ann, peer = self.site, self.ann, self.site.user(2)
        await site.apply(2, register_device={"user_id": ann, "device_id": "tablet"})
        settings = {"user_id": ann, "peer_id": peer, "settings": {"disappear_after": {"seconds": 8}}}
        await site.apply(2, update_conversation_settings=settings)
        await asyncio.sleep(1)
        ids = {"message_id": "own", "sender_id": ann, "user_id": peer}
        message = ids | {"sender_device_id": "phone", "payload": b"x", "content_type": "CONTENT_TYPE_TEXT"}
        await site.apply(2, send_message={"message": message, "keep_history": True, "copy_to_sender": True})
        await site.apply(2, edit_message=ids | {"device_id": "phone", "payload": b"y"})
        if (
            calendar_time.for_devices(self.cell.leader.state, self.cell.time_ms(), True)
            > real_ms(self.world) + 500
        ):
            raise Violation("a device takes the deadline in the response to its send for past")
        for wait_s, count in ((3, 1), (8, 0)):
            await asyncio.sleep(wait_s)
            state, now_ms = self.cell.leader.state, self.cell.time_ms()
            history = entries.scan(state, direct(ann, peer), 0, 1 << 62)
            kept = [Message.FromString(each.message) for each in history]
            queued = [each.message for each in queues.live_after(state, ann, "tablet", 0, 0)]
            visible = [each for each in kept + queued if each.disappear_time.ToMilliseconds() > now_ms]
            if len(visible) != 3 * count:  # in the history, in the queue, and the edit
                raise Violation(f"after {wait_s} s more, the sender's cell shows {visible}")

    async def _increment(self, owner_id: str, key: bytes, ttl_s: int) -> int:
        increment = {"increment": {"key": key, "delta": 1, "ttl_ms": ttl_s * 1_000}}
        answer = await self.site.write(2, Command(of_owner={"owner_id": owner_id, "command": increment}))
        return answer.result.value

    async def _check_window(self) -> None:
        """An owner's counter lives for its TTL, in spite of the lead."""
        for wait_s, expected in ((0, 1), (3, 2), (8, 1)):
            await asyncio.sleep(wait_s)
            if (found := await self._increment(self.ann, b"window", 8)) != expected:
                raise Violation(f"after {wait_s} s more, a counter with a TTL of 8 s is {found}")

    async def _move(self, user_id: str, cell_id: int) -> bool:
        home, shard = self.site.node(0), shard_of(user_id)
        move = {"first_shard": shard, "shard_count": 1, "destination": cell_id}
        await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))
        await asyncio.sleep(2)
        return directory.read(home.state).owners[shard] == cell_id

    async def _check_move(self) -> None:
        site, other = self.site, self.site.user(2, 1)
        # Until it has caught up, a cell that was slow sets deadlines that are early for the others.
        ttl_s = 60 + max(0, real_ms(self.world) - self.cell.time_ms()) // 1_000
        for user_id, ttl in ((self.bob, ttl_s), (other, 60)):
            assert succeeded(await site.write(2, send(user_id, "kept", ttl={"seconds": ttl})))
            await self._increment(user_id, b"kept", ttl)
        if not await self._move(self.bob, 2):
            raise Violation("a shard cannot leave the cell")
        is_ahead = self.cell.time_ms() > real_ms(self.world) + 5_000
        if await self._move(other, self.cell.cell_id) == is_ahead:
            raise Violation(f"a move to the cell is {'not ' * is_ahead}refused")
        if [site.queue(each) for each in (self.bob, other)] != [["kept"]] * 2:
            raise Violation("a message has expired early")
        if [await self._increment(each, b"kept", 60) for each in (self.bob, other)] != [2, 2]:
            raise Violation("a key has expired early")


def check(jump: Jump) -> None:
    """Raises what fails a jump."""

    async def story(world: World, _: object) -> None:
        world.observers.clear()  # they know only the random workload
        await Incident(ThreeCells(world), jump).run()

    if (failure := run(1, story=story).failure) is not None:
        raise failure
