"""Request fields that need a level above `features.SERVED`. The gate checks operations."""

from __future__ import annotations

from kvraft.node.protocols import levels
from kvraft.rpc.admission.calls import CALL


def require(level: int, option: str = "") -> None:
    """Raises RequestError if the cluster is below this level. `option` names what needs it."""
    call = CALL.get(None)  # None for a forwarded command, which its first node has checked
    if call is not None and call.level() < level:
        raise levels.too_low(level, call.level(), option)
