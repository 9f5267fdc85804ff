"""A removed keyword argument is ignored, with one log line."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Sequence
from typing import Any

import pytest

from kvraft.client.arguments import checked, ignores_removed

pytestmark = pytest.mark.filterwarnings("error")


def _service() -> Any:
    @checked
    class Service:
        @ignores_removed
        async def count(self, names: Sequence[str], *, extra: int = 0) -> int:
            return len(names) + extra

    return Service()


def test_removed_keyword_does_not_change_the_result() -> None:
    assert asyncio.run(_service().count(["a"], extra=1, silent_messages=True)) == 2


def test_removed_keyword_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    service = _service()
    for _ in range(2):
        asyncio.run(service.count([], silent_messages=False))
    (line,) = caplog.messages
    assert "count(): silent_messages is ignored" in line


def test_other_unknown_keyword_is_refused() -> None:
    with pytest.raises(TypeError, match="silent_mesages"):
        _service().count([], silent_mesages=True)


def test_other_arguments_are_still_checked() -> None:
    with pytest.raises(TypeError, match="expected a list of str"):
        _service().count("a", silent_messages=True)


def test_method_remains_a_coroutine_function() -> None:
    assert inspect.iscoroutinefunction(_service().count)
