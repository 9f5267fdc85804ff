"""Fixtures of the push worker's tests."""

from __future__ import annotations

from functools import cache

import pytest

from kvraft.push import keys

_parse_key = cache(keys.parse_key)


@pytest.fixture(autouse=True)
def _parse_each_key_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Validating the RSA key would take half of each test's time."""
    monkeypatch.setattr(keys, "parse_key", _parse_key)
