"""Grants as they are typed and shown."""

from __future__ import annotations

import pytest

from kvraft.client import Access, Grant, KeyRange


@pytest.mark.parametrize(
    "text", ["write:keys:config/", "read:keys:", "read:users:acme:", "admin:cluster", "read:all-data"]
)
def test_a_grant_is_shown_as_it_is_typed(text: str) -> None:
    assert str(Grant.parse(text)) == text


def test_a_range_is_shown_by_its_bounds() -> None:
    assert str(Grant(Access.READ, KeyRange(b"a", b"c\xff"))) == "read:keys:a..c\\xff"


@pytest.mark.parametrize("text", ["", "write", "write:", "own:keys:a", "read:nodes", "admin:keys"])
def test_what_grants_nothing_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="access levels: read, write, admin"):
        Grant.parse(text)
