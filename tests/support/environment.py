"""The pytest plugin that keeps the user's settings out of the tests.

Every test starts with the same umask, locale and time zone, and without the variables that configure kvraft,
a proxy or a terminal. A test of such a setting makes it itself.
"""

from __future__ import annotations

import locale
import os
import re
import tempfile
import time
from contextlib import suppress

import pytest

from tests.support import suites

_REMOVED = re.compile(
    r"KVRAFT_(?!TEST_|KUBE_|MACHINES_|RECORD_SEEDS$|COMPILE$|PURE_PYTHON$|TRANSPORT$)|OTEL_|LC_"
    r"|(LANGUAGE|COLUMNS|LINES|NO_COLOR|FORCE_COLOR|TTY_COMPATIBLE|TTY_INTERACTIVE)$"
)
_FIXED = {"LANG": "C.UTF-8", "TZ": "UTC", "TERM": "xterm"}
_LOOPBACK = "127.0.0.1,localhost,::1"


def _prefer_plain_temporary_directory() -> None:
    """Tests put temporary paths into command lines and Unix socket addresses, which have about 100 bytes."""
    if not re.fullmatch(r"[\w/.-]{,20}", tempfile.gettempdir(), re.ASCII) and os.access("/tmp", os.W_OK):
        os.environ["TMPDIR"] = tempfile.tempdir = "/tmp"


class Plugin:
    """Resets the environment of each process that runs tests."""

    def __init__(self) -> None:
        _prefer_plain_temporary_directory()
        self._proxies = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
        if self._proxies:
            exempt = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
            self._proxies |= dict.fromkeys(
                ("no_proxy", "NO_PROXY"), ",".join(filter(None, (exempt, _LOOPBACK)))
            )

    def _remove_proxies(self) -> None:
        for name in self._proxies:
            os.environ.pop(name, None)

    def pytest_collectstart(self, collector: pytest.Collector) -> None:
        # The parent of parallel workers collects nothing, so it passes the user's proxies on to them.
        if isinstance(collector, pytest.Session):
            for name in list(filter(_REMOVED.match, os.environ)):
                del os.environ[name]
            self._remove_proxies()
            os.environ.update(_FIXED)
            with suppress(locale.Error):  # older macOS lacks it
                locale.setlocale(locale.LC_CTYPE, _FIXED["LANG"])
            time.tzset()
            os.umask(0o022)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """The tests of the other suites may download packages."""
        if suites.suite_of(item) == "main":
            self._remove_proxies()
        else:
            os.environ.update(self._proxies)
