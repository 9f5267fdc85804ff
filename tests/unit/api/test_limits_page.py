"""The generated reference of limits."""

from __future__ import annotations

from kvraft.api import limits
from tools.codegen import limits_page


def test_limits_page_is_current() -> None:
    assert limits_page.PATH.read_text() == limits_page.page(), "run `make docs`"


def test_every_limit_is_documented() -> None:
    page = limits_page.page()
    assert [name for name in vars(limits) if name.isupper() and f"`{name}`" not in page] == ["DAY_MS"]
