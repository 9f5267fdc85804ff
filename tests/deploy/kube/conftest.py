"""Runs this directory's tests in the namespaces of a test cluster.

`pytest tests/deploy/kube` starts clusters, runs pytest again beside them, and ends them. To keep one between
runs, use `python -m tests.deploy.kube up`, and then
`python -m tests.deploy.kube run python -m pytest tests/deploy/kube/FILE`.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.deploy.kube import cluster, drill
from tests.deploy.kube.cache import HERE
from tests.deploy.kube.kubectl import SYSTEM_NAMESPACES, diagnosis, get, kubectl
from tests.deploy.kube.sources import copy_checkout
from tests.deploy.lab.commands import run
from tests.deploy.lab.reader import Reader

BUCKETS = ("vault", "media")


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    """Pytest calls this only if an argument is in this directory."""
    is_only_here = all(Path(each.partition("::")[0]).resolve().is_relative_to(HERE) for each in config.args)
    runs_tests = not (config.option.collectonly or config.option.help)
    if cluster.IS_INSIDE or not is_only_here or not runs_tests or cluster.obstacle():
        return None
    arguments = config.invocation_params.args
    is_whole = [Path(each).resolve() for each in config.args] == [HERE]
    options = [each for each in arguments if each not in config.args]
    try:
        return drill.run(drill.halves(options) if is_whole else [arguments])
    except KeyboardInterrupt:
        return pytest.ExitCode.INTERRUPTED


@pytest.hookimpl(tryfirst=True)
def pytest_itemcollected(item: pytest.Item) -> None:
    if not cluster.IS_INSIDE:
        item.add_marker(pytest.mark.skip(reason=cluster.obstacle() or "run tests/deploy/kube alone"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and cluster.IS_INSIDE:
        report.sections.append(("cluster", diagnosis()))
    return report


@pytest.fixture(autouse=True)
def empty_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Deletes what earlier tests have left, which can be inspected until then. Pushed images stay."""
    monkeypatch.setenv("PATH", cluster.PATH)  # tests/support/requirements.py has narrowed it
    kubectl("config", "set-context", "--current", "--namespace=default")
    for name in {each["metadata"]["name"] for each in get("namespaces")} - set(SYSTEM_NAMESPACES):
        kubectl("delete", "statefulsets,deployments,jobs", "--all", "--namespace", name, "--wait=false")
        kubectl("delete", "pods", "--all", "--namespace", name, "--grace-period=1", "--wait=false")
        kubectl("delete", "namespace", name)
    commands = (f"s3.bucket.{verb} -name {name}\n" for name in BUCKETS for verb in ("delete", "create"))
    run("weed", "shell", "-master=127.0.0.1:9333", stdin="".join(commands))


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    """A terminal in a copy of the checkout."""
    copy_checkout(tmp_path / "kvraft")
    reader = Reader(tmp_path / "kvraft", tmp_path)
    yield reader
    reader.close()
