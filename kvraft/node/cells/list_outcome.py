"""Combines the outcomes of a routed list's commands."""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.node.cells.host import RoutingHost
from kvraft.node.cells.parts import ListOptions, Outcome, Part
from kvraft.node.cells.retry import in_doubt


class RoutingFailure(Failed):
    """An error in place of a command's result. No state machine has looked for an earlier attempt."""

    __slots__ = ()


def of_list(host: RoutingHost, parts: list[Part], options: ListOptions, *, has_id: bool) -> Outcome:
    """Returns the results of commands that have all ended, or the error that fails the whole list."""
    answers = [part.outcome for part in parts if isinstance(part.outcome, Answer)]
    failures = [part.outcome for part in parts if isinstance(part.outcome, RequestError)]
    if failures:
        # An unknown outcome takes precedence, because "not applied" must hold for the whole list.
        worst = max(failures, key=lambda error: error.applied == "unknown")
        is_elsewhere = all(part.unavailable_cell not in (None, host.cell_id) for part in parts)
        # A caller with `on_progress` gets an error for each command if only other cells are down.
        if not answers and not (options.on_progress and is_elsewhere):
            return worst
        if has_id and host.node_refusal is not None:
            return in_doubt(worst)  # so that the client retries at another node
    revision = max((answer.revision for answer in answers), default=host.revision)
    return Answer(revision, ListResult(tuple(_answer_of(part, revision) for part in parts)))


def _answer_of(part: Part, revision: int) -> Answer:
    """Returns a command's result. An error becomes a failure that names the unavailable cell, if any."""
    assert part.outcome is not None, "every command has ended"
    if isinstance(part.outcome, Answer):
        return part.outcome
    metadata = () if part.unavailable_cell is None else (("cell_id", str(part.unavailable_cell)),)
    reason = part.outcome.reason
    if part.outcome.applied == "unknown" and reason.applied == "no":  # a result has only its reason
        reason = Reason.OUTCOME_UNKNOWN
    return Answer(revision, RoutingFailure(reason, metadata=metadata))
