"""Device queues and the metadata of their messages. Content is never shown."""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter

from starlette.exceptions import HTTPException

from kvraft.client import Access, Grant, Queue, Users
from kvraft.client.listing import PAGE_SIZE
from kvraft.console.page_request import PageRequest, link
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import printable

ROWS = 50
SCAN_PAGES_MAX = 20
"""The cluster has no index by depth, so the console sorts this many pages, each of 1,000 scanned queues."""
ORDERS = {
    "live": "messages",
    "live_bytes": "bytes",
    "dead_letters": "dead letters",
    "scheduled": "scheduled",
    "attempts": "failed attempts",
}


@page("/queues", "Queues")
async def queues(request: PageRequest) -> Mapping[str, object]:
    """Lists the non-empty queues, largest first."""
    order, first, after = request.text("order", "live"), request.number("first"), request.text("after")
    if order not in ORDERS:
        raise HTTPException(400, f"queues cannot be sorted by {order!r}")
    found: list[Queue] = []
    token, unavailable = after, set[int]()
    for _ in range(SCAN_PAGES_MAX):
        read = await request.client.messages.queues(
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
async def queue(request: PageRequest) -> Mapping[str, object]:
    """Shows a queue's counters, messages and dead letters."""
    user, device, after = request.text("user"), request.text("device"), request.number("after")
    messages = request.client.messages
    found = (await messages.queue(user, device)).queue
    if request.is_live:
        return {"queue": found, "messages": (), "dead_letters": ()}
    queued = await messages.pull(user, device, max_messages=ROWS, after_seq=after)
    dead = await messages.dead_letters(user, device, page_size=ROWS, page_token=request.text("dead"))
    return {
        "queue": found,
        "messages": queued.deliveries,
        "next": link("/queue", user=user, device=device, after=queued.deliveries[-1].seq)
        if queued.more
        else "",
        "dead_letters": dead.dead_letters,
        "next_dead": link("/queue", user=user, device=device, dead=dead.next_page_token)
        if dead.next_page_token
        else "",
    }


def user_write(*, user: str, **_: object) -> Grant:
    """Returns the permission to write a user's data."""
    return Grant(Access.WRITE, Users(user))


@action("Purge", user_write)
async def purge_queue(request: PageRequest) -> Plan:
    """Deletes all queued and scheduled messages of a device."""
    user, device = request.text("user"), request.text("device")
    found = (await request.client.messages.queue(user, device)).queue

    async def apply() -> str:
        purged = await request.client.messages.purge(user, device)
        return f"{purged.purged + purged.unscheduled:,} messages were deleted."

    return Plan(
        title=f"Purge the queue of {printable(user)}'s {printable(device)}",
        effects=(
            f"{found.live:,} queued and {found.scheduled:,} scheduled messages will be deleted "
            "without delivery.",
            "Messages that arrive before you confirm will also be deleted. Dead letters are kept.",
        ),
        apply=apply,
        back=link("/queue", user=user, device=device),
        version=(await request.client.sessions.list_devices(user)).device_set_revision,
        phrase=printable(user),
    )


@action("Redrive dead letters", user_write)
async def redrive_dead_letters(request: PageRequest) -> Plan:
    """Moves a device's dead letters back to its queue."""
    user, device = request.text("user"), request.text("device")
    found = (await request.client.messages.queue(user, device)).queue

    async def apply() -> str:
        done = await request.client.messages.redrive(user, device)
        left = f" {done.left:,} dead letters remain because the queue is full." if done.left else ""
        return f"{done.redriven:,} messages were requeued.{left}"

    return Plan(
        title=f"Redrive the dead letters of {printable(user)}'s {printable(device)}",
        effects=(
            f"{found.dead_letters:,} messages will be appended to the queue with new sequence numbers.",
        ),
        apply=apply,
        back=link("/queue", user=user, device=device),
        version=(await request.client.sessions.list_devices(user)).device_set_revision,
    )
