"""A directory of `kvraft init`, and the imitated machines on which `kvraft apply` has installed it.

A later `kvraft apply` refuses a machine whose records it does not recognize, so they are stored data.
"""

from __future__ import annotations

import contextlib
import tarfile
import tempfile
from pathlib import Path

import pytest

from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.targets import Reader
from kvraft.commands.init.additions import Existing
from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation

ARCHIVE = "deployment.tar.xz"


def record(archive: Path) -> None:
    with tempfile.TemporaryDirectory() as path, pytest.MonkeyPatch.context() as patch:
        root = Path(path)
        station = Workstation(root, Network(root / "machines", patch))
        station.apply("--wheels", station.wheels())
        with tarfile.open(archive, "w:xz") as opened:
            for each in (station.chat, *sorted(root.glob("machines/*/[eov]*"))):
                opened.add(each, each.relative_to(root))


def check(archive: Path, root: Path, version: str) -> None:
    """Asserts that this version finds each machine as `version` has left it. It only inspects them, so the
    result does not depend on the expiry of the certificates."""
    with pytest.MonkeyPatch.context() as patch:
        network = Network(root / "machines", patch)
        for host in (*NODES, GATEWAY):
            network.wipe(host)
        with tarfile.open(archive) as opened:
            opened.extractall(root, filter="data")
        targets = Reader(Existing(root / "chat", None), None, []).targets()
        assert [each.name for each in targets] == ["node1", "node2", "node3", "gateway"]
        for target in targets:
            with contextlib.closing(network.connect(target.destination)) as connection:
                plan = Plan(target, connection)
            assert plan.record is not None, plan.other_identity
            assert plan.found.keys() >= plan.record["digests"].keys() > set()
            assert [path for path in plan.found if plan.is_edited(path)] == []
            build = plan.software["build"]
            assert plan.software["version"] == version
            assert plan.software["prepared"] == {build: ["gateway"] if target.name == "gateway" else []}
            assert plan.record["running"] != "", "a restart would be due"
        assert targets[-1].machine_file.read_text().strip() == GATEWAY
