"""Builds images with buildah, without a network, and pushes them to the cluster's registry."""

from __future__ import annotations

import hashlib
import os
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.kube.cache import BASE, CACHE, EXTENSIONS, IMAGES, MIRROR, on_node
from tests.deploy.kube.cluster import IS_INSIDE, Cluster
from tests.deploy.kube.prepare import BASE_DEBIAN, PYTHON
from tests.deploy.lab.preparation import locked

DOCKERFILE = Path("deploy", "container", "Dockerfile")
REPOSITORY = "registry.example.org/kvraft"
KEPT = 6
"""The number of built images in the cache."""

_BUILT = CACHE / "built"
"""A file for each image, named by the hash of its inputs. Its time is that of the last use."""
_BUILD = "buildah build --format docker --pull=never --isolation chroot"
_LIMITS = "--ulimit nofile=4096:4096 --ulimit nproc=4096:4096"
"""Raising them, as buildah does by default, needs CAP_SYS_RESOURCE."""
_EARLIER_BASE = "python:3.14-slim"
"""The base image of the releases up to 0.8.0. Debian's Python stands in for it."""
_EARLIER_DOCKERFILE = f"""
FROM debian:{BASE_DEBIAN}-slim
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates python3-dev python3-venv
RUN python3 -m venv /usr/local
"""


def build(context: Path, dockerfile: Path) -> str:
    """Returns the name of the Dockerfile's image. Builds it unless the cache has one of the same inputs."""
    with _snapshot(context, dockerfile) as scratch:
        digest = hashlib.sha256(_base().encode())
        for file in sorted(each for each in scratch.rglob("*") if each.is_file()):
            digest.update(
                f"{file.relative_to(scratch)}\0{file.stat().st_size}\0".encode() + file.read_bytes()
            )
        name = f"built:{digest.hexdigest()[:20]}"
        if not (_BUILT / name).exists():
            print(f"building {dockerfile} ...", flush=True)
            if f"FROM {_EARLIER_BASE}" in dockerfile.read_text():
                (scratch / "earlier").write_text(_EARLIER_DOCKERFILE)
                _build(scratch, "earlier", _EARLIER_BASE)
            _build(scratch, "Dockerfile", name)
        _keep(name)
    return name


def _build(scratch: Path, dockerfile: str, name: str) -> None:
    volumes = "-v /mirror:/mirror:ro -v /extensions:/root/.cache/kvraft"
    script = f"{_BUILD} {_LIMITS} {volumes} -f /scratch/{dockerfile} -t {name} /scratch/context"
    _buildah(script, {scratch: "/scratch:ro", MIRROR: "/mirror:ro", EXTENSIONS: "/extensions"})


def patch(context: Path) -> str:
    """Returns the most recently used image with the tree's Python files laid over it. This takes seconds, but
    installs no dependency, and the node runs interpreted if a compiled module has changed."""
    built = _by_last_use()
    if not built:
        raise SystemExit("no image has been built yet")
    with _snapshot(context, context / DOCKERFILE) as scratch:
        name = f"patched:{hashlib.sha256(bytes(context)).hexdigest()[:20]}"
        script = f"""
            container=$(buildah from --pull=never {built[-1].name})
            trap 'buildah rm $container' EXIT
            root=$(buildah mount $container)
            packages=usr/local/lib/python{PYTHON}/site-packages
            cd /scratch/context
            mv cli/kvctl .
            find kvraft kvctl -type f | while read -r file; do
                cmp -s "$file" "$root/$packages/$file" || install -D -m 644 "$file" "$root/$packages/$file"
            done
            chroot "$root" /usr/local/bin/python -m compileall -q /$packages/kvraft /$packages/kvctl
            buildah commit --quiet --format docker $container {name}
        """
        _buildah(script, {scratch: "/scratch"})
    return name


def interpreted(tree: Path, base: str) -> str:
    """Returns an image that has a release's source instead of the base's. A build would take minutes."""
    name = f"interpreted:{tree.name}"
    script = f"""
        container=$(buildah from --pull=never {base})
        trap 'buildah rm $container' EXIT
        root=$(buildah mount $container)
        packages=usr/local/lib/python{PYTHON}/site-packages
        cd "$root/$packages"
        mv kvraft/_extensions .
        rm -r kvraft kvctl
        cp -r /tree/kvraft /tree/cli/kvctl .
        chmod -R a+rX kvraft kvctl
        mv _extensions kvraft
        cd /
        chroot "$root" /usr/local/bin/python -m compileall -q /$packages/kvraft /$packages/kvctl
        buildah config --env KVRAFT_PURE_PYTHON=1 $container
        buildah commit --quiet --format docker $container {name}
    """
    with locked(CACHE, "build"):
        _buildah(script, {tree: "/tree:ro"})
    return name


def push(name: str, destination: str) -> None:
    """Pushes an image. Call it in the cluster's namespaces."""
    script = f"""
        cp /lab/resolv.conf /etc
        cp /lab/public-ca.crt /etc/ssl/certs/ca-certificates.crt
        buildah push --quiet --compression-format zstd --compression-level 1 --format oci \
            {name} {shlex.quote(f"docker://{destination}")}
    """
    _buildah(script, {Cluster().state: "/lab:ro"}, has_network=True)


def _buildah(script: str, mounts: dict[Path, str], *, has_network: bool = False) -> None:
    for directory in (IMAGES, _BUILT, EXTENSIONS):
        directory.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=_scratch()) as overlay:
        command = on_node(Path(overlay), mounts | {IMAGES: "/var/lib/containers"}, "bash", "-euc", script)
        words = ["setpriv", "--pdeathsig=KILL", *([] if has_network else ["unshare", "--net"]), *command]
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{done.stdout[-3000:]}{done.stderr[-3000:]}buildah failed")


@contextmanager
def _snapshot(context: Path, dockerfile: Path) -> Iterator[Path]:
    """Yields a directory with `Dockerfile`, and in `context` the files that the ignore file admits.
    Holds the lock of builds, and removes the containers of an interrupted one."""
    candidates = (Path(f"{dockerfile}.dockerignore"), context / ".dockerignore")
    rules = next((file.read_text() for file in candidates if file.exists()), "")
    with locked(CACHE, "build"), tempfile.TemporaryDirectory(dir=_scratch()) as directory:
        scratch = Path(directory)
        (scratch / "Dockerfile").write_bytes(dockerfile.read_bytes())
        (scratch / "ignored").write_text(rules)
        script = """
            buildah rm --all
            container=$(buildah from scratch)
            trap 'buildah rm $container' EXIT
            buildah copy --quiet --contextdir /context --ignorefile /scratch/ignored $container /context /
            cp -a "$(buildah mount $container)" /scratch/context
        """
        _buildah(script, {context.resolve(): "/context:ro", scratch: "/scratch"})
        yield scratch


def _scratch() -> Path:
    """In a cluster, `down` removes what a killed command has left here."""
    return Cluster().state if IS_INSIDE else CACHE


def _base() -> str:
    """Creates the base image once for each version of its files, and returns that version."""
    version = str((BASE / "etc" / "pip.conf").stat().st_mtime_ns)
    if not (done := CACHE / "done" / f"base-{version}").exists():
        script = f"""
            container=$(buildah from scratch)
            cp -a /base/. "$(buildah mount $container)"
            buildah config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin $container
            buildah commit --quiet --rm $container localhost/debian:{BASE_DEBIAN}-slim
        """
        _buildah(script, {BASE: "/base:ro"})
        done.touch()
    return version


def _by_last_use() -> list[Path]:
    return sorted(_BUILT.glob("*"), key=os.path.getmtime)


def _keep(name: str) -> None:
    (_BUILT / name).touch()
    for old in _by_last_use()[:-KEPT]:
        old.unlink()
        _buildah(f"buildah rmi --force {old.name}; buildah rmi --prune", {})
