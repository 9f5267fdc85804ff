"""Delivery receipts. Ann's phone has `receipt_markers` and `receipt_times`; her tablet's are queued."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from tests.compat.golden.chapters import Cast
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

_ASKING = {"sender_device_id": "phone", "request_receipt": True}


async def _pull(c: Cast, user: str, device: str = "phone") -> list[Any]:
    request = {"user_id": user, "device_id": device, "max_messages": 256}
    return (await c.do("Message.PullMessages", **request))["deliveries"]


async def _acknowledge(c: Cast, user: str, *message_ids: str) -> None:
    seqs = {each["message"]["message_id"]: each["seq"] for each in await _pull(c, user)}
    named = [seqs[each] for each in message_ids]
    await c.do("Message.AcknowledgeMessages", user_id=user, device_id="phone", seqs=named)


async def _signal(c: Cast, text: str) -> None:
    """Sends a silent message, which carries the time of Bob's last receipt to Ann."""
    await c.send(c.bob, c.ann, text, {"silent": True, "sender_device_id": "phone"}, keep_history=False)


async def begin(m: Messenger, c: Cast) -> None:
    for user, device in ((c.ann, "tablet"), (c.bob, "phone"), (c.eve, "phone")):
        await c.do("Session.RegisterDevice", user_id=user, device_id=device)
    for device in ("phone", "removed"):
        await m.visit(c.ann, device, receipt_markers=True, receipt_times=True)
    await c.do("Session.RemoveDevice", user_id=c.ann, device_id="removed")
    await c.do("Group.CreateGroup", group={"group_id": c.team}, owner_id=c.ann, member_ids=[c.bob, c.eve])
    await c.send(c.ann, c.bob, "delivered", _ASKING)
    for text in ("claimed", "unclaimed"):
        await c.send(c.ann, c.team, text, _ASKING, first_receipt_only=True)
    await c.send(c.ann, c.bob, "waiting", _ASKING)
    await m.settle()
    await _acknowledge(c, c.bob, "delivered", "claimed")
    await m.settle()
    await _signal(c, "first-signal")
    revision = await c.send(c.bob, c.ann, "read-on-the-tablet")
    await c.do("History.MarkRead", **c.talk(c.ann, c.bob), through_revision=revision, device_id="tablet")


async def finish(_: Messenger, c: Cast) -> None:
    await _acknowledge(c, c.bob, "waiting")


async def _assert_delivered(c: Cast, other: str, message_id: str) -> None:
    talk = c.talk(c.ann, other)
    entries = (await c.do("History.ListHistory", **talk))["entries"]
    (revision,) = (each["revision"] for each in entries if each["message"]["message_id"] == message_id)
    conversation = (await c.do("History.GetConversation", **talk))["conversation"]
    assert_same(conversation["delivered_revision"], revision, f"the delivery marker for {other}")


async def check(m: Messenger, c: Cast) -> None:
    await _assert_delivered(c, c.bob, "waiting")
    await _assert_delivered(c, c.team, "claimed")
    await _signal(c, "second-signal")
    await _acknowledge(c, c.eve, "claimed", "unclaimed")
    await m.settle()
    await _assert_delivered(c, c.team, "unclaimed")

    tablet = [each["message"] for each in await _pull(c, c.ann, "tablet")]
    receipts = [
        (message_id, each["sender_id"])
        for each in tablet
        for message_id in each.get("receipt", {}).get("message_ids", ())
    ]
    expected = [("claimed", c.bob), ("delivered", c.bob), ("unclaimed", c.eve), ("waiting", c.bob)]
    assert_same(sorted(receipts), expected, "the tablet's receipts")
    phone = [each["message"] for each in await _pull(c, c.ann)]
    # The restore of a cell queues a `synchronize` event.
    queued = [each["message_id"] for each in phone if "synchronize" not in each.get("event", ())]
    assert_same(queued, ["first-signal", "read-on-the-tablet", "second-signal"], "the phone's queue")

    times = {each["message_id"]: each.get("last_receipt_time") for each in tablet}
    first, second = (datetime.fromisoformat(times[f"{each}-signal"]) for each in ("first", "second"))
    assert first < second, "the receipt for `waiting` has raised the time"
    async with m.cells.admin() as admin:
        lines = [line async for line in admin.admin.export_user(c.ann)]
    peers = sorted(each["peer_id"] for each in lines if each["kind"] == "receipt_time")
    assert_same(peers, sorted([c.bob, c.eve]), "the exported receipt times")
