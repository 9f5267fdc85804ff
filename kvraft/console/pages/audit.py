"""The audit log: administrative actions, one cell at a time."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping

from starlette.exceptions import HTTPException

from kvraft.api.shards import shard_of
from kvraft.client import AuditAction, AuditEntry, Client
from kvraft.client.users.admin import first_broken
from kvraft.console.page_request import PageRequest, link
from kvraft.console.table import holders_of, page

ROWS = 50
SCAN_PAGE_SIZE = 500
READS_MAX = 20
"""The maximum number of reads for one page of results."""


async def search(
    client: Client, is_wanted: Callable[[AuditEntry], bool], token: str = "", *, with_deletions: bool = True
) -> tuple[list[AuditEntry], str]:
    """Returns the newest matching entries, and the page token for older ones. Stops after the read that
    reaches `ROWS` matches, or after `READS_MAX` reads."""
    found: list[AuditEntry] = []
    for number in range(READS_MAX):
        read = await client.admin.audit(
            page_size=SCAN_PAGE_SIZE if number else ROWS, page_token=token, with_deletions=with_deletions
        )
        found += filter(is_wanted, read.entries)
        token = read.next_page_token
        if not token or len(found) >= ROWS:
            break
    return found, token


@page("/audit", "Audit", holders_of("admin:cluster", "read:all-data"))
async def audit(request: PageRequest) -> Mapping[str, object]:
    """Lists the matching entries, newest first, and verifies the hash chain on request."""
    user, who, what = request.id("user"), request.id("who"), request.text("what")
    clients = await request.session.cell_clients()
    cell_id = request.number("cell")
    if user and len(clients) > 1 and not request.text("cell"):
        cell_id = (await request.client.cells.shard_map(linearizable=False)).owners[shard_of(user)]
    if cell_id not in clients:
        raise HTTPException(404, f"the cluster has no cell {cell_id}")
    digest = hashlib.sha256(user.encode()).digest()
    checked, broken = None, None
    if request.text("verify"):
        everything = [entry async for entry in clients[cell_id].admin.all_audit_entries()][::-1]
        checked, broken = len(everything), first_broken(everything)
    entries, older = await search(
        clients[cell_id],
        lambda entry: (
            (not user or entry.user_id_sha256 == digest)
            and (not who or entry.principal == who)
            and (not what or entry.action == what)
        ),
        request.text("after"),
        with_deletions=what in ("", AuditAction.DELETE),
    )
    return {
        "entries": entries,
        "next": link("/audit", user=user, who=who, what=what, cell=cell_id, after=older) if older else "",
        "cell_id": cell_id,
        "cell_ids": list(clients),
        "actions": [action for action in AuditAction if action is not AuditAction.UNKNOWN],
        "checked": checked,
        "broken": broken,
    }
