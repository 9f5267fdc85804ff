"""The source trees whose images and charts the cluster runs."""

from __future__ import annotations

import re
import subprocess
import tempfile
from pathlib import Path

from tests.compat.releases import COMMITS, EARLIER, unpack
from tests.kube.cache import CACHE, locked
from tests.kube.images import DOCKERFILE, REPOSITORY

CHART = Path("deploy", "helm", "kvraft")
LAST_RELEASE = EARLIER[-1]


def release(version: str) -> Path:
    """Returns a release's tree, with what its image and its chart need."""
    tree = CACHE / "releases" / COMMITS[version]
    with locked("releases"):
        if not tree.exists():
            tree.parent.mkdir(exist_ok=True)
            scratch = Path(tempfile.mkdtemp(dir=tree.parent))
            unpack(version, scratch)
            scratch.rename(tree)
    return tree


def publish(tree: Path, tag: str = "") -> str:
    """Builds and pushes a tree's image in the cluster's namespaces, and returns its name. The default tag is
    the one that the tree's chart uses."""
    tag = tag or re.findall(r'(?m)^appVersion: "?([^"\s]+)', (tree / CHART / "Chart.yaml").read_text())[0]
    name = f"{REPOSITORY}:{tag}"
    subprocess.run(["docker", "build", "-f", DOCKERFILE, "-t", name, "."], cwd=tree, check=True)
    subprocess.run(["docker", "push", name], check=True)
    return name
