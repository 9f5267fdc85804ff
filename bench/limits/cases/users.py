"""The users, messages and commands that several states have. Ann is the user with the most data."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from bench.limits.catalog import DESTROYS, PAGES, State
from bench.limits.cell import Cell, Fields, user_data
from kvraft.api import limits

ANN, BOB = "ann", "bob"
DEVICES = [f"device-{number}" for number in range(limits.DEVICES_MAX)]
ANN_DEVICE = {"user_id": ANN, "device_id": DEVICES[0]}
PAYLOAD = bytes(range(256)) * (limits.PAYLOAD_BYTES_MAX // 256)
YEAR_MS = 365 * limits.DAY_MS
DATA = bytes(4_096)
"""The largest data of a contact or group, and the largest prekey."""


def user_ids(count: int, prefix: str = "user") -> list[str]:
    """Returns IDs of the maximum size, in ascending order."""
    return [f"{prefix}-{number:06}".ljust(limits.USER_ID_BYTES_MAX, "x") for number in range(count)]


async def register(cell: Cell, users: Iterable[str], devices: int = 1) -> None:
    """Gives each user some devices."""
    await cell.write(
        user_data("register_device", user_id=user, device_id=device)
        for user in users
        for device in DEVICES[:devices]
    )


def push_tokens(users: Iterable[str], devices: int, size_bytes: int = 200) -> Iterator[Fields]:
    """Yields the commands that give each device a push token of its own."""
    for user in users:
        for device in DEVICES[:devices]:
            token = {"provider": "fcm", "token": f"{user}{device}".ljust(size_bytes, "t")}
            yield user_data("set_push_token", user_id=user, device_id=device, token=token)


async def subscribe(cell: Cell) -> None:
    """Creates all subscriptions of the change feed, with payloads."""
    for number in range(limits.SUBSCRIPTIONS_MAX):
        await cell.call("UpdateSubscription", subscription={"name": f"s{number}", "include_payloads": True})


async def lift_queue_quota(cell: Cell) -> None:
    """Lets one sender fill a queue. Its share is still counted."""
    await cell.call(
        "UpdateQuotas", quotas={"queue_share_percent": 100}, update_mask={"paths": ["queue_share_percent"]}
    )


def message(message_id: object, sender_id: str, payload: bytes = b"hello", **fields: Any) -> Fields:
    """Returns a message. `fields` name its destination."""
    return {
        "message_id": str(message_id),
        "sender_id": sender_id,
        "content_type": "CONTENT_TYPE_OPAQUE",
        "payload": payload,
        **fields,
    }


def send(sent: Fields, **options: Any) -> Fields:
    """Returns the command that sends a message."""
    return user_data("send_message", message=sent, **options)


async def synchronize(cell: Cell, cursor: str = "", **request: Any) -> str:
    """Reads all pages of Ann's changes since a cursor, and returns the next cursor."""
    while True:
        page = await cell.call("Synchronize", user_id=ANN, cursor=cursor, reactions=True, **request)
        assert not (cursor and page.reload), "the cursor is too old to show any change"
        cursor = str(page.cursor)
        if not page.has_more:
            return cursor


def add_synchronization(state: State) -> None:
    """Declares the cases of Synchronize. The state's note `cursor` precedes its changes."""
    method = "Synchronize"
    state.add(method, method, lambda cell: synchronize(cell, cell.notes["cursor"], page_size=1_000))
    state.add(
        f"{method}-pages", method, lambda cell: synchronize(cell, cell.notes["cursor"], page_size=5), PAGES
    )
    state.add(f"{method}-snapshot", method, lambda cell: synchronize(cell, snapshot=True, page_size=1_000))
    state.add(
        f"{method}-snapshot-pages", method, lambda cell: synchronize(cell, snapshot=True, page_size=5), PAGES
    )


def add_whole_user(state: State) -> None:
    """Declares the cases that read or remove all of Ann's data. They are the last of a state."""
    state.call("ExportUser", PAGES, user_id=ANN)
    state.call("CheckState", PAGES, max_findings=10_000)
    state.call("EraseUser", DESTROYS, user_id=ANN)
