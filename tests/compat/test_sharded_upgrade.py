"""A secured, sharded cluster of a real release is upgraded node by node while end users chat across cells."""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from kvraft.client import Client, Message
from kvraft.machine import features
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually
from tests.compat.releases import Tree, since
from tests.compat.test_upgrade_to_cells import upgrade

STEPS = ((1, 1, 1), (0, 1, 1), (1, 2, 3), (0, 2, 2), (0, 3, 2), (1, 3, 3))
"""The cell, the node to upgrade, and the cell's next leader. Old and new leaders exchange effects in both
arrangements, and each cell restarts a leader."""

Streams = dict[tuple[str, str], list[str]]
"""Message IDs by sender and destination, in order."""


def streams_of(messages: Iterable[Message]) -> Streams:
    found: Streams = defaultdict(list)
    for each in messages:
        found[each.sender_id, each.group_id or each.user_id].append(each.message_id)
    return found


class Chat:
    """One end user in each cell, who writes to the other and to a group in each cell. No call may fail."""

    def __init__(self, clients: dict[str, Client], groups: list[str]) -> None:
        self.clients, self.groups = clients, groups
        self.peers = dict(itertools.permutations(clients))
        self.sent: Streams = defaultdict(list)
        self.received: dict[str, list[Message]] = {user: [] for user in clients}
        self.rounds = dict.fromkeys(clients, 0)
        self.is_ending = False

    async def talk(self, user: str) -> None:
        destinations = [("to", self.peers[user]), *(("group", each) for each in self.groups)]
        while not self.is_ending:
            for kind, name in destinations:
                message_id = f"{name}-{self.rounds[user]}"
                await self.clients[user].messages.send(
                    user, **{kind: name}, text="hello", message_id=message_id, keep_history=True
                )
                self.sent[user, name].append(message_id)
            await self.pull(user)
            self.rounds[user] += 1
            await asyncio.sleep(0.05)  # otherwise the chat takes the CPU time that a starting node needs

    async def pull(self, user: str) -> None:
        """Empties the queue."""
        messages = self.clients[user].messages
        while deliveries := (await messages.pull(user, "phone")).deliveries:
            await messages.acknowledge(user, "phone", through_seq=deliveries[-1].seq)
            self.received[user] += [each.message for each in deliveries]

    async def continues(self) -> None:
        """Waits for the current round of each user, and for a whole further one."""
        goals = {user: rounds + 2 for user, rounds in self.rounds.items()}

        async def is_reached() -> bool:
            return all(self.rounds[user] >= goal for user, goal in goals.items())

        await eventually(is_reached, "both users send further messages")

    async def history(self, user: str, **conversation: str) -> list[Message]:
        found, after = [], 0
        read = self.clients[user].history.messages
        while entries := (await read(user, **conversation, after=after, page_size=1_000)).entries:
            found += [each.message for each in entries]
            after = entries[-1].revision
        return found

    async def assert_once_and_in_order(self) -> None:
        histories = []
        for user, peer in self.peers.items():
            await self.pull(user)
            addressed = {stream: ids for stream, ids in self.sent.items() if stream != (user, peer)}
            assert streams_of(self.received[user]) == addressed
            history = await self.history(user, peer=peer)
            for group in self.groups:
                history += await self.history(user, group=group)
            assert streams_of(history) == self.sent
            histories.append([(each.sender_id, each.message_id) for each in history])
        assert histories[0] == histories[1]


@asynccontextmanager
async def chatting(cells: Cells) -> AsyncIterator[Chat]:
    """Fails unless every acknowledged message ends up once and in order in the queues and histories."""
    users = [await cells.user_in(cell_id, "user") for cell_id in (0, 1)]
    groups = [await cells.user_in(cell_id, "group") for cell_id in (0, 1)]
    async with AsyncExitStack() as stack:
        service = await stack.enter_async_context(cells.client())
        clients = {}
        for cell_id, user in enumerate(users):
            await service.sessions.register_device(user, "phone")
            client = cells.client(cell_id, token=cells[0].user_token(user))
            clients[user] = await stack.enter_async_context(client)
        for group in groups:
            await service.groups.create(group, users[0], member_ids=users[1:])
        await cells.settled()
        chat = Chat(clients, groups)
        async with asyncio.TaskGroup() as tasks:
            for user in users:
                tasks.create_task(chat.talk(user))
            yield chat
            chat.is_ending = True
        await cells.settled()
        await chat.assert_once_and_in_order()


@asynccontextmanager
async def entries_waiting(cells: Cells, chat: Chat) -> AsyncIterator[None]:
    """Pauses cross-shard delivery as a backup does, so that both outboxes hold entries throughout."""
    await cells.call("HoldCells", hold_id=1, duration={"seconds": 60})
    await chat.continues()
    assert [each.outbox_entries > 0 for each in (await cells.statuses()).values()] == [True, True]
    yield
    await chat.continues()
    assert (await cells.call("HoldCells", hold_id=1)).held
    await chat.continues()


async def all_at_level(cells: Cells, level: int) -> None:
    async def is_reached() -> bool:
        return [each.feature_level for cluster in cells for each in await cluster.statuses()] == [level] * 6

    await eventually(is_reached, f"every node of every cell is at feature level {level}")


@pytest.mark.parametrize("old", since("0.3.0"))
def test_a_sharded_cluster_is_upgraded_with_waiting_entries(
    tmp_path: Path, releases: dict[str, Tree], old: str
) -> None:
    cells = Cells(tmp_path, nodes=3, auth=True)
    for cluster in cells:
        cluster.variables = dict.fromkeys(cluster.node_ids, releases[old].environment)

    async def story() -> None:
        async with cells[0], cells[1]:
            await all_at_level(cells, releases[old].level)
            await cells.add(1)
            await cells.spread()
            async with chatting(cells) as chat:
                for cell_id, node_id, leader_id in STEPS:
                    async with entries_waiting(cells, chat), cells.admin(cell_id) as admin:
                        await upgrade(cells[cell_id], node_id)
                        await admin.cluster.transfer_leadership(leader_id)
                await all_at_level(cells, releases[old].level)  # so that a rollback is still possible
                async with entries_waiting(cells, chat):
                    await kvctl(cells, "upgrade", "finalize")
                    await all_at_level(cells, features.LATEST)
            await cells.assert_equal_states()
            assert (await kvctl(cells, "check")).count("no violations") == 2

    asyncio.run(story())
