"""Imported conversations: those of Ann with Bob, of Amy with Bob, and the groups `team` and `club`.

Only Amy ever has a device. Eve joins the team after its first import, and Zoë had left it before.
"""

from __future__ import annotations

from typing import Any

from tests.compat.golden.chapters import Cast, b64, name_in
from tests.compat.golden.episodes.source import (
    assert_unread,
    history,
    import_history,
    item,
    liked_by,
    read_through,
    time_of,
)
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

COUNT = 60
"""Of Ann's and Bob's first messages. Their IDs do not fit into the first row of the import's record."""
DELETED = 3
FILE, LATE, NEW = COUNT, COUNT + 1, COUNT + 2
"""The numbers of the messages with a file, from `finish`, and from `check`."""


def _direct_items(c: Cast) -> list[dict[str, Any]]:
    """Ann has written those with even numbers."""
    items = [item(c, *((c.bob, c.ann) if n % 2 else (c.ann, c.bob)), n) for n in range(COUNT)]
    items[1]["reactions"] = liked_by(c.ann, c.bob)
    items[2]["reply_to_message_id"] = "never-imported"
    items[COUNT - 1]["reply_to_message_id"] = "old-0"
    return items


def _team_items(c: Cast) -> list[dict[str, Any]]:
    return [
        item(c, "application", c.team, 0, {"system": True}),
        item(c, c.ann, c.team, 1, reactions=liked_by(c.bob, c.zoe)),
        item(c, c.zoe, c.team, 2, reply_to_message_id="old-1"),
    ]


def _newcomer(c: Cast) -> str:
    """Returns a user whom `finish` creates."""
    return name_in(c.far, f"newcomer-{c.tag}")


async def _import_group(c: Cast, group_id: str, owner: str, admin: str, *others: str, **request: Any) -> None:
    members = [{"user_id": owner}, {"user_id": admin, "role": "GROUP_ROLE_ADMIN"}]
    members += [{"user_id": each} for each in others]
    await c.do(
        "Group.ImportGroup", group={"group_id": group_id, "title": "Imported"}, members=members, **request
    )


async def _begin_direct(m: Messenger, c: Cast) -> None:
    items, read_times = _direct_items(c), read_through({c.ann: COUNT - 4, c.bob: COUNT - 4})
    for user, peer, part in ((c.ann, c.bob, items[:40]), (c.bob, c.ann, items[30:]), (c.ann, c.bob, items)):
        await import_history(c, user, peer, part, read_times=read_times)
        await m.settle()
    file = await c.upload(c.bob, "direct")
    await import_history(c, c.ann, c.bob, [item(c, c.bob, c.ann, FILE, file)], read_times=read_times)
    await m.settle()
    revision = (await history(c, c.bob, c.ann))[DELETED]["revision"]
    await c.do("Message.DeleteMessage", **c.message(c.bob, c.ann, f"old-{DELETED}"), revision=revision)


async def _begin_team(m: Messenger, c: Cast) -> None:
    await c.refused("History.ImportHistory", group_id=c.team, messages=_team_items(c))
    for _ in range(2):
        await _import_group(c, c.team, c.ann, c.bob, c.amy)
    read_times = read_through({c.bob: 1})
    for items in (_team_items(c), [item(c, c.ann, c.team, FILE, await c.upload(c.ann, "group"))]):
        await import_history(c, "", c.team, items, read_times=read_times)
    await m.settle()
    await _import_group(c, c.team, c.ann, c.bob, c.eve)


async def begin(m: Messenger, c: Cast) -> None:
    await _begin_direct(m, c)
    await _begin_team(m, c)
    for user, peer in ((c.amy, c.bob), (c.ann, c.nobody)):
        await import_history(c, user, peer, [item(c, peer, user, 0, reactions=liked_by(user, peer))])
    await m.settle()
    await c.do("Session.RegisterDevice", user_id=c.amy, device_id="phone")
    await c.cannot_send(c.amy, c.bob, "no-queue", keep_history=False)
    await c.send(c.amy, c.bob, "live")
    await c.do("Admin.EraseUser", user_id=c.nobody)
    await m.settle()
    await _assert_closed_conversations_refuse(c)


async def finish(_: Messenger, c: Cast) -> None:
    read_times = read_through({c.ann: COUNT - 1, c.bob: LATE})
    late = item(c, c.bob, c.ann, LATE, reactions=liked_by(c.ann))
    await import_history(c, c.ann, c.bob, [late], read_times=read_times)
    await import_history(c, "", c.team, [item(c, c.ann, c.team, LATE)], read_times=read_through({c.bob: 1}))
    await _import_group(c, c.club, c.ann, _newcomer(c))


async def _assert_closed_conversations_refuse(c: Cast) -> None:
    """One has a live message, and the other an erased user."""
    for user, peer in ((c.amy, c.bob), (c.ann, c.nobody)):
        request = {"user_id": user, "peer_id": peer, "messages": [item(c, peer, user, NEW)]}
        response = await c.call("History.ImportHistory", request, "")
        assert_same(response, {"error": "FAILED_PRECONDITION"}, f"an import for {user} and {peer}")


async def _assert_history(c: Cast, user: str, other: str, expected: dict[int, Any]) -> None:
    """`expected` has, by the number of each message, the fields that it has besides its ID and time."""
    entries = await history(c, user, other)
    ids = {each["revision"]: each["message"]["message_id"] for each in entries}
    found = []
    for entry in entries:
        message, counts = entry["message"], entry.get("reactions", {}).get("counts", ())
        fields = {
            "deleted": entry["deleted"],
            "system": message["system"],
            "file": "media" in message,
            "reply to": ids.get(message["reply_to_revision"]),
            "reactions": sum(int(each["count"]) for each in counts),
        }
        present = sorted((name, value) for name, value in fields.items() if value)
        found.append([message["message_id"], message.get("original_time"), present])
    wanted = [[f"old-{n}", time_of(n), sorted(fields.items())] for n, fields in sorted(expected.items())]
    assert_same(found, wanted, f"the history of {user} with {other}")


async def _check_direct(m: Messenger, c: Cast) -> None:
    await assert_unread(c, c.ann, c.bob, 2)
    await assert_unread(c, c.bob, c.ann, 0)
    too_old = item(c, c.ann, c.bob, 0, {"message_id": "too-old"})
    items = [too_old, *_direct_items(c), item(c, c.bob, c.ann, NEW, reply_to_message_id=f"old-{COUNT - 1}")]
    response = await import_history(c, c.bob, c.ann, items)
    assert_same(response, {"imported": 1, "out_of_order_message_ids": ["too-old"]}, "a later direct import")
    await m.settle()
    expected = {number: {} for number in range(COUNT)} | {
        1: {"reactions": 2},
        DELETED: {"deleted": True},
        COUNT - 1: {"reply to": "old-0"},
        FILE: {"file": True},
        LATE: {"reactions": 1},
        NEW: {"reply to": f"old-{COUNT - 1}"},
    }
    for user, peer in ((c.ann, c.bob), (c.bob, c.ann)):
        await _assert_history(c, user, peer, expected)


async def _check_groups(m: Messenger, c: Cast) -> None:
    await assert_unread(c, c.bob, c.team, 3)
    await assert_unread(c, c.eve, c.team, 0)
    response = await import_history(c, "", c.team, [*_team_items(c), item(c, c.bob, c.team, NEW)])
    assert_same(response, {"imported": 1, "out_of_order_message_ids": []}, "a later group import")
    await m.settle()
    expected = {0: {"system": True}, 1: {"reactions": 2}, 2: {"reply to": "old-1"}, FILE: {"file": True}}
    for user in (c.ann, c.bob, c.eve):
        await _assert_history(c, user, c.team, expected | {LATE: {}, NEW: {}})
    for user, roles in (
        (c.ann, {c.team: "OWNER", c.club: "OWNER"}),
        (c.bob, {c.team: "ADMIN"}),
        (c.eve, {c.team: "MEMBER"}),
        (c.amy, {}),
        (_newcomer(c), {c.club: "ADMIN"}),
    ):
        groups = (await c.do("Group.ListUserGroups", user_id=user))["groups"]
        found = sorted((each["group_id"], each["role"].removeprefix("GROUP_ROLE_")) for each in groups)
        assert_same(found, sorted(roles.items()), f"the groups of {user}")


async def check(m: Messenger, c: Cast) -> None:
    await _check_direct(m, c)
    await _check_groups(m, c)
    await _assert_closed_conversations_refuse(c)
    for owner, media_id, viewer in ((c.bob, "direct", c.ann), (c.ann, "group", c.bob)):
        await c.do("Media.GetMedia", user_id=owner, media_id=media_id, viewer_id=viewer)
        await c.refused("Media.GetMedia", user_id=owner, media_id=media_id, viewer_id=c.zoe)
    for user in (c.bob, c.zoe, _newcomer(c)):
        assert_same(
            await c.do("Session.ListDevices", user_id=user), {"devices": []}, f"the devices of {user}"
        )
        await c.send(c.amy, user, f"welcome-{user}")


async def update(m: Messenger, c: Cast) -> None:
    """Updates a finished run of an earlier feature level, which has recorded only the IDs of messages."""
    direct, team = _direct_items(c), _team_items(c)
    for other, items in ((c.bob, direct), (c.team, team)):
        items[1]["reactions"] = liked_by(c.ann)
        items[2]["message"]["payload"] = b64("corrected")
        await import_history(c, c.ann, other, items, update=True, deleted_message_ids=[f"old-{FILE}"])
        await m.settle()
        entries = {each["message"]["message_id"]: each for each in await history(c, c.ann, other)}
        assert_same(entries["old-2"]["message"]["payload"], b64("corrected"), "an updated message")
        assert entries[f"old-{FILE}"]["deleted"]
    await _import_group(c, c.team, c.ann, c.bob, c.eve, c.amy, update=True)
    await m.settle()
