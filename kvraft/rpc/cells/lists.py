"""Pages of lists that are ordered by shard, such as all queues.

A cell reads from the page's position up to the first shard that it does not serve, and returns a token for
the start of that shard. Tokens name no cell, so they stay valid across moves.

Entries that are missing cannot be marked, so unavailable cells are skipped only if the request allows it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from copy import copy
from typing import Any

from google.protobuf.descriptor import MethodDescriptor

from kvraft.api.shards import SHARDS, shard_of
from kvraft.machine import shards
from kvraft.node.cells.cells import Cells
from kvraft.rpc.cells.router import Behavior, Router
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.pages import PAGE_BYTES_MAX, Page, last_id
from kvraft.storage.interfaces import StateReader

PARTS_MAX = 64
"""Calls to cells for one page."""
_SHARD_START = b"\0\0"
"""Precedes a shard number in a token. Other positions begin with a user ID."""


class Span:
    """The consecutive shards that one cell reads for a page."""

    def __init__(self, page: Page, user_id: str) -> None:
        """`user_id` restricts the list to one user. Raises RequestError."""
        self.page = page
        self.is_of_user = bool(user_id)
        self.after = page.after
        """The user and device after which the page begins; empty at the start of a shard."""
        if page.after.startswith(_SHARD_START):
            self.after, self.first = b"", int.from_bytes(page.after[len(_SHARD_START) :])
            if user_id or self.first >= SHARDS:
                raise unknown_token()
        else:
            owner_id = user_id or last_id(page.after.partition(b"\0")[0])
            self.first = shard_of(owner_id) if owner_id else 0

    def end(self, state: StateReader) -> int:
        """Returns the first shard from the page's start that this state does not serve, or SHARDS."""
        table = None if self.is_of_user else state.get(shards.TABLE)
        if table is None:
            return SHARDS
        return next((each for each in range(self.first, SHARDS) if table[each] not in shards.SERVED), SHARDS)

    def token(self, revision: int, end: int) -> str:
        """Returns the token that continues at `end`; empty after the last shard."""
        return self.page.token(revision, _SHARD_START + end.to_bytes(2)) if end < SHARDS else ""


async def list_across_cells(
    router: Router,
    method: MethodDescriptor,
    read: Behavior,
    request: Any,
    context: Context,
    *,
    span_of: Callable[[Any], Span],
    empty: Callable[[], Any],
) -> Any:
    """Fills a page from as many cells as it needs. `read` serves one span, and `empty` returns a response
    with only a header. Raises RequestError."""
    cells, span = router.node.cells, span_of(request)
    if is_tunneled() or not cells.is_sharded or span.is_of_user:
        return await router.run(method, span.first, read, request, context)
    unavailable = await _unavailable_cells(cells, span.first) if request.allow_partial else set()
    skipped: set[int] = set()

    async def read_span(span: Span, request: Any) -> Any:
        # A run of shards in unavailable cells is skipped with an empty part, whose token continues after it.
        owners = cells.shard_map().owners
        end = next((each for each in range(span.first, SHARDS) if owners[each] not in unavailable), SHARDS)
        if end == span.first:
            return await router.run(method, span.first, read, request, context)
        skipped.update(owners[span.first : end])
        part = empty()
        part.next_page_token = span.token(part.header.revision, end)
        return part

    response = await read_span(span, request)
    # The list's rows are the response's only repeated message field.
    (name,) = (field.name for field in response.DESCRIPTOR.fields if field.is_repeated and field.message_type)
    rows, size, rest = getattr(response, name), span.page.size, copy(request)
    for _ in range(PARTS_MAX - 1):
        if not response.next_page_token or len(rows) >= size:
            break
        rest.page_token, rest.page_size = response.next_page_token, size - len(rows)
        if (span := span_of(rest)).after:
            break  # the cell ended the page itself
        part = await read_span(span, rest)
        if rows and getattr(part, name) and response.ByteSize() + part.ByteSize() > PAGE_BYTES_MAX:
            break
        rows.extend(getattr(part, name))
        response.next_page_token = part.next_page_token
    response.unavailable_cell_ids.extend(sorted(skipped))
    return response


async def _unavailable_cells(cells: Cells, first_shard: int) -> set[int]:
    """Probes the owners of the remaining shards together, so that their timeouts do not add up."""
    cell_ids = set(cells.shard_map().owners[first_shard:])
    revisions = await asyncio.gather(*map(cells.probe, cell_ids))
    return {cell_id for cell_id, revision in zip(cell_ids, revisions, strict=True) if revision is None}
