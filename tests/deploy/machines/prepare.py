"""Fills the cache with Debian, the wheels and the last release. Nothing else uses the network."""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
from pathlib import Path

from tests.compat.releases import COMMITS, EARLIER, unpack
from tests.deploy.lab.preparation import LOCK, create_debian, dependencies, in_root, once, run_quietly
from tests.deploy.machines.cache import CACHE, DEBIAN, DIST, HERE, IMAGE, MIRROR, RELEASE, ROOT

DEBIAN_RELEASE = "bookworm"
PYTHON = "3.11"
EXTRAS = ("gateway", "push")
WITHOUT_WHEELS = ("http-ece",)
"""Dependencies in pure Python that publish only their source."""
LAST_RELEASE = EARLIER[-1]
RELEASED_GUIDE = RELEASE / "docs" / "operating" / "deploying.md"


def prepare() -> None:
    """Repeats no finished step, but always builds the checkout's wheels."""
    os.umask(0o022)  # the machines have other users
    system = (DEBIAN_RELEASE, (HERE / "debian.sh").read_text())
    wheels = (PYTHON, (ROOT / LOCK).read_text(), *dependencies(ROOT, EXTRAS))
    once(CACHE, "debian", system, _create_system)
    once(CACHE, "release", (COMMITS[LAST_RELEASE],), _build_release)
    once(CACHE, "wheels", (COMMITS[LAST_RELEASE], *wheels), _download_wheels)
    print("building the wheels ...", flush=True)
    earlier = _wheels()
    shutil.rmtree(DIST, ignore_errors=True)
    _build(ROOT, DIST, KVRAFT_COMPILE="0")
    if sysconfig.get_python_version() == PYTHON:  # the machines cannot use the binaries of another
        _build(ROOT, DIST)  # with those that `make extensions` has cached
    if _wheels() != earlier:
        shutil.rmtree(IMAGE, ignore_errors=True)


def _wheels() -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in DIST.glob("*")}


def _replace(name: str, *directories: Path) -> None:
    """Deletes the result of a step, which may have had other inputs."""
    for stamp in CACHE.glob(f"done/{name}-*"):
        stamp.unlink()
    for each in directories:
        shutil.rmtree(each, ignore_errors=True)


def _create_system() -> None:
    _replace("debian", DEBIAN, IMAGE, MIRROR / "debs")
    create_debian(DEBIAN_RELEASE, DEBIAN)
    in_root(DEBIAN, (HERE / "debian.sh").read_text())
    MIRROR.mkdir(exist_ok=True)
    (DEBIAN / "mirror" / "debs").rename(MIRROR / "debs")


def _download_wheels() -> None:
    """Downloads the locked dependencies, and other versions only where the last release needs them."""
    wheels = MIRROR / "wheels"
    _replace("wheels", wheels, IMAGE)
    pip, locked = (sys.executable, "-m", "pip"), ("--constraint", ROOT / LOCK)
    run_quietly(*pip, "wheel", *locked, "--no-deps", "--wheel-dir", wheels, *WITHOUT_WHEELS)
    # pip would evaluate markers for this Python instead of Debian's. uv prefers its last output.
    resolved, extras = wheels / "requirements.txt", [f"--extra={each}" for each in EXTRAS]
    resolve = (sys.executable, "-m", "uv", "pip", "compile", "--python-version", PYTHON, "-o", resolved)
    for_debian = ("--python-version", PYTHON, "--only-binary=:all:", "--find-links", wheels)
    for tree, constraints in ((ROOT, locked), (RELEASE, ())):
        run_quietly(*resolve, *extras, *constraints, "pyproject.toml", cwd=tree)
        run_quietly(*pip, "download", "--no-deps", *for_debian, "--dest", wheels, "-r", resolved)


def _build(tree: Path, dist: Path, **variables: str) -> None:
    run_quietly(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", dist, cwd=tree, **variables)


def _build_release() -> None:
    _replace("release", RELEASE)
    unpack(LAST_RELEASE, RELEASE)
    _build(RELEASE, RELEASE / "dist", KVRAFT_COMPILE="0")
