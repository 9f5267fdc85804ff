"""Whether a file can be read again."""

from __future__ import annotations

import os
import stat
from typing import Any


def can_seek(file: Any) -> bool:
    """Like `file.seekable()`, which an object may lack, and which on Windows is also true of a pipe."""
    if not getattr(file, "seekable", lambda: False)():
        return False
    try:
        return not stat.S_ISFIFO(os.fstat(file.fileno()).st_mode)
    except (AttributeError, OSError):  # it has no descriptor
        return True
