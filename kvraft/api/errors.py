"""Why a request failed: what travels from the replica to whoever answers the caller.

`kvraft.api.reasons` is the table of reasons. An error says what happened, whether it was applied, and what to
do.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.api.copyable import Copyable
from kvraft.api.reasons import DOMAIN as DOMAIN  # noqa: PLC0414 - public since 0.1.0
from kvraft.api.reasons import Applied, Reason

_OUTCOMES: Mapping[Applied, str] = {
    "no": "nothing was applied",
    "unknown": "the write may have been applied or may still be",
}


class RequestError(Copyable):
    """A request failed. `str(error)` says what happened, whether it was applied, and what to do."""

    def __init__(
        self,
        reason: Reason,
        message: str,
        *,
        field: str | None = None,
        metadata: Mapping[str, str] | None = None,
        applied: Applied | None = None,
        retry_after_ms: int | None = None,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.field = field
        """What of the request is refused; the message goes on behind its name. Empty: all of it."""
        self.metadata = dict(metadata or {})
        """What a program may want to know besides, by name."""
        self.retry_after_ms = retry_after_ms or reason.retry_after_ms or None
        self.applied: Applied = applied or reason.applied
        """Whether the request changed anything."""

    @classmethod
    def of(
        cls,
        reason: Reason,
        what: str = "",
        *,
        field: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> RequestError:
        """Returns the error for `reason`, in the words of the table; `what` happened, if more can be said."""
        parts = (what or reason.what, _OUTCOMES[reason.applied], reason.advice)
        return cls(reason, "; ".join(filter(None, parts)), field=field, metadata=metadata)

    def in_doubt(self) -> RequestError:
        """Returns this error with `applied` unknown, for a stream that ends with writes in flight."""
        message = str(self).replace(_OUTCOMES["no"], _OUTCOMES["unknown"])
        return RequestError(self.reason, message, field=self.field, metadata=self.metadata, applied="unknown")


def no_leader(waited_ms: int) -> RequestError:
    return RequestError.of(Reason.NO_LEADER, f"no leader was found in the {waited_ms} ms that were left")


def not_applied() -> RequestError:
    return RequestError.of(Reason.NOT_APPLIED)


def outcome_unknown(why: str) -> RequestError:
    return RequestError.of(Reason.OUTCOME_UNKNOWN, why)


def shutting_down() -> RequestError:
    return RequestError.of(Reason.SHUTTING_DOWN)


def diverged() -> RequestError:
    return RequestError.of(Reason.DIVERGED)


def overloaded(what: str) -> RequestError:
    return RequestError.of(Reason.OVERLOADED, what)


def refused_by_leader() -> RequestError:
    return RequestError.of(
        Reason.INVALID_ARGUMENT,
        "the leader does not take this command from another node, perhaps because it is of an older version",
    )


def answer_too_large() -> RequestError:
    return RequestError.of(Reason.ANSWER_TOO_LARGE)


def no_space(node_id: int = 0) -> RequestError:
    if not node_id:
        return RequestError.of(Reason.NO_SPACE)
    return RequestError.of(
        Reason.NO_SPACE,
        f"node {node_id} is nearly full, so writes that grow the state are refused",
        metadata={"node_id": str(node_id)},
    )


def no_space_to_commit() -> RequestError:
    return RequestError(
        Reason.NO_SPACE,
        "too few nodes have room for their log, so no write can be committed, not even a delete; nothing was "
        "applied; free disk space on those that `kvctl alarm list` names, and writes resume by themselves",
    )


def no_space_for_log_here() -> RequestError:
    return RequestError(
        Reason.NO_LEADER,
        "the disk of this node has no room for anything, so it takes no write until there is some; nothing "
        "was applied; try another node",
    )


def revision_not_reached(min_revision: int, revision: int) -> RequestError:
    return RequestError.of(
        Reason.REVISION_NOT_REACHED,
        f"revision {min_revision} was asked for, but this node is at {revision}",
    )


def read_index_not_reached(waited_ms: int) -> RequestError:
    return RequestError(
        Reason.NO_LEADER,
        f"in {waited_ms} ms this node did not come as far as its leader said that a linearizable read has to "
        "see; nothing was applied; try another node",
    )


def answer_not_kept(why: str) -> RequestError:
    return RequestError(
        Reason.ANSWER_TOO_LARGE,
        f"the write was applied or refused, but its answer was not kept: {why}; take the answers that wait, "
        "then read what was written, or repeat it under its number",
    )


def slow_reader(waited_s: float) -> RequestError:
    return RequestError.of(
        Reason.SLOW_READER,
        f"the caller took no page for {waited_s:.0f} s, and an unread stream holds disk space",
    )
