"""Verifies a state that is not in use, and continues after a restart.

The position is a key, which may name a user. Its file is therefore in the generation's directory, which an
erasure replaces.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Generator
from dataclasses import asdict, dataclass
from pathlib import Path

from kvraft.api.digest import after_change
from kvraft.storage.chunks import chunks
from kvraft.storage.data_directory import write_atomically
from kvraft.storage.errors import DamagedStateError
from kvraft.storage.state.meta_records import decode_record, encode_record
from kvraft.storage.state.store import LayeredState
from kvraft.storage.state.views import check_digest

POSITION_FILE = "SCANNING"
SAVE_INTERVAL_S = 1.0


@dataclass(slots=True)
class _Position:
    """The rows before `next_key_hex` are verified, in the state at `index`."""

    index: int
    next_key_hex: str = ""
    digest: int = 0
    rows: int = 0


def verify(state: LayeredState, directory: Path) -> Generator[int, None, None]:
    """Verifies the pages, checksums and digest of the state in a generation's directory. After each chunk, it
    yields the number of rows so far, including those of interrupted calls. Raises StorageError."""
    file = directory / POSITION_FILE
    position, saved_s = _load(file, state.applied.index), time.monotonic()
    with contextlib.closing(state.view()) as view:
        view.verifies_pages = True
        for chunk in chunks(view.scan(bytes.fromhex(position.next_key_hex), None)):
            for key, value in chunk:
                position.digest = after_change(position.digest, key, value, None)
            position.next_key_hex = (chunk[-1][0] + b"\0").hex()
            position.rows += len(chunk)
            if time.monotonic() - saved_s >= SAVE_INTERVAL_S:
                with contextlib.suppress(OSError):  # a full disk must not prevent the scan
                    write_atomically(file, encode_record(asdict(position)))
                saved_s = time.monotonic()
            yield position.rows
    with contextlib.suppress(OSError):
        file.unlink()
    check_digest(position.digest, state.applied)


def _load(file: Path, index: int) -> _Position:
    """Returns the stored position, or the start if it is missing, damaged, in the format of another
    release, or that of an earlier state."""
    try:
        position = _Position(**decode_record(file, file.read_bytes(), "scan"))
    except (OSError, DamagedStateError, TypeError):
        return _Position(index)
    return position if position.index == index else _Position(index)
