"""The nightly audit passes only if it has checked packages and found nothing."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.deploy.vulnerabilities import judge
from tests.support import nightly

OURS = {"name": "kvraft", "skip_reason": "distribution marked as editable"}
UNKNOWN = {"name": "lmdb", "skip_reason": "Dependency not found on PyPI and could not be audited"}
CLEAN = {"name": "h11", "version": "0.16.0", "vulns": []}
VULNERABLE = {"name": "h11", "version": "0.1", "vulns": [{"id": "PYSEC-1", "fix_versions": ["0.2"]}]}


@pytest.mark.parametrize(
    ("packages", "code", "output"),
    [
        ([CLEAN], 0, ""),
        ([UNKNOWN], nightly.SKIPPED, "SKIPPED: pip-audit could check none of the 1 packages\n"),
        ([UNKNOWN, CLEAN], 0, "SKIPPED 1 of 2 packages: lmdb\n"),
        ([VULNERABLE], 1, "h11 0.1: PYSEC-1, fixed in 0.2\n"),
    ],
)
def test_the_audit_reports_unchecked_and_vulnerable_packages(
    packages: list[dict[str, Any]], code: int, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert judge(json.dumps({"dependencies": [OURS, *packages]})) == code
    assert capsys.readouterr().out == output


def test_a_skipped_step_is_not_counted_as_passed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = [nightly.Step("audit", f"sh -c 'exit {nightly.SKIPPED}'"), nightly.Step("other", "true")]
    monkeypatch.setattr(nightly, "steps", lambda _: steps)
    assert nightly.main([]) == 0
    output = capsys.readouterr().out
    assert "audit: SKIPPED" in output
    assert output.endswith("1 passed, 0 failed, 1 skipped\n")
