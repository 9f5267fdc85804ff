"""The properties of an error reason. `reasons` lists the reasons."""

from __future__ import annotations

from enum import Enum
from typing import Literal

Applied = Literal["no", "unknown"]
"""Whether the call took effect: "no" is final; "unknown" means that it may have, or still may."""

Action = Literal["give up", "repeat", "repeat elsewhere", "register again"]
"""How a client handles the error: report it, retry, fail over to another node or register a new client ID."""

Row = tuple[str, str, str, Applied, Action, int, int]


def row(
    code: str,
    what: str,
    advice: str = "",
    *,
    applied: Applied = "no",
    action: Action = "give up",
    number: int = 0,
    retry_after_ms: int = 0,
) -> Row:
    return code, what, advice, applied, action, number, retry_after_ms


class ReasonRow(Enum):
    """An enum whose values are made by `row`."""

    def __init__(  # noqa: PLR0917 - an enum hands its rows over in this way
        self,
        code: str,
        what: str,
        advice: str,
        applied: Applied,
        action: Action,
        number: int,
        retry_after_ms: int,
    ) -> None:
        self.code = code
        """Name of the gRPC status code."""
        self.what = what
        """Description. `{subject}` is a placeholder for the ID or limit concerned."""
        self.advice = advice
        """Suggested remedy."""
        self.applied: Applied = applied
        self.action: Action = action
        self.number = number
        """On-disk code if the state machine returns this reason, otherwise 0."""
        self.retry_after_ms = retry_after_ms
        """Suggested retry delay in milliseconds (0: unknown)."""
