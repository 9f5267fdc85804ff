"""Freezes the public surface of this version. Run once per release: `python -m tests.compat`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import kvraft
from tests.compat import python_api, surface
from tests.compat.releases import BUF, FROZEN


def main() -> None:
    directory = FROZEN.with_name(kvraft.__version__)
    if directory.exists():
        sys.exit(f"{directory} exists: the surface of a release is never regenerated")
    facts, stub = sorted(surface.facts()), python_api.stub()
    directory.mkdir(parents=True)
    (directory / "surface.txt").write_text("\n".join(facts) + "\n")
    (directory / "python.txt").write_text(stub)
    protos = Path(kvraft.__file__).parents[1] / "protos"
    image = directory / "protos.binpb.gz"
    subprocess.run([BUF, "build", protos, "--exclude-source-info", "--output", image], check=True)


if __name__ == "__main__":
    main()
