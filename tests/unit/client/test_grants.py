"""Grants as they are typed and shown."""

from __future__ import annotations

import pytest

from kvraft.client import Access, Grant, KeyRange


@pytest.mark.parametrize(
    "text", ["write:keys:config/", "read:keys:", "read:users:acme:", "admin:cluster", "read:all-data"]
)
def test_grant_text_round_trips(text: str) -> None:
    assert str(Grant.parse(text)) == text


def test_range_grant_is_formatted_with_its_bounds() -> None:
    assert str(Grant(Access.READ, KeyRange(b"a", b"c\xff"))) == "read:keys:a..c\\xff"


@pytest.mark.parametrize("text", ["", "write", "write:", "own:keys:a", "read:nodes", "admin:keys"])
def test_invalid_grant_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="access levels: read, write, admin"):
        Grant.parse(text)
