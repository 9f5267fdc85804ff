"""The runner behind `make nightly`."""

from pathlib import Path

import pytest

from bench import failure_reports
from tests.support import nightly
from tests.support.nightly import Step


@pytest.mark.parametrize("is_simulated", [False, True])
def test_a_failed_step_fails_the_run_and_the_others_still_run(
    is_simulated: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    steps = [
        Step("broken", "sh -c 'echo the $0; exit 1' cause", is_simulated=is_simulated),
        Step("impossible", f"sh -c 'exit {nightly.SKIPPED}'"),
        Step("real", f"touch {tmp_path / 'real'}"),
        Step("simulated", f"touch {tmp_path / 'simulated'}", is_simulated=True),
    ]
    monkeypatch.setattr(nightly, "steps", lambda _: steps)
    monkeypatch.setattr(failure_reports, "DIRECTORY", tmp_path / "failures")
    assert nightly.main(["1"]) == 1
    output = capfd.readouterr().out
    assert "the cause" in output
    assert output.endswith("2 passed, 1 failed, 1 skipped\n")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["failures", "real", "simulated"]
    (report,) = tmp_path.glob("failures/*/report.txt")
    assert report.parent.name in output
    assert steps[0].command in report.read_text()


@pytest.mark.parametrize(("part", "code"), [("simulated", 0), ("real", 1), ("other", 2)])
def test_a_part_runs_alone(monkeypatch: pytest.MonkeyPatch, tmp_path, part: str, code: int) -> None:
    steps = [Step("passes", "python -c pass", is_simulated=True), Step("fails", "python -c 1/0")]
    monkeypatch.setattr(nightly, "steps", lambda _: steps)
    monkeypatch.setattr(nightly.failure_reports, "save", lambda *_: tmp_path)
    assert nightly.main(["1", part]) == code
