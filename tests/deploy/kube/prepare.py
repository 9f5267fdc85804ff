"""Downloads what the cluster and the image builds need into the cache. Nothing else uses the network."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.deploy.kube.cache import BASE, CACHE, EXTENSIONS, MIRROR, NODE, PROGRAMS
from tests.deploy.lab.preparation import (
    LOCK,
    USER_CACHE,
    create_debian,
    dependencies,
    in_root,
    locked,
    once,
    run_quietly,
)

KUBERNETES = "1.34"
NODE_DEBIAN = "trixie"
BASE_DEBIAN = "bookworm"
PYTHON = "3.11"
"""The version of python3 in the base image's Debian."""
CONDA_PACKAGES = (
    *(f"kubernetes-{part}={KUBERNETES}" for part in ("server", "node", "client")),
    *("kubernetes-helm", "etcd", "coredns", "traefik"),
    # In 4.12 to 4.20, a server can fall into a loop of reconnecting to its own master, which occupies two
    # cores: https://github.com/seaweedfs/seaweedfs/pull/9089
    "seaweedfs=4.09",
)
NODE_PACKAGES = (
    *("containerd", "runc", "containernetworking-plugins", "buildah", "netavark", "docker-registry"),
    *("iptables", "nftables", "iproute2", "e2fsprogs", "xfsprogs", "procps", "openssl", "curl", "apt-utils"),
    *("busybox-static", "python3", "python3-cryptography"),
)
BUILD_PACKAGES = (
    "ca-certificates",
    "python3",
    "python3-venv",
    "gcc",
    "libc6-dev",
    "libnghttp2-14",
    "python3-dev",
)
"""Those that the Dockerfile installs."""
BUILD_WHEELS = ("auditwheel", "patchelf", "hatchling", "cython", "setuptools", "wheel")
EXTRAS = ("gateway", "push", "tracing")

_PYTHON = CACHE / "python"
"""An interpreter of the image's version, whose pip downloads the wheels."""


def prepare(*trees: Path) -> None:
    """Completes the cache, with the dependencies of these source trees. Repeats no finished step."""
    with locked(CACHE, "prepare"):
        once(CACHE, "programs", CONDA_PACKAGES, lambda: _conda(PROGRAMS, *CONDA_PACKAGES))
        once(CACHE, "node", (NODE_DEBIAN, *NODE_PACKAGES), _create_node)
        once(CACHE, "image", (BASE_DEBIAN, PYTHON, *BUILD_PACKAGES), _create_base)
        for tree in trees:
            _download_wheels(tree)
        _share_translations()


def _conda(prefix: Path, *words: str) -> None:
    shutil.rmtree(prefix, ignore_errors=True)
    run_quietly(
        "micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--channel", "conda-forge", *words
    )


def _discard(steps: tuple[str, ...], *directories: Path) -> None:
    """Removes what these steps have made from other inputs."""
    for step in steps:
        for stamp in CACHE.glob(f"done/{step}-*"):
            stamp.unlink()
    for directory in directories:
        shutil.rmtree(directory, ignore_errors=True)


def _create_node() -> None:
    _discard(("node",), NODE)
    create_debian(NODE_DEBIAN, NODE)
    (NODE / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (NODE / "usr/sbin/policy-rc.d").chmod(0o755)
    options = "-qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io"
    in_root(NODE, f"apt-get update -qq; apt-get install {options} {' '.join(NODE_PACKAGES)}; apt-get clean")


def _create_base() -> None:
    """Creates the files of the base image. Local directories take the place of its package indexes."""
    _discard(("image", "wheels"), BASE, MIRROR)
    create_debian(BASE_DEBIAN, BASE)
    script = f"""
        dpkg --purge ca-certificates openssl  # as in the official image
        apt-get update -qq
        apt-get install -qq --no-install-recommends --download-only {" ".join(BUILD_PACKAGES)}
        rm -r /var/lib/apt/lists/*
    """
    in_root(BASE, script)
    (MIRROR / "debs" / "partial").mkdir(parents=True)
    for package in BASE.glob("var/cache/apt/archives/*.deb"):
        shutil.move(package, MIRROR / "debs")
    index = 'chroot "$1" sh -c "cd /mnt && apt-ftparchive packages . > Packages"'
    script = f'mount --bind "$2" "$1/mnt" && {index}'
    run_quietly("unshare", "--mount", "sh", "-c", script, "-", NODE, MIRROR / "debs")
    (BASE / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/mirror/debs ./\n")
    (BASE / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /mirror/wheels\n")
    _conda(_PYTHON, f"python={PYTHON}", "pip")


def _download_wheels(tree: Path) -> None:
    wanted = (*dependencies(tree, EXTRAS), *BUILD_WHEELS)
    lock = tree / LOCK
    pip = (_PYTHON / "bin" / "python", "-m", "pip", "download", "--quiet", "--disable-pip-version-check")
    command = (*pip, "--dest", MIRROR / "wheels", "--constraint", lock, *wanted)
    once(CACHE, "wheels", (lock.read_text(), *wanted), lambda: run_quietly(*command))


def _share_translations() -> None:
    """Spares a build the work of Cython that `make install` has done. The files' names are digests."""
    EXTENSIONS.mkdir(exist_ok=True)
    for file in (USER_CACHE / "kvraft").glob("kvraft.*.c"):
        if not (EXTENSIONS / file.name).exists():
            shutil.copy(file, EXTENSIONS / "incomplete").rename(EXTENSIONS / file.name)
