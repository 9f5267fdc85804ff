"""The `authorization` of a call: what a client writes there, and what a node reads."""

from __future__ import annotations

_SCHEME = "Bearer "

ANONYMOUS = "anonymous"
"""In place of a token, by whoever asks for others (a gateway, a console) that have shown none: its own
certificate would speak for them otherwise."""

CLIENT_HEADER = "kvraft-client"
"""Metadata with an unguessable ID of one client. A token sent with it refreshes that client's open
streams."""
FIND_LEADER_HEADER = "kvraft-find-leader"
"""Metadata with which Status includes the leader's client address even for an end user."""


def header_of(token: str) -> str:
    """Returns the value of the header that shows a token."""
    return _SCHEME + token


def token_in(header: str) -> str:
    """Returns the token in an `authorization`, whose scheme can be left out."""
    return header[len(_SCHEME) :] if header[: len(_SCHEME)].lower() == _SCHEME.lower() else header
