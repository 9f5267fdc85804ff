"""Backlogs in the change feed and in the push feed."""

from __future__ import annotations

from bench.limits.cases import users
from bench.limits.cases.users import ANN, ANN_DEVICE, BOB, DEVICES, PAYLOAD, message, send, user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, user_data
from kvraft.api import limits

EVENTS, LARGE_EVENTS, PUSHED_USERS = 10_000, 500, 256
_LEASE = {"subscription": "s0", "max_events": limits.CHANGE_EVENTS_MAX}


async def _consume(cell: Cell) -> None:
    while batches := (await cell.call("LeaseChanges", **_LEASE)).batches:
        results = [{"partition": each.partition, "lease_revision": each.lease_revision} for each in batches]
        await cell.call("AcknowledgeChanges", subscription="s0", results=results)


async def _shrink(cell: Cell) -> None:
    for number in range(limits.SUBSCRIPTIONS_MAX):
        subscription = {"name": f"s{number}", "max_age": {"seconds": 1}, "max_bytes": 1}
        await cell.call("UpdateSubscription", subscription=subscription)
    await cell.call("SendMessage", message=message("new", ANN, user_id=BOB))
    await cell.sleep_until(cell.now_ms() + 2_000)


def _add_change_feed(state: State) -> None:
    state.call("ListSubscriptions")
    state.call("LeaseChanges", **{**_LEASE, "subscription": "s1"})
    state.add("AcknowledgeChanges", "AcknowledgeChanges", _consume)
    state.call("DeleteSubscription", subscription="s2")
    state.add("UpdateSubscription", "UpdateSubscription", _shrink, DESTROYS)
    users.add_whole_user(state)


@State.of(gate_scale=0.1)
async def many_changes(cell: Cell) -> None:
    """Ann has written to users in all shards."""
    peers = [BOB, *user_ids(999)]
    await users.subscribe(cell)
    await users.register(cell, [ANN, *peers])
    await cell.write(
        send(message(each, ANN, user_id=peers[each % len(peers)])) for each in range(cell.scaled(EVENTS))
    )


_add_change_feed(many_changes)


@State.of(gate_scale=0.4)
async def large_changes(cell: Cell) -> None:
    await users.lift_queue_quota(cell)
    await users.subscribe(cell)
    await users.register(cell, [ANN, BOB])
    await cell.write(
        send(message(each, ANN, PAYLOAD, user_id=BOB)) for each in range(cell.scaled(LARGE_EVENTS))
    )


@large_changes.case("BatchSendMessages")
async def largest(cell: Cell) -> None:
    requests = [
        {"message": message(f"more-{each}", ANN, PAYLOAD[:40_000], user_id=BOB), "keep_history": True}
        for each in range(100)
    ]
    await cell.call("BatchSendMessages", requests=requests)


_add_change_feed(large_changes)


@State.of(gate_scale=0.5)
async def push_backlog(cell: Cell) -> None:
    """Each pushed user has unread messages in the same groups, which a badge counts."""
    members = [ANN, *user_ids(cell.scaled(PUSHED_USERS) - 1)]
    group_ids = user_ids(cell.scaled(100), "group")
    await users.register(cell, [BOB, *members])
    await cell.write(users.push_tokens(members, 1, limits.PUSH_TOKEN_BYTES_MAX))
    await cell.write(
        user_data("create_group", group={"group_id": each}, owner_id=BOB, member_ids=members)
        for each in group_ids
    )
    await cell.write(send(message(1, BOB, group_id=each), keep_history=True) for each in group_ids)


push_backlog.call("ListPushTokens", user_id=ANN)
push_backlog.call(
    "SetPushToken", **ANN_DEVICE, token={"provider": "fcm", "token": "t" * limits.PUSH_TOKEN_BYTES_MAX}
)


@push_backlog.case("AcknowledgePushEntries")
async def leased(cell: Cell) -> None:
    entries = (await cell.call("LeasePushEntries", max_entries=limits.PUSH_ENTRIES_MAX)).entries
    assert entries
    results = [
        {
            "user_id": each.user_id,
            "device_id": DEVICES[0],
            "lease_revision": each.lease_revision,
            "outcome": "PUSH_OUTCOME_TOKEN_INVALID",
        }
        for each in entries
    ]
    await cell.call("AcknowledgePushEntries", results=results)


push_backlog.call("DeletePushToken", **ANN_DEVICE)
