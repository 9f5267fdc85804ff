"""Later imports of Ann's messages to Bob and to the group `team`, and of that group itself.

The source has three versions: `begin` imports the first two, and `finish` the third. Amy's history has room
for only two messages. Nobody has a device.
"""

from __future__ import annotations

from typing import Any

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.episodes.source import history, import_history, item, liked_by, read_through
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

SAME, CORRECTED, EDITED, PRUNED, LIKED, UNLIKED, PRUNED_LATE, NEW = range(8)
"""The numbers of the messages. Ann changes `EDITED` in the app, and Bob removes his reaction to `UNLIKED`."""


def _source(c: Cast, to: str, version: int) -> list[dict[str, Any]]:
    items = {number: item(c, c.ann, to, number) for number in range(NEW + (version == 3))}
    for number in (CORRECTED, EDITED):
        items[number]["message"]["payload"] = b64(f"version {version}")
    items[LIKED]["reactions"] = liked_by(*{1: [c.ann], 2: [c.bob], 3: [c.ann, c.bob]}[version])
    items[UNLIKED]["reactions"] = liked_by(c.bob)
    for number in (PRUNED, PRUNED_LATE)[: version - 1]:
        del items[number]
    return list(items.values())


async def _import(c: Cast, to: str, items: list[Any], outcomes: str, **request: Any) -> Any:
    """Imports into the group, or into Ann's conversation with a user, and checks the outcomes."""
    response = await import_history(c, c.ann, to, items, **request)
    found = " ".join(each.removeprefix("OUTCOME_") for each in response["outcomes"])
    assert_same(found, outcomes, f"the outcomes for {to} with {request}")
    return response


def _group(c: Cast, title: str, data: str, *members: str) -> dict[str, Any]:
    group = {"group_id": c.team, "title": title, "data": b64(data)}
    return {"group": group, "members": [{"user_id": each} for each in (c.ann, c.bob, *members)]}


async def _begin_messages(m: Messenger, c: Cast, to: str) -> None:
    first, second = _source(c, to, 1), _source(c, to, 2)
    for options in ({"validate_only": True}, {"prevent_eviction": True}):
        await _import(c, to, first, " ".join(["IMPORTED"] * NEW), **options)
    await m.settle()
    entries = await history(c, c.ann, to)
    revisions = {each["message"]["message_id"]: each["revision"] for each in entries}
    edited = c.message(c.ann, to, f"old-{EDITED}") | {"revision": revisions[f"old-{EDITED}"]}
    await c.do("Message.EditMessage", **edited, payload=b64("by Ann"))
    await c.react(c.bob, c.ann if to == c.bob else to, revisions[f"old-{UNLIKED}"], "")
    await m.settle()
    await _import(c, to, [first[UNLIKED]], "PRESENT", keep_user_reactions=True)
    await _import(
        c, to, second, "PRESENT OUTDATED CHANGED_BY_USER OUTDATED PRESENT PRESENT", validate_only=True
    )
    await m.settle()
    outcomes = "PRESENT UPDATED CHANGED_BY_USER UPDATED PRESENT PRESENT"
    await _import(c, to, second, outcomes, update=True, deleted_message_ids=[f"old-{PRUNED}"])
    await m.settle()
    await _import(c, to, [], "", update=True, deleted_message_ids=[f"old-{EDITED}"])
    await m.settle()


async def _begin_limits(m: Messenger, c: Cast) -> None:
    items = [item(c, c.amy, c.ann, number) for number in range(3)]
    await _import(c, c.amy, items[:1], "IMPORTED")
    settings = {"history_retention": {"max_messages": 2}}
    await c.do(
        "Settings.UpdateUserSettings", user_id=c.amy, settings=settings, update_mask="historyRetention"
    )
    response = await _import(c, c.amy, items, "PRESENT IMPORTED IMPORTED", validate_only=True)
    assert {"kind": "KIND_MESSAGES", "is_peer": True, "free": "1", "needed": "2"} in response["limits"]
    await c.refused("History.ImportHistory", user_id=c.ann, peer_id=c.amy, messages=items)
    response = await _import(c, c.amy, items, "PRESENT IMPORTED IMPORTED", allow_eviction=True)
    assert_same(response, {"evicted": 1}, "an eviction")
    await m.settle()


async def begin(m: Messenger, c: Cast) -> None:
    for options in ({"validate_only": True}, {}):
        await c.do("Group.ImportGroup", **_group(c, "First", "first", c.eve), **options)
    await m.settle()
    for to in (c.bob, c.team):
        await _begin_messages(m, c, to)
    await c.do("Group.UpdateGroup", group={"group_id": c.team, "title": "Renamed"}, update_mask="title")
    await c.refused("Group.ImportGroup", **_group(c, "Second", "second", c.zoe))
    await c.do("Group.ImportGroup", **_group(c, "Second", "second", c.zoe), update=True)
    await _begin_limits(m, c)


async def finish(_: Messenger, c: Cast) -> None:
    options = {"update": True, "prevent_eviction": True, "deleted_message_ids": [f"old-{PRUNED_LATE}"]}
    for to in (c.bob, c.team):
        outcomes = "PRESENT UPDATED CHANGED_BY_USER UPDATED PRESENT IMPORTED"
        await _import(c, to, _source(c, to, 3), outcomes, read_times=read_through({c.bob: LIKED}), **options)


async def _assert_history(c: Cast, user: str, other: str, corrected: str, likes: int) -> None:
    found = [
        (
            None if each["deleted"] else each["message"]["payload"],
            sum(int(value["count"]) for value in each.get("reactions", {}).get("counts", ())),
        )
        for each in await history(c, user, other)
        if "event" not in each["message"]
    ]
    expected: list[tuple[str | None, int]] = [(b64(f"old-{number}"), 0) for number in range(NEW + 1)]
    expected[CORRECTED], expected[EDITED] = (b64(corrected), 0), (b64("by Ann"), 0)
    expected[PRUNED] = expected[PRUNED_LATE] = (None, 0)
    expected[LIKED] = (b64(f"old-{LIKED}"), likes)
    assert_same(found, expected, f"the history of {user} with {other}")


async def _check_messages(m: Messenger, c: Cast, to: str, *views: tuple[str, str]) -> None:
    """The stored marks and baselines still tell the source's changes from those of users."""
    for view in views:
        await _assert_history(c, *view, "version 3", 2)
    items = _source(c, to, 3)
    outcomes = "PRESENT PRESENT CHANGED_BY_USER PRESENT PRESENT PRESENT"
    response = await _import(c, to, items, outcomes, update=True, validate_only=True, list_after_revision=0)
    listed = [f"old-{number}" for number in (SAME, CORRECTED, LIKED, UNLIKED, NEW)]
    assert_same(response, {"listed_message_ids": listed, "next_revision": "0"}, "the imported messages")

    conflict = item(c, c.ann, to, CORRECTED, {"message_id": f"old-{SAME}"})
    await _import(c, to, [conflict], "CONFLICT", update_views=True)
    shifted = item(c, c.ann, to, NEW, {"message_id": "shifted"})
    names = {"group_id": to} if to == c.team else {"user_id": c.ann, "peer_id": to}
    await c.refused("History.ImportHistory", **names, messages=[shifted], follows_conflict=True)
    await m.settle()

    items = [item(c, c.ann, to, CORRECTED), item(c, c.ann, to, LIKED, reactions=liked_by(c.ann))]
    await _import(c, to, items, "UPDATED UPDATED", update=True)
    await m.settle()
    for view in views:
        await _assert_history(c, *view, f"old-{CORRECTED}", 1)


async def check(m: Messenger, c: Cast) -> None:
    await _check_messages(m, c, c.bob, (c.ann, c.bob), (c.bob, c.ann))
    await _check_messages(m, c, c.team, (c.ann, c.team), (c.bob, c.team), (c.zoe, c.team))
    response = await c.do("Group.ImportGroup", **_group(c, "Third", "third", c.amy), update=True)
    assert_same(response["group"], {"title": "Renamed", "data": b64("third")}, "the updated group")
    members = (await c.do("Group.ListGroupMembers", group_id=c.team))["members"]
    assert_same(sorted(each["user_id"] for each in members), sorted([c.ann, c.bob, c.amy]), "its members")
    await _import(c, c.amy, [item(c, c.amy, c.ann, number) for number in range(3)], "MISSING PRESENT PRESENT")
