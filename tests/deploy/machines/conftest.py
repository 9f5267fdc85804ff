"""Runs this directory's tests in sites of their own.

`pytest tests/deploy/machines` prepares the cache, and runs pytest again in them. Any test runs alone, as with
`-k reboots`. With `--pdb`, the machines stay up at a failure: see `Machine.console`.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.deploy.machines import drill, site
from tests.deploy.machines.cache import HERE
from tests.deploy.machines.deployment import Deployment, deploy

_FAILED = pytest.StashKey[bool]()
_current: list[Deployment] = []
"""At most one, because they all have the manual's addresses."""


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    """Pytest calls this only if an argument is in this directory."""
    is_only_here = all(Path(each.partition("::")[0]).resolve().is_relative_to(HERE) for each in config.args)
    runs_tests = not (config.option.collectonly or config.option.help)
    if site.NAME or not is_only_here or not runs_tests or site.obstacle():
        return None
    arguments = config.invocation_params.args
    is_whole = [Path(each).resolve() for each in config.args] == [HERE] and not config.option.keyword
    try:
        if is_whole and not config.option.usepdb:
            return drill.run_all([each for each in arguments if each not in config.args])
        return drill.run_some(arguments)
    except KeyboardInterrupt:
        return pytest.ExitCode.INTERRUPTED


@pytest.hookimpl(tryfirst=True)
def pytest_itemcollected(item: pytest.Item) -> None:
    if not site.NAME:
        item.add_marker(pytest.mark.skip(reason=site.obstacle() or "run tests/deploy/machines alone"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
        print(f"\nFAILED {report.longreprtext}", flush=True)  # the summary is minutes away
        for each in _current:
            print(each.diagnosis(), flush=True)
    return report


def _discard() -> None:
    while _current:
        _current.pop().destroy()


@pytest.fixture(scope="session", autouse=True)
def machines_are_destroyed() -> Iterator[None]:
    yield
    _discard()


@pytest.fixture
def empty(request: pytest.FixtureRequest) -> Iterator[Deployment]:
    """A site without machines."""
    _discard()
    _current.append(Deployment())
    yield _current[0]
    _keep_if_usable(request)


@pytest.fixture
def deployment(request: pytest.FixtureRequest) -> Iterator[Deployment]:
    """The three nodes and the gateway of deploying.md, which the previous test may have left."""
    if not _current:
        deploy(request.getfixturevalue("empty"))
    yield _current[0]
    _keep_if_usable(request)


def _keep_if_usable(request: pytest.FixtureRequest) -> None:
    if request.node.stash.get(_FAILED, False) or not all(each.is_reusable for each in _current):
        _discard()
