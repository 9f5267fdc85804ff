"""Histories: one with many messages, one with large messages, and many conversations."""

from __future__ import annotations

from collections.abc import Iterator

from bench.limits.cases import users
from bench.limits.cases.users import ANN, BOB, PAYLOAD, message, send, user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, Fields, user_data
from kvraft.api import limits
from kvraft.machine.users.core.quotas import DEFAULTS
from kvraft.machine.users.history.sizes import STRANGERS_DIVISOR

GROUP = "group"
WITH_BOB, IN_GROUP = {"user_id": ANN, "peer_id": BOB}, {"user_id": ANN, "group_id": GROUP}
MESSAGES, LARGE_MESSAGES, CONVERSATIONS, MEMBERSHIPS = 100_000, 3_000, 20_000, 2_000
_OVERHEAD_BYTES = 200
"""More than a message adds to its payload in a history quota."""


def _imports(
    count: int, payload: bytes, conversation: Fields, *, with_reactions: bool = False
) -> Iterator[Fields]:
    """Yields the commands that import Bob's messages, which is the fastest way to build a history."""
    at_once = min(limits.IMPORT_MESSAGES_MAX, limits.IMPORT_BYTES_MAX // (len(payload) + _OVERHEAD_BYTES))
    destination = {"group_id": GROUP} if "group_id" in conversation else {"user_id": ANN}
    reactions = [{"user_id": ANN, "value": b"+"}] * with_reactions
    for first in range(0, count, at_once):
        items = [
            {
                "message": message(
                    number, BOB, payload, original_time={"seconds": 1_600_000_000 + number}, **destination
                ),
                "reactions": reactions,
            }
            for number in range(first, min(count, first + at_once))
        ]
        yield user_data(
            "import_history",
            **({"group_id": GROUP} if "group_id" in conversation else conversation),
            messages=items,
        )


async def _prepare(cell: Cell) -> None:
    await users.register(cell, [ANN, BOB])
    cell.notes["cursor"] = await users.synchronize(cell)
    members = [{"user_id": ANN, "role": "GROUP_ROLE_OWNER"}, {"user_id": BOB, "role": "GROUP_ROLE_MEMBER"}]
    await cell.call("ImportGroup", group={"group_id": GROUP}, members=members)


async def _read_all(cell: Cell) -> None:
    revision = (await cell.call("Status")).header.revision
    for conversation in (WITH_BOB, IN_GROUP):
        await cell.call("MarkRead", **conversation, through_revision=revision)


async def _send_to_both(cell: Cell) -> None:
    await cell.write(
        send(message("new", BOB, b"hello", **each), keep_history=True)
        for each in ({"user_id": ANN}, {"group_id": GROUP})
    )


async def _shorten_retention(cell: Cell) -> None:
    retention, mask = {"history_retention": {"max_messages": 1}}, {"paths": ["history_retention"]}
    await cell.call("UpdateUserSettings", user_id=ANN, settings=retention, update_mask=mask)
    await cell.call("UpdateGroup", group={"group_id": GROUP, **retention}, update_mask=mask)
    await _send_to_both(cell)


async def _shrink_quotas(cell: Cell) -> None:
    quotas = dict.fromkeys(("user_history_bytes", "group_history_bytes"), limits.HISTORY_QUOTA_BYTES_MIN)
    await cell.call(
        "UpdateQuotas", quotas=quotas, update_mask={"paths": quotas}, evict_history=True, evict_reactions=True
    )
    await _send_to_both(cell)


async def _clear(cell: Cell) -> None:
    for conversation in (WITH_BOB, IN_GROUP):
        await cell.call("ClearConversation", **conversation)


async def _list_imported(cell: Cell) -> None:
    await cell.call("ImportHistory", **WITH_BOB, validate_only=True, list_after_revision=0)


def _add_history(state: State) -> None:
    """Declares the cases of a state in which Ann has a direct history and that of a group."""
    state.listing("ListHistory", **WITH_BOB)
    state.add(
        "ListHistory-group", "ListHistory", lambda cell: cell.call("ListHistory", **IN_GROUP, page_size=1_000)
    )
    users.add_synchronization(state)
    state.add("ImportHistory-list", "ImportHistory", _list_imported)
    state.add("MarkRead", "MarkRead", _read_all)
    state.add("UpdateUserSettings-retention", "UpdateUserSettings", _shorten_retention, DESTROYS)
    state.add("UpdateQuotas-eviction", "UpdateQuotas", _shrink_quotas, DESTROYS)
    state.add("ClearConversation", "ClearConversation", _clear, DESTROYS)
    state.call("DeleteGroup", DESTROYS, group_id=GROUP)
    users.add_whole_user(state)


@State.of(gate_scale=0.04)
async def long_history(cell: Cell) -> None:
    """Ann has reacted to each message of the group."""
    await _prepare(cell)
    await cell.write(_imports(cell.scaled(MESSAGES), b"hello", WITH_BOB))
    await cell.write(_imports(cell.scaled(MESSAGES // 2), b"hello", IN_GROUP, with_reactions=True))


_add_history(long_history)


@State.of(gate_scale=0.25)
async def large_history(cell: Cell) -> None:
    await _prepare(cell)
    for conversation in (WITH_BOB, IN_GROUP):
        await cell.write(_imports(cell.scaled(LARGE_MESSAGES), PAYLOAD, conversation))


@large_history.case("BatchCall")
async def pages(cell: Cell) -> None:
    await cell.batch_call("ListHistory", [{**WITH_BOB, "page_size": 1_000}] * limits.BATCH_CALL_MAX)


_add_history(large_history)


@State.of(gate_scale=0.08)
async def many_conversations(cell: Cell) -> None:
    """Each peer has sent Ann a message."""
    peers = user_ids(cell.scaled(CONVERSATIONS))
    await users.lift_queue_quota(cell)
    await users.register(cell, [ANN, *peers])
    cell.notes["cursor"] = await users.synchronize(cell)
    for first in range(0, len(peers), 1_000):
        some = peers[first : first + 1_000]
        await cell.write(send(message(1, each, user_id=ANN), keep_history=True) for each in some)
        await cell.call("PurgeQueue", **users.ANN_DEVICE)


many_conversations.listing("ListConversations", user_id=ANN)
many_conversations.call("GetUnreadTotal", user_id=ANN)
users.add_synchronization(many_conversations)
many_conversations.call("RegisterDevice", user_id=ANN, device_id=users.DEVICES[1])
many_conversations.call(
    "UpdateUserSettings",
    DESTROYS,
    user_id=ANN,
    settings={"history_retention": {"max_age": {"seconds": 1}}},
    update_mask={"paths": ["history_retention"]},
)
users.add_whole_user(many_conversations)


@State.of(gate_scale=0.2)
async def many_memberships(cell: Cell) -> None:
    """Ann has left and joined a group again and again, and has one unread message from each membership."""
    await users.register(cell, [ANN, BOB])
    await cell.call("CreateGroup", group={"group_id": GROUP}, owner_id=BOB)
    await cell.write(
        command
        for number in range(cell.scaled(MEMBERSHIPS))
        for command in (
            user_data("remove_group_members", group_id=GROUP, user_ids=[ANN]),
            send(message(f"unseen-{number}", BOB, group_id=GROUP), keep_history=True),
            user_data("add_group_members", group_id=GROUP, user_ids=[ANN]),
            send(message(number, BOB, group_id=GROUP), keep_history=True),
        )
    )


many_memberships.listing("ListHistory", **IN_GROUP)
many_memberships.call("GetConversation", **IN_GROUP)
many_memberships.call("PullMessages", **users.ANN_DEVICE, max_messages=256)
many_memberships.call("ClearConversation", DESTROYS, **IN_GROUP)
users.add_whole_user(many_memberships)


@State.of(gate_scale=0.02)
async def full_quota(cell: Cell) -> None:
    """Ann's history fills the default quota, as far as an import can. Bob is not registered, so he has no
    copy."""
    await users.register(cell, [ANN])
    payload = PAYLOAD[:2_000]
    size_bytes = DEFAULTS.user_history_bytes - DEFAULTS.user_history_bytes // STRANGERS_DIVISOR
    count = cell.scaled(size_bytes) // (len(payload) + _OVERHEAD_BYTES)
    await cell.write(_imports(count, payload, WITH_BOB))


@full_quota.case("GetErasure", DESTROYS)
async def after_erasure(cell: Cell) -> None:
    erased = await cell.call("EraseUser", user_id=ANN)
    await cell.call("GetErasure", erasure_id=erased.erasure_id)
