from __future__ import annotations

from kvraft.storage.chunks import CHUNK_BYTES, CHUNK_ROWS_MAX, chunks


def test_large_row_gets_its_own_chunk() -> None:
    small, large = (b"k", b"v"), (b"k", bytes(8 * CHUNK_BYTES))
    assert list(chunks(iter([small, small, large, small]))) == [[small, small], [large], [small]]
    assert [len(chunk) for chunk in chunks(iter([small] * (CHUNK_ROWS_MAX + 1)))] == [CHUNK_ROWS_MAX, 1]
    assert list(chunks(iter(()))) == []
