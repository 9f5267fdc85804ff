"""Three cells without random faults, for stories that script their own."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from itertools import groupby

from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.cells import directory
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.queues import queues
from kvraft.node.cells import host
from tests.sim.cells.cluster import Node, World
from tests.sim.cells.nemesis import Operator
from tests.sim.cells.network import Network
from tests.sim.cells.simulation import run

CELLS, USERS_PER_CELL = 3, 2
STORY_S_MAX = 600


class ThreeCells:
    """Each cell has `USERS_PER_CELL` users with a phone, each in a shard of its own."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.now_s = world.loop.time

    @staticmethod
    def user(cell_id: int, number: int = 0) -> str:
        return f"user{number}-of-{cell_id}"

    def node(self, cell_id: int) -> Node:
        return self.world.cells[cell_id].leader

    async def set_up(self) -> None:
        users = {self.user(cell, each): cell for cell in range(CELLS) for each in range(USERS_PER_CELL)}
        assert len(set(map(shard_of, users))) == len(users)
        await Operator(self.world).add_cells()
        for user_id, cell_id in users.items():
            await self.move(user_id, cell_id)
            await self.write(
                0, Command(user_data={"register_device": {"user_id": user_id, "device_id": "phone"}})
            )

    async def move(self, owner_id: str, cell_id: int) -> None:
        """Moves the shard of a user or group."""
        home, shard = self.node(0), shard_of(owner_id)
        if directory.read(home.state).owners[shard] != cell_id:
            move = {"first_shard": shard, "shard_count": 1, "destination": cell_id}
            await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))
            await asyncio.sleep(2)
            assert directory.read(home.state).owners[shard] == cell_id

    async def move_shards(self, shards: range, cell_id: int) -> None:
        """Moves those of these shards that are in cell 0."""
        home = self.node(0)
        owners = directory.read(home.state).owners
        for is_home, run_of_shards in groupby(shards, lambda each: owners[each] == 0):
            moving = list(run_of_shards)
            if is_home:
                move = {"first_shard": moving[0], "shard_count": len(moving), "destination": cell_id}
                await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))
                await asyncio.sleep(2)

    def hang(self, cell_id: int, duration_s: float) -> None:
        """Loses every call from and to a cell."""
        for other in range(len(self.world.cells)):
            for link in ((other, cell_id), (cell_id, other)):
                self.world.cut_until_s[link] = self.now_s() + duration_s

    def queue(self, user_id: str) -> list[str]:
        """Returns the IDs of the messages for a user's phone."""
        state = self.node(directory.read(self.node(0).state).owners[shard_of(user_id)]).state
        return [each.message.message_id for each in queues.live_after(state, user_id, "phone", 0, 0)]

    async def apply(self, cell_id: int, **user_data: object) -> Answer:
        """Applies a command that must succeed."""
        answer = await self.write(cell_id, Command(user_data=user_data))
        assert succeeded(answer), answer
        return answer

    def write(
        self, cell_id: int, command: Command, **routing: object
    ) -> asyncio.Future[Answer | RequestError]:
        """Gives a client's write to the leader of a cell."""
        done = self.world.loop.create_future()
        self.node(cell_id).write(command.SerializeToString(), done.set_result, **routing)
        return done


def succeeded(outcome: Answer | RequestError | None) -> bool:
    return isinstance(outcome, Answer) and not isinstance(outcome.result, Failed)


def send(user_id: str, message_id: str, sender_id: str = "somebody", **fields: object) -> Command:
    message = {"message_id": message_id, "sender_id": sender_id, "user_id": user_id, "content_type": 1}
    return Command(user_data={"send_message": {"message": message, **fields}})


def batch(*commands: Command, **fields: object) -> Command:
    return Command(list={"commands": commands}, **fields)


def on_three_cells(story: Callable[[ThreeCells], Awaitable[None]], *, has_network: bool = False) -> None:
    """Runs a story, and raises what fails it. `has_network` selects the production links."""

    async def whole(world: World, _: object) -> None:
        world.observers.clear()  # they know only the random workload
        if has_network:
            Network(world)
        site = ThreeCells(world)
        await site.set_up()
        async with asyncio.timeout(STORY_S_MAX):
            await story(site)

    if (failure := run(1, story=whole).failure) is not None:
        raise failure
