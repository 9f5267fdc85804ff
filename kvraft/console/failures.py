"""Errors in plain words, without RPC names and reason codes."""

from __future__ import annotations

import re

from starlette.exceptions import HTTPException

from kvraft.api.errors import RequestError
from kvraft.client import KvraftError, Unauthenticated
from kvraft.proxy.problems import problem_of

EXPECTED = (KvraftError, RequestError, HTTPException, ValueError)
"""The errors that bad input or a failure of the cluster can cause."""

_OUTAGE = "The cluster is unavailable: it cannot be reached, or has lost its quorum or its leader."
_OUTAGE_REASONS = ("CONNECT_FAILED", "CONNECTION_LOST", "NO_LEADER", "NOT_LEADER", "UNAVAILABLE")
_CALL = re.compile(r"^\w+ at .+? failed: ")
_REASON_AND_REST = re.compile(r"(; nothing was applied.*)?\.? \[[A-Z_]+\].*", re.DOTALL)


def status_of(error: BaseException) -> int:
    """Returns the HTTP status of an error."""
    if isinstance(error, HTTPException):
        return error.status_code
    if isinstance(error, KvraftError | RequestError):
        return problem_of(error).status
    return 400 if isinstance(error, ValueError) else 500


def cause_of(error: BaseException) -> str:
    """Returns the cause of an error as a sentence. It does not say whether a write was applied."""
    if isinstance(error, Unauthenticated):
        return "Your login has ended."
    if isinstance(error, KvraftError):
        if error.reason in _OUTAGE_REASONS or status_of(error) == 504:
            return _OUTAGE
        text = _REASON_AND_REST.sub("", _CALL.sub("", str(error)))
    elif isinstance(error, EXPECTED):
        text = error.detail if isinstance(error, HTTPException) else str(error)
    else:
        text = "internal error; see the console's log"
    return f"{text[:1].upper()}{text[1:].rstrip('.')}."
