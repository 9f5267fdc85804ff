"""Sends 500 messages to a group of 100 at once, with a release's generated client and a long deadline.

Prints the number of calls by status code.
"""

import asyncio
import json
import sys
from collections import Counter

import grpc.aio

from kvraft.client import Client
from kvraft.v1 import message_pb2, message_pb2_grpc

USERS = [f"user{number}" for number in range(100)]


async def main(endpoint: str) -> None:
    async with Client(endpoint, timeout_s=60) as client:
        for device in ("phone", "tablet", "laptop"):
            await asyncio.gather(*(client.sessions.register_device(user, device) for user in USERS))
        await client.groups.create("club", USERS[0], member_ids=USERS[1:])
    message = {
        "sender_id": USERS[0],
        "group_id": "club",
        "content_type": "CONTENT_TYPE_TEXT",
        "payload": b"hi",
    }
    async with grpc.aio.insecure_channel(endpoint, options=[("grpc.enable_http_proxy", 0)]) as channel:
        send = message_pb2_grpc.MessageServiceStub(channel).SendMessage
        calls = [
            send(message_pb2.SendMessageRequest(message=message | {"message_id": str(number)}), timeout=500)
            for number in range(500)
        ]
        print(json.dumps(Counter([(await call.code()).name for call in calls])))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
