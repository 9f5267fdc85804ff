"""Builds the C extensions, and adds the source commit and the tested dependencies to built packages."""

from __future__ import annotations

import runpy
import shutil
import subprocess
import sys
import tempfile
from functools import cached_property
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

COMMIT = "kvraft/commit.txt"
LOCK, CONSTRAINTS = "tools/packaging/constraints.txt", "kvraft/constraints.txt"
"""`kvraft apply` installs these versions."""
BUILDER = "tools/packaging/extensions.py"
CYTHON = "cython>=3.3,<4"


class BuildHook(BuildHookInterface[Any]):
    """Adds generated files to wheels and source distributions."""

    def dependencies(self) -> list[str]:
        """Requests Cython only if it will be used."""
        return [CYTHON] if self._compiles() and self._builder["obstacle"]() is None else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Generates the files. An editable install has its extensions in the checkout, and no commit file."""
        if version == "editable":
            self._compile()
            return
        self._add_extensions(build_data)
        self._add_commit(build_data)
        if self.target_name == "wheel":
            build_data["force_include"][LOCK] = CONSTRAINTS

    def finalize(self, *_: object) -> None:
        """Removes the temporary files."""
        self._scratch.cleanup()

    @cached_property
    def _scratch(self) -> tempfile.TemporaryDirectory[str]:
        return tempfile.TemporaryDirectory()

    @cached_property
    def _builder(self) -> dict[str, Any]:
        return runpy.run_path(str(Path(self.root, BUILDER)))

    def _compiles(self) -> bool:
        return self.target_name == "wheel" and self._builder["is_wanted"]()

    def _compile(self, *directory: Path) -> None:
        if self._compiles():
            subprocess.run([sys.executable, Path(self.root, BUILDER), *directory], check=False)

    def _add_extensions(self, build_data: dict[str, Any]) -> None:
        built, loader = Path(self._scratch.name, "extensions"), self._builder["LOADER"]
        self._compile(built)
        manifest = built / loader["MANIFEST"]
        if manifest.exists() and manifest.read_text():
            destination = Path(loader["directory"]()).relative_to(self._builder["ROOT"])
            build_data["force_include"][str(built)] = str(destination)
            build_data.update(pure_python=False, infer_tag=True)

    def _add_commit(self, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        if (root / COMMIT).exists():  # in a source distribution
            build_data["force_include"][COMMIT] = COMMIT
            return
        if commit := commit_of(root):
            written = Path(self._scratch.name, "commit.txt")
            written.write_text(commit)
            build_data["force_include"][str(written)] = COMMIT


def commit_of(root: Path) -> str:
    """Returns the content of `COMMIT`; empty outside a repository."""
    commit = _git(root, "rev-parse", "--short=12", "HEAD")
    is_changed = _git(root, "status", "--porcelain", "--untracked-files=no")
    return commit and f"{commit}{'-changed' if is_changed else ''}\n"


def _git(root: Path, *words: str) -> str:
    """Returns git's output; empty without git or outside a repository."""
    if shutil.which("git") is None:
        return ""
    ran = subprocess.run(["git", "-C", root, *words], capture_output=True, text=True, check=False)
    return ran.stdout.strip()
