"""The leases by which nodes agree on which of them makes the next backup, and when. They appear in lease
listings. A lease's renewal time records when its job was last done."""

from __future__ import annotations

LOADED = (1 << 63) - 3
"""Lives for a week after a backup was loaded on trial."""
AT_WORK = (1 << 63) - 2
"""Held by the node that is making one."""
DONE = (1 << 63) - 1
"""Renewed with each backup that passed every step."""
