"""Device queues and the metadata of their messages. Content is never shown."""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter

from starlette.exceptions import HTTPException

from kvraft.client import Access, Device, Grant, Queue, Users
from kvraft.client.listing import PAGE_SIZE
from kvraft.console.page_request import PageRequest, Parameters, link
from kvraft.console.plans import Plan, in_steps
from kvraft.console.table import action, holders_of, page
from kvraft.console.values import printable

ROWS = 50
SCAN_PAGES_MAX = 20
"""The cluster has no index by depth, so the console sorts this many pages, each of 1,000 scanned queues."""
REDRIVE_PAGES_MAX = 10
"""One redrive covers this many pages of dead letters, because its preview lists them."""
ORDERS = {
    "live": "messages",
    "live_bytes": "bytes",
    "dead_letters": "dead letters",
    "scheduled": "scheduled",
    "attempts": "failed attempts",
}


@page("/queues", "Queues", holders_of("read:users:"))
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


def reads_users(request: PageRequest) -> bool:
    """Returns whether the login may read the data of any user."""
    return request.may_read_some(Users)


@page("/queue", "Queue", reads_users, in_menu=False)
async def queue(request: PageRequest) -> Mapping[str, object]:
    """Shows a queue's counters, messages and dead letters."""
    user, device, after = request.id("user"), request.id("device"), request.number("after")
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


def user_write(target: Parameters) -> list[Grant]:
    """Returns the permission to write a user's data."""
    return [Grant(Access.WRITE, Users(target.id("user")))]


async def device_of(request: PageRequest) -> tuple[str, Device, str]:
    """Returns the requested user and device, and their names for a title. Raises KvraftError,
    HTTPException."""
    user, device_id = request.id("user"), request.id("device")
    for device in (await request.client.sessions.list_devices(user)).devices:
        if device.device_id == device_id:
            return user, device, f"{printable(user)}'s {printable(device_id)}"
    raise HTTPException(404, f"the user has no device {printable(device_id)}")


@action("Purge", user_write)
async def purge_queue(request: PageRequest) -> Plan:
    """Deletes the messages that are queued or scheduled for a device at the time of the preview."""
    user, device, name = await device_of(request)
    seen = await request.client.messages.queue(user, device.device_id)

    async def apply() -> str:
        purged = await request.client.messages.purge(user, device.device_id, seen=seen)
        return f"{purged.purged + purged.unscheduled:,} messages were deleted."

    return Plan(
        title=f"Purge the queue of {name}",
        effects=(
            f"{seen.queue.live:,} queued and {seen.queue.scheduled:,} scheduled messages will be deleted "
            "without delivery. That includes jobs which workers have leased, and may still finish.",
            "Dead letters, and messages that arrive after this preview, are kept.",
        ),
        apply=apply,
        back=link("/queue", user=user, device=device.device_id),
        state=device.create_revision,
        phrase=printable(user),
    )


@action("Redrive dead letters", user_write)
async def redrive_dead_letters(request: PageRequest) -> Plan:
    """Moves the dead letters of the preview back to their queue."""
    user, device, name = await device_of(request)
    messages, pages, token = request.client.messages, list[list[int]](), ""
    for _ in range(REDRIVE_PAGES_MAX):
        read = await messages.dead_letters(user, device.device_id, page_size=PAGE_SIZE, page_token=token)
        pages.append([letter.seq for letter in read.dead_letters])
        if not (token := read.next_page_token):
            break

    async def apply() -> str:
        redriven = left = 0
        with in_steps(lambda: f"{redriven:,} messages were requeued." if redriven else ""):
            for seqs in filter(None, pages):  # an empty list would redrive all
                done = await messages.redrive(user, device.device_id, seqs)
                redriven, left = redriven + done.redriven, left + done.left
        kept = f" {left:,} dead letters remain because the queue is full." if left else ""
        return f"{redriven:,} messages were requeued.{kept}"

    return Plan(
        title=f"Redrive the dead letters of {name}",
        effects=(
            f"{sum(map(len, pages)):,} messages will be appended to the queue with new sequence numbers.",
            "These are the oldest; repeat the action for the others."
            if token
            else "Later dead letters are kept.",
        ),
        apply=apply,
        back=link("/queue", user=user, device=device.device_id),
        state=device.create_revision,
        size_bytes=40 * sum(map(len, pages)),  # an integer and its place in a list
    )
