"""Users: their devices, notifications, conversations, media and suspension. Content is never shown."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

from starlette.exceptions import HTTPException

from kvraft.client import Access, Grant, NotFound, Users
from kvraft.console.conversations import if_supported, rows_of
from kvraft.console.notifications import explain
from kvraft.console.page_request import Asked, link
from kvraft.console.pages.queues import changes_user
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import shown

NAMED_MAX = 100
"""Limit on the contacts, blocked users and files that are listed. All are counted."""
SUSPENSION_HOURS = 24
SUSPENSION_HOURS_MAX = 1_000_000
_NOTE = {"note": "Requester and reason (for the audit log)"}


@page("/user", "Users")
async def user(asked: Asked) -> Mapping[str, object]:
    """One of them: the cluster has no list of all."""
    name, client = asked.text("user"), asked.client
    if not name:
        return {"user": "", "devices": None}
    try:
        devices = await client.sessions.list_devices(name)
    except NotFound:
        return {"user": name, "devices": None}
    contacts = [each async for each in client.contacts.all(name)]
    blocked = [each async for each in client.contacts.all_blocked(name)]
    sessions = {each.device_id: each for each in (await client.sessions.list(user_id=name)).sessions}
    push = await if_supported(client.push.tokens(name))
    status = await if_supported(client.admin.user_status(name))
    is_suspended = status is not None and status.suspension_end_time is not None
    conversations, has_more = await rows_of(client, name, contacts)
    is_admin = await asked.may(administers_user(user=name))
    return {
        "user": name,
        "undelivered": await if_supported(client.admin.undelivered_messages(name)) if is_admin else None,
        "devices": devices,
        "sessions": sessions,
        "status": status,
        "unread": await if_supported(client.history.unread_total(name)),
        "media": await if_supported(client.media.list(name, page_size=NAMED_MAX)),
        "tokens": {each.device_id: each for each in push.tokens} if push else {},
        "notifications": {
            each.device_id: explain(
                each.device_id, push, is_connected=each.device_id in sessions, is_suspended=is_suspended
            )
            for each in devices.devices
        },
        "conversations": conversations,
        "has_more_conversations": has_more,
        "queues": {each.device_id: each for each in (await client.messages.queues(name)).queues},
        "groups": [each async for each in client.groups.all_of_user(name)],
        "contacts": [each.contact_id for each in contacts[:NAMED_MAX]],
        "contact_count": len(contacts),
        "blocked": blocked[:NAMED_MAX],
        "blocked_count": len(blocked),
    }


@page("/message", "Message", in_menu=False)
async def message(asked: Asked) -> Mapping[str, object]:
    """What happened to a message on each device of a user."""
    ids = {name: asked.text(name) for name in ("user", "sender", "message", "group")}
    result = await asked.client.admin.lookup_message(
        ids["sender"], ids["message"], to=ids["user"], group=ids["group"]
    )
    return {**ids, "result": result}


@action("Log out everywhere", changes_user)
async def revoke_sessions(asked: Asked) -> Plan:
    """Of all devices."""
    name = asked.text("user")
    devices = await asked.client.sessions.list_devices(name)
    sessions = (await asked.client.sessions.list(user_id=name)).sessions

    async def do() -> str:
        revoked = await asked.client.sessions.revoke(name)
        return f"{revoked.closed_sessions} sessions were closed and all earlier tokens were revoked."

    return Plan(
        title=f"Log out {shown(name)} everywhere",
        effects=(
            f"{len(sessions)} of {len(devices.devices)} devices are connected and will lose their sessions.",
            "All tokens issued to this user so far will be revoked. Messages are kept.",
        ),
        do=do,
        back=link("/user", user=name),
        seen=devices.device_set_revision,
    )


def administers_user(*, user: str) -> Grant:
    """To suspend or erase a user, or to look up their messages."""
    return Grant(Access.ADMIN, Users(user))


@action("Suspend", administers_user)
async def suspend_user(asked: Asked) -> Plan:
    """For a number of hours from the confirmation."""
    name = asked.text("user")
    current = (await asked.client.admin.user_status(name)).suspension_end_time

    async def do() -> str:
        hours = asked.number("hours") if asked.text("hours").strip() else SUSPENSION_HOURS
        if not 1 <= hours <= SUSPENSION_HOURS_MAX:
            raise HTTPException(400, f"hours must be from 1 to {SUSPENSION_HOURS_MAX:,}")
        until = datetime.now(UTC) + timedelta(hours=hours)
        result = await asked.client.admin.suspend_user(name, until, note=asked.text("note"))
        return f"Suspended until {until:%Y-%m-%d %H:%M} UTC. {result.closed_sessions} sessions were closed."

    return Plan(
        title=f"Suspend {shown(name)}",
        effects=(
            "The user's sessions will end, and their tokens, sends and edits will be refused.",
            "Messages to the user are still queued.",
        ),
        do=do,
        back=link("/user", user=name),
        seen=int(current.timestamp()) if current else 0,
        warning=f"This replaces the suspension until {current:%Y-%m-%d %H:%M} UTC." if current else "",
        asks={"hours": f"Duration in hours (default: {SUSPENSION_HOURS})", **_NOTE},
    )


@action("End suspension", administers_user)
async def unsuspend_user(asked: Asked) -> Plan:
    """Before its time."""
    name = asked.text("user")
    current = (await asked.client.admin.user_status(name)).suspension_end_time

    async def do() -> str:
        await asked.client.admin.unsuspend_user(name, note=asked.text("note"))
        return "The user is not suspended any more."

    return Plan(
        title=f"End the suspension of {shown(name)}",
        effects=("The user will be able to connect and send again.",),
        do=do,
        back=link("/user", user=name),
        seen=int(current.timestamp()) if current else 0,
        asks=_NOTE,
    )


@action("Erase", administers_user)
async def erase_user(asked: Asked) -> Plan:
    """With everything that is theirs."""
    name = asked.text("user")
    devices = await asked.client.sessions.list_devices(name)
    queues = (await asked.client.messages.queues(name)).queues
    waiting = sum(each.live + each.scheduled for each in queues)

    async def do() -> str:
        erased = await asked.client.admin.erase_user(name, note=asked.text("note"))
        return (
            f"{erased.removed_rows:,} rows were erased. The Tasks page tracks their removal from the "
            "nodes' files."
        )

    return Plan(
        title=f"Erase {shown(name)}",
        effects=(
            f"{len(devices.devices)} devices, {waiting:,} queued messages, and all contacts, blocks, "
            "group memberships, conversation history and media files will be deleted permanently.",
            "Messages that this user sent to others are kept.",
        ),
        do=do,
        back="/tasks",
        seen=devices.device_set_revision,
        typed=shown(name),
        asks=_NOTE,
    )
