"""Users: their devices, notifications, conversations, media and suspension. Content is never shown."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from starlette.exceptions import HTTPException

from kvraft.client import Access, Grant, NotFound, Users
from kvraft.console.conversations import rows_of
from kvraft.console.notifications import explain
from kvraft.console.page_request import PageRequest, Parameters, link
from kvraft.console.pages.queues import device_of, reads_users, user_write
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import printable

LISTED_MAX = 100
"""Limit on the contacts, blocked users and files that are listed. All are counted."""
SUSPENSION_HOURS = 24
SUSPENSION_HOURS_MAX = 1_000_000
_NOTE = {"note": "Requester and reason (for the audit log)"}


@page("/user", "Users", reads_users)
async def user(request: PageRequest) -> Mapping[str, object]:
    """Shows one user by ID. The cluster cannot list its users."""
    name, client = request.id("user"), request.client
    if not name:
        return {"user": "", "devices": None}
    try:
        devices = await client.sessions.list_devices(name)
    except NotFound:
        return {"user": name, "devices": None}
    contacts = [contact async for contact in client.contacts.all(name)]
    blocked = [block async for block in client.contacts.all_blocked(name)]
    sessions = {session.device_id: session for session in (await client.sessions.list(user_id=name)).sessions}
    push = await client.push.tokens(name)
    status = await client.admin.user_status(name)
    is_suspended = status.suspension_end_time is not None
    conversations, has_more = await rows_of(client, name, contacts)
    is_admin = request.is_allowed(*user_admin(request))
    return {
        "user": name,
        "undelivered": await client.admin.undelivered_messages(name) if is_admin else None,
        "devices": devices,
        "sessions": sessions,
        "status": status,
        "unread": await client.history.unread_total(name),
        "media": await client.media.list(name, page_size=LISTED_MAX),
        "tokens": {token.device_id: token for token in push.tokens},
        "notifications": {
            device.device_id: explain(device.device_id, push, is_suspended=is_suspended)
            for device in devices.devices
        },
        "conversations": conversations,
        "has_more_conversations": has_more,
        "queues": {queue.device_id: queue for queue in (await client.messages.queues(name)).queues},
        "groups": [group async for group in client.groups.all_of_user(name)],
        "contacts": [contact.contact_id for contact in contacts[:LISTED_MAX]],
        "contact_count": len(contacts),
        "blocked": blocked[:LISTED_MAX],
        "blocked_count": len(blocked),
    }


@page("/message", "Message", reads_users, in_menu=False)
async def message(request: PageRequest) -> Mapping[str, object]:
    """Shows the outcome of a message on each device of a user."""
    ids = {name: request.id(name) for name in ("user", "sender", "message", "group")}
    result = await request.client.admin.lookup_message(
        ids["sender"], ids["message"], to=ids["user"], group=ids["group"]
    )
    return {**ids, "result": result}


@action("Log out everywhere", user_write)
async def revoke_sessions(request: PageRequest) -> Plan:
    """Logs out all devices of a user."""
    name = request.id("user")
    devices = await request.client.sessions.list_devices(name)
    sessions = (await request.client.sessions.list(user_id=name)).sessions

    async def apply() -> str:
        revoked = await request.client.sessions.revoke(name)
        return f"{revoked.closed_sessions} sessions were closed and all earlier tokens were revoked."

    return Plan(
        title=f"Log out {printable(name)} everywhere",
        effects=(
            f"{len(sessions)} of {len(devices.devices)} devices are connected and will lose their sessions.",
            "All tokens issued to this user so far will be revoked. Messages are kept.",
        ),
        apply=apply,
        back=link("/user", user=name),
        state=(devices.device_set_revision, devices.revoke_time, [session.epoch for session in sessions]),
    )


@action("Log out", user_write)
async def revoke_device(request: PageRequest) -> Plan:
    """Logs out one device."""
    user, device, name = await device_of(request)

    async def apply() -> str:
        revoked = await request.client.sessions.revoke(user, device.device_id)
        return f"The device was logged out, and {revoked.closed_sessions} sessions were closed."

    return Plan(
        title=f"Log out {name}",
        effects=(
            "The device will lose its session, its push token and its login. Its messages are kept.",
            "The user's other devices stay logged in, but may have to refresh their tokens.",
        ),
        apply=apply,
        back=link("/user", user=user),
        state=(device.create_revision, device.revoke_time),
    )


@action("Close session", user_write)
async def close_session(request: PageRequest) -> Plan:
    """Closes the session that a device has at the time of the preview."""
    user, device, name = await device_of(request)
    sessions = (await request.client.sessions.list(user_id=user)).sessions
    epoch = next((each.epoch for each in sessions if each.device_id == device.device_id), None)
    if epoch is None:
        raise HTTPException(404, "the device has no session")

    async def apply() -> str | None:
        closed = (await request.client.sessions.close(user, device.device_id, epoch, audit=True)).closed
        return "The session was closed." if closed else None

    return Plan(
        title=f"Close the session of {name}",
        effects=("Only this session will end. The device stays logged in, and can connect again.",),
        apply=apply,
        back=link("/user", user=user),
        state=epoch,
    )


def user_admin(target: Parameters) -> list[Grant]:
    """Returns the permission to suspend or erase a user, or to look up their messages."""
    return [Grant(Access.ADMIN, Users(target.id("user")))]


@action("Suspend", user_admin, inputs={"hours": f"Duration in hours (default: {SUSPENSION_HOURS})", **_NOTE})
async def suspend_user(request: PageRequest) -> Plan:
    """Suspends a user for a number of hours from the confirmation."""
    name = request.id("user")
    current = (await request.client.admin.user_status(name)).suspension_end_time

    async def apply() -> str:
        hours = request.number("hours") if request.text("hours").strip() else SUSPENSION_HOURS
        if not 1 <= hours <= SUSPENSION_HOURS_MAX:
            raise HTTPException(400, f"hours must be from 1 to {SUSPENSION_HOURS_MAX:,}")
        until = datetime.now(UTC) + timedelta(hours=hours)
        result = await request.client.admin.suspend_user(name, until, note=request.text("note"))
        return f"Suspended until {until:%Y-%m-%d %H:%M} UTC. {result.closed_sessions} sessions were closed."

    return Plan(
        title=f"Suspend {printable(name)}",
        effects=(
            "The user's sessions will end, and their tokens, sends and edits will be refused.",
            "Messages to the user are still queued.",
        ),
        apply=apply,
        back=link("/user", user=name),
        state=current,
        warning=f"This replaces the suspension until {current:%Y-%m-%d %H:%M} UTC." if current else "",
    )


@action("End suspension", user_admin, inputs=_NOTE)
async def unsuspend_user(request: PageRequest) -> Plan:
    """Ends a suspension early."""
    name = request.id("user")
    current = (await request.client.admin.user_status(name)).suspension_end_time

    async def apply() -> str:
        await request.client.admin.unsuspend_user(name, note=request.text("note"))
        return "The user is not suspended any more."

    return Plan(
        title=f"End the suspension of {printable(name)}",
        effects=("The user will be able to connect and send again.",),
        apply=apply,
        back=link("/user", user=name),
        state=current,
    )


@action("Erase", user_admin, inputs=_NOTE)
async def erase_user(request: PageRequest) -> Plan:
    """Erases all data of a user."""
    name, device_count, waiting, revision = request.id("user"), 0, 0, 0
    with suppress(NotFound):  # an ID that is no user can still own keys
        devices = await request.client.sessions.list_devices(name)
        device_count, revision = len(devices.devices), devices.device_set_revision
        queues = (await request.client.messages.queues(name)).queues
        waiting = sum(queue.live + queue.scheduled for queue in queues)

    async def apply() -> str:
        erased = await request.client.admin.erase_user(name, note=request.text("note"))
        if not erased.erasure_id:
            raise HTTPException(404, "there is no such user, and the ID owns no keys")
        return (
            f"{erased.removed_rows:,} rows were erased. The Tasks page shows when their removal from the "
            "nodes' files is due."
        )

    return Plan(
        title=f"Erase {printable(name)}",
        effects=(
            f"{device_count} devices, {waiting:,} queued messages, and all contacts, blocks, "
            "group memberships, conversation history, media files and owned keys will be deleted "
            "permanently.",
            "That includes data which arrives before you confirm. Messages that this user sent to others are "
            "kept.",
        ),
        apply=apply,
        back="/tasks",
        state=revision,
        phrase=printable(name),
    )
