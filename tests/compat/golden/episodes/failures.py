"""Failures with `always_count`, in the queue of Bob's phone. Its first message never fails.

`uncounted` has failures without that field, which count from feature level 9.
"""

from __future__ import annotations

from tests.compat.golden.chapters import Cast
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

ATTEMPTS = 20
"""The failures after which a message is a dead letter."""


async def _fail(c: Cast, times: int, *message_ids: str, always_count: bool = True) -> None:
    device = {"user_id": c.bob, "device_id": "phone"}
    deliveries = (await c.do("Message.PullMessages", **device))["deliveries"]
    seqs = [each["seq"] for each in deliveries if each["message"]["message_id"] in message_ids]
    nacks = [{"seq": seq, "reason": "unreadable", "always_count": always_count} for seq in seqs]
    for _ in range(times):
        await c.do("Message.AcknowledgeMessages", **device, nacks=nacks)


async def _assert_dead(c: Cast, *message_ids: str) -> None:
    letters = (await c.do("Message.ListDeadLetters", user_id=c.bob, device_id="phone"))["dead_letters"]
    found = sorted((each["message"]["message_id"], each["attempts"]) for each in letters)
    assert_same(found, [(each, ATTEMPTS) for each in sorted(message_ids)], "the dead letters")


async def begin(m: Messenger, c: Cast) -> None:
    for user in (c.ann, c.bob):
        await c.do("Session.RegisterDevice", user_id=user, device_id="phone")
    await c.do("Group.CreateGroup", group={"group_id": c.team}, owner_id=c.ann, member_ids=[c.bob])
    for text in ("first", "dead", "direct", "uncounted"):
        await c.send(c.ann, c.bob, text, keep_history=False)
    await c.send(c.ann, c.team, "to-a-group")
    await m.settle()
    await _fail(c, ATTEMPTS - 3, "dead", "direct", "to-a-group")
    await _fail(c, 3, "dead")
    await _fail(c, 3, "uncounted", always_count=False)


async def finish(_: Messenger, c: Cast) -> None:
    await _fail(c, 1, "direct", "to-a-group")


async def check(_: Messenger, c: Cast) -> None:
    await _fail(c, 1, "direct", "to-a-group", "uncounted")
    await _assert_dead(c, "dead")
    await _fail(c, 1, "direct", "to-a-group", "uncounted")
    await _assert_dead(c, "dead", "direct", "to-a-group")
    # The restore of a cell queues a `synchronize` event.
    queued = [each for each in await c.queued(c.bob, "phone") if each != "synchronize"]
    assert_same(queued, ["first", "uncounted"], "the queue")
