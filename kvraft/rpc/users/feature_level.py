"""The feature level of request fields. That of a whole operation is checked by the gate."""

from __future__ import annotations

from kvraft.node import levels
from kvraft.rpc.calls import CALL


def require(level: int, option: str = "") -> None:
    """Raises RequestError if the cluster is below this level. `option` names what needs it."""
    call = CALL.get(None)  # None for a forwarded command, which its first node has checked
    if call is not None and call.level() < level:
        raise levels.too_low(level, call.level(), option)
