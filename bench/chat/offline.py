"""Offline devices, whose queues hold waiting messages."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from kvraft.client import Client

DEVICE = "offline"
DEEP_QUEUE_MESSAGES = 300
"""More than a queue accepts before it counts each sender's share."""
_GROUP_SIZE = 10
_PAYLOAD = bytes(256)
_IN_FLIGHT = 50


def _groups(users: Sequence[str]) -> dict[str, Sequence[str]]:
    return {f"offline{at}": users[at : at + _GROUP_SIZE] for at in range(0, len(users), _GROUP_SIZE)}


async def fill(client: Client, users: Sequence[str], depth: int) -> None:
    """Gives each user a group, and an offline device with `depth` waiting messages. Call it before their
    other devices exist."""
    await asyncio.gather(*(client.sessions.register_device(user, DEVICE) for user in users))
    for group, members in _groups(users).items():
        await client.groups.create(group, members[0], member_ids=members[1:])
    await send_to_groups(client, users, depth * len(_groups(users)))


async def send_to_groups(client: Client, users: Sequence[str], count: int) -> None:
    """Sends messages to the groups of `fill` in turn. Their members also take turns."""
    groups = list(_groups(users).items())
    for first in range(0, count, _IN_FLIGHT):
        async with asyncio.TaskGroup() as sends:
            for number in range(first, min(first + _IN_FLIGHT, count)):
                turn, position = divmod(number, len(groups))
                group, members = groups[position]
                sender = members[turn % len(members)]
                sends.create_task(
                    client.messages.send(sender, group=group, payload=_PAYLOAD, keep_history=True)
                )
