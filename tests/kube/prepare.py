"""Downloads what the cluster and the image builds need into the cache. Nothing else uses the network."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.kube.cache import BASE, CACHE, EXTENSIONS, MIRROR, NODE, PROGRAMS
from tests.lab.preparation import (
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
DEBIAN = "trixie"
PYTHON = "3.14"
CONDA_PACKAGES = (
    *(f"kubernetes-{part}={KUBERNETES}" for part in ("server", "node", "client")),
    *("kubernetes-helm", "etcd", "coredns", "traefik", "seaweedfs"),
)
NODE_PACKAGES = (
    *("containerd", "runc", "containernetworking-plugins", "buildah", "netavark", "docker-registry"),
    *("iptables", "nftables", "iproute2", "e2fsprogs", "xfsprogs", "procps", "openssl", "curl", "apt-utils"),
    *("busybox-static", "python3", "python3-cryptography"),
)
BUILD_PACKAGES = ("gcc", "libc6-dev", "libnghttp2-14")
"""Those that the Dockerfile installs."""
BUILD_WHEELS = ("auditwheel", "patchelf", "hatchling", "cython", "setuptools", "wheel")
EXTRAS = ("gateway", "push", "tracing")

_PYTHON = CACHE / "python"


def prepare(*trees: Path) -> None:
    """Completes the cache, with the dependencies of these source trees. Repeats no finished step."""
    with locked(CACHE, "prepare"):
        once(CACHE, "programs", CONDA_PACKAGES, lambda: _conda(PROGRAMS, *CONDA_PACKAGES))
        once(CACHE, "systems", (DEBIAN, PYTHON, *BUILD_PACKAGES), _create_systems)
        once(CACHE, "node", NODE_PACKAGES, _install_on_node)
        for tree in trees:
            _download_wheels(tree)
        _share_translations()


def _conda(prefix: Path, *words: str) -> None:
    shutil.rmtree(prefix, ignore_errors=True)
    run_quietly(
        "micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--channel", "conda-forge", *words
    )


def _create_systems() -> None:
    """Creates a minimal Debian twice: for the node, and for the base image."""
    for directory in (BASE, NODE, MIRROR, _PYTHON):
        shutil.rmtree(directory, ignore_errors=True)
    for stamp in (*CACHE.glob("done/systems-*"), *CACHE.glob("done/node-*"), *CACHE.glob("done/wheels-*")):
        stamp.unlink()
    create_debian(DEBIAN, BASE)
    run_quietly("cp", "-a", BASE, NODE)
    (NODE / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (NODE / "usr/sbin/policy-rc.d").chmod(0o755)

    # Local directories take the place of the package indexes.
    packages = " ".join(BUILD_PACKAGES)
    in_root(
        NODE, f"apt-get update -qq; apt-get install -qq --no-install-recommends --download-only {packages}"
    )
    (MIRROR / "debs" / "partial").mkdir(parents=True)
    for package in NODE.glob("var/cache/apt/archives/*.deb"):
        shutil.move(package, MIRROR / "debs")
    (BASE / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/mirror/debs ./\n")
    (BASE / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /mirror/wheels\n")
    _conda(_PYTHON, "--relocate-prefix", "/usr/local", f"python={PYTHON}", "pip")
    (BASE / "usr/local/man").unlink(missing_ok=True)  # a link, where conda has a directory
    run_quietly("cp", "-a", f"{_PYTHON}/.", BASE / "usr/local")
    for bytecode in list((BASE / "usr/local").rglob("*.pyc")):  # as in the official image
        bytecode.unlink()


def _install_on_node() -> None:
    options = "-qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io"
    in_root(NODE, f"apt-get update -qq; apt-get install {options} {' '.join(NODE_PACKAGES)}; apt-get clean")
    index = 'chroot "$1" sh -c "cd /mnt && apt-ftparchive packages . > Packages"'
    script = f'mount --bind "$2" "$1/mnt" && {index}'
    run_quietly("unshare", "--mount", "sh", "-c", script, "-", NODE, MIRROR / "debs")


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
