"""Users: their devices, and whom they know. What they write is shown to nobody."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.client import Access, Grant, NotFound, Users
from kvraft.console.asked import Asked, link
from kvraft.console.pages.queues import changes_user
from kvraft.console.plans import Plan
from kvraft.console.table import action, page
from kvraft.console.values import shown

NAMED_MAX = 100
"""Contacts, and blocked users, that are named. All are counted."""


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
    contacts = [each.contact_id async for each in client.contacts.all(name)]
    blocked = [each async for each in client.contacts.all_blocked(name)]
    return {
        "user": name,
        "devices": devices,
        "sessions": {each.device_id: each for each in (await client.sessions.list(user_id=name)).sessions},
        "queues": {each.device_id: each for each in (await client.messages.queues(name)).queues},
        "groups": [each async for each in client.groups.all_of_user(name)],
        "contacts": contacts[:NAMED_MAX],
        "contact_count": len(contacts),
        "blocked": blocked[:NAMED_MAX],
        "blocked_count": len(blocked),
    }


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


def erases_user(*, user: str) -> Grant:
    """To erase a user."""
    return Grant(Access.ADMIN, Users(user))


@action("Erase", erases_user)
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
        asks={"note": "Requester and reason (for the audit log)"},
    )
