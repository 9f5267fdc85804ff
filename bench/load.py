"""What all measurements have in common."""

from __future__ import annotations

import os
import platform
import sys
import sysconfig
from pathlib import Path

PAYLOAD_BYTES = 256
"""Of each value and each message, in all measurements."""
PATIENCE_S = 30.0
"""What the last answers may take after the end."""


def machine() -> str:
    """Returns what the numbers depend on most."""
    cpuinfo = Path("/proc/cpuinfo").read_text()
    model = next((line.split(": ")[1] for line in cpuinfo.splitlines() if line.startswith("model name")), "")
    cores = f"{os.cpu_count()} cores ({model or platform.machine()})"
    has_pgo = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    has_pgo |= sys.base_prefix == "/usr" and Path("/etc/debian_version").exists()  # it omits that option
    python = f"Python {platform.python_version()} {'with' if has_pgo else 'without'} PGO"
    return f"{cores}, Linux {platform.release().partition('-')[0]}, {python}"
