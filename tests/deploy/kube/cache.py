"""The directories of the test cluster, and commands in the node's root file system."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from tests.deploy.lab.preparation import SYSTEM_PATH, USER_CACHE

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CACHE = Path(os.environ.get("KVRAFT_KUBE_CACHE") or USER_CACHE / "kvraft" / "kube").resolve()

PROGRAMS = CACHE / "env"
"""Kubernetes, Helm and the add-ons, from conda-forge."""
NODE = CACHE / "node"
"""The node's root file system. Each user of it writes to an overlay."""
BASE = CACHE / "base"
"""The files of the image that stands in for debian:bookworm-slim."""
MIRROR = CACHE / "mirror"
"""The Debian packages and wheels that a build installs."""
IMAGES = CACHE / "images"
"""Buildah's storage."""
EXTENSIONS = CACHE / "extensions"
"""The builds' cache for tools/packaging/extensions.py."""
CLUSTERS = CACHE / "clusters"
"""A directory for each running cluster, which is /var/lab on its node."""


def on_node(
    overlay: Path, mounts: dict[Path, str], *command: str | Path, joining: Sequence[str | Path] = ()
) -> list[str | Path]:
    """Returns the words that run a command in the node's root, as the first process of new namespaces. The
    caller decides about the network namespace. `mounts` maps directories to `PATH` or `PATH:ro`. `joining`
    moves that process to the cgroups that become the roots of its cgroup namespace."""
    namespaces = ("unshare", "--mount", "--pid", "--ipc", "--uts", "--fork", "--kill-child")
    pairs = [word for pair in mounts.items() for word in pair]
    root = (HERE / "node" / "root.sh", NODE, overlay, *pairs, "--")
    return ["env", "-i", f"PATH={SYSTEM_PATH}", *namespaces, *joining, "unshare", "--cgroup", *root, *command]
