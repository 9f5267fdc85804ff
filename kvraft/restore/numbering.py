"""The first revision of a restored or recovered cluster.

It must exceed every number issued by any earlier cluster with the same data, including other restores of the
same backup, of which the backup has no record. The system clock in microseconds does, because a cluster
issues fewer than one revision per microsecond. It stays below 2**53 until the year 2255.
"""

from __future__ import annotations

import secrets
from datetime import UTC, datetime

import structlog

from kvraft.storage.errors import DataDirectoryError

_PLAUSIBLE_YEARS = range(2020, 2200)
_FALLBACK_GAP = 1_000_000_000
_FALLBACK_SPREAD = 1_000_000_000_000

_log = structlog.get_logger(__name__)


def first_revision(last_revision: int, now_us: int) -> int:
    """Returns the revision that follows a state at `last_revision`. Raises DataDirectoryError if the clock is
    obviously wrong."""
    now = datetime.fromtimestamp(now_us // 1_000_000, UTC)
    if now.year not in _PLAUSIBLE_YEARS:
        raise DataDirectoryError(
            f"the system clock reads {now:%Y-%m-%d}, and the new cluster's revisions are derived from it: "
            "set the clock and try again"
        )
    if now_us > last_revision:
        return now_us
    # The earlier clock may have been the wrong one, and that must not make the data unrecoverable.
    _log.warning(
        "the system clock is behind that of an earlier restore: revisions continue after a random gap, "
        "and may be lower than those of another restore of the same data"
    )
    return last_revision + _FALLBACK_GAP + secrets.randbelow(_FALLBACK_SPREAD)
