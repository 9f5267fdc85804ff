"""The latency of a request by stage, reported to the task that awaited it."""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from functools import lru_cache

STAGES: ContextVar[Mapping[str, int]] = ContextVar("stages", default={})  # noqa: B039 - nobody changes it
"""The latency of the running task's last write or read, in milliseconds by stage."""

TRACES: ContextVar[tuple[str, ...]] = ContextVar("traces", default=())
"""The trace parents to attach to the running task's commands (`kvraft.node.writes.entry_traces`)."""


@lru_cache(maxsize=16)  # the writes of one entry mostly share their times
def of_write(accepted_ms: int, given_ms: int, committed_ms: int, applied_ms: int) -> Mapping[str, int]:
    """Returns the stages of a write: until it was sent to a leader, until this node learned of its commit,
    and until it was applied here.

    The answer to a write that another node proposed does not come from a group of this node, so `given_ms` is
    then not its own, and only the total is known."""
    if not accepted_ms <= given_ms <= committed_ms:
        return {"routed_ms": applied_ms - accepted_ms}
    return {
        "waited_ms": given_ms - accepted_ms,
        "committed_ms": committed_ms - given_ms,
        "applied_ms": applied_ms - committed_ms,
    }
