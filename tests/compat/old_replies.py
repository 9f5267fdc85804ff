"""An application written against 0.3.0 in which two users take turns to ask, and reply at once.

Usage: old_replies.py ENDPOINTS CA CERT KEY COUNT USER JWT USER JWT. Prints what the users saw, as JSON.
"""

import asyncio
import json
import sys
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

import kvraft
from kvraft.client import Client, TlsFiles


async def main(endpoints: str, ca: str, cert: str, key: str, count: str, *logins: str) -> None:
    tls = TlsFiles(ca_file=Path(ca), cert_file=Path(cert), key_file=Path(key))
    users, clients, inboxes = logins[::2], {}, {}
    sent, delivered, unread, paged = [], [], [], {user: [] for user in users}

    async def send(sender: str, to: str, name: str) -> tuple[str, int]:
        result = await clients[sender].messages.send(
            sender,
            to=to,
            text=name,
            message_id=name,
            sender_device_id="phone",
            keep_history=True,
            copy_to_sender=True,
        )
        return name, result.header.revision

    async def receive(user: str) -> None:
        received = await anext(inboxes[user])
        delivered.append((received.message.message_id, received.delivery.revision))
        received.ack_soon()

    async def reply(user: str, asker: str, name: str) -> tuple[str, int]:
        await receive(user)
        return await send(user, asker, name)

    async def catch_up(user: str, peer: str) -> list[int]:
        history, seen = clients[user].history, paged[user]
        page = await history.messages(user, peer=peer, after=seen[-1][1] if seen else 0)
        seen += [(each.message.message_id, each.revision) for each in page.entries]
        return [each.unread_count for each in (await history.conversations(user)).conversations]

    async with AsyncExitStack() as stack:
        for user, token in zip(users, logins[1::2], strict=True):
            client = await stack.enter_async_context(Client(endpoints, tls=tls, token=token, timeout_s=60))
            inbox = aiter(client.messages.receive(user, "phone", ttl_s=60))
            clients[user], inboxes[user] = client, await stack.enter_async_context(aclosing(inbox))
        for number in range(int(count)):
            asker, peer = users[number % 2], users[1 - number % 2]
            sent += await asyncio.gather(
                send(asker, peer, f"question {number}"), reply(peer, asker, f"reply {number}")
            )
            await receive(asker)
            unread.append([await catch_up(asker, peer), await catch_up(peer, asker)])
    seen = {"sent": sent, "delivered": delivered, "paged": list(paged.values()), "unread": unread}
    print(json.dumps(seen | {"version": kvraft.__version__}))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
