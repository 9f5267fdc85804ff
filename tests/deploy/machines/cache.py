"""The directories of the machines. They take about 1 GB in KVRAFT_MACHINES_CACHE."""

from __future__ import annotations

import os
from pathlib import Path

from tests.deploy.lab.preparation import USER_CACHE

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CACHE = Path(os.environ.get("KVRAFT_MACHINES_CACHE") or USER_CACHE / "kvraft" / "machines").resolve()

DEBIAN = CACHE / "debian"
"""The root file system of a bare machine. Each machine writes to an overlay."""
MIRROR = CACHE / "mirror"
"""The Debian packages and wheels that the machines can install."""
RELEASE = CACHE / "release"
"""The source of the last release, with its wheel in `dist`."""
DIST = CACHE / "dist"
"""The wheels of the checkout."""
IMAGE = CACHE / "image"
"""The virtual environments that a deployment made of those wheels. Later machines begin with them."""
SITES = CACHE / "sites"
"""A directory for each running site."""
