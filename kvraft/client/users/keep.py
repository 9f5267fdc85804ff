"""The sentinel for a field that an update leaves unchanged."""

from __future__ import annotations

from enum import Enum


class Keep(Enum):
    """The type of `KEEP`."""

    KEEP = "keep"


KEEP = Keep.KEEP
"""The default for update fields. It leaves the field unchanged."""
