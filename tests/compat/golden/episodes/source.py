"""The messages of another system, which several episodes import. Message N has the ID `old-N`."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.recorded import assert_same


def time_of(number: int) -> str:
    return f"{datetime(2020, 1, 1, tzinfo=UTC) + timedelta(minutes=number):%Y-%m-%dT%H:%M:%SZ}"


def item(c: Cast, sender: str, to: str, number: int, more: Any = (), **references: Any) -> dict[str, Any]:
    fields = {"original_time": time_of(number), **dict(more)}
    return {"message": c.sending(sender, to, f"old-{number}", fields)["message"], **references}


def liked_by(*users: str) -> list[dict[str, str]]:
    return [{"user_id": user, "value": b64("👍")} for user in users]


def read_through(numbers: dict[str, int]) -> list[dict[str, str]]:
    return [{"user_id": user, "time": time_of(number)} for user, number in numbers.items()]


async def import_history(c: Cast, user: str, other: str, items: list[Any], **request: Any) -> Any:
    names = {"group_id": other} if other in (c.team, c.club) else {"user_id": user, "peer_id": other}
    return await c.do("History.ImportHistory", **names, messages=items, **request)


async def history(c: Cast, user: str, other: str) -> list[Any]:
    """Returns the entries, oldest first."""
    return (await c.do("History.ListHistory", **c.talk(user, other), page_size=1_000))["entries"][::-1]


async def assert_unread(c: Cast, user: str, other: str, count: int) -> None:
    conversation = (await c.do("History.GetConversation", **c.talk(user, other)))["conversation"]
    assert_same(int(conversation["unread_count"]), count, f"the unread count of {user} with {other}")
