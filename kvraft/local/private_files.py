"""Files that hold secrets."""

from __future__ import annotations

import tempfile
from pathlib import Path


def write_private(path: Path, data: bytes) -> None:
    """Atomically replaces a file with one that only this user can read. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent, delete=False) as file:
        file.write(data)
    Path(file.name).replace(path)
