"""A pytest plugin that saves each failure at once, so that it survives a run that crashes or is killed."""

from __future__ import annotations

import os
from collections.abc import Generator
from itertools import chain
from pathlib import Path

import pytest

from bench import failure_reports

STALLED = "STALLED:"
"""A test that prints this has its report saved even if it passes."""
_PROPERTY = "saved_report"
_IS_NESTED = "PYTEST_CURRENT_TEST" in os.environ
"""A test that runs pytest decides itself which failures count."""


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    has_stalled = report.when == "call" and STALLED in report.capstdout
    if (report.failed or has_stalled) and not _IS_NESTED:
        parts = [f"{item.nodeid}: {report.when} {report.outcome}", report.longreprtext]
        parts += (f"--- {title}\n{content}" for title, content in report.sections)
        line = failure_reports.save(item.name, "\n\n".join(parts), _log_directories(item))
        report.user_properties.append((_PROPERTY, line))
    return report


def _log_directories(item: pytest.Item) -> set[Path]:
    """Returns the test's temporary directory, and those of fixtures such as a shared cluster."""
    fixtures = getattr(item, "funcargs", None) or {}
    found = [fixtures.get("tmp_path")]
    found += (getattr(each, "__dict__", {}).get("directory") for each in fixtures.values())
    return {each for each in found if isinstance(each, Path)}


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if line := dict(getattr(report, "user_properties", ())).get(_PROPERTY):
            terminalreporter.line(line)
