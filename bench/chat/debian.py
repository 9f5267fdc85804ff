"""Unpacks Debian's ejabberd and PostgreSQL into the venv: `python -m bench.chat.debian`.

Installing them would need root, and would start their system services.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

ROOT = Path(sys.prefix, "peers", "debian")
LIBRARIES = ROOT / "usr" / "lib" / (sysconfig.get_config_var("MULTIARCH") or "")
LIBRARY_PATH = f"LD_LIBRARY_PATH={LIBRARIES}"
"""The variable that the programs need."""
_PACKAGES = ("ejabberd", "erlang-p1-pgsql", "postgresql")


def _needed(pattern: str, *options: str) -> set[str]:
    """Returns the packages that an installation would add, if their names start with a pattern."""
    command = ["apt-get", "install", "--simulate", "--no-install-recommends", *options, *_PACKAGES]
    return set(re.findall(rf"(?m)^Inst ((?:{pattern})\S*)", subprocess.check_output(command, text=True)))


def _unpack(directory: Path) -> None:
    programs = _needed(r"ejabberd|erlang-|postgresql-(?:client-)?\d", "--option=Dir::State::status=/dev/null")
    subprocess.run(
        ["apt-get", "download", "--quiet=2", *programs, *_needed("lib")], cwd=directory, check=True
    )
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, directory / "root"], check=True)
    shutil.rmtree(ROOT, ignore_errors=True)
    (directory / "root").rename(ROOT)


if __name__ == "__main__":
    ROOT.parent.mkdir(exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(dir=ROOT.parent) as name:
            _unpack(Path(name))
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(
            f"{error}\nThe contender ejabberd needs Debian's packages {', '.join(_PACKAGES)}. "
            "Run `apt-get update`, or omit it from CONTENDERS."
        )
