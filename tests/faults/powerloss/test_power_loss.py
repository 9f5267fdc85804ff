"""Simulates a power cut at every relevant moment of real runs, with a few images each, and checks that the
mutants are detected. `make powerloss` tries more images and more runs.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from kvraft.machine.users.queues.open_queue import OpenQueue
from tests.faults.powerloss import scenarios
from tests.faults.powerloss.checker import BAD, MEMORY, RECOVERED, Recording, check
from tests.faults.powerloss.cuts import QUICK
from tests.faults.powerloss.mutants import MUTANTS, Mutant, mutated
from tests.faults.powerloss.scenarios import recorded

SEED = 1
PUTS = 40
NAMES = ("one node", "snapshot, node 3")

pytestmark = pytest.mark.needs("strace")


@pytest.fixture
def scratch() -> Iterator[Path]:
    """A directory for thousands of disk images."""
    with tempfile.TemporaryDirectory(dir=MEMORY) as directory:
        yield Path(directory)


@pytest.fixture(scope="module")
def recordings(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Recording]:
    made = (
        recorded(partial(scenarios.one_node, puts=PUTS), tmp_path_factory.mktemp("one_node")),
        recorded(partial(scenarios.snapshot, puts=PUTS // 2), tmp_path_factory.mktemp("snapshot")),
    )
    return {recording.name: recording for recording in made}


@pytest.mark.parametrize("name", [pytest.param(NAMES[0], marks=pytest.mark.nightly), NAMES[1]])
def test_a_power_cut_loses_nothing(recordings: dict[str, Recording], scratch: Path, name: str) -> None:
    report = check(recordings[name], scratch, seed=SEED, effort=QUICK)
    assert not report.findings, report.findings
    assert report.verdicts.keys() == {RECOVERED}
    # The run must have exercised each kind of loss and recovery.
    assert report.acknowledged >= PUTS // 2
    assert report.torn_tails > 0
    assert report.replayed > 0
    assert report.opened > report.moments
    for kind in ("page", "size", "name"):
        assert any(kind in each for each in report.images if each.startswith("missing")), report.images


@pytest.mark.release(covered_by="test_a_power_cut_loses_nothing")
def test_a_power_cut_during_a_backup_loses_nothing(tmp_path: Path, scratch: Path) -> None:
    recording = recorded(scenarios.long_read, tmp_path)
    assert any(getattr(event, "name", "").startswith("undo") for event in recording.events)
    report = check(recording, scratch, seed=SEED, effort=QUICK)
    assert report.verdicts.keys() == {RECOVERED}, report.findings


@pytest.mark.release(covered_by="test_a_power_cut_loses_nothing")
def test_an_absent_device_loses_nothing(
    tmp_path: Path, scratch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    recording = recorded(scenarios.absent_device, tmp_path)
    report = check(recording, scratch, seed=SEED, effort=QUICK)
    assert report.verdicts.keys() == {RECOVERED}, report.findings
    assert report.replayed > 0
    # A mutant: the replay prunes the queue without asking the device to synchronize.
    monkeypatch.setattr(OpenQueue, "append_synchronize", lambda *_: None)
    assert "would never get" in check(recording, scratch, seed=SEED, effort=QUICK).findings[0]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "mutant", [each for each in MUTANTS if each.recording in NAMES], ids=lambda m: m.name
)
def test_durability_mutant_is_caught(recordings: dict[str, Recording], scratch: Path, mutant: Mutant) -> None:
    assert mutant.verdict in BAD
    faulty = mutated(recordings[mutant.recording], mutant)
    report = check(faulty, scratch, seed=SEED, effort=QUICK, stop_at=frozenset({mutant.verdict}))
    assert report.verdicts[mutant.verdict] > 0, report
