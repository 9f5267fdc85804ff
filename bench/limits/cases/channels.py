"""One channel of the maximum size. Each case lasts until its change has reached all subscribers."""

from __future__ import annotations

from bench.limits.cases import users
from bench.limits.cases.users import ANN, DATA, PAYLOAD, message, send, user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, RefusedError, user_data
from kvraft.api import limits

CHANNEL = "channel"
_GROUP = {"group_id": CHANNEL, "title": "t" * limits.TITLE_BYTES_MAX, "data": DATA, "broadcast": True}
_FIRST_POST = {"message_id": "first", "sender_id": ANN, "group_id": CHANNEL}
_SUBSCRIBER = user_ids(1)[0]
_POLL_MS = 100


def _newcomers(cell: Cell) -> list[str]:
    """Returns the users for whom the channel has room. One request can add them all."""
    return user_ids(min(limits.MEMBERS_MAX, cell.scaled(limits.CHANNEL_MEMBERS_MAX) // 2), "newcomer")


async def _await_delivery(cell: Cell) -> None:
    while (await cell.call("GetGroup", group_id=CHANNEL)).pending_posts:
        await cell.sleep_until(cell.now_ms() + _POLL_MS)


@State.of(gate_scale=0.005)
async def large_channel(cell: Cell) -> None:
    """Ann owns it. Each subscriber has one device with a push token, whose queue holds the first post."""
    newcomers = _newcomers(cell)
    subscribers = user_ids(cell.scaled(limits.CHANNEL_MEMBERS_MAX) - len(newcomers) - 1)
    await users.subscribe(cell)
    await users.register(cell, [ANN, *subscribers, *newcomers])
    await cell.write(users.push_tokens(subscribers, 1))
    await cell.call("CreateGroup", group=_GROUP, owner_id=ANN, member_ids=[ANN])
    await cell.write(
        user_data("add_group_members", group_id=CHANNEL, user_ids=subscribers[at : at + limits.MEMBERS_MAX])
        for at in range(0, len(subscribers), limits.MEMBERS_MAX)
    )
    post = send(message("first", ANN, PAYLOAD, group_id=CHANNEL), keep_history=True)
    (cell.notes["revision"],) = await cell.write([post])
    await _await_delivery(cell)


large_channel.listing("ListGroupMembers", group_id=CHANNEL)


@large_channel.case("AddGroupMembers")
async def until_full(cell: Cell) -> None:
    await cell.call("AddGroupMembers", group_id=CHANNEL, user_ids=_newcomers(cell), actor_id=ANN)


@large_channel.case("SendMessage")
async def post(cell: Cell) -> None:
    await cell.call(
        "SendMessage", message=message("second", ANN, PAYLOAD, group_id=CHANNEL), keep_history=True
    )
    await _await_delivery(cell)


@large_channel.case("EditMessage")
async def queued(cell: Cell) -> None:
    await cell.call("EditMessage", **_FIRST_POST, revision=cell.notes["revision"], payload=PAYLOAD[::-1])
    await _await_delivery(cell)


@large_channel.case("DeleteMessage")
async def for_everyone(cell: Cell) -> None:
    await cell.call("DeleteMessage", **_FIRST_POST, revision=cell.notes["revision"])
    await _await_delivery(cell)


large_channel.call("RemoveGroupMembers", group_id=CHANNEL, user_ids=[_SUBSCRIBER], actor_id=_SUBSCRIBER)


@large_channel.case("DeleteGroup", DESTROYS)
async def until_reusable(cell: Cell) -> None:
    """The ID is free once the last subscriber has been removed."""
    await cell.call("DeleteGroup", group_id=CHANNEL, actor_id=ANN)
    while True:
        try:
            await cell.call("CreateGroup", group=_GROUP, owner_id=ANN, member_ids=[ANN])
            return
        except RefusedError as refusal:
            if refusal.reason != "CHANNEL_BUSY":
                raise
        await cell.sleep_until(cell.now_ms() + _POLL_MS)
