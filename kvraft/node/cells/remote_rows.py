"""Runs a synchronous read over rows that may be in other cells.

The read runs against a reader that notes each row that it lacks and reports it as absent. Those rows are
fetched, one call for each cell, and the read runs again until it lacks nothing. Rows of different cells or
rounds are not from one revision, but the scans of one shard are fetched again together: a row may have moved
from one range to another, as when history is packed.

An optional read does not fail on an unavailable cell. The rows of its shards stay absent, and the read finds
those shards in `unavailable`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import TypeVar

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, ReadRowsResponse
from kvraft.machine import shards
from kvraft.machine.cells.foreign import without_content
from kvraft.node.cells.host import Host
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.storage.interfaces import StateReader

RESPONSE_BYTES_MAX = 4 << 20
ROUNDS_MAX = 20
_FIRST_LIMIT, _LIMIT_FACTOR, _LIMIT_MAX = 16, 8, 32_768
"""The length of a scan is unknown in advance, so its limit starts small and grows with each round."""

T = TypeVar("T")
_Range = tuple[bytes, bytes, bool]


class RemoteRows:
    """A `StateReader` over all cells. A scan must stay within one shard."""

    def __init__(self, host: Host, *, is_fresh: bool, turns: ReadTurns | None = None) -> None:
        """`is_fresh`: this node's state may be used for the shards that it serves. With `turns`, each run
        after a fetch waits for its turn."""
        self._turns = turns
        self._host = host
        self._is_fresh = is_fresh
        self._rows: dict[bytes, bytes | None] = {}
        self._pages: dict[_Range, tuple[list[tuple[bytes, bytes]], bool]] = {}
        """The fetched rows of each range, and whether it has more."""
        self._missing_keys: dict[bytes, None] = {}
        self._missing_ranges: dict[_Range, int] = {}
        self._scanned: dict[_Range, int] = {}
        """How many rows the last run has read of each fetched range."""
        self.used: dict[bytes, bytes] = {}
        """The fetched rows that the last run has read."""
        self.shards_read: set[int | None] = set()
        """The shards in which the last run has looked for rows."""
        self.lookups = 0
        """The reads and scans of all runs."""
        self.revision = 0
        """The highest revision of the cells that have responded."""
        self.unavailable: set[int] = set()
        """The shards, or HOME, that the last optional read needed and could not reach."""

    async def run(self, read: Callable[[StateReader], T], *, is_optional: bool = False) -> T:
        """Returns the result of the first run that lacks nothing. Raises RequestError, or what it raises."""
        self.unavailable = set()
        for _ in range(ROUNDS_MAX):
            results, missing = self._try(read)
            if results:
                return results[0]
            if is_optional:
                await asyncio.gather(*(self._try_fetch(*each) for each in self._by_cell(missing).items()))
            else:
                await self._fetch(missing)
            if self._turns is not None:
                await self._turns.take()
        raise RequestError.of(Reason.OVERLOADED, "the request reads too much from other cells")

    def note_missing(
        self, read: Callable[[StateReader], object], requests: dict[int, ReadRowsRequest]
    ) -> list[int]:
        """Runs a read once. Adds the rows that it lacks to the requests by cell, and returns those cells."""
        by_cell = self._by_cell(self._try(read)[1])
        for cell_id, request in by_cell.items():
            requests.setdefault(cell_id, ReadRowsRequest()).MergeFrom(request)
        return list(by_cell)

    def add(self, request: ReadRowsRequest, response: ReadRowsResponse) -> None:
        """Makes fetched rows readable."""
        self.revision = max(self.revision, response.revision)
        self._rows.update((row.key, row.value if row.HasField("value") else None) for row in response.rows)
        for wanted, page in zip(request.ranges, response.pages, strict=False):
            self._pages[wanted.start, wanted.end, wanted.reverse] = (
                [(row.key, row.value) for row in page.rows[:]],
                page.more,
            )

    def _try(self, read: Callable[[StateReader], T]) -> tuple[list[T], ReadRowsRequest]:
        """Returns the result of one run if it lacks nothing, and what it lacks."""
        self._missing_keys, self._missing_ranges, self.used, self.shards_read = {}, {}, {}, set()
        self._scanned, self._state = {}, self._host.state
        self._table = self._state.get(shards.TABLE)
        results = []
        try:
            results.append(read(self))
        # A row that was not fetched yet looks absent, so a failure counts only if none was missing.
        except (RequestError, AssertionError):
            if not self._missing_keys and not self._missing_ranges:
                raise
        missing = ReadRowsRequest(keys=self._missing_keys)
        # A shard's scans are fetched again together, because a row may move from one range to another.
        incomplete = {shards.location(start) for start, _, _ in self._missing_ranges}
        for wanted, count in self._scanned.items():
            if shards.location(wanted[0]) in incomplete:
                self._missing_ranges.setdefault(wanted, min(max(count + 1, _FIRST_LIMIT), _LIMIT_MAX))
        for (start, end, reverse), limit in self._missing_ranges.items():
            missing.ranges.add(start=start, end=end, reverse=reverse, limit=limit)
        return ([] if missing.keys or missing.ranges else results), missing

    def _is_local(self, key: bytes) -> bool:
        """Returns whether a key may be read from this node's state, and counts the lookup. Rows outside any
        shard always may. Without `is_fresh`, even served shards are fetched, which makes the read
        linearizable."""
        shard, table = shards.location(key), self._table
        self.shards_read.add(shard)
        self.lookups += 1
        return shard is None or table is None or (self._is_fresh and table[shard] in shards.SERVED)

    def get(self, key: bytes) -> bytes | None:
        """Returns a row. One that has not been fetched is noted as missing and reported as absent."""
        if self._is_local(key):
            return self._state.get(key)
        if shards.location(key) in self.unavailable:
            return None
        if key not in self._rows:
            self._missing_keys[key] = None
        elif (row := self._rows[key]) is not None:
            self.used[key] = row
            return row
        return None

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yields a range's fetched rows. More are requested only if the read consumes all of them."""
        if self._is_local(start):
            return self._state.scan(start, end, reverse=reverse)
        return self._scan_fetched(start, end, reverse)

    def _scan_fetched(self, start: bytes, end: bytes | None, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        if shards.location(start) in self.unavailable:
            return
        wanted = start, end or b"", reverse
        rows, has_more = self._pages.get(wanted, ([], True))
        self._scanned.setdefault(wanted, 0)
        for count, row in enumerate(rows, 1):
            self._scanned[wanted] = max(self._scanned[wanted], count)
            self.used[row[0]] = row[1]
            yield row
        if has_more:
            limit = _LIMIT_FACTOR * len(rows) or _FIRST_LIMIT
            self._missing_ranges[wanted] = min(limit, _LIMIT_MAX)

    def _by_cell(self, missing: ReadRowsRequest) -> dict[int, ReadRowsRequest]:
        """Splits a request by the cells that own its rows. HOME belongs to cell 0."""
        owners, requests = self._host.shard_map().owners, dict[int, ReadRowsRequest]()

        def request_for(key: bytes) -> ReadRowsRequest:
            shard = shards.location(key) or 0
            return requests.setdefault(0 if shard == shards.HOME else owners[shard], ReadRowsRequest())

        for key in missing.keys:
            request_for(key).keys.append(key)
        for each in missing.ranges:
            request_for(each.start).ranges.append(each)
        return requests

    async def _try_fetch(self, cell_id: int, missing: ReadRowsRequest) -> None:
        """Fetches rows for an optional read, and marks their shards as unavailable if that fails."""
        if not await self._host.optional(cell_id, partial(self._fetch, missing)):
            self.unavailable.update(shard or 0 for shard in _locations(missing))

    async def _fetch(self, missing: ReadRowsRequest) -> bool:
        """Returns True, by which an optional read recognizes its success."""
        for cell_id, request in self._by_cell(missing).items():
            self.add(request, await self._host.read_rows(cell_id, request))
        return True


def _locations(request: ReadRowsRequest) -> Iterable[int | None]:
    starts = [each.start for each in request.ranges[:]]
    return [shards.location(each) for each in request.keys[:] + starts]


def serve(state: StateReader, request: ReadRowsRequest) -> ReadRowsResponse:
    """Reads the rows of a request from a fresh state. The response stops at `RESPONSE_BYTES_MAX`, and the
    caller requests the rest again. Raises RequestError unless this cell serves all of the rows."""
    table, response, bytes_left = state.get(shards.TABLE), ReadRowsResponse(), RESPONSE_BYTES_MAX
    for shard in _locations(request):
        if table is None or (shard is not None and table[shard] not in shards.SERVED):
            raise RequestError.of(Reason.SHARD_MOVED)
    for key in request.keys:
        if bytes_left <= 0:
            return response
        row = state.get(key)
        row = without_content(key, row) if row and request.without_contents else row
        response.rows.add(key=key, value=row)
        bytes_left -= len(key) + len(row or b"")
    for each in request.ranges:
        if bytes_left <= 0:
            break
        page = response.pages.add()
        for key, stored in state.scan(each.start, each.end, reverse=each.reverse):
            if len(page.rows) == each.limit or bytes_left <= 0:
                page.more = True
                break
            row = without_content(key, stored) if request.without_contents else stored
            page.rows.add(key=key, value=row)
            bytes_left -= len(key) + len(row)
    return response
