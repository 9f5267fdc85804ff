"""The last release's own tests of the chat SDK pass on the current SDK, apart from `CORRECTIONS`.

Only the package's entry points are replaced. A test or helper that imports any other module gets the
release's own, so tests of private modules check nothing here, and refactoring them changes nothing. A file
that `npm test` runs unchanged is not run again.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.clients.chat import build
from tests.compat.libraries.sources import run
from tests.compat.releases import EARLIER, unpack

pytestmark = pytest.mark.needs("node", "releases")

SDK = Path("clients/chat")
READ_BY_TESTS = ("docs", "examples/browser/public", "bench/generator/chat")
"""The directories outside the package from which its tests read recipes and expected calls."""
CORRECTIONS: dict[str, str] = {}
"""The reason for each test that expects a wrong result, by "FILE: TEST"."""
SEEDED_RANDOM = Path(__file__).with_name("seeded_random.mjs")


def _entry_points(package: Path) -> dict[str, Path]:
    exports = json.loads((package / "package.json").read_text())["exports"]
    return {name: package / targets["default"] for name, targets in exports.items()}


def stage(version: str, directory: Path) -> Path:
    """Returns a release's package whose entry points and dependencies are the current ones."""
    unpack(version, directory, "clients", "protos", *READ_BY_TESTS)
    package, current = directory / SDK, _entry_points(build.sdk())
    (package / "node_modules").symlink_to(build.PACKAGE / "node_modules")
    run(build.BIN / "buf", "generate", cwd=package, PATH=f"{build.BIN}{os.pathsep}{os.environ['PATH']}")
    run(build.BIN / "esbuild", *package.glob("src/**/*.ts"), "--outdir=dist", "--target=es2022", cwd=package)
    for name, file in _entry_points(package).items():
        file.write_text(f'export * from "{current[name].as_uri()}";')
    return package


def is_unchanged(file: Path, current: Path) -> bool:
    """Whether a test and its imported helpers are the current ones. Other files that it reads may not be."""
    text = file.read_bytes()
    if not current.exists() or text != current.read_bytes() or b"node:fs" in text:
        return False
    imported = re.findall(r"""["'](\.\.?/[^"']+)["']""", text.decode())
    helpers = [path for path in imported if "/dist/" not in path]
    return all(is_unchanged(file.parent / path, current.parent / path) for path in helpers)


def differences(file: Path) -> dict[str, str]:
    """Runs a test file, and returns the message of each failure."""
    report = file.with_suffix(".xml")
    reporter = ["--test-reporter=junit", f"--test-reporter-destination={report}"]
    command = ["node", f"--import={SEEDED_RANDOM.as_uri()}", *reporter, file]
    ran = subprocess.run(
        command, cwd=file.parents[1], capture_output=True, text=True, timeout=600, check=False
    )
    cases = list(ElementTree.parse(report).iter("testcase")) if report.exists() else []
    failed = {
        f"{file.name}: {case.get('name')}": each.text for case in cases for each in case.iter("failure")
    }
    if not failed and (ran.returncode or not cases):
        return {file.name: f"exit code {ran.returncode} after {len(cases)} tests\n{ran.stderr}"}
    return failed


def assert_only_corrections(found: dict[str, str], corrections: dict[str, str]) -> None:
    unlisted = [f"{name}\n{message}" for name, message in found.items() if name not in corrections]
    assert not unlisted, "the behavior has changed:\n\n" + "\n\n".join(unlisted)
    assert sorted(corrections.keys() - found.keys()) == [], "these no longer differ: remove them"


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return stage(EARLIER[-1], tmp_path_factory.mktemp("chat"))


def test_the_tests_of_the_last_release_pass(package: Path) -> None:
    files = sorted(package.glob("test/*.test.js"))
    changed = [file for file in files if not is_unchanged(file, build.PACKAGE / "test" / file.name)]
    assert changed
    found = {name: message for file in changed for name, message in differences(file).items()}
    assert_only_corrections(found, CORRECTIONS)


def test_a_changed_behavior_is_detected(package: Path) -> None:
    entry = _entry_points(package)["."]
    original = entry.read_text()
    forgetful = """
        import * as sdk from MODULE;
        export const memoryStorage = () => ({ open: (name) => sdk.memoryStorage().open(name) });
    """
    entry.write_text(original + forgetful.replace("MODULE", original.split()[-1].rstrip(";")))
    try:
        found = differences(package / "test" / "outbox.test.js")
    finally:
        entry.write_text(original)
    with pytest.raises(AssertionError, match=r"has changed:\s+outbox\.test\.js: \w"):
        assert_only_corrections(found, {})
    corrections = dict.fromkeys(found, "a reason")
    assert_only_corrections(found, corrections)
    with pytest.raises(AssertionError, match="no longer differ"):
        assert_only_corrections({}, corrections)


def test_a_file_that_cannot_run_is_a_difference(package: Path) -> None:
    file = package / "test" / "broken.js"
    file.write_text('import { removed } from "../dist/index.js";')
    assert "removed" in differences(file)["broken.js"]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [({}, True), ({"a.test.js": ""}, False), ({"inner.js": "2"}, False), ({"inner.js": None}, False)],
)
def test_a_test_runs_unless_it_and_its_helpers_are_unchanged(
    changes: dict[str, str | None], expected: bool, tmp_path: Path
) -> None:
    files = {
        "a.test.js": 'import "./outer.js"; import "../dist/index.js";',
        "outer.js": 'import "./inner.js";',
    }
    files["inner.js"] = "1"
    for folder, contents in (("old", files), ("new", files | changes)):
        (tmp_path / folder).mkdir()
        for name, text in contents.items():
            if text is not None:
                (tmp_path / folder / name).write_text(text)
    assert is_unchanged(tmp_path / "old" / "a.test.js", tmp_path / "new" / "a.test.js") is expected
