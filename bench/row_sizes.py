"""`python -m bench.row_sizes`: the bytes of LMDB pages that a user, a contact, a queued message and a
deduplication record take. `bench.history_size` measures history."""

from __future__ import annotations

import tempfile
import uuid
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any

from bench.chat_state import expire
from bench.node import DEVICE, Node, prepare

USERS, CONTACTS, MESSAGES = 2_000, 5, 10
"""The last two are per user."""
PAYLOAD_BYTES = 60
_BATCH = 250


def main() -> None:
    """Prints the growth of a state for each kind of item. All IDs are UUIDs."""
    prepare()
    random = Random(1)

    def new_id() -> str:
        return str(uuid.UUID(int=random.getrandbits(128), version=4))

    users = [new_id() for _ in range(USERS)]

    def send(user_id: str) -> dict[str, Any]:
        ids = {"message_id": new_id(), "sender_id": random.choice(users), "user_id": user_id}
        return {"message": ids | {"content_type": "CONTENT_TYPE_OPAQUE", "payload": bytes(PAYLOAD_BYTES)}}

    with tempfile.TemporaryDirectory() as directory, closing((node := Node(Path(directory))).state):

        def growth(command: str, request_of: Callable[[str], dict[str, Any]], rounds: int = 1) -> float:
            before = node.state.usage.rows_bytes
            for _ in range(rounds):
                for first in range(0, USERS, _BATCH):
                    batch = users[first : first + _BATCH]
                    node.write([{"user_data": {command: request_of(each)}} for each in batch])
                    node.state.flush_now()
            return (node.state.usage.rows_bytes - before) / USERS

        def device(user_id: str) -> dict[str, Any]:
            return {"user_id": user_id, "device_id": DEVICE}

        def contact(user_id: str) -> dict[str, Any]:
            return {"user_id": user_id, "update": {"contact": {"contact_id": new_id()}}}

        user = growth("register_device", device)
        user += growth("set_push_token", lambda each: device(each) | {"token": {"token": new_id() * 4}})
        contacts = growth("update_contact", contact, CONTACTS)
        growth("send_message", send)  # creates the queues
        expire(node, days=3)
        sent = growth("send_message", send, MESSAGES) / MESSAGES
        before = node.state.usage.rows_bytes
        expire(node, days=3)
        deduplication = (before - node.state.usage.rows_bytes) / USERS / MESSAGES
    print(f"user with a device and a push token  {user:6.0f} bytes")
    print(f"contact                              {contacts / CONTACTS:6.0f} bytes")
    print(f"queued message, without its payload  {sent - deduplication - PAYLOAD_BYTES:6.0f} bytes")
    print(f"deduplication record                 {deduplication:6.0f} bytes")


if __name__ == "__main__":
    main()
