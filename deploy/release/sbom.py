"""Writes a CycloneDX SBOM of the installed packages, with their known vulnerabilities.

    python deploy/release/sbom.py FILE

The SBOM also lists the libnghttp2 bundled in the manylinux wheels beside FILE. Exits with pip-audit's code.
"""

from __future__ import annotations

import json
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any


def bundled(directory: Path) -> list[dict[str, Any]]:
    """Returns the components for libnghttp2, from the SBOM that auditwheel puts into each wheel."""
    found = {}
    for wheel in sorted(directory.glob("*manylinux*.whl")):
        with zipfile.ZipFile(wheel) as files:
            sboms = [json.loads(files.read(name)) for name in files.namelist() if name.endswith(".cdx.json")]
        libraries = [each for sbom in sboms for each in sbom["components"] if "nghttp2" in each["name"]]
        if not libraries:
            sys.exit(f"error: {wheel.name} has no SBOM; build it with the libnghttp2 of a system package")
        found |= {each["purl"]: each | {"licenses": [{"license": {"id": "MIT"}}]} for each in libraries}
    return list(found.values())


def write(file: Path) -> int:
    """Writes the SBOM and returns pip-audit's exit code."""
    command = [sys.executable, "-m", "pip_audit", "--skip-editable", "--format=cyclonedx-json"]
    audit = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if audit.stdout:
        sbom = json.loads(audit.stdout)
        sbom["components"] += bundled(file.parent)
        file.write_text(json.dumps(sbom, indent=2) + "\n")
    return audit.returncode


if __name__ == "__main__":
    sys.exit(write(Path(sys.argv[1])) if len(sys.argv) == 2 else __doc__)
