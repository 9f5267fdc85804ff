"""The pytest plugin behind `--suite`. Every test is in exactly one suite:

    main         `make test`: the in-process tests that cover the most for their time, and the real-process
                 tests of kvraft's main job
    acceptance   `make test-acceptance`: the other short tests, and those marked `acceptance` or `needs`
    release      `make test-release test-simulated`: those marked `release`
    nightly      `make nightly`: those marked `nightly`, and all but the first case of those marked `sampled`
    kubernetes   `make kube-drill`: the directory `deploy/kube`
    systemd      `make systemd-drill`: the directory `deploy/machines`

`make test` does not compile the nodes, so `--suite=acceptance` also repeats the main suite's `ON_NODES`.

The landing gate runs the first two suites, and the release gate the others except `nightly`. `release` and
`nightly` only add cases to what the earlier suites check. A function without a case there names a test that
has one: `release(covered_by="test_x")`, or `nightly(covered_by="folder/test_file.py::test_x")`.

Each worker imports every file that it collects, so a suite skips the files that cannot have its tests.
"""

from __future__ import annotations

import ast
import math
import re
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
DRILLS = {"deploy/kube/": "kubernetes", "deploy/machines/": "systemd"}
"""The directories that are a suite of their own."""
SUITES = ("main", "acceptance", "release", "nightly", *DRILLS.values())

REAL_PROCESSES = ("clients", "cluster", "compat", "docs", "faults")
"""The directories whose tests may start nodes. They are in the acceptance suite, apart from `MAIN`."""
CELL_SCENARIOS = "sim/test_cell_"
"""The prefix of the simulated scenarios of each feature across cells. `make test` has `sim/test_cells.py`."""
ON_NODES = (
    # Failover, sessions, contacts and queues.
    "cluster/faults/test_crashes.py",
    "cluster/faults/test_exactly_once.py",
    "cluster/messaging/test_sessions.py",
    "cluster/messaging/test_contacts_groups.py",
    "cluster/messaging/test_messages.py",
    "cluster/messaging/test_receive.py",
    # A generated client, the gateway, devices on two cells, and the README's and the quickstart's commands.
    "cluster/api/test_contract.py",
    "cluster/gateway/test_gateway.py",
    "cluster/gateway/test_devices.py",
    "docs/test_docs.py",
)
MAIN = (
    *ON_NODES,
    # These start no node.
    "clients/interop/test_grpcio.py",
    "clients/test_conformance_kit.py",
    "clients/test_conformance_reference.py",
    "compat/test_surface.py",
    "docs/test_api_pages.py",
    "docs/test_capacity.py",
    "docs/test_configuration_page.py",
    "faults/crashpoints/test_strace.py",
    "faults/powerloss/test_disk.py",
    "faults/powerloss/test_strace.py",
)
DEVELOPMENT_TOOLS = (
    "deploy/",
    "unit/typing/",
    "repository/test_client_distribution.py",
    "repository/test_release.py",
)
"""The tests that need a package that `make test` does not install."""
OMITTED_FILE = TESTS / "support" / "selection" / "omitted.txt"
OMITTED = frozenset(OMITTED_FILE.read_text().split())
"""The files that add the least coverage for their time. `make select-tests` chooses them."""
ALWAYS_MAIN = (
    "cluster/faults/test_crashes.py",
    "cluster/faults/test_exactly_once.py",
    "cluster/api/test_contract.py",
    "cluster/gateway/test_gateway.py",
    "docs/test_docs.py",
    "unit/cli/test_scripts.py",
    "sim/test_simulation.py",
    "sim/test_cells.py",
    "unit/property/test_raft_cluster.py",
)
"""Never omitted: with them, `make test` has every kind of test."""
LONGEST = (
    "unit/rpc/worst_cases/test_worst_cases.py",
    "compat/test_rolling_upgrade.py",
    "clients/test_clients.py",
    "clients/chat/test_package.py",
    "clients/test_uploads.py",
    "cluster/messaging/test_media_faults.py",
    "cluster/backups/test_cell_restore.py",
    "compat/test_old_clients.py",
    "cluster/backups/test_point_in_time.py",
    "docs/test_messenger_offline.py",
    "clients/test_sources.py",
    "compat/golden/test_messengers.py",
    "compat/golden/test_releases.py",
    "clients/test_examples.py",
    "clients/chat/test_convergence.py",
    "docs/test_restoring.py",
    "compat/golden/test_replay.py",
    "clients/interop/test_grpc_go.py",
    "unit/native/test_fuzz.py",
    "sim/test_builds.py",
    "sim/test_differential.py",
    "sim/test_mutants.py",
)
"""These start first, so that no worker is left alone with one of them at the end."""

_MARKS = {"acceptance": re.compile(r"mark\.(acceptance|needs)"), "release": re.compile(r"mark\.release")}


def suite_of(item: pytest.Item) -> str:
    """Returns the name of a test's suite."""
    if drill := _drill(item.path):
        return drill
    for suite in ("nightly", "release"):
        if item.get_closest_marker(suite):
            return suite
    is_marked = item.get_closest_marker("acceptance") or item.get_closest_marker("needs")
    return "acceptance" if is_marked or _starts_in_acceptance(item.path) else "main"


@cache
def _name(file: Path) -> str:
    return file.relative_to(TESTS).as_posix()


@cache
def _drill(file: Path) -> str | None:
    name = _name(file)
    return next((suite for directory, suite in DRILLS.items() if name.startswith(directory)), None)


@cache
def _starts_in_acceptance(file: Path) -> bool:
    name = _name(file)
    if name.startswith((CELL_SCENARIOS, *DEVELOPMENT_TOOLS)) or name in OMITTED:
        return True
    return name.partition("/")[0] in REAL_PROCESSES and name not in MAIN


def _is_repeated(suite: str, file: Path) -> bool:
    """Returns whether a suite also runs the main suite's tests of a file."""
    return suite == "acceptance" and _name(file) in ON_NODES


def _is_collected(suite: str | None, file: Path) -> bool:
    if suite and (suite in DRILLS.values() or _drill(file)):
        return suite == _drill(file)
    if suite == "main":
        return not _starts_in_acceptance(file)
    if suite in _MARKS:
        is_marked = _MARKS[suite].search(file.read_text()) is not None
        return is_marked or _starts_in_acceptance(file) or _is_repeated(suite, file)
    return True


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=SUITES, help="run only the tests of this suite")
    parser.addoption("--seed-share", type=float, default=1, help="share of a nightly test's seeds to run")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    is_test_file = collection_path.match("test_*.py") and collection_path.is_relative_to(TESTS)
    if is_test_file and not _is_collected(config.option.suite, collection_path):
        return True
    return None


def _has_case_before(suite: str, module: str, name: str) -> bool:
    """Reads the marks of a test in a file that this run does not collect."""
    statements = {getattr(each, "name", None) or ast.unparse(each): each for each in ast.parse(module).body}
    marks = [each for each in statements if each.startswith("pytestmark")]
    marks += map(ast.unparse, getattr(statements.get(name), "decorator_list", ()))
    too_late = re.compile(rf"(pytestmark.*)?pytest.mark.({suite}|nightly)")
    return name in statements and not any(map(too_late.match, marks))


def _check_covered(suite: str, suites: dict[pytest.Item, str]) -> None:
    """Checks that each function of a suite has a case in an earlier one, or names a test that has."""
    earlier = SUITES[: SUITES.index(suite)]
    covered = {(item.path, item.originalname) for item in suites if suites[item] in earlier}
    collected = {item.path for item in suites}
    for item, its_suite in suites.items():
        if its_suite != suite or (item.path, item.originalname) in covered:
            continue
        covers = (mark.kwargs["covered_by"] for mark in item.iter_markers(suite) if mark.kwargs)
        file, _, name = next(covers, "").rpartition("::")
        path = TESTS / file if file else item.path
        if path in collected:
            is_covered = (path, name) in covered
        else:
            is_covered = path.exists() and _has_case_before(suite, path.read_text(), name)
        if not is_covered:
            function = f"{_name(item.path)}::{item.originalname}"
            raise pytest.UsageError(f"{function} has no case before the {suite} suite: see {__file__}")


def _beyond_share(items: list[pytest.Item], share: float) -> set[pytest.Item]:
    """Returns the nightly cases that a short run omits. Each function keeps its first seeds, at least one."""
    cases = defaultdict(lambda: defaultdict(list))
    for item in items:
        if item.get_closest_marker("nightly") and hasattr(item, "callspec"):
            cases[item.path, item.originalname][item.callspec.params.get("seed")].append(item)
    omitted = set()
    for by_seed in cases.values():
        omitted.update(*list(by_seed.values())[max(1, math.ceil(share * len(by_seed))) :])
    return omitted


@pytest.hookimpl(tryfirst=True)  # before `-m` selects by marks
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    sampled = set()
    for item in (each for each in items if each.get_closest_marker("sampled")):
        if (function := (item.path, item.originalname)) in sampled:
            item.add_marker("nightly")
        sampled.add(function)
    suites = {item: suite_of(item) for item in items}
    for suite, file in {(suite, item.path) for item, suite in suites.items()}:
        if not _is_collected(suite, file):
            raise pytest.UsageError(f"--suite={suite} would miss {_name(file)}: write its marks in that file")
    if config.option.suite:
        _check_covered("release", suites)
        _check_covered("nightly", suites)
        omitted = {item for item in items if suites[item] != config.option.suite}
        omitted -= {x for x in omitted if suites[x] == "main" and _is_repeated(config.option.suite, x.path)}
        omitted |= _beyond_share(items, config.option.seed_share)
        config.hook.pytest_deselected(items=list(omitted))
        items[:] = [item for item in items if item not in omitted]
        ranks = {TESTS / name: rank for rank, name in enumerate(LONGEST)}
        items.sort(key=lambda item: ranks.get(item.path, len(ranks)))
