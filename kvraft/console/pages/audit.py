"""The audit log: operations on permissions, whole users and the cluster."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping

from kvraft.client import AuditAction, AuditEntry, Client
from kvraft.client.users.admin import first_broken
from kvraft.console.page_request import Asked, link
from kvraft.console.table import page

ROWS = 50
READ_AT_ONCE = 500
READS_MAX = 20
"""For one page."""


async def search(
    client: Client, is_wanted: Callable[[AuditEntry], bool], token: str = ""
) -> tuple[list[AuditEntry], str]:
    """Returns the newest entries that are wanted, `ROWS` or some more, and where older ones begin."""
    found: list[AuditEntry] = []
    for number in range(READS_MAX):
        read = await client.admin.audit(page_size=READ_AT_ONCE if number else ROWS, page_token=token)
        found += filter(is_wanted, read.entries)
        token = read.next_page_token
        if not token or len(found) >= ROWS:
            break
    return found, token


@page("/audit", "Audit")
async def audit(asked: Asked) -> Mapping[str, object]:
    """The newest entries first."""
    user, who, what = asked.text("user"), asked.text("who"), asked.text("what")
    digest = hashlib.sha256(user.encode()).digest()
    checked, broken = None, None
    if asked.text("verify"):
        everything = [entry async for entry in asked.client.admin.all_audit_entries()][::-1]
        checked, broken = len(everything), first_broken(everything)
    entries, older = await search(
        asked.client,
        lambda entry: (
            (not user or entry.user_id_sha256 == digest)
            and (not who or entry.principal == who)
            and (not what or entry.action == what)
        ),
        asked.text("after"),
    )
    return {
        "entries": entries,
        "next": link("/audit", user=user, who=who, what=what, after=older) if older else "",
        "user": user,
        "who": who,
        "what": what,
        "actions": [each for each in AuditAction if each is not AuditAction.UNKNOWN],
        "checked": checked,
        "broken": broken,
    }
