"""A pytest plugin that ends the output of a suite with its slowest files."""

from __future__ import annotations

from collections import Counter
from itertools import chain

import pytest

FILES = 15


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    seconds, cases = Counter(), Counter()
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            seconds[report.fspath] += report.duration
            cases[report.fspath] += report.when == "setup"
    if config.getoption("suite", None) and seconds.total():
        terminalreporter.section("slowest files, including their fixtures")
        terminalreporter.line("seconds  share  cases  file")
        for file, spent in seconds.most_common(FILES):
            terminalreporter.line(f"{spent:7.0f}  {spent / seconds.total():5.0%}  {cases[file]:5}  {file}")
