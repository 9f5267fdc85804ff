"""Grants as they are typed: `write:keys:config/`, `read:users:acme/`, `admin:cluster`."""

from __future__ import annotations

from kvctl import library
from kvraft.config.values import ExplainedError, Kind


def _read_grant(text: str) -> library.Grant:
    try:
        return library.Grant.parse(text)
    except ValueError as error:
        raise ExplainedError(str(error)) from None


GRANT = Kind("a grant", "GRANT", _read_grant)
