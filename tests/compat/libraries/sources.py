"""The Go, Java and TypeScript sources of the last release, and helpers to run their toolchains."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from tests.clients.languages import LANGUAGES
from tests.compat.releases import LAST, ROOT, unpack


def require(language: str) -> Path:
    """Returns the directory of the current library."""
    return LANGUAGES[language].directory


def extract(language: str, directory: Path) -> Path:
    """Writes the released library and `protos` into a directory, and returns the library's directory."""
    library = require(language).relative_to(ROOT)
    unpack(LAST, directory, library, "protos")
    return directory / library


def run(*command: str | Path, cwd: Path = ROOT, **environment: str) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(
        command, cwd=cwd, env=os.environ | environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def replace(file: Path, old: str, new: str) -> None:
    """Edits a copy of a source file."""
    text = file.read_text()
    assert old in text, f"{file.name} no longer contains {old!r}"
    file.write_text(text.replace(old, new))
