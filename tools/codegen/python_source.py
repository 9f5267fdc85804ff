"""Formats the generated modules of the Python library."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tools.codegen import ROOT

PACKAGE = ROOT / "kvraft" / "client"


def formatted(source: str, path: Path) -> str:
    """Removes unused imports, sorts the others, and formats the code as `make fmt` would."""
    for command in (["check", "--select=F401,I", "--fix"], ["format"]):
        ruff = [sys.executable, "-m", "ruff", *command, "--quiet", f"--stdin-filename={path}"]
        source = subprocess.check_output(ruff, input=source, cwd=ROOT, encoding="utf-8")
    return source
