"""A change of behavior is found although today's tests expect it, and a refactoring is not."""

from __future__ import annotations

from pathlib import Path

import pytest

import kvraft
from kvraft.machine import features
from tests.clients.languages import LANGUAGES
from tests.compat.behavior import changelog, library_tests, python_tests, transcripts
from tests.compat.behavior.corrections import Correction, problems
from tests.compat.behavior.selection import Module
from tests.compat.releases import ROOT, unpack
from tests.unit.cli.test_scripts import utc  # noqa: F401 - a fixture

RELEASED = """
import pytest
from kvctl.moved import ExitCode
from tests.unit.cli.former_helpers import Run

WARNING = ""

def test_put_is_quiet(run: Run):
    assert run("put", "k", "v").stderr == WARNING

def test_put_succeeds(run: Run):
    assert (run("put", "k", "v").exit_code, WARNING) == (0, "")

def test_private(run: Run):
    assert (ExitCode.OK, run("put", "k", "v").stderr) == (0, WARNING)

def test_unchanged():
    pytest.fail("today's copy has already run")
"""
PLANTED = """
import click
from kvctl.root import kvctl

put = kvctl.get_command(click.Context(kvctl), "put")
callback = put.callback
put.callback = lambda **options: (callback(**options), click.echo("planted", err=True, nl=False))
"""


def write(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


def test_a_planted_change_is_found_although_its_test_was_adjusted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    adjusted = RELEASED.replace('WARNING = ""', 'WARNING = "planted"').replace("former_helpers", "conftest")
    adjusted = adjusted.replace("kvctl.moved", "kvctl.exit_codes")
    write(tmp_path / "release/tests/unit/cli/test_put.py", RELEASED)
    write(tmp_path / "today/tests/unit/cli/test_put.py", adjusted)
    write(tmp_path / "plugins/planted.py", PLANTED)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "plugins"), prepend=":")
    found = python_tests.differences(tmp_path / "release", "kvctl", "-p", "planted", today=tmp_path / "today")
    assert list(found) == ["unit.cli.test_put.test_put_is_quiet", "unit.cli.test_put.test_private"]
    assert "'planted' == ''" in found["unit.cli.test_put.test_put_is_quiet"]


def test_a_corrected_test_does_not_run_and_counts_only_if_it_has_changed(tmp_path: Path) -> None:
    write(tmp_path / "release/tests/unit/cli/test_put.py", "def test_a(): assert 1\ndef test_b(): assert 3")
    write(tmp_path / "today/tests/unit/cli/test_put.py", "def test_a(): assert 2\ndef test_b(): assert 3")
    listed = ["unit.cli.test_put.test_a", "unit.cli.test_put.test_b"]
    found = python_tests.differences(
        tmp_path / "release", "kvctl", today=tmp_path / "today", corrected=listed
    )
    assert list(found) == listed[:1]


MODULE = """
import pytest
from kvraft.client import Client

pytestmark = pytest.mark.cold_start

@pytest.fixture
def limit():
    return 1

@pytest.fixture(autouse=True)
def always():
    return 2

@pytest.mark.parametrize("size", [3])
def test_it(limit, size):
    "Checks it."
    assert Client.limit == limit
"""


@pytest.mark.parametrize(
    ("old", "new", "runs"),
    [
        ("return 1", "return 0", True),
        ("return 2", "return 0", True),
        ("[3]", "[0]", True),
        ("kvraft.client", "kvraft.testing", True),
        ("mark.cold_start", "mark.nightly", True),
        ("def test_it", "def it", True),
        ("def test_it", "def test_renamed", False),
        ("mark.cold_start", "mark.acceptance", False),
        ("Checks it.", "Checks the limit.", False),
        ("import pytest", "import pytest, os\ndef test_more(): assert os", False),
    ],
)
def test_a_test_runs_again_only_if_what_it_checks_has_changed(old: str, new: str, runs: bool) -> None:
    assert Module(MODULE).missing_from(Module(MODULE.replace(old, new))) == (["test_it"] if runs else [])


def test_a_test_does_not_run_again_because_its_only_mark_is_gone() -> None:
    plain = "def test_it(): assert 1"
    assert Module(f"import pytest\n@pytest.mark.slow\n{plain}").missing_from(Module(plain)) == []


def test_a_test_runs_again_if_a_file_that_it_reads_has_changed() -> None:
    module = Module("def test_it():\n    run(Path(__file__).with_name('program.py'))")
    assert module.missing_from(module, {"program.py"}) == ["test_it"]
    assert module.missing_from(module, {"other.py"}) == []


@pytest.mark.parametrize(
    ("old", "new", "differs"),
    [
        ('{"a": [{"b": 1}]}', '{"a": [{"b": 1, "c": 2}], "d": 3}', False),
        ('{"feature_level": 1}', f'{{"feature_level": {features.LATEST}}}', False),
        ("ID  LEVEL\n7   1", f"ID    LEVEL\n7     {features.LATEST}", False),
        ("kvctl 0.2.0", f"kvctl {kvraft.__version__}", False),
        ('{"a": [{"b": 1}]}', '{"a": [{"c": 1}]}', True),
        ('{"a": 1}', '{"a": true}', True),
        ('{"count": 1}', f'{{"count": {features.LATEST}}}', True),
        ("done", "done\nexit code 3", True),
        ("revision 1", "revision 2", True),
    ],
)
def test_a_transcript_may_only_gain_fields(old: str, new: str, differs: bool) -> None:
    changed = transcripts.Comparison("0.2.0", 1).changed(f"$ kvctl it\n{old}\n", f"$ kvctl it\n{new}\n")
    assert list(changed) == (["kvctl it"] if differs else [])


@pytest.mark.usefixtures("utc")
def test_a_transcript_that_was_rewritten_is_replayed(tmp_path: Path) -> None:
    write(tmp_path / transcripts.SCRIPTS / "keys.txt", "$ kvctl put k v\nrevision 1\n$ kvctl get k\nother\n")
    assert transcripts.differences(tmp_path, "0.2.0", tmp_path) == {"keys.txt: kvctl get k": "- other\n+ v"}


@pytest.mark.parametrize("language", [LANGUAGES[each].parameter for each in library_tests.RUNNERS])
def test_a_library_that_places_users_differently_is_found(language, tmp_path: Path) -> None:
    files = language.directory.glob(library_tests.RUNNERS[language.name][0])
    (file,) = (each for each in files if each.name.lower().startswith("regions"))
    for each in file.parent.glob("*_test.go"):
        write(tmp_path / "release" / each.relative_to(language.directory), each.read_text())
    released = tmp_path / "release" / file.relative_to(language.directory)
    write(released, file.read_text().replace("753", "754"))
    ((name, text),) = library_tests.differences(language.name, tmp_path / "release", tmp_path).items()
    assert name.startswith(f"{file.name}: ")
    assert "753" in text


@pytest.mark.needs("go")
def test_a_released_test_that_does_not_compile_is_a_difference(tmp_path: Path) -> None:
    write(tmp_path / "release/kvraft/gone_test.go", "package kvraft\n\nvar _ = gone\n")
    found = library_tests.differences("go", tmp_path / "release", tmp_path)
    assert "undefined: gone" in found["gone_test.go: compilation"]


def test_only_complete_entries_for_real_differences_are_accepted() -> None:
    words = "A `sub` of `~` and 32 hexadecimal digits gets another user ID"
    assert words in " ".join((ROOT / "CHANGELOG.md").read_text().split())
    listed = {"changed": Correction("It was wrong.", words)}
    assert problems({"changed": "diff"}, listed, "0.4.0") == []
    assert problems({"changed": "diff"}, {}, "0.4.0") == ["changed differs from 0.4.0:\ndiff"]
    assert problems({}, listed, "0.4.0") == ["changed is listed, but does not differ"]
    assert problems({"changed": "diff"}, listed, "0.5.0") == [
        "changed needs a reason, and words that the changelog has after 0.5.0"
    ]


@pytest.mark.parametrize(
    ("entry", "promise", "is_accepted"),
    [
        ("With `new_key`, a put fails.", None, True),
        ("Level 8: with [`--new-flag`](docs/a.md), a put fails.", None, True),
        ("With `old_key`, a put fails.", None, False),
        ("With `undocumented`, a put fails.", None, False),
        ("Level 8: a put fails. `new_key` restores it.", None, False),
        ("Now a put fails.", "A large put is refused", True),
        ("Now a put fails.", "An invented promise", False),
        ("Now a get fails.", "A large put is refused", False),
    ],
)
def test_a_change_needs_a_new_setting_or_a_contradicted_promise(
    entry: str, promise: str | None, is_accepted: bool
) -> None:
    released = "A large put is refused. See `old_key`."
    contradicted = {"a put fails": promise} if promise else {}
    found = changelog.problems([entry], released, f"{released} `new_key`, `--new-flag`", contradicted)
    assert (not found) == is_accepted


@pytest.mark.needs("releases")
def test_the_breaks_that_the_changelog_of_0_8_0_announced_are_found(tmp_path: Path) -> None:
    unpack("0.7.0", tmp_path / "old", "docs")
    unpack("0.8.0", tmp_path / "new", "docs", "CHANGELOG.md")
    entries = changelog.changed_entries((tmp_path / "new/CHANGELOG.md").read_text(), "0.8.0")
    manuals = (changelog.manual_of(tmp_path / each) for each in ("old", "new"))
    found = "\n".join(changelog.problems(entries, *manuals, {}))
    for words in ("removed device", "`Compact`", "code 6", "wait for 8 s", "Helm refuses", "status --check"):
        assert words in found


def test_a_server_test_that_was_adjusted_to_a_break_runs_again(tmp_path: Path) -> None:
    for root, exit_code in (("release", 6), ("today", 0)):
        text = f"def test_exit_code(): assert 0 == {exit_code}"
        write(tmp_path / root / "tests/cluster/faults/test_recovery.py", text)
    found = python_tests.differences(tmp_path / "release", "servers", today=tmp_path / "today")
    assert list(found) == ["cluster.faults.test_recovery.test_exit_code"]


FOLLOWER = """
from tests.cluster.support.machines import documented

def test_steps():
    assert documented("recovery.md", "kvctl") == "$ kvctl released\\n"
"""


def test_a_released_test_follows_the_released_manual(tmp_path: Path) -> None:
    write(tmp_path / "release/docs/operating/recovery.md", "```console\n$ kvctl released\n```\n")
    write(tmp_path / "release/tests/cluster/test_runbooks.py", FOLLOWER)
    assert python_tests.differences(tmp_path / "release", "servers", today=tmp_path / "today") == {}
