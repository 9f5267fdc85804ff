"""Makes log files deterministic, so that tests can compare their bytes."""

from __future__ import annotations

import secrets

import pytest


@pytest.fixture(autouse=True)
def _same_seed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gives every log the same seed."""
    monkeypatch.setattr(secrets, "randbits", lambda _: 5)
