"""An application written against 0.2.0 that sends and receives until its input ends.

Usage: old_chat.py ENDPOINTS CA CERT KEY TOKEN USER... The first user owns the group `team`. Prints the
version of its library, then an empty line after each round, and at the end what was sent and received, as
JSON. Any failed call ends the program.
"""

import asyncio
import itertools
import json
import select
import sys
from collections import defaultdict
from contextlib import aclosing
from pathlib import Path

import kvraft
from kvraft.client import Client, TlsFiles

GROUP, LAST = "team", "last"
sent: dict[str, list[str]] = defaultdict(list)
"""Message IDs by recipient and conversation, because only each conversation has an order."""
received: dict[str, list[str]] = defaultdict(list)


def has_input_ended() -> bool:
    return bool(select.select([sys.stdin], [], [], 0)[0])


async def send_round(client: Client, users: list[str], name: str) -> None:
    owner, *members = users
    await client.messages.send(owner, group=GROUP, text=name, message_id=f"group-{name}")
    for member in members:
        await client.messages.send(owner, to=member, text=name, message_id=f"{member}-{name}")
        sent[f"{member} {GROUP}"].append(f"group-{name}")
        sent[f"{member} direct"].append(f"{member}-{name}")
    await client.kv.put(b"chat/round", name.encode())


async def receive(client: Client, user: str) -> None:
    ends = 0
    async with aclosing(aiter(client.messages.receive(user, "phone", ttl_s=60))) as inbox:
        async for each in inbox:
            received[f"{user} {each.message.group_id or 'direct'}"].append(each.message.message_id)
            await each.ack()
            ends += each.text == LAST
            if ends == 2:
                return


async def main(endpoints: str, ca: str, cert: str, key: str, token: str, *users: str) -> None:
    tls = TlsFiles(ca_file=Path(ca), cert_file=Path(cert), key_file=Path(key))
    async with Client(endpoints, tls=tls, token=Path(token), timeout_s=60) as client:
        for user in users:
            await client.sessions.register_device(user, "phone")
        await client.groups.create(GROUP, users[0], member_ids=users[1:])
        async with asyncio.TaskGroup() as tasks:
            for user in users[1:]:
                tasks.create_task(receive(client, user))
            for number in itertools.count():
                await send_round(client, list(users), LAST if (is_last := has_input_ended()) else str(number))
                if is_last:
                    break
                print(flush=True)
                await asyncio.sleep(0.05)
        versions = (await client.kv.get(b"chat/round")).kv.version
    print(json.dumps({"sent": sent, "received": received, "rounds": number + 1, "versions": versions}))


if __name__ == "__main__":
    print(kvraft.__version__, flush=True)
    asyncio.run(main(*sys.argv[1:]))
