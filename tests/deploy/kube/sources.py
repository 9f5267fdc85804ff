"""The source trees whose images and charts the cluster runs."""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from tests.compat.releases import COMMITS, EARLIER, unpack
from tests.deploy.kube import images
from tests.deploy.kube.cache import CACHE, ROOT
from tests.deploy.kube.images import DOCKERFILE, REPOSITORY
from tests.deploy.lab.commands import run
from tests.deploy.lab.preparation import locked

CHART = Path("deploy", "helm", "kvraft")
LAST_RELEASE = EARLIER[-1]


def release(version: str) -> Path:
    """Returns a release's tree, with what its image and its chart need."""
    tree = CACHE / "releases" / COMMITS[version]
    with locked(CACHE, "releases"):
        if not tree.exists():
            tree.parent.mkdir(exist_ok=True)
            scratch = Path(tempfile.mkdtemp(dir=tree.parent))
            unpack(version, scratch)
            scratch.rename(tree)
    return tree


def copy_checkout(directory: Path) -> None:
    """Copies the files that git does not ignore, except the tests."""
    names = run("git", "-C", ROOT, "ls-files", "-z", "--cached", "--others", "--exclude-standard", ":!tests")
    for name in names.split("\0"):
        if (ROOT / name).is_file():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, directory / name)


def _version(tree: Path) -> str:
    return re.findall(r'(?m)^appVersion: "?([^"\s]+)', (tree / CHART / "Chart.yaml").read_text())[0]


@cache
def publish_last_release() -> Path:
    """Pushes an interpreted image of the last release, and returns its tree."""
    tree = release(LAST_RELEASE)
    name = images.interpreted(tree, images.build(ROOT, ROOT / DOCKERFILE))
    images.push(name, f"{REPOSITORY}:{_version(tree)}")
    return tree


@cache
def publish(tree: Path, tag: str = "") -> str:
    """Builds and pushes a tree's image in the cluster's namespaces, and returns its name. The default tag is
    the one that the tree's chart uses."""
    name = f"{REPOSITORY}:{tag or _version(tree)}"
    subprocess.run(["docker", "build", "-f", DOCKERFILE, "-t", name, "."], cwd=tree, check=True)
    subprocess.run(["docker", "push", name], check=True)
    return name
