"""Options of the test suite, and how its random tests are seeded.

Every random test is the same in every run: the profile `fixed` derives its examples from the test's own
code, and few of them, since the next run would not see others. `make nightly` chooses the profile `fresh`,
which tries more, and a seed, which it prints; an example that fails there is added to its test with
`@example`.

Tests patch functions and classes, so the test process runs the interpreted modules unless
`KVRAFT_TEST_COMPILED=1`. Nodes in child processes use the compiled modules if they were built.
"""

from __future__ import annotations

import fcntl
import gc
import os
import signal
import sys
from collections.abc import Generator
from contextlib import suppress

import pytest
import structlog
from hypothesis import HealthCheck, settings

import tests.support.late_accepts
import tests.support.tar_filter  # noqa: F401
from kvraft import compiled
from tests.support import environment, launcher, requirements, runtimes, saved_reports, slowest, suites

if os.environ.get("KVRAFT_TEST_COMPILED") != "1":
    compiled.disable()

settings.register_profile("fixed", derandomize=True, max_examples=40, database=None, deadline=None)
settings.register_profile(
    "fresh",
    derandomize=False,  # the default is True where the variable CI is set
    max_examples=200,
    database=None,
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("fixed")

# A shell starts what runs in the background with SIGINT and SIGQUIT ignored, and nohup ignores SIGHUP.
# Children would inherit that, and tests send them all. A handler, even an empty one, is not inherited.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda *_: None)

gc.set_threshold(20_000)
os.environ.setdefault("MAVEN_OPTS", " ".join(runtimes.SHORT_LIVED_JVM))
# For the tests that install kvraft. pip would split a path at its spaces.
os.environ["PIP_CONSTRAINT"] = os.environ["PIP_BUILD_CONSTRAINT"] = requirements.LOCK.as_uri()


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(environment.Plugin())
    config.pluginmanager.register(requirements.Plugin(config))
    launcher.install()


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """The modules and tests live until the end. Unless frozen, each full collection traverses them all."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """All workers collect the same files at the same time. In a fresh checkout, the lock lets one compile a
    file and the others load its bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as file:
        with suppress(OSError):  # NFS locks only files that are open for writing
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, object, object]:
    """A failure's report parses source files. If a finalizer logs a traceback meanwhile, which parses too,
    early releases of Python 3.11 raise SystemError, and the run ends without any report."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        return (yield)
    finally:
        if was_enabled:
            gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    launcher.is_enabled = sys.platform == "linux" and not item.get_closest_marker("cold_start")


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown() -> None:
    """A command that runs in the test's process configures the log, with a stream that the test closes."""
    structlog.reset_defaults()


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.register(suites)
    pluginmanager.register(slowest)
    pluginmanager.register(saved_reports)
    parser.addoption(
        "--rewrite-scripts",
        action="store_true",
        help="record what the golden scripts print now; read the diff before you keep it",
    )
