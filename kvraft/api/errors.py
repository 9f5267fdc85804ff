"""The server-side exception for a failed request. `kvraft.api.reasons` lists the reasons."""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvraft.api.copyable import Copyable
from kvraft.api.reasons import DOMAIN as DOMAIN  # noqa: PLC0414 - it is public
from kvraft.api.reasons import Applied, Reason

_OUTCOMES: Mapping[Applied, str] = {
    "no": "nothing was applied",
    "unknown": "the write may have been applied or may still be",
}
_OPERATOR_ADVICE = "|".join(
    re.escape(each.advice) for each in (Reason.FORBIDDEN, Reason.FEATURE_LEVEL, Reason.NO_LEADER)
)


class RequestError(Copyable):
    """A request failed. `str(error)` gives the cause, whether the request was applied, and the remedy."""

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
        """The invalid field, whose name precedes the message. Empty for the request as a whole."""
        self.metadata = dict(metadata or {})
        """Machine-readable details."""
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
        """Returns the standard error for `reason`. `what` replaces the default description."""
        parts = (what or reason.what, _OUTCOMES[reason.applied], reason.advice)
        return cls(reason, "; ".join(filter(None, parts)), field=field, metadata=metadata)

    def in_doubt(self) -> RequestError:
        """Returns this error with `applied` unknown, for a stream that ends with writes in flight."""
        message = str(self).replace(_OUTCOMES["no"], _OUTCOMES["unknown"])
        return RequestError(self.reason, message, field=self.field, metadata=self.metadata, applied="unknown")


def without_operator_advice(message: str) -> str:
    """Removes the advice to run kvctl from an error that an end user may see. Client libraries append it as
    a sentence."""
    return re.sub(rf"(?i); (?:{_OPERATOR_ADVICE})| (?:{_OPERATOR_ADVICE})\.", "", message)


def no_leader(waited_ms: int) -> RequestError:
    return RequestError.of(Reason.NO_LEADER, f"no leader was found within {waited_ms} ms")


def not_applied() -> RequestError:
    return RequestError.of(Reason.NOT_APPLIED)


def outcome_unknown(why: str) -> RequestError:
    return RequestError.of(Reason.OUTCOME_UNKNOWN, why)


def shutting_down() -> RequestError:
    return RequestError.of(Reason.SHUTTING_DOWN)


def diverged() -> RequestError:
    return RequestError.of(Reason.DIVERGED)


def overloaded(what: str, retry_after_ms: int = 0) -> RequestError:
    """Returns a refusal. The delay is rounded, so that few distinct statuses have to be encoded."""
    error = RequestError.of(Reason.OVERLOADED, what)
    error.retry_after_ms = max(Reason.OVERLOADED.retry_after_ms, retry_after_ms // 100 * 100)
    return error


def refused_by_leader() -> RequestError:
    return RequestError.of(
        Reason.INVALID_ARGUMENT,
        "the leader rejected the forwarded command, possibly because it runs an older version",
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
        "too few nodes have disk space for the log, so even deletes cannot be committed; nothing was "
        "applied; free disk space on the nodes in `kvctl alarm list`, and writes resume automatically",
    )


def no_space_for_log_here() -> RequestError:
    return RequestError(
        Reason.NO_LEADER,
        "this node's disk is full, so it accepts no writes; nothing was applied; try another node",
    )


def revision_not_reached(min_revision: int, revision: int) -> RequestError:
    return RequestError.of(
        Reason.REVISION_NOT_REACHED,
        f"revision {min_revision} was requested, but this node is at {revision}",
    )


def read_index_not_reached(waited_ms: int) -> RequestError:
    return RequestError(
        Reason.NO_LEADER,
        f"this node did not catch up with the leader for a linearizable read within {waited_ms} ms; "
        "nothing was applied; try another node",
    )


def answer_not_kept(why: str) -> RequestError:
    return RequestError(
        Reason.ANSWER_TOO_LARGE,
        f"the write was processed, but its response was dropped: {why}; read the pending responses, "
        "then read the written data or retry with the same request ID",
    )


def slow_reader(waited_s: float) -> RequestError:
    return RequestError.of(
        Reason.SLOW_READER,
        f"the client read no page for {waited_s:.0f} s, and an idle stream holds disk space",
    )
