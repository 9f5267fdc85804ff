from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.workstation import GATEWAY, Workstation


@pytest.fixture
def network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Network:
    return Network(tmp_path / "machines", monkeypatch)


@pytest.fixture
def new(tmp_path: Path, network: Network) -> Workstation:
    """A directory for three nodes and a gateway, whose machines are bare."""
    return Workstation(tmp_path, network)


@pytest.fixture
def installed(new: Workstation, network: Network) -> Workstation:
    network[GATEWAY].broken["--check"] = 0, ""  # saves a process; other tests check the same files
    new.apply("--wheels", new.wheels())
    network[GATEWAY].broken.clear()
    network.starts.clear()
    return new
