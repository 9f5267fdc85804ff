"""The pytest plugin that writes the CPU time and the covered lines of each test file."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.support.selection import recorder


class Measurement:
    """Attributes the work of a worker and its children to the file that it is running."""

    def __init__(self, directory: Path) -> None:
        sources = (directory / recorder.SOURCES).read_text().splitlines()
        (directory / f"{os.getpid()}.map").write_bytes(bytes(len(sources) * recorder.LINES_PER_SOURCE))
        self._hits = recorder.record(directory)
        self._output = directory / f"{os.getpid()}.jsonl"
        self._cpu_s = 0.0

    def _write(self, file: str) -> None:
        lines = [each.start() for each in re.finditer(b"\x01", self._hits)]
        self._hits[:] = bytes(len(self._hits))
        sys.monitoring.restart_events()
        before_s, self._cpu_s = self._cpu_s, sum(os.times()[:4])
        with self._output.open("a") as output:
            print(json.dumps({"file": file, "cpu_s": self._cpu_s - before_s, "lines": lines}), file=output)

    def pytest_collection_finish(self) -> None:
        self._write(recorder.IMPORTS)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
        result = yield
        if nextitem is None or nextitem.path != item.path:
            self._write(item.path.relative_to(item.config.rootpath / "tests").as_posix())
        return result


# On import, because conftest.py imports the product before any hook runs.
_is_worker = "PYTEST_XDIST_WORKER" in os.environ
_measurement = Measurement(Path(os.environ[recorder.DIRECTORY_VARIABLE])) if _is_worker else None


def pytest_configure(config: pytest.Config) -> None:
    if _measurement is not None:
        config.pluginmanager.register(_measurement)
