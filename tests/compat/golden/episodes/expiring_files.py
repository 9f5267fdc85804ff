"""Ann's files that expire with their messages. 0.9.0 recorded them with `media_expires_with_message`."""

from __future__ import annotations

from collections.abc import Sequence

from tests.cluster.support.harness import eventually
from tests.compat.golden.chapters import DAY_S, Cast
from tests.compat.golden.messenger import Messenger

KEPT = ("with-history", "with-a-ttl")
EXPIRING = ("direct", "to-a-group", "sent-later")


async def record(m: Messenger, c: Cast) -> None:
    for user in (c.ann, c.bob):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    await c.do("Group.CreateGroup", group={"group_id": c.team}, owner_id=c.ann, member_ids=[c.bob])
    for name, to, options in (
        ("with-history", c.bob, {}),
        ("with-a-ttl", c.bob, {"keep_history": False, "ttl": f"{60 * DAY_S}s"}),
        ("direct", c.bob, {"keep_history": False}),
        ("to-a-group", c.team, {"keep_history": False}),
        ("sent-later", c.bob, {"keep_history": False, "deliver_time": c.at(DAY_S)}),
    ):
        await c.send(c.ann, to, name, await c.upload(c.ann, name), **options)
    await m.settle()


async def _files(c: Cast) -> set[str]:
    return {each["media_id"] for each in (await c.do("Media.ListMedia", user_id=c.ann))["media"]}


async def check(m: Messenger, casts: Sequence[Cast]) -> None:
    """Comes last, because it restarts the cells after the messages' default TTL."""
    for c in casts:
        assert await _files(c) == {*KEPT, *EXPIRING}
    await m.start(m.time_s() + 33 * DAY_S)

    async def is_served() -> bool:
        """A restarted cell is unavailable until it has reached the others."""
        responses = [await m.call("Media.ListMedia", {"user_id": u}) for c in casts for u in (c.ann, c.bob)]
        return {"error": "UNAVAILABLE"} not in responses

    async def have_expired() -> bool:
        return all([await _files(c) == set(KEPT) for c in casts])

    await eventually(is_served, "the cells serve again")
    await eventually(have_expired, "only the files of the expired messages are deleted")
    for c in casts:
        for media_id in KEPT:
            await c.do("Media.GetMedia", user_id=c.ann, media_id=media_id, viewer_id=c.bob)
