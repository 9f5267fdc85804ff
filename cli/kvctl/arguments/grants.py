"""Grants as they are typed: `write:keys:config/`, `read:users:acme/`, `admin:cluster`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvraft.config.values import ExplainedError, Kind

if TYPE_CHECKING:
    from kvraft.client import Grant


def _read_grant(text: str) -> Grant:
    from kvraft.client import Grant

    try:
        return Grant.parse(text)
    except ValueError as error:
        raise ExplainedError(str(error)) from None


GRANT = Kind("a grant", "GRANT", _read_grant)
