"""Downloads what the cluster and the image builds need into the cache. Nothing else uses the network."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Callable
from pathlib import Path

from tests.kube.cache import BASE, CACHE, EXTENSIONS, MIRROR, NODE, PROGRAMS, SYSTEM_PATH, USER_CACHE, locked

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
    with locked("prepare"):
        _once("programs", CONDA_PACKAGES, lambda: _conda(PROGRAMS, *CONDA_PACKAGES))
        _once("systems", (DEBIAN, PYTHON, *BUILD_PACKAGES), _create_systems)
        _once("node", NODE_PACKAGES, _install_on_node)
        for tree in trees:
            _download_wheels(tree)
        _share_translations()


def _once(name: str, inputs: tuple[str, ...], step: Callable[[], None]) -> None:
    done = CACHE / "done" / f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]}"
    if not done.exists():
        print(f"preparing {name} in {CACHE} ...", flush=True)
        step()
        done.parent.mkdir(exist_ok=True)
        done.touch()


def _run(*command: str | Path, cwd: Path = CACHE, **variables: str) -> None:
    inherited = {name: value for name, value in os.environ.items() if "CONSTRAINT" not in name}
    environment = inherited | {"PATH": f"{os.environ['PATH']}:{SYSTEM_PATH}", **variables}
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(map(str, command))} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")


def _conda(prefix: Path, *words: str) -> None:
    shutil.rmtree(prefix, ignore_errors=True)
    _run("micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--channel", "conda-forge", *words)


def _in_node(script: str) -> None:
    """Changes the node's root. A service that a package starts would end with the PID namespace."""
    enter = 'mount -t proc proc "$1/proc" && exec chroot "$1" sh -ec "$2"'
    for name in ("hosts", "resolv.conf"):
        shutil.copy(Path("/etc", name), NODE / "etc")
    namespaces = ("unshare", "--mount", "--pid", "--fork", "--kill-child")
    _run(*namespaces, "sh", "-c", enter, "-", NODE, script, DEBIAN_FRONTEND="noninteractive", TMPDIR="/tmp")


def _create_systems() -> None:
    """Creates a minimal Debian twice: for the node, and for the base image."""
    for directory in (BASE, NODE, MIRROR, _PYTHON):
        shutil.rmtree(directory, ignore_errors=True)
    for stamp in (*CACHE.glob("done/systems-*"), *CACHE.glob("done/node-*"), *CACHE.glob("done/wheels-*")):
        stamp.unlink()
    with tempfile.TemporaryDirectory() as scratch:
        download = "apt-get download -qq debootstrap"
        unpack = f"({download} || (apt-get update -qq && {download})) && dpkg -x debootstrap_*.deb ."
        _run("sh", "-c", unpack, cwd=Path(scratch))
        command = (f"{scratch}/usr/sbin/debootstrap", "--variant=minbase", "--include=ca-certificates")
        _run("unshare", "--mount", *command, DEBIAN, BASE, DEBOOTSTRAP_DIR=f"{scratch}/usr/share/debootstrap")
    for package in BASE.glob("var/cache/apt/archives/*.deb"):
        package.unlink()
    _run("cp", "-a", BASE, NODE)
    (NODE / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (NODE / "usr/sbin/policy-rc.d").chmod(0o755)

    # Local directories take the place of the package indexes.
    packages = " ".join(BUILD_PACKAGES)
    _in_node(f"apt-get update -qq; apt-get install -qq --no-install-recommends --download-only {packages}")
    (MIRROR / "debs" / "partial").mkdir(parents=True)
    for package in NODE.glob("var/cache/apt/archives/*.deb"):
        shutil.move(package, MIRROR / "debs")
    (BASE / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/mirror/debs ./\n")
    (BASE / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /mirror/wheels\n")
    _conda(_PYTHON, "--relocate-prefix", "/usr/local", f"python={PYTHON}", "pip")
    (BASE / "usr/local/man").unlink(missing_ok=True)  # a link, where conda has a directory
    _run("cp", "-a", f"{_PYTHON}/.", BASE / "usr/local")


def _install_on_node() -> None:
    options = "-qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io"
    _in_node(f"apt-get update -qq; apt-get install {options} {' '.join(NODE_PACKAGES)}; apt-get clean")
    index = 'chroot "$1" sh -c "cd /mnt && apt-ftparchive packages . > Packages"'
    script = f'mount --bind "$2" "$1/mnt" && {index}'
    _run("unshare", "--mount", "sh", "-c", script, "-", NODE, MIRROR / "debs")


def _download_wheels(tree: Path) -> None:
    project = tomllib.loads((tree / "pyproject.toml").read_text())["project"]
    extras = [each for extra in EXTRAS for each in project["optional-dependencies"][extra]]
    wanted = (*project["dependencies"], *extras, *BUILD_WHEELS)
    lock = tree / "tools" / "packaging" / "constraints.txt"
    pip = (_PYTHON / "bin" / "python", "-m", "pip", "download", "--quiet", "--disable-pip-version-check")
    command = (*pip, "--dest", MIRROR / "wheels", "--constraint", lock, *wanted)
    _once("wheels", (lock.read_text(), *wanted), lambda: _run(*command))


def _share_translations() -> None:
    """Spares a build the work of Cython that `make install` has done. The files' names are digests."""
    EXTENSIONS.mkdir(exist_ok=True)
    for file in (USER_CACHE / "kvraft").glob("kvraft.*.c"):
        if not (EXTENSIONS / file.name).exists():
            shutil.copy(file, EXTENSIONS / "incomplete").rename(EXTENSIONS / file.name)
