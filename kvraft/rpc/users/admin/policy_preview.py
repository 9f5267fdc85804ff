"""Counts the data that the standard lifetime policy would delete."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.machine.users.core.rows import devices_of, users_after
from kvraft.machine.users.media import media_rows
from kvraft.machine.users.queues import queues
from kvraft.rpc.users.user_service import NextSlice
from kvraft.storage.interfaces import StateReader
from kvraft.v1.admin_pb2 import PreviewLifetimePolicyResponse

PAGE_ROWS = 10_000
"""A page ends with the user at whom it has read this many rows."""
_SLICE_ROWS = 100


async def read_page(
    view: StateReader, after: str, now_ms: int, next_slice: NextSlice
) -> PreviewLifetimePolicyResponse:
    """Counts the data of the users after `after`, and yields to the event loop between slices."""
    page, rows = PreviewLifetimePolicyResponse(), 0
    for user_id in users_after(view, after):
        for _ in _count(view, user_id, now_ms, page):
            rows += 1
            if rows % _SLICE_ROWS == 0:
                await next_slice()
        if rows >= PAGE_ROWS:
            page.next_page_token = user_id
            break
    return page


def _count(
    view: StateReader, user_id: str, now_ms: int, page: PreviewLifetimePolicyResponse
) -> Iterator[None]:
    """Adds a user's data to the page. Yields once for each row."""
    yield
    for device in devices_of(view, user_id):
        yield
        for letter in queues.dead_letters(view, *device, 0):
            if letter.entry.expire_ms <= now_ms:
                page.expired_dead_letters += 1
            else:
                page.other_dead_letters += 1
            yield
    for _, file in media_rows.rows_of(view, user_id):
        if file.references:
            page.attached_files += 1
            page.attached_file_bytes += file.size_bytes
        yield
