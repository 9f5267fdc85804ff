"""The file of a backup: what was written is read, and anything else is refused with the reason."""

from __future__ import annotations

import io
import struct
from collections.abc import Iterator

import pytest

from kvraft.api.digest import MASK, row_hash
from kvraft.backup.errors import BackupError
from kvraft.backup.frames import FrameWriter
from kvraft.backup.parts import describe, read_parts, verify
from kvraft.v1 import backup_pb2

KEY = bytes(range(32))
ROWS = [(b"\x01%04d" % number, b"value %d" % number) for number in range(1_000)]
DIGEST = sum(row_hash(*row) for row in ROWS) & MASK
HEAD_BYTES = 33


def parts(
    rows: list[tuple[bytes, bytes]] = ROWS, *, digest: int = DIGEST, data_format: int = 3, level: int = 1
) -> Iterator[backup_pb2.BackupResponse]:
    manifest = backup_pb2.BackupManifest(
        cluster_name="chat", revision=7, data_format=data_format, feature_level=level
    )
    yield backup_pb2.BackupResponse(manifest=manifest)
    for begin in range(0, len(rows), 100):
        keys, values = zip(*rows[begin : begin + 100], strict=True)
        yield backup_pb2.BackupResponse(rows=backup_pb2.BackupRows(keys=keys, values=values))
    summary = backup_pb2.BackupSummary(row_count=len(rows), key_count=len(rows), state_digest=digest)
    yield backup_pb2.BackupResponse(summary=summary)


def written(what: Iterator[backup_pb2.BackupResponse], key: bytes | None = None) -> bytes:
    writer = FrameWriter(key)
    return writer.head + b"".join(writer.frame(part.SerializeToString()) for part in what)


def frames_of(file: bytes) -> list[bytes]:
    """The frames, each with its length and its place in the chain."""
    found, at = [], HEAD_BYTES
    while at < len(file):
        end = at + 4 + int(struct.unpack_from(">I", file, at)[0]) + 32
        found.append(file[at:end])
        at = end
    return found


def refusal(file: bytes, key: bytes | None = None) -> str:
    with pytest.raises(BackupError) as refused:
        verify(io.BytesIO(file), key)
    return str(refused.value)


@pytest.mark.parametrize("key", [None, KEY])
def test_backup_file_round_trips(key: bytes | None) -> None:
    file = written(parts(), key)
    assert list(read_parts(io.BytesIO(file), key)) == list(parts())
    found = verify(io.BytesIO(file), key)
    assert (found.cluster_name, found.revision, found.row_count) == ("chat", 7, 1_000)
    assert found == describe(io.BytesIO(file), key)
    assert (b"value 7" in file) is False


def test_no_two_files_are_encrypted_alike() -> None:
    assert frames_of(written(parts(), KEY))[0] != frames_of(written(parts(), KEY))[0]


def test_every_truncation_of_a_backup_is_detected() -> None:
    file = written(parts())
    for length in range(0, len(file), 61):
        assert "truncated" in refusal(file[:length]) or length == 0
    whole_frames = HEAD_BYTES
    for frame in frames_of(file)[:-1]:
        whole_frames += len(frame)
        assert "truncated" in refusal(file[:whole_frames])
    assert "not a backup" in refusal(b"")


def test_every_flipped_byte_is_noticed() -> None:
    file = written(parts(ROWS[:200], digest=sum(row_hash(*row) for row in ROWS[:200]) & MASK))
    for position in range(len(file)):
        refusal(file[:position] + bytes((file[position] ^ 1,)) + file[position + 1 :])


def test_swapped_missing_or_foreign_frames_are_detected() -> None:
    file = written(parts())
    head, (first, second, third, *rest) = file[:HEAD_BYTES], frames_of(file)
    other = frames_of(written(parts()))
    for order in ([first, third, second], [first, third], [first, second, second], [other[0], second, third]):
        assert "part" in refusal(head + b"".join([*order, *rest]))
    refusal(file + first)


def test_wrong_backup_key_is_refused() -> None:
    file = written(parts(), KEY)
    assert "specify its key file" in refusal(file)
    assert "another key" in refusal(file, KEY[::-1])
    assert "the key has 5 bytes" in refusal(file, b"short")
    assert "cannot authenticate it" in refusal(written(parts()), KEY)
    assert refusal(file[:-40], KEY) == "the backup is truncated"


def test_non_backup_file_is_refused() -> None:
    assert "not a backup" in refusal(b'{"key": "a"}\n' * 10)
    assert "unsupported version" in refusal(b"kvraft backup 2\n" + written(parts())[16:])


def test_backup_parts_must_match_the_summary() -> None:
    assert "should have 1,000 with digest" in refusal(written(parts(digest=1)))
    manifest, *rows, summary = parts()
    assert "not in order" in refusal(written(iter([manifest, manifest, *rows, summary])))
    assert "not in order" in refusal(written(iter([*rows, summary])))
    assert "not in order" in refusal(written(iter([manifest, *rows, summary, summary])))
    assert "not in order" in refusal(written(parts(ROWS[::-1])))
    assert "truncated" in refusal(written(iter([manifest, *rows])))


def test_a_text_key_survives_other_line_endings_and_encodings() -> None:
    lines = ["Jm0vX3RoaXMgaXMgbm8gc2VjcmV0", "YnV0IGl0IGlzIGxvbmcgZW5vdWdo"]
    unix, windows = "\n".join(lines), "\r\n".join(lines)
    keys = [
        unix.encode(),
        f"{unix}\n".encode(),
        *(f"{windows}\r\n".encode(e) for e in ("utf-8-sig", "utf-16")),
    ]
    for original in keys:
        file = written(parts(), original)
        for copy in keys:
            assert verify(io.BytesIO(file), copy).row_count == len(ROWS)
            assert describe(io.BytesIO(file), copy).row_count == len(ROWS)
        assert "another key" in refusal(file, unix.lower().encode())
