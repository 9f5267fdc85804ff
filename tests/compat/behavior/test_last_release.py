"""The released tests pass on this version, except for the listed corrections.

The landing gate runs the last release's. The release gate adds the slow ones, and the Python tests of the
releases in `EARLIER_CORRECTIONS`, because the last release may itself have adjusted a test to a break.

`KVRAFT_TEST_RELEASE=0.4.0` selects another release. Expect the differences that its successors have listed.
"""

from __future__ import annotations

from pathlib import Path

import pytest

import kvraft
from tests.clients.languages import LANGUAGES
from tests.compat.behavior import changelog, kept_policies, library_tests, python_tests, transcripts
from tests.compat.behavior.corrections import CONTRADICTED, CORRECTIONS, EARLIER_CORRECTIONS, problems
from tests.compat.libraries.sources import extract
from tests.compat.releases import ROOT, Tree
from tests.unit.cli.test_scripts import utc  # noqa: F401 - a fixture

pytestmark = pytest.mark.needs("releases")

VERSION = kept_policies.VERSION
GROUPS = {
    *(f"{suite}{suffix}" for suite in python_tests.SUITES for suffix in ("", "-nightly")),
    *("transcripts", "imports", *library_tests.RUNNERS),
}
PROGRAMS = pytest.mark.needs("etcd", "helm", "prometheus", "redis", "tar")
"""What the released tests need."""
SLOW_MARKS = [pytest.mark.release, pytest.mark.needs("mount")]
SUITES = [
    pytest.param(each, marks=SLOW_MARKS if each in python_tests.SLOW_SUITES else [])
    for each in python_tests.SUITES
]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return python_tests.extract(VERSION, tmp_path_factory.mktemp("release"))


def options_of(suite: str, marks: str) -> list[str]:
    """Returns pytest's options. Only the slow suites start nodes that need the release's policies."""
    return ["-m", marks, *(["-p", kept_policies.__name__] if suite in python_tests.SLOW_SUITES else [])]


def assert_listed(group: str, found: dict[str, str]) -> None:
    if unexpected := problems(found, CORRECTIONS.get(group, {}), VERSION):
        pytest.fail("\n\n".join(f"[{group}] {each}" for each in unexpected), pytrace=False)


def test_every_correction_is_in_a_group_that_runs() -> None:
    assert CORRECTIONS.keys() <= GROUPS


def test_every_change_is_opt_in_or_corrects_a_contradiction_of_the_manual(release: Path) -> None:
    entries = changelog.changed_entries((ROOT / "CHANGELOG.md").read_text(), kvraft.__version__)
    manuals = changelog.manual_of(release), changelog.manual_of(ROOT)
    assert changelog.problems(entries, *manuals, CONTRADICTED) == []


@PROGRAMS
@pytest.mark.parametrize("suite", SUITES)
def test_python_tests_of_the_last_release_pass(release: Path, suite: str) -> None:
    options, corrected = options_of(suite, "not nightly"), CORRECTIONS.get(suite, {})
    assert_listed(suite, python_tests.differences(release, suite, *options, corrected=corrected))


@pytest.mark.release(covered_by="test_python_tests_of_the_last_release_pass")
@PROGRAMS
@pytest.mark.parametrize("suite", python_tests.SUITES)
@pytest.mark.parametrize("version", EARLIER_CORRECTIONS)
def test_python_tests_of_an_earlier_release_pass(tmp_path: Path, version: str, suite: str) -> None:
    own, later = EARLIER_CORRECTIONS[version].get(suite, {}), CORRECTIONS.get(suite, {})
    release = python_tests.extract(version, tmp_path)
    found = python_tests.differences(release, suite, "-m", "not nightly", corrected={*own, *later})
    listed = {name: each for name, each in later.items() if name in found} | own
    if unexpected := problems(found, listed, version):
        pytest.fail("\n\n".join(unexpected), pytrace=False)


@pytest.mark.nightly(covered_by="test_python_tests_of_the_last_release_pass")
@PROGRAMS
@pytest.mark.parametrize("suite", python_tests.SUITES)
def test_nightly_python_tests_of_the_last_release_pass(release: Path, suite: str) -> None:
    assert_listed(f"{suite}-nightly", python_tests.differences(release, suite, *options_of(suite, "nightly")))


@pytest.mark.usefixtures("utc")
def test_kvctl_matches_the_transcripts_of_the_last_release(release: Path, tmp_path: Path) -> None:
    assert_listed("transcripts", transcripts.differences(release, VERSION, tmp_path))


def test_kvctl_accepts_the_import_fields_of_the_last_release(release: Path) -> None:
    assert_listed("imports", transcripts.refused_fields(Tree(release)))


@pytest.mark.parametrize("language", [LANGUAGES[each].parameter for each in library_tests.RUNNERS])
def test_library_tests_of_the_last_release_pass(language, tmp_path: Path) -> None:
    released = extract(VERSION, language.name, tmp_path / "release")
    assert_listed(language.name, library_tests.differences(language.name, released, tmp_path))
