"""An open channel of Ann. Amy is an admin, Bob a subscriber, Eve has left, and Zoë joins last."""

from __future__ import annotations

from tests.compat.golden.chapters import Cast, b64
from tests.compat.golden.episodes import source
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same


async def _join(c: Cast, user: str) -> None:
    await c.do("Group.AddGroupMembers", group_id=c.news, user_ids=[user], actor_id=user)


async def begin(m: Messenger, c: Cast) -> None:
    for user in (*c.users, c.nobody):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    channel = {"group_id": c.news, "title": "News", "broadcast": True, "open": True}
    await c.do("Group.CreateGroup", group=channel, owner_id=c.ann, member_ids=[c.ann, c.amy, c.bob, c.eve])
    await c.do("Group.SetGroupMemberRole", group_id=c.news, user_id=c.amy, role="GROUP_ROLE_ADMIN")
    await c.send(c.ann, c.news, "first")
    await c.send(c.amy, c.news, "unkept", keep_history=False)
    await c.broadcast()
    await m.settle()
    await c.do("Group.RemoveGroupMembers", group_id=c.news, user_ids=[c.eve], actor_id=c.eve)


async def finish(_: Messenger, c: Cast) -> None:
    await c.send(c.ann, c.news, "second")
    await c.do("Message.EditMessage", **c.message(c.ann, c.news, "second"), payload=b64("corrected"))
    await c.send(c.amy, c.news, "unkept-too", keep_history=False)
    await c.broadcast()
    await _join(c, c.zoe)


async def check(m: Messenger, c: Cast) -> None:
    group = (await c.do("Group.GetGroup", group_id=c.news))["group"]
    assert_same(group, {"broadcast": True, "open": True, "member_count": 4}, "the channel")
    await c.cannot_send(c.bob, c.news, "not-an-admin")
    await _join(c, c.nobody)
    await c.send(c.amy, c.news, "third")
    await c.broadcast()
    await m.settle()
    for user, posts in (
        (c.bob, ["first", "unkept", "second", "unkept-too", "third"]),
        (c.eve, ["first", "unkept"]),
        (c.zoe, ["third"]),
    ):
        # The restore of a cell queues a `synchronize` event.
        queued = [each for each in await c.queued(user, "phone") if each not in ("synchronize", "edited")]
        assert_same(queued, posts, f"the queue of {user}")
    for user, unread in ((c.bob, 3), (c.zoe, 1), (c.nobody, 1)):
        payloads = [each["message"]["payload"] for each in await source.history(c, user, c.news)]
        assert_same(payloads, [b64(each) for each in ("first", "corrected", "third")], f"the posts of {user}")
        await source.assert_unread(c, user, c.news, unread)
