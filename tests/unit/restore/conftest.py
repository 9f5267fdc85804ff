from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from kvraft.restore import inspection
from tests.unit.restore.sites import world  # noqa: F401 - a fixture


class InThisProcess(ThreadPoolExecutor):
    """Reads sound states without the half second that a new process takes."""

    def __init__(self, **_: object) -> None:
        super().__init__(max_workers=1)


@pytest.fixture(autouse=True)
def _reads_here(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if "reads_apart" not in request.fixturenames:
        monkeypatch.setattr(inspection, "ProcessPoolExecutor", InThisProcess)


@pytest.fixture
def reads_apart() -> None:
    """States are read in another process, as they are by the command."""
