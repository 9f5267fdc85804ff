"""Users who exchange direct and group messages until they are stopped, with a record of every delivery."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import astuple

from kvraft.client import Client
from kvraft.demo.tally import Tally, tally

DEVICE = "phone"
_POLL_S = 0.05
_SESSION_TTL_S = 120.0
"""Outlasts the restart of a node on a slow machine."""


class Conversations:
    """Each user sends one message at a time, so the order of acceptance within a conversation is known."""

    def __init__(
        self, client: Client, users: Sequence[str], groups: Mapping[str, Sequence[str]], *, pause_s: float
    ) -> None:
        """`groups`: the members of each group. `pause_s`: the mean interval between a user's messages."""
        self._client = client
        self._users = users
        self._groups = groups
        self._pause_s = pause_s
        self._is_sending = True
        self.sent = 0
        self._accepted: dict[tuple[str, str], list[str]] = defaultdict(list)
        """Message IDs by recipient and conversation."""
        self._delivered: dict[str, list[str]] = {user: [] for user in users}

    @asynccontextmanager
    async def running(self, patience_s: float) -> AsyncIterator[None]:
        """Creates the users and groups, and chats during the block. Then waits up to `patience_s` for the
        remaining deliveries. A failed request cancels the block and is raised in an exception group."""
        await asyncio.gather(*(self._client.sessions.register_device(user, DEVICE) for user in self._users))
        for group, members in self._groups.items():
            await self._client.groups.create(group, members[0], member_ids=members[1:])
        async with asyncio.TaskGroup() as tasks:
            receivers = [tasks.create_task(self._receive(user)) for user in self._users]
            senders = [tasks.create_task(self._send(user)) for user in self._users]
            yield
            self._is_sending = False
            await asyncio.gather(*senders)
            with suppress(TimeoutError):  # `tally` reports them as lost
                async with asyncio.timeout(patience_s):
                    await _until(lambda: not self.tally().lost)
                    await self._queues_empty()
            for receiver in receivers:
                receiver.cancel()

    async def more(self, count: int) -> None:
        """Waits until `count` more messages are accepted."""
        target = self.sent + count
        await _until(lambda: self.sent >= target)

    def tally(self) -> Tally:
        """Compares accepted and delivered messages, for each recipient and conversation."""
        delivered: dict[tuple[str, str], list[str]] = defaultdict(list)
        for user, message_ids in self._delivered.items():
            for message_id in message_ids:
                delivered[user, _conversation_of(message_id)].append(message_id)
        tallies = [
            astuple(tally(self._accepted.get(key, ()), delivered[key]))
            for key in {*self._accepted, *delivered}
        ]
        return Tally(*map(sum, zip((0,) * 6, *tallies, strict=True)))

    def groups_in_disorder(self) -> list[str]:
        """Returns the groups whose members received the same messages in different orders."""
        found = []
        for group, members in self._groups.items():
            orders = [
                [each for each in self._delivered[user] if _conversation_of(each).endswith(f".{group}")]
                for user in members
            ]
            for one, other in itertools.combinations(orders, 2):
                common = set(one) & set(other)
                if [each for each in one if each in common] != [each for each in other if each in common]:
                    found.append(group)
                    break
        return found

    async def _send(self, user: str) -> None:
        choose = random.Random(user)
        others = [each for each in self._users if each != user]
        groups = [group for group, members in self._groups.items() if user in members]
        for number in itertools.count():
            await asyncio.sleep(choose.uniform(0, 2 * self._pause_s))
            if not self._is_sending:
                return
            group = choose.choice(groups) if groups and number % 3 == 0 else ""
            to = "" if group else choose.choice(others)
            conversation = f"{user}.{group or to}"
            message_id = f"{conversation}-{number}"
            await self._client.messages.send(
                user, to=to, group=group, text="hello", message_id=message_id, sender_device_id=DEVICE
            )
            self.sent += 1
            for recipient in self._groups[group] if group else (to,):
                if recipient != user:
                    self._accepted[recipient, conversation].append(message_id)

    async def _receive(self, user: str) -> None:
        async for message in self._client.messages.receive(user, DEVICE, ttl_s=_SESSION_TTL_S):
            self._delivered[user].append(message.message.message_id)
            await message.ack()

    async def _queues_empty(self) -> None:
        """Waits for the acknowledgements, so that a duplicate at the end of a queue is counted."""
        for user in self._users:
            while (await self._client.messages.queue(user, DEVICE)).queue.live:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)


def _conversation_of(message_id: str) -> str:
    return message_id.rpartition("-")[0]


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 - polling keeps the senders and receivers simple
        await asyncio.sleep(_POLL_S)
