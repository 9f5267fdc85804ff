"""Options for Node and the JVM. Their defaults suit servers: in a process that runs for seconds, the
optimizing compiler takes more CPU time than it saves."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

SHORT_LIVED_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
SHORT_LIVED_NODE = (
    "--invocation-count-for-turbofan=90000",  # optimizes only the hottest functions
    "--min-semi-space-size=16",
)


def link(path: Path, program: Path) -> None:
    """Makes a program available at a path. Node gets a wrapper, because `NODE_OPTIONS` rejects these options
    and npm's scripts start it by name. They are omitted for a version of V8 that does not know them."""
    command = [str(program), *SHORT_LIVED_NODE]
    if path.name == "node" and _succeeds(*command, "--eval=0"):
        path.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        path.chmod(0o755)
    else:
        path.symlink_to(program)


def _succeeds(*command: str) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0
