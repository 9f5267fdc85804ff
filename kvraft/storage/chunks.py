"""Splits a scan into chunks, each small enough to send as one message."""

from __future__ import annotations

from collections.abc import Iterator

CHUNK_BYTES = 512 << 10
CHUNK_ROWS_MAX = 4_096

Rows = list[tuple[bytes, bytes]]


def chunks(rows: Iterator[tuple[bytes, bytes]]) -> Iterator[Rows]:
    """Yields the rows in lists within both limits. A row larger than `CHUNK_BYTES` gets a list of its own."""
    chunk: Rows = []
    size_bytes = 0
    for row in rows:
        row_bytes = len(row[0]) + len(row[1])
        if chunk and (size_bytes + row_bytes > CHUNK_BYTES or len(chunk) >= CHUNK_ROWS_MAX):
            yield chunk
            chunk, size_bytes = [], 0
        chunk.append(row)
        size_bytes += row_bytes
    if chunk:
        yield chunk
