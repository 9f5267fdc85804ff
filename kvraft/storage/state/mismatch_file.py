"""The file in which a generation of the state keeps a digest mismatch across restarts."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from kvraft.raft.types import Index
from kvraft.storage.data_directory import write_atomically

MISMATCH = "MISMATCH"


@dataclass(frozen=True, slots=True)
class Mismatch:
    """See `kvraft.node.protocols.mismatches`."""

    index: Index
    offset: int
    is_suspended: bool


def read_mismatch(generation: Path) -> Mismatch | None:
    """Ignores an invalid file, because the next scan finds the mismatch again. Raises OSError."""
    try:
        fields = json.loads((generation / MISMATCH).read_bytes())
        return Mismatch(Index(int(fields["index"])), int(fields["offset"]), bool(fields["is_suspended"]))
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None


def write_mismatch(generation: Path, mismatch: Mismatch | None) -> None:
    """Replaces or deletes the file. Raises OSError."""
    if mismatch is None:
        (generation / MISMATCH).unlink(missing_ok=True)
    else:
        write_atomically(generation / MISMATCH, json.dumps(asdict(mismatch)).encode())
