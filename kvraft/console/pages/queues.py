"""Queues of devices: which are deep, and what is in one. What messages say is shown to nobody."""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter

from starlette.exceptions import HTTPException

from kvraft.client import Access, Grant, Queue, Users
from kvraft.client.listing import PAGE_SIZE
from kvraft.console.page_request import Asked, link
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import shown

ROWS = 50
READS = 20
"""Of 1,000 queues each, empty ones among them, that are compared: the cluster has no order by depth."""
ORDERS = {
    "live": "messages",
    "live_bytes": "bytes",
    "dead_letters": "dead letters",
    "scheduled": "scheduled",
    "attempts": "failed attempts",
}


@page("/queues", "Queues")
async def queues(asked: Asked) -> Mapping[str, object]:
    """The deepest first."""
    order, first, after = asked.text("order", "live"), asked.number("first"), asked.text("after")
    if order not in ORDERS:
        raise HTTPException(400, f"queues cannot be sorted by {order!r}")
    found: list[Queue] = []
    token, unavailable = after, set[int]()
    for _ in range(READS):
        read = await asked.client.messages.queues(
            only_nonempty=True, page_size=PAGE_SIZE, page_token=token, allow_partial=True
        )
        found += read.queues
        unavailable.update(read.unavailable_cell_ids)
        token = read.next_page_token
        if not token:
            break
    found.sort(key=attrgetter(order), reverse=True)
    return {
        "queues": found[first : first + ROWS],
        "first": first,
        "count": len(found),
        "order": order,
        "orders": ORDERS,
        "deeper": link("/queues", order=order, after=after, first=first + ROWS)
        if first + ROWS < len(found)
        else "",
        "others": link("/queues", order=order, after=token),
        "is_all": not token and not after,
        "more": bool(token),
        "unavailable": sorted(unavailable),
    }


@page("/queue", "Queue", in_menu=False)
async def queue(asked: Asked) -> Mapping[str, object]:
    """One of them, with what is known of its messages."""
    user, device, after = asked.text("user"), asked.text("device"), asked.number("after")
    messages = asked.client.messages
    found = (await messages.queue(user, device)).queue
    if asked.is_live:
        return {"queue": found, "messages": (), "dead_letters": ()}
    held = await messages.pull(user, device, max_messages=ROWS, after_seq=after, silent_messages=True)
    dead = await messages.dead_letters(
        user, device, page_size=ROWS, page_token=asked.text("dead"), silent_messages=True
    )
    return {
        "queue": found,
        "messages": held.deliveries,
        "next": link("/queue", user=user, device=device, after=held.deliveries[-1].seq) if held.more else "",
        "dead_letters": dead.dead_letters,
        "next_dead": link("/queue", user=user, device=device, dead=dead.next_page_token)
        if dead.next_page_token
        else "",
    }


def changes_user(*, user: str, **_: object) -> Grant:
    """To change what is a user's."""
    return Grant(Access.WRITE, Users(user))


@action("Purge", changes_user)
async def purge_queue(asked: Asked) -> Plan:
    """Of all its messages."""
    user, device = asked.text("user"), asked.text("device")
    found = (await asked.client.messages.queue(user, device)).queue

    async def do() -> str:
        purged = await asked.client.messages.purge(user, device)
        return f"{purged.purged + purged.unscheduled:,} messages were deleted."

    return Plan(
        title=f"Purge the queue of {shown(user)}'s {shown(device)}",
        effects=(
            f"{found.live:,} queued and {found.scheduled:,} scheduled messages will be deleted "
            "without delivery.",
            "Messages that arrive before you confirm will also be deleted. Dead letters are kept.",
        ),
        do=do,
        back=link("/queue", user=user, device=device),
        seen=(await asked.client.sessions.list_devices(user)).device_set_revision,
        typed=shown(user),
    )


@action("Redrive dead letters", changes_user)
async def redrive_dead_letters(asked: Asked) -> Plan:
    """Of one device."""
    user, device = asked.text("user"), asked.text("device")
    found = (await asked.client.messages.queue(user, device)).queue

    async def do() -> str:
        done = await asked.client.messages.redrive(user, device)
        left = f" {done.left:,} dead letters remain because the queue is full." if done.left else ""
        return f"{done.redriven:,} messages were requeued.{left}"

    return Plan(
        title=f"Redrive the dead letters of {shown(user)}'s {shown(device)}",
        effects=(
            f"{found.dead_letters:,} messages will be appended to the queue with new sequence numbers.",
        ),
        do=do,
        back=link("/queue", user=user, device=device),
        seen=(await asked.client.sessions.list_devices(user)).device_set_revision,
    )
