"""japicmp compares the package `dev.kvraft` with the last release.

Each version is compiled against the current `dev.kvraft.v1`, which is generated and checked by buf.
"""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.clients.languages import LANGUAGES
from tests.compat.breaks import problems
from tests.compat.libraries.sources import extract, replace, require, run
from tests.compat.releases import ROOT
from tests.support.runtimes import SHORT_LIVED_JVM

pytestmark = pytest.mark.needs("java", "releases")


class Toolchain:
    """Builds and compares versions of the library."""

    def __init__(self, directory: Path) -> None:
        target = require("java") / "target"
        LANGUAGES["java"].make()
        # Only the generated package, so that a class missing from a version is not found here instead.
        shutil.copytree(target / "classes/dev/kvraft/v1", directory / "v1/dev/kvraft/v1")
        generated = shutil.make_archive(str(directory / "v1"), "zip", directory / "v1")
        self._classpath = os.pathsep.join([generated, *map(str, target.glob("dependency/*.jar"))])
        pom, listing = Path(__file__).with_name("japicmp.pom.xml"), directory / "classpath"
        _jvm("mvn", "-q", "-f", pom, "dependency:build-classpath", f"-Dmdep.outputFile={listing}")
        self._japicmp = listing.read_text()

    def build(self, library: Path, protos: Path, directory: Path) -> Path:
        """Returns an archive of the library's classes."""
        _jvm("java", library / "src/build/Generate.java", protos, directory / "generated")
        sources = [*library.glob("src/main/java/**/*.java"), *directory.glob("generated/**/*.java")]
        _jvm("javac", "-proc:none", "-cp", self._classpath, "-d", directory / "classes", *sources)
        return Path(shutil.make_archive(str(directory / "library"), "zip", directory / "classes"))

    def breaks(self, old: Path, new: Path) -> list[str]:
        """Returns the changes that break source or binary compatibility."""
        paths = ["--old-classpath", self._classpath, "--new-classpath", self._classpath]
        report = _jvm("java", "-cp", self._japicmp, "japicmp.JApiCmp", "-m", "-o", old, "-n", new, *paths)
        # After the kind of change, "!" marks a binary incompatibility and "*" a source incompatibility.
        return re.findall(r"^\s*(?:\*\*\*|---|\+\+\+|===)[!*] (.*)", report, re.MULTILINE)


def _jvm(*command: str | Path) -> str:
    return run(*command, JAVA_TOOL_OPTIONS=" ".join(SHORT_LIVED_JVM))


@pytest.fixture(scope="module")
def java(tmp_path_factory: pytest.TempPathFactory) -> Toolchain:
    return Toolchain(tmp_path_factory.mktemp("java"))


@pytest.fixture(scope="module")
def current(java: Toolchain, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return java.build(require("java"), ROOT / "protos", tmp_path_factory.mktemp("current"))


def test_the_api_of_the_last_release_is_kept(java: Toolchain, current: Path, tmp_path: Path) -> None:
    released = java.build(extract("java", tmp_path), tmp_path / "protos", tmp_path)
    assert problems("java", java.breaks(released, current)) == []


@pytest.mark.release(covered_by="test_the_api_of_the_last_release_is_kept")
def test_breaking_java_api_changes_are_detected(java: Toolchain, current: Path, tmp_path: Path) -> None:
    sources = shutil.copytree(require("java") / "src", tmp_path / "src")
    lock = sources / "main/java/dev/kvraft/Lock.java"
    replace(lock, "public long fencingToken()", "public long token()")
    replace(lock, "public ByteString key()", "public ByteString key() throws java.io.IOException")
    found = "\n".join(java.breaks(current, java.build(tmp_path, ROOT / "protos", tmp_path)))
    assert re.search(r"REMOVED METHOD: .* fencingToken\(\)", found)
    assert re.search(r"METHOD: .* key\(\)", found)
