"""How a call can fail. The class says what kind of failure it was, `applied` whether a write
may have happened, `reason` which one of the documented reasons it was.

`OutcomeUnknown` and `InternalError` can follow a write that was applied. So can a refusal whose `applied` is
"unknown": that of a retry after an unanswered attempt, or of an acknowledgement that was in flight when its
session ended. `Unavailable`, `DeadlineExceeded` and `ResourceExhausted` never do.

Task queues such as Celery transfer only an exception's class and `args`. So every class accepts its message
alone, and recovers `reason` and `applied` from it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from kvraft.api.copyable import Copyable
from kvraft.api.reasons import Applied

EARLIER_ATTEMPT = "But an earlier attempt may have been applied, or may still be."
UNCONFIRMED_ACK = "If it was not applied, the message will be redelivered."
"""A refusal whose outcome is unknown has one of these two sentences in its message."""


class KvraftError(Copyable):
    """Base class of call failures. The message gives the cause, endpoint, outcome and remedy."""

    applied: Applied
    """ "no" if the call had no effect and never will; "unknown" if a write may have been applied or may be
    applied later."""
    reason: str
    """Machine-readable cause: a server reason (such as NO_LEADER), a client reason (CONNECT_FAILED,
    CONNECTION_LOST, MESSAGE_TOO_LARGE), or else the name of the gRPC status code."""
    resume_revision: int = 0
    """If the error ended a watch, the first revision that it has not delivered. Otherwise 0, as for a watch
    without a start revision that never reached a node."""

    def __init__(self, message: str, *, reason: str = "", applied: Applied = "unknown") -> None:
        super().__init__(message)
        self.reason = reason or _reason_in(str(message))
        self.applied = "unknown" if str(message).endswith(EARLIER_ATTEMPT) else applied


def _reason_in(message: str) -> str:
    reasons: list[str] = re.findall(r" \[([A-Z_]+)\]\.", message)
    return reasons[-1] if reasons else "UNKNOWN"


@dataclass(frozen=True, slots=True)
class FieldViolation:
    """A validation error in one request field."""

    field: str
    """Path in the request message, such as `operations[3].put.key`."""
    description: str


class InvalidArgument(KvraftError):
    """The request is invalid. Do not retry it."""

    violations: tuple[FieldViolation, ...]

    def __init__(
        self, message: str, *, reason: str = "", violations: tuple[FieldViolation, ...] = ()
    ) -> None:
        super().__init__(message, reason=reason, applied="no")
        self.violations = violations


class Unavailable(KvraftError):
    """No endpoint could serve the call before the deadline. Not applied."""

    def __init__(self, message: str, *, reason: str = "") -> None:
        super().__init__(message, reason=reason, applied="no")


class DeadlineExceeded(KvraftError):
    """A read timed out, or a write timed out before it was proposed. Not applied."""

    def __init__(self, message: str, *, reason: str = "") -> None:
        super().__init__(message, reason=reason, applied="no")


class ResourceExhausted(KvraftError):
    """The call exceeded a cluster limit and was not applied. The client does not retry it, to avoid adding
    load."""

    retry_after_s: float | None
    """Backoff requested by the server, in seconds; None if waiting will not help."""

    def __init__(self, message: str, *, reason: str = "", retry_after_s: float | None = None) -> None:
        super().__init__(message, reason=reason, applied="no")
        self.retry_after_s = retry_after_s


class Compacted(KvraftError):
    """A watch cannot start or resume because every reachable node has compacted the revision it needs."""

    oldest_revision: int
    """Oldest revision from which a watch can start on any node."""

    def __init__(self, message: str, *, oldest_revision: int = 0) -> None:
        super().__init__(message, reason="COMPACTED", applied="no")
        self.oldest_revision = oldest_revision


class OutcomeUnknown(KvraftError):
    """The response to a write was lost. The write may have been applied or may be applied later.

    Read the key before writing again, or use `compare_and_set`, which is safe to retry.
    """

    def __init__(self, message: str, *, reason: str = "") -> None:
        super().__init__(message, reason=reason, applied="unknown")


class LeaseNotFound(KvraftError):
    """The lease does not exist; it may have expired or been revoked."""

    def __init__(self, message: str) -> None:
        super().__init__(message, reason="LEASE_NOT_FOUND", applied="no")


class LeaseExists(KvraftError):
    """The requested lease ID is in use."""

    def __init__(self, message: str) -> None:
        super().__init__(message, reason="LEASE_EXISTS", applied="no")


class LeaseLost(KvraftError):
    """A held lease, and any lock or leadership based on it, may have expired or been revoked. Earlier writes
    are not rolled back."""

    def __init__(self, message: str) -> None:
        super().__init__(message, reason="LEASE_LOST", applied="no")


class RefusedError(KvraftError):
    """The current state does not allow the call; see `reason` (docs/reference/errors.md). Retries fail
    until the state changes. Nothing was applied, unless `applied` is "unknown"."""

    def __init__(self, message: str, *, reason: str = "", applied: Applied = "no") -> None:
        if not reason and UNCONFIRMED_ACK in str(message):
            applied = "unknown"
        super().__init__(message, reason=reason, applied=applied)


class NotFound(RefusedError):
    """The requested resource does not exist."""


class AlreadyExists(RefusedError):
    """The resource to be created already exists."""


class FailedPrecondition(RefusedError):
    """A precondition of the call is not met."""


class DeviceListStaleError(FailedPrecondition):
    """`device_payloads` or `directory_version` does not match the current devices. Nothing was queued.

    Add the missing devices, remove the extra ones and send again. Both lists are empty if the version is
    stale (read the directory again), or if the error was replayed for a retried request (send again).
    """

    missing: list[tuple[str, str]]
    """(user ID, device ID) of each device that has no payload."""
    extra: list[tuple[str, str]]
    """(user ID, device ID) of each payload that has no device."""

    def __init__(
        self,
        message: str,
        *,
        reason: str = "DEVICE_LIST_STALE",
        applied: Applied = "no",
        missing: Iterable[tuple[str, str]] = (),
        extra: Iterable[tuple[str, str]] = (),
    ) -> None:
        super().__init__(message, reason=reason, applied=applied)
        self.missing = list(missing)
        self.extra = list(extra)


class PermissionDenied(RefusedError):
    """The caller, actor or sender lacks the required permission."""


class Aborted(RefusedError):
    """The call conflicted with a concurrent change, or its session has ended."""


class OutOfRange(RefusedError):
    """The requested history is no longer retained. Watches raise `Compacted` instead."""


class Unauthenticated(RefusedError):
    """The credentials are missing or invalid, or the user was logged out."""


class ClientClosed(Copyable, RuntimeError):
    """The client was used after it was closed, or a `with` block outlived its client."""

    def __init__(self, message: str = "the client is closed") -> None:
        super().__init__(message)


class InternalError(KvraftError):
    """An unexpected failure occurred, or the response is not that of a kvraft node."""
