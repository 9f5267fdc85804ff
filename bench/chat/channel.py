"""Posts to a channel whose subscribers are offline."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import count

from bench.kvraft_cluster import DEVICE
from kvraft.api.limits import MEMBERS_MAX
from kvraft.client import Client

CHANNEL, AUTHOR = "news", "author"
_BYSTANDERS = [f"bystander{number}" for number in range(50)]
_PAYLOAD = "x" * 256
_POLL_S = 0.05
_SEND_INTERVAL_S = 0.01


@dataclass(slots=True)
class Post:
    """The times of one post."""

    confirmed_s: float = 0.0
    queued_s: float = 0.0
    """Until it is in every queue."""
    other_sends_s: list[float] = field(default_factory=list)


async def create(client: Client) -> None:
    await asyncio.gather(*(client.sessions.register_device(each, DEVICE) for each in (AUTHOR, *_BYSTANDERS)))
    await client.groups.create(CHANNEL, AUTHOR, broadcast=True)


async def subscribe(client: Client, users: Sequence[str]) -> None:
    for first in range(0, len(users), MEMBERS_MAX):
        batch = users[first : first + MEMBERS_MAX]
        await asyncio.gather(*(client.sessions.register_device(each, DEVICE) for each in batch))
        await client.groups.add(CHANNEL, batch)


async def post(client: Client, times: Post, *, with_others: bool) -> None:
    """Posts once and fills in `times`. With `with_others`, other users send 100 messages/s meanwhile."""

    async def send(number: int) -> None:
        began_s, recipient = time.perf_counter(), _BYSTANDERS[number % len(_BYSTANDERS)]
        await client.messages.send(_BYSTANDERS[0], to=recipient, text=_PAYLOAD, keep_history=True)
        times.other_sends_s.append(time.perf_counter() - began_s)

    async def keep_sending() -> None:
        for number in count():
            if times.queued_s:
                return
            tasks.create_task(send(number))
            await asyncio.sleep(_SEND_INTERVAL_S)

    await client.messages.send(AUTHOR, to=_BYSTANDERS[0], text="connects to the leader")
    async with asyncio.TaskGroup() as tasks:
        if with_others:
            tasks.create_task(keep_sending())
        began_s = time.perf_counter()
        await client.messages.send(AUTHOR, group=CHANNEL, text=_PAYLOAD, keep_history=True)
        times.confirmed_s = time.perf_counter() - began_s
        while (await client.groups.get(CHANNEL)).pending_posts:  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(_POLL_S)
        times.queued_s = time.perf_counter() - began_s


async def verify(client: Client, users: Sequence[str], posts: int) -> None:
    """Raises AssertionError unless each of these users has this number of queued messages."""
    for user in users:
        live = (await client.messages.queue(user, DEVICE)).queue.live
        assert live == posts, f"{user} has {live} of {posts} posts"
