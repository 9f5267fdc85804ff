"""Records the source commit in built packages, for `kvraft --version`."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

COMMIT = "kvraft/commit.txt"


class CommitHook(BuildHookInterface[Any]):
    """A source distribution has the file already."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Adds the file, unless this is an editable install."""
        root = Path(self.root)
        if version == "editable":
            return
        if (root / COMMIT).exists():
            build_data["force_include"][COMMIT] = COMMIT
            return
        commit = _git(root, "rev-parse", "--short=12", "HEAD")
        if commit:
            is_changed = _git(root, "status", "--porcelain", "--untracked-files=no")
            written = Path(self.directory) / "commit.txt"
            written.parent.mkdir(parents=True, exist_ok=True)
            written.write_text(f"{commit}{'-changed' if is_changed else ''}\n")
            build_data["force_include"][str(written)] = COMMIT

    def finalize(self, *_: object) -> None:
        """Removes the temporary file."""
        (Path(self.directory) / "commit.txt").unlink(missing_ok=True)


def _git(root: Path, *words: str) -> str:
    """Returns git's output; empty without git or outside a repository."""
    if shutil.which("git") is None:
        return ""
    ran = subprocess.run(["git", "-C", root, *words], capture_output=True, text=True, check=False)
    return ran.stdout.strip()
