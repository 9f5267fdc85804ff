"""Work that takes several commands, and that the recording ends in the middle of.

    a channel's posts    the first has reached some subscribers, and the others none
    a deleted channel    no subscriber has left it yet
    Eve's erasure        most of her keys remain
    the end of a lease   some of its keys remain
    Bob's clearing       of a conversation with many queued copies
    Amy's backlog        on one cell: it is purged, and then its device is removed

The nodes run `paused_expiry.py`, because they would otherwise finish all this within seconds.
"""

from __future__ import annotations

import itertools
from collections.abc import Awaitable, Callable
from typing import Any

from kvraft.api.limits import BATCH_OPERATIONS_MAX
from kvraft.machine.lease_commands import KEYS_AT_ONCE_MAX
from tests.cluster.support.harness import eventually
from tests.compat.golden.chapters import DAY_S, Cast, b64, name_in
from tests.compat.golden.episodes import notes
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

_SUBSCRIBERS, _OWNED_KEYS, _MESSAGES, _JOBS = 250, 12_000, 500, 15_000
_DEVICES = [f"device-{number}" for number in range(6)]
_POSTS = ("first", "unkept", "last")


def cast_of(m: Messenger) -> Cast:
    return m.cast("unfinished", 0, 1)


def _subscribers(c: Cast) -> list[str]:
    """Most are in the channel's cell, where they cost more work."""
    return [name_in(c.near if n % 10 else c.far, f"reader-{n}-") for n in range(_SUBSCRIBERS)]


async def _put_keys(c: Cast, count: int, put: dict[str, Any], **request: Any) -> None:
    for numbers in itertools.batched(range(count), BATCH_OPERATIONS_MAX, strict=False):
        puts = [{"put": {"key": b64(f"{c.tag}/{number}"), **put}} for number in numbers]
        await c.do("Kv.BatchWrite", operations=puts, **request)


async def _send(c: Cast, sender: str, to: str, count: int, **options: Any) -> None:
    for numbers in itertools.batched(range(count), 100, strict=False):
        batch = [c.sending(sender, to, str(number), {"payload": b64("x")}, **options) for number in numbers]
        await c.do("Message.BatchSendMessages", requests=batch)


async def prepare(m: Messenger) -> None:
    """Writes the data, which lasts for 20 days."""
    c = cast_of(m)
    for user in (c.ann, c.eve, c.zoe, *_subscribers(c)):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    for group_id, members in ((c.news, _subscribers(c)), (c.club, [c.zoe])):
        channel = {"group_id": group_id, "broadcast": True}
        await c.do("Group.CreateGroup", group=channel, owner_id=c.ann, member_ids=[c.ann, *members])
    await _put_keys(c, _OWNED_KEYS, {}, owner=c.eve)
    lease_id = (await c.do("Lease.GrantLease", ttl_ms=300 * DAY_S * 1_000))["lease"]["lease_id"]
    await notes.write(c, "lease", lease_id)
    await _put_keys(c, KEYS_AT_ONCE_MAX + 100, {"lease_id": lease_id})
    for device in _DEVICES:
        await c.do("Session.RegisterDevice", user_id=c.bob, device_id=device)
    await _send(c, c.ann, c.bob, _MESSAGES)
    if not m.is_sharded:
        await c.do("Session.RegisterDevice", user_id=c.amy, device_id="worker")
        await _send(c, "service", c.amy, _JOBS, keep_history=False)
        await c.do("Session.RegisterDevice", user_id=c.amy, device_id="phone")
    await m.settle()


async def _pending(c: Cast) -> list[int]:
    """Returns the number of members that each unfinished post has reached."""
    posts = (await c.do("Group.GetGroup", group_id=c.news))["pending_posts"]
    return [each["reached_members"] for each in posts]


async def _leased_keys(c: Cast) -> int:
    return int((await c.do("Kv.Range", range={"prefix": b64(f"{c.tag}/")}, count_only=True))["count"])


async def _queued(c: Cast, user: str) -> int:
    return sum(int(each["live"]) for each in (await c.do("Message.ListQueues", user_id=user))["queues"])


async def _can_register(c: Cast, user: str, device: str) -> bool:
    return "error" not in await c.call("Session.RegisterDevice", {"user_id": user, "device_id": device}, "")


async def interrupt(m: Messenger, hold: Callable[[], Awaitable[None]]) -> None:
    """Pauses the background work, and then begins each kind of it. `hold` renews the hold of the cells."""
    c = cast_of(m)
    m.allow_background_steps(0)
    for text in _POSTS:
        await c.send(c.ann, c.news, text, keep_history=text != "unkept")
    m.allow_background_steps(1)

    async def has_begun() -> bool:
        return any(await _pending(c))

    await eventually(has_begun, "the first post has reached some subscribers")
    await c.do("Group.DeleteGroup", group_id=c.club)
    await c.do("Lease.RevokeLease", lease_id=await notes.read(c, "lease"))
    await c.do("History.ClearConversation", **c.talk(c.bob, c.ann))
    if not m.is_sharded:
        for method in ("Message.PurgeQueue", "Session.RemoveDevice"):
            await c.do(method, user_id=c.amy, device_id="worker")
        assert not await _can_register(c, c.amy, "worker"), "the backlog is gone"
    await hold()
    await c.do("Admin.EraseUser", user_id=c.eve)
    assert not await _can_register(c, c.eve, "phone"), "the erasure has ended"
    assert await has_begun(), "the posts are delivered"
    assert await _leased_keys(c), "the lease has ended"
    assert await _queued(c, c.bob) > len(_DEVICES), "the conversation is cleared"
    await hold()


async def await_end(m: Messenger) -> None:
    """Precedes the comparison with the recorded responses, which are from after the end."""
    c = cast_of(m)

    async def has_ended() -> bool:
        is_left = await _pending(c) or await _leased_keys(c) or await _queued(c, c.bob) > len(_DEVICES)
        return not (is_left or (await c.do("Group.ListUserGroups", user_id=c.zoe))["groups"])

    async def can_register() -> bool:
        return await _can_register(c, c.eve, "phone") and await _can_register(c, c.amy, "worker")

    await eventually(has_ended, "the posts, the lease and the clearing have ended")
    await eventually(can_register, "the erasure and the removal of the backlog have ended")
    await m.settle()


async def check(m: Messenger) -> None:
    """Follows `await_end`."""
    c = cast_of(m)
    left = await c.do("Kv.Range", range={}, owner=c.eve, count_only=True)
    assert_same(left["count"], "0", "the keys of the erased user")
    assert_same(await c.queued(c.amy, "worker"), [], "the queue of the removed device")
    for user in _subscribers(c):
        assert_same(await c.queued(user, "phone"), list(_POSTS), f"the queue of {user}")
    for device in _DEVICES:
        assert not any(map(str.isdigit, await c.queued(c.bob, device))), f"{device} has cleared messages"
    await c.do("Group.CreateGroup", group={"group_id": c.club}, owner_id=c.ann)
