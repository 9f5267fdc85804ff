from __future__ import annotations

import pytest

from kvraft.restore import state_reader
from tests.unit.restore.sites import world  # noqa: F401 - a fixture


@pytest.fixture(autouse=True)
def _reads_here(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reads sound states without the half second that a new process takes."""
    if "reads_apart" not in request.fixturenames:
        monkeypatch.setattr(state_reader, "read_in_child", state_reader.read)


@pytest.fixture
def reads_apart() -> None:
    """States are read in another process, as they are by the command."""
