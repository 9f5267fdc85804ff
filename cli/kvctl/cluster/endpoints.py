"""The status or error of each endpoint, as a line, a table and JSON."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from kvctl import library
from kvctl.failure import unavailable_error
from kvctl.printing.objects import fields_of

AnswerT = TypeVar("AnswerT")

NOT_QUERIED = "NOT_QUERIED"
"""The reason for a member that kvctl must not contact."""


def objects_of(answers: Mapping[str, object]) -> list[dict[str, Any]]:
    """Returns for JSON what each endpoint answered, or why it did not."""
    return [
        {"endpoint": endpoint, "reachable": False, "reason": answer.reason, "message": str(answer)}
        if isinstance(answer, library.KvraftError)
        else {"endpoint": endpoint, "reachable": True, **fields_of(answer)}
        for endpoint, answer in answers.items()
    ]


def answering(answers: Mapping[str, AnswerT | library.KvraftError]) -> dict[str, AnswerT]:
    """Returns the endpoints that answer, and what."""
    return {endpoint: each for endpoint, each in answers.items() if not isinstance(each, library.KvraftError)}


def authorized(answers: dict[str, AnswerT | library.KvraftError]) -> dict[str, AnswerT | library.KvraftError]:
    """Returns the answers. Raises the denial if all nodes that responded rejected the caller's credentials:
    nothing is known about those nodes."""
    if not answering(answers):
        for answer in answers.values():
            if isinstance(answer, library.PermissionDenied | library.Unauthenticated):
                raise answer
    return answers


def of_member(
    answers: Mapping[str, library.Status | library.KvraftError], member_id: int
) -> tuple[str, library.Status]:
    """Returns the endpoint of a member, and what it answered. Raises Failure."""
    for endpoint, answer in answering(answers).items():
        if answer.header.member_id == member_id:
            return endpoint, answer
    raise unavailable_error(f"node {member_id} is not among the reachable endpoints; add it to --endpoints")


def fencing_alarm(status: library.Status) -> str:
    """Returns the message of the alarm with which a node reports its own state as damaged or diverged."""
    own = (each for each in status.alarms if each.member_id == status.header.member_id)
    return next((each.message for each in own if each.kind == "diverged"), "")


def answered(
    value_of: Callable[[AnswerT], object], otherwise: Callable[[library.KvraftError], object] = lambda _: None
) -> Callable[[tuple[str, AnswerT | library.KvraftError]], object]:
    """Returns a column of a table of endpoints and answers; `otherwise` is for one that did not answer."""

    def cell(row: tuple[str, AnswerT | library.KvraftError]) -> object:
        answer = row[1]
        return otherwise(answer) if isinstance(answer, library.KvraftError) else value_of(answer)

    return cell


def unreachable(error: library.KvraftError) -> str:
    """Returns why an endpoint gave no result. One that returned an error is not unreachable."""
    if error.reason == NOT_QUERIED:
        return str(error)
    if error.reason == "UNIMPLEMENTED":
        return f"not a client port ({error.reason})"
    is_silent = isinstance(error, library.Unavailable | library.DeadlineExceeded)
    return f"{'unreachable' if is_silent else 'request rejected'} ({error.reason})"


@dataclass(frozen=True, slots=True)
class Health:
    """The health of one endpoint."""

    endpoint: str
    answers: bool
    is_healthy: bool
    text: str
    """Its status, or the problem."""


def healths(answers: Mapping[str, library.Status | library.KvraftError]) -> list[Health]:
    """Returns the health of every endpoint, including those that failed."""
    return [_health(endpoint, answer) for endpoint, answer in answers.items()]


def _health(endpoint: str, answer: library.Status | library.KvraftError) -> Health:
    if isinstance(answer, library.KvraftError):
        return Health(endpoint, False, False, unreachable(answer))
    role = f"member {answer.header.member_id}, {answer.role}"
    if not answer.header.leader_id:
        return Health(endpoint, True, False, f"{role}, no leader (term {answer.header.term})")
    if answer.alarms:
        alarms = ", ".join(f"{alarm.kind}: {alarm.message}" for alarm in answer.alarms)
        return Health(endpoint, True, False, f"{role}, {alarms}")
    behind = answer.commit_index - answer.applied_index
    return Health(
        endpoint, True, True, f"{role}, healthy" + (f", {behind:,} entries to apply" if behind > 0 else "")
    )
