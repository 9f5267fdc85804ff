"""The last release's own tests pass on this version, except for the listed corrections.

`KVRAFT_TEST_RELEASE=0.4.0` selects another release. Expect the differences that its successors have listed.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.cli.test_scripts import utc  # noqa: F401 - a fixture
from tests.clients.languages import LANGUAGES
from tests.compat.behavior import library_tests, python_tests, transcripts
from tests.compat.behavior.corrections import CORRECTIONS, problems
from tests.compat.libraries.sources import extract
from tests.compat.releases import EARLIER, Tree

pytestmark = pytest.mark.needs("releases")

VERSION = os.environ.get("KVRAFT_TEST_RELEASE", EARLIER[-1])
GROUPS = {
    *(f"{suite}{suffix}" for suite in python_tests.SUITES for suffix in ("", "-nightly")),
    *("transcripts", "imports", *library_tests.RUNNERS),
}


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return python_tests.extract(VERSION, tmp_path_factory.mktemp("release"))


def assert_listed(group: str, found: dict[str, str]) -> None:
    if unexpected := problems(found, CORRECTIONS.get(group, {}), VERSION):
        pytest.fail("\n\n".join(f"[{group}] {each}" for each in unexpected), pytrace=False)


def test_every_correction_is_in_a_group_that_runs() -> None:
    assert CORRECTIONS.keys() <= GROUPS


@pytest.mark.needs("etcd", "helm", "redis")
@pytest.mark.parametrize("suite", python_tests.SUITES)
def test_python_tests_of_the_last_release_pass(release: Path, suite: str) -> None:
    corrected = CORRECTIONS.get(suite, {})
    assert_listed(suite, python_tests.differences(release, suite, "-m", "not nightly", corrected=corrected))


@pytest.mark.nightly(covered_by="test_python_tests_of_the_last_release_pass")
@pytest.mark.needs("etcd", "helm", "redis")
@pytest.mark.parametrize("suite", python_tests.SUITES)
def test_nightly_python_tests_of_the_last_release_pass(release: Path, suite: str) -> None:
    assert_listed(f"{suite}-nightly", python_tests.differences(release, suite, "-m", "nightly"))


@pytest.mark.usefixtures("utc")
def test_kvctl_matches_the_transcripts_of_the_last_release(release: Path, tmp_path: Path) -> None:
    assert_listed("transcripts", transcripts.differences(release, VERSION, tmp_path))


def test_kvctl_accepts_the_import_fields_of_the_last_release(release: Path) -> None:
    assert_listed("imports", transcripts.refused_fields(Tree(release)))


@pytest.mark.parametrize("language", [LANGUAGES[each].parameter for each in library_tests.RUNNERS])
def test_library_tests_of_the_last_release_pass(language, tmp_path: Path) -> None:
    released = extract(VERSION, language.name, tmp_path / "release")
    assert_listed(language.name, library_tests.differences(language.name, released, tmp_path))
