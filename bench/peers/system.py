"""Three running nodes of anything."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

NODES = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Nodes:
    """Where they serve, and their processes, in the same order."""

    endpoints: Sequence[str]
    pids: Sequence[int]
    credentials: Sequence[str] = ()
    """Flags with which the load generator authenticates."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class System:
    """Something that can be started."""

    name: str
    version_command: Sequence[str]
    """Prints its version. It begins with a program that is there where the system is installed."""
    nodes: Callable[[Path], AbstractContextManager[Nodes]]
    """Runs them below a directory."""

    @property
    def is_installed(self) -> bool:
        return shutil.which(self.version_command[0]) is not None

    @property
    def title(self) -> str:
        """Its name and version."""
        printed = subprocess.run(self.version_command, check=True, capture_output=True, text=True).stdout
        found = re.search(r"\d+\.\d+\.\d+", printed)
        return f"{self.name} {found[0] if found else printed.strip()}"
