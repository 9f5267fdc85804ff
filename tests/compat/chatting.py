"""A chat of two end users, in which every acknowledged message must arrive once and in order."""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager

from kvraft.client import Client, Message
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually

Streams = dict[tuple[str, str], list[str]]
"""Message IDs by sender and destination, in order."""


def _streams_of(messages: Iterable[Message]) -> Streams:
    found: Streams = defaultdict(list)
    for each in messages:
        found[each.sender_id, each.group_id or each.user_id].append(each.message_id)
    return found


class Chat:
    """Each user writes to the other and to two groups. No call may fail."""

    def __init__(self, clients: dict[str, Client], groups: list[str]) -> None:
        self._clients, self._groups = clients, groups
        self._peers = dict(itertools.permutations(clients))
        self._sent: Streams = defaultdict(list)
        self._received: dict[str, list[Message]] = {user: [] for user in clients}
        self._rounds = dict.fromkeys(clients, 0)

    @asynccontextmanager
    async def talking(self) -> AsyncIterator[None]:
        """Sends and receives meanwhile."""
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            for user in self._clients:
                tasks.create_task(self._talk(user, stop))
            await self.continues()
            yield
            stop.set()

    async def continues(self) -> None:
        """Waits for the current round of each user, and for a whole further one."""
        goals = {user: rounds + 2 for user, rounds in self._rounds.items()}

        async def is_reached() -> bool:
            return all(self._rounds[user] >= goal for user, goal in goals.items())

        await eventually(is_reached, "both users send further messages")

    async def assert_once_and_in_order(self) -> None:
        """Checks the queues and the histories. The cells must have settled."""
        histories = []
        for user, peer in self._peers.items():
            await self._pull(user)
            addressed = {stream: ids for stream, ids in self._sent.items() if stream != (user, peer)}
            assert _streams_of(self._received[user]) == addressed
            history = await self._history(user, peer=peer)
            for group in self._groups:
                history += await self._history(user, group=group)
            assert _streams_of(history) == self._sent
            histories.append([(each.sender_id, each.message_id) for each in history])
        assert histories[0] == histories[1]

    async def _talk(self, user: str, stop: asyncio.Event) -> None:
        destinations = [("to", self._peers[user]), *(("group", each) for each in self._groups)]
        while not stop.is_set():
            for kind, name in destinations:
                message_id = f"{name}-{self._rounds[user]}"
                await self._clients[user].messages.send(
                    user, **{kind: name}, text="hello", message_id=message_id, keep_history=True
                )
                self._sent[user, name].append(message_id)
            await self._pull(user)
            self._rounds[user] += 1
            await asyncio.sleep(0.1)  # otherwise the chat takes the CPU time that a starting node needs

    async def _pull(self, user: str) -> None:
        """Empties the queue."""
        messages = self._clients[user].messages
        while deliveries := (await messages.pull(user, "phone")).deliveries:
            await messages.acknowledge(user, "phone", through_seq=deliveries[-1].seq)
            self._received[user] += [each.message for each in deliveries]

    async def _history(self, user: str, **conversation: str) -> list[Message]:
        found, after = [], 0
        read = self._clients[user].history.messages
        while entries := (await read(user, **conversation, after=after, page_size=1_000)).entries:
            found += [each.message for each in entries]
            after = entries[-1].revision
        return found


@asynccontextmanager
async def chat_in(cells: Cells) -> AsyncIterator[Chat]:
    """Registers the users and groups. With two cells, each has one user and one group."""
    is_sharded = len(cells.clusters) > 1
    users = [await cells.user_in(n, "user") if is_sharded else f"user{n}" for n in (0, 1)]
    groups = [await cells.user_in(n, "group") if is_sharded else f"group{n}" for n in (0, 1)]
    async with AsyncExitStack() as stack:
        service = await stack.enter_async_context(cells.client())
        clients = {}
        for cell_id, user in zip((0, int(is_sharded)), users, strict=True):
            await service.sessions.register_device(user, "phone")
            client = cells.client(cell_id, token=cells[0].auth and cells[0].user_token(user))
            clients[user] = await stack.enter_async_context(client)
        for group in groups:
            await service.groups.create(group, users[0], member_ids=users[1:])
        if is_sharded:
            await cells.settled()
        yield Chat(clients, groups)


async def hold(cells: Cells, chat: Chat) -> None:
    """Pauses cross-shard delivery as a backup does, and waits until both outboxes have entries."""
    await cells.call("HoldCells", hold_id=1, duration={"seconds": 60})
    await chat.continues()
    assert [each.outbox_entries > 0 for each in (await cells.statuses()).values()] == [True, True]


async def release(cells: Cells) -> None:
    """Ends a hold, which must have lasted until now."""
    assert (await cells.call("HoldCells", hold_id=1)).held
